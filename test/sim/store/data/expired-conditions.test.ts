/**
 * Every condition finds an expired key absent, and a live key present, however the write is made (rule X16).
 *
 * The model knows whether the key's TTL has ended when the write is sent. That alone decides the outcome.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import type { Simulation } from '../../../../store/testing/world/simulation.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedCases } from '../../../extended.ts'
import { BACKLOG, backlogged, holds, PARTITIONS } from '../scenarios/expiry-backlog.ts'

const TTL_MS = Object.freeze({ short: 1500, long: 600_000, new: 6_000_000 })
const WORKERS = 40
const CASES_PER_WORKER = 12

interface Write {
  readonly type: 'put' | 'del' | 'check'
  readonly ifAbsent?: true
  readonly ifVersion?: number
  readonly keepTtl?: true
  readonly ttlMs?: number
}

const WRITES: readonly ((version: number) => Write)[] = [
  () => ({ type: 'put', ifAbsent: true }),
  ifVersion => ({ type: 'put', ifVersion }),
  ifVersion => ({ type: 'put', ifVersion, keepTtl: true }),
  () => ({ type: 'put', keepTtl: true, ttlMs: TTL_MS.new }),
  () => ({ type: 'put' }),
  ifVersion => ({ type: 'del', ifVersion }),
  () => ({ type: 'check', ifAbsent: true }),
  ifVersion => ({ type: 'check', ifVersion })
]

interface Case {
  readonly key: string
  readonly write: Write
  readonly call: 'alone' | 'batch' | 'transaction'
  /** What a transaction's function does with the key before it writes. */
  readonly read: 'none' | 'get' | 'scan'
  /** `meanwhile` is after the function's first read. */
  readonly expires: 'before' | 'meanwhile' | 'later'
  /** The size of a value for the other partition. The partition with the most bytes is the home. */
  readonly otherBytes: number | undefined
}

interface Outcome {
  readonly holds: boolean
  readonly value: string | undefined
  readonly ttl: 'none' | 'old' | 'new'
  readonly hasOther: boolean
}

function expected({ write, call, read, expires, otherBytes }: Case): Outcome {
  const exists = expires === 'later'
  const holds = write.ifAbsent ? !exists : write.ifVersion === undefined || exists
  const hasOther = holds && otherBytes !== undefined
  if (!holds || write.type === 'check')
    return { holds, hasOther, value: exists ? 'old' : undefined, ttl: exists ? 'old' : 'none' }
  if (write.type === 'del') return { holds, hasOther, value: undefined, ttl: 'none' }
  const value = call === 'transaction' && read === 'get' && exists ? 'new after old' : 'new'
  return { holds, hasOther, value, ttl: write.keepTtl ? (exists ? 'old' : 'new') : 'none' }
}

function draw(random: Simulation['random'], key: string, write: Write, expires: Case['expires']): Case {
  const calls: Case['call'][] = write.type === 'check' ? ['batch'] : ['alone', 'batch', 'transaction', 'transaction']
  const call = random.pick(calls)
  const otherBytes = call === 'alone' ? undefined : random.pick(write.type === 'check' ? [0, 500] : [undefined, 0, 500])
  return { key, write, call, read: random.pick(['none', 'get', 'scan'] as const), expires, otherBytes }
}

/** @param expired resolves once the key's TTL has ended, unless it expires `later` */
async function play(client: Client, scene: Case, isInSublevel: boolean, expired: Promise<void>): Promise<Outcome> {
  const { key, call, read, expires, otherBytes } = scene
  const { type, ...options } = scene.write
  const sublevel = client.sublevel('sub')
  const level = isInSublevel ? (sublevel as unknown as Client) : client
  const otherKey = [...'abcdefgh'].map(tag => `{${tag}}other of ${key}`).find(isApartFrom(key))!
  const other = otherBytes === undefined ? [] : [{ type: 'put', key: otherKey, value: 'x'.repeat(otherBytes) } as const]
  const send = async (): Promise<unknown> => {
    if (expires !== 'meanwhile' || call !== 'transaction') await expired
    if (call === 'alone') return type === 'put' ? level.put(key, 'new', options as object) : level.del(key, options)
    if (call === 'batch')
      return level.batch([{ type, key, ...(type === 'put' && { value: 'new' }), ...options } as never, ...other])
    return client.transaction(async root => {
      const tx = isInSublevel ? root.sublevel(sublevel) : root
      const found = read === 'get' ? await tx.get(key) : undefined
      if (read === 'scan') await tx.keys({ prefix: key }).all()
      await expired
      for (const put of other) await tx.put(put.key, put.value)
      if (type === 'del') await tx.del(key, options)
      else await tx.put(key, found === undefined ? 'new' : `new after ${found}`, options as object)
    })
  }
  const held = await holds(send())
  const entry = await level.getEntry(key)
  const ttl = entry?.ttlMs === undefined ? 'none' : entry.ttlMs > 2 * TTL_MS.long ? 'new' : 'old'
  return { holds: held, hasOther: await level.has(otherKey), value: entry?.value, ttl }
}

const isApartFrom = (key: string) => (other: string) => partitionOf(other, PARTITIONS) !== partitionOf(key, PARTITIONS)

test.each([...extendedCases(6), 7].flatMap(level => seedsToRun(1).map(seed => [level, seed] as const)))(
  'conditions hold by the TTL alone, behind a backlog (level %i, seed %i)',
  async (level, seed) => {
    const { cluster, client } = await backlogged(seed, 'backlog/', { min: LEVELS.min, max: level })
    const { simulation } = cluster
    const random = simulation.random.fork('conditions')
    const sleep = (ms: number): Promise<void> => new Promise(resolve => simulation.clock.setTimer(ms, resolve))
    const work = async (worker: number): Promise<void> => {
      for (let index = 0; index < CASES_PER_WORKER; index++) {
        const key = `{${worker}/${index}}code`
        const expires = random.pick(['before', 'meanwhile', 'later'] as const)
        const isInSublevel = random.chance(0.3)
        const ttlMs = expires === 'later' ? TTL_MS.long : TTL_MS.short
        const version = await (isInSublevel ? client.sublevel('sub') : client).putEntry(key, 'old', { ttlMs })
        const scene = draw(random, key, random.pick(WRITES)(version), expires)
        // The margin covers the drift of the clocks, and the rounding of level 6.
        const outcome = await play(client, scene, isInSublevel, sleep(1.05 * TTL_MS.short))
        expect(outcome, JSON.stringify(scene)).toEqual(expected(scene))
      }
    }
    await simulation.settle(Promise.all(Array.from({ length: WORKERS }, (_, worker) => work(worker))))
    expect(cluster.oracle.expiring, 'the backlog has lasted').toBeGreaterThan(BACKLOG / 2)
  }
)
