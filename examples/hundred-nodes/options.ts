/**
 * The command-line options, with their defaults and limits.
 *
 * Pure.
 */
import { parseArgs } from 'node:util'

/** The `--input` file and the options for reading it. */
export interface InputFile {
  readonly path: string
  readonly key: string | undefined
  readonly delimiter: string | undefined
  readonly encoding: string | undefined
}

export interface Options {
  /** Number of nodes that form the cluster. */
  readonly nodes: number
  /** Number of nodes that join later. */
  readonly join: number
  /** The time between the starts of two of them; 0 if they start together. */
  readonly staggerMs: number
  /** Number of nodes that crash at the same time, all in one rack. */
  readonly crash: number
  /** Number of keys that are written, and read back after every change. */
  readonly keys: number
  /** The user's records, instead of generated keys. */
  readonly input: InputFile | undefined
  /** Number of partitions, a power of two. */
  readonly partitions: number
  /** Number of replicas of each partition. */
  readonly replicas: number
  /** Number of racks for the initial nodes. Nodes that join later go into new racks of the same size. */
  readonly zones: number
  /** How many times as fast the machine seems to the nodes (scaled-clock.ts). */
  readonly speed: number
  /** True if every node runs in a process of its own. */
  readonly processes: boolean
  /** True if the cluster keeps running until Ctrl-C. */
  readonly keep: boolean
  readonly json: boolean
  readonly verbose: boolean
}

/** An invalid command line. */
export class UsageError extends Error {
  override readonly name = 'UsageError'
  readonly code = 'EXAMPLE_USAGE'
}

/** Default number of nodes in a rack. */
const RACK_NODES = 10
const STAGGER_MS_MAX = 60_000
/** Maximum number of keys, generated or from a file. The program keeps them all in memory. */
export const KEYS_MAX = 10_000_000

export const HELP = `Usage: npm start -- [options]

Forms a cluster and writes data to it. Then some nodes join, and a rack of nodes crashes. Checks that no data is lost.

  --nodes N        number of nodes that form the cluster (100)
  --zones Z        number of racks for them (one per ten nodes, and more racks than replicas)
  --join J         number of nodes that join (two racks)
  --stagger TIME   start the joining nodes this far apart, such as 500ms or 2s (all at once)
  --crash C        number of nodes that crash, all at once and in one rack (a whole rack)
  --keys M         number of keys to write (20000)
  --input FILE     write the records of a JSON Lines, JSON, CSV or TSV file instead, and verify each after every rebalance
  --key TEMPLATE   the key of each record, such as '\${country}/\${name}' (its "key" field, or else its number)
  --delimiter C    the CSV field separator, or "tab" (detected)
  --encoding NAME  the text encoding of the file, such as windows-1251 (detected)
  --partitions Q   number of partitions, a power of two (256)
  --replicas R     number of replicas of each partition (3)
  --speed F        scale all clocks so that the machine seems F times as fast, from 0.1 to 100 (1)
  --processes      run every node in its own process, and crash it with SIGKILL
  --keep           leave the cluster running until Ctrl-C, with dashboard buttons to add and stop nodes
  --json           print the summary as JSON on standard output, and everything else on standard error
  --verbose        print the logs of the nodes
  --help           print this help

Terms of the summary. Times count from the first start or crash, and all but CPU time follow the clocks of --speed:

  converged        every live node has the final configuration
  balanced         every replica is complete and in place, and the old replicas are deleted
  CPU time         that of all nodes and the client. In JSON, cpuSeconds is changeCpuSeconds plus checkCpuSeconds
  that check       reading every key back afterwards
  moves            replica transfers. The lower bound is the minimum for any placement. A move is superseded if a
                   later plan or a crash makes it unnecessary
  replicas copied  transfers that began, even in vain. The minimum is that of the whole change in one step
  write gap        the time between two acknowledged writes of a key that is rewritten every 100 ms. Affected keys are
                   in partitions whose replicas or their order changed
  failed           operations that still failed after the client's retries. A definite failure had no effect
`

function integer(name: string, text: string | undefined, fallback: number, minimum: number, maximum: number): number {
  if (text === undefined) return fallback
  const value = /^\d+$/.test(text) ? Number(text) : NaN
  if (!(value >= minimum && value <= maximum))
    throw new UsageError(`--${name} must be an integer from ${minimum} to ${maximum}, not '${text}'`)
  return value
}

function staggerOf(text: string | undefined): number {
  if (text === undefined) return 0
  const [, amount, unit] = /^(\d+(?:\.\d+)?)(ms|s)$/.exec(text) ?? []
  const ms = Number(amount) * (unit === 's' ? 1000 : 1)
  if (!(ms <= STAGGER_MS_MAX))
    throw new UsageError(`--stagger must be a time of up to 60s, such as 500ms or 2s, not '${text}'`)
  return ms
}

function speedOf(text = '1'): number {
  const speed = /^\d+(?:\.\d+)?$/.test(text) ? Number(text) : NaN
  if (!(speed >= 0.1 && speed <= 100)) throw new UsageError(`--speed must be a number from 0.1 to 100, not '${text}'`)
  return speed
}

function parse(argv: readonly string[]): Record<string, string | boolean | undefined> {
  const text = { type: 'string' } as const
  const flag = { type: 'boolean' } as const
  try {
    return parseArgs({
      args: [...argv],
      options: {
        nodes: text,
        zones: text,
        join: text,
        stagger: text,
        speed: text,
        crash: text,
        keys: text,
        partitions: text,
        replicas: text,
        input: text,
        key: text,
        delimiter: text,
        encoding: text,
        processes: flag,
        keep: flag,
        json: flag,
        verbose: flag,
        help: flag
      }
    }).values
  } catch (cause) {
    throw new UsageError(cause instanceof Error ? cause.message : String(cause), { cause })
  }
}

function inputOf(values: ReturnType<typeof parse>): InputFile | undefined {
  const { input: path, key, delimiter, encoding, keys } = values as Record<string, string | undefined>
  if (path === undefined) {
    const stray = ['key', 'delimiter', 'encoding'].find(name => values[name] !== undefined)
    if (stray !== undefined)
      throw new UsageError(
        `--${stray} needs --input${stray === 'key' ? '; the number of generated keys is --keys' : ''}`
      )
    return undefined
  }
  if (keys !== undefined) throw new UsageError('pass either --input or --keys; the key template for a file is --key')
  return { path, key, delimiter: delimiter === 'tab' || delimiter === '\\t' ? '\t' : delimiter, encoding }
}

/**
 * @returns undefined for `--help`
 * @throws {UsageError} naming the first option that is unknown or out of range
 */
export function parseOptions(argv: readonly string[]): Options | undefined {
  const values = parse(argv)
  if (values.help === true) return undefined
  const number = (name: string, fallback: number, minimum: number, maximum: number): number =>
    integer(name, values[name] as string | undefined, fallback, minimum, maximum)

  const nodes = number('nodes', 100, 1, 1000)
  const replicas = number('replicas', 3, 1, 16)
  const partitions = number('partitions', 256, 1, 65_536)
  if ((partitions & (partitions - 1)) !== 0)
    throw new UsageError(`--partitions must be a power of two, not ${partitions}`)
  if (nodes < replicas)
    throw new UsageError(`--nodes must be at least --replicas: ${replicas} replicas need ${replicas} nodes`)
  // Use more racks than replicas, so that replicas can still be in distinct racks after one rack is lost.
  const zones = number('zones', Math.min(nodes, Math.max(Math.ceil(nodes / RACK_NODES), replicas + 1)), 1, nodes)
  const rack = Math.floor(nodes / zones)
  const join = number('join', 2 * rack, 0, 1000)
  const crash = number('crash', replicas < 3 ? 0 : rack, 0, 1000)
  if (crash > rackSize(nodes, zones)) {
    throw new UsageError(
      `--crash must be at most ${rackSize(nodes, zones)}, the size of one of the ${zones} racks: a crash in two racks at once would cost some partitions their quorum`
    )
  }
  if (crash > 0 && replicas < 3)
    throw new UsageError(`--crash needs at least 3 replicas: with ${replicas}, a crash loses quorum`)
  if (crash > 0 && zones < replicas)
    throw new UsageError(
      `--crash needs at least as many racks as replicas: with ${zones}, one rack would hold two replicas of a partition`
    )
  return {
    nodes,
    join,
    staggerMs: staggerOf(values.stagger as string | undefined),
    crash,
    keys: number('keys', 20_000, 1, KEYS_MAX),
    input: inputOf(values),
    partitions,
    replicas,
    zones,
    speed: speedOf(values.speed as string | undefined),
    processes: values.processes === true,
    keep: values.keep === true,
    json: values.json === true,
    verbose: values.verbose === true
  }
}

/** Number of nodes in the largest initial rack. */
export function rackSize(nodes: number, zones: number): number {
  return Math.ceil(nodes / zones)
}

/** Returns the rack of the node at `index`. The initial nodes are spread evenly, and later nodes go into new racks. */
export function rackOf(index: number, { nodes, zones, join }: Pick<Options, 'nodes' | 'zones' | 'join'>): string {
  if (index < nodes) return `rack-${Math.floor((index * zones) / nodes) + 1}`
  const racks = Math.ceil(join / rackSize(nodes, zones))
  return `rack-${zones + Math.floor(((index - nodes) * racks) / join) + 1}`
}
