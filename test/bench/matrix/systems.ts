/** Starts the systems that the rows use. A checkout is reached only through the exports of its package. */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { Level } from 'level'
import type * as Store from '../../../store/index.ts'
import { PARTITIONS } from '../partition-count.ts'
import { freePorts } from '../peers/server.ts'
import { type KeyShape, keysOf } from './keys.ts'
import { load } from './load.ts'

export interface Setup {
  readonly root: string
  readonly records: number
  readonly keyShape: KeyShape
  readonly valueBytes: number
  /** How long the nodes need for the work that they defer after writes. */
  readonly restMs: number
  readonly etcd: { readonly url: string; readonly pids: readonly number[] } | undefined
}

export interface Cluster {
  readonly addresses: readonly string[]
  readonly nodes: readonly Store.CoterieNode[]
  readonly db: Store.Client
  restart(index: number): Promise<void>
  close(): Promise<void>
}

export interface Systems extends Setup {
  readonly coterie: typeof Store
  readonly cluster: Cluster
  readonly level: Level
  /** The keys of the records in the cluster and in `level`, sorted. */
  readonly keys: readonly string[]
  readonly value: string
}

export const RECORD_PREFIX = 'record/'
const NODES = 3

const ignore = (): void => {}
/** A busy machine causes warnings about slow nodes. */
export const LOG = { debug: ignore, info: ignore, warn: ignore, error: console.error }

export const newDirectory = (): string => mkdtempSync(join(tmpdir(), 'matrix-'))

/** Imports an entry point such as `./keyv`. Returns undefined if the release has none of that name. */
export async function importEntry<Module>(root: string, entry: string): Promise<Module | undefined> {
  const { exports } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
    exports: Record<string, { default: string } | undefined>
  }
  const path = exports[entry]?.default
  return path === undefined ? undefined : ((await import(pathToFileURL(join(root, path)).href)) as Module)
}

/** Uses the checkout's copy of `level`, whose reads the meter counts. */
export function newLevel(root: string): Level {
  const level = createRequire(join(root, 'package.json'))('level') as { Level: typeof Level }
  return new level.Level(newDirectory())
}

export async function startCluster(coterie: typeof Store, plugins: Store.NodePlugins = {}): Promise<Cluster> {
  const addresses = (await freePorts(NODES)).map(port => `127.0.0.1:${port}`)
  const shared = { seeds: addresses, expect: NODES, partitions: PARTITIONS, whenSlow: 'report' } as const
  const starts = addresses.map(listen => {
    const directory = newDirectory()
    return () => coterie.startNode({ ...shared, listen, directory }, { ...plugins, log: LOG })
  })
  const nodes = await Promise.all(starts.map(start => start()))
  const db = await coterie.connect(addresses, { deadlineMs: 120_000, log: LOG })
  await db.waitFor('healthy')
  return {
    addresses,
    nodes,
    db,
    async restart(index) {
      await nodes[index]!.close()
      nodes[index] = await starts[index]!()
      await db.waitFor('healthy')
    },
    async close() {
      await db.close()
      await Promise.all(nodes.map(node => node.close()))
    }
  }
}

export async function startSystems(setup: Setup): Promise<Systems> {
  const coterie = (await importEntry<typeof Store>(setup.root, '.'))!
  const [cluster, level] = [await startCluster(coterie), newLevel(setup.root)]
  const keys = keysOf(setup.keyShape, RECORD_PREFIX, setup.records)
  const value = randomBytes(setup.valueBytes).toString('base64url').slice(0, setup.valueBytes)
  await load(cluster.db, keys, value)
  await load(level as unknown as Store.Client, keys, value)
  return { ...setup, coterie, cluster, level, keys: keys.sort(), value }
}
