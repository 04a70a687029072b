/**
 * Fits the demo into the limit on open files, which applies to each process. Nearly every node connects to every other,
 * so 120 nodes need about 13,000 descriptors in all, and some Macs allow a process 10,240.
 *
 * The check does not cover racks that are added with `--keep`, nor a system-wide limit such as `kern.maxfiles` on
 * macOS.
 *
 * Pure, except for `freeDescriptors`.
 */
import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { type Options, parseOptions } from './options.ts'

/**
 * What a node needs besides a socket for each node: its files, its port, and sockets for clients. That is about 15 on
 * Linux, and 4 more for the locks on macOS. The rest is room for LevelDB's tables.
 */
const DESCRIPTORS_PER_NODE = 28
/** What the main process needs besides its sockets to the nodes and its channels to their processes: the dashboard. */
const DESCRIPTORS_MAIN = 16
/** Each process costs memory, so beyond this many processes and the number of cores, each must get enough nodes. */
const PROCESSES_FEW = 8
const NODES_PER_PROCESS_MIN = 15
/**
 * Processes are added until each needs at most this share of the limit. More processes than cores slow the demo down,
 * but `--keep` needs room for further racks.
 */
const shareMax = ({ keep }: Size): number => (keep ? 0.5 : 0.9)
/** A suggested size needs at most this share, so that it fits even if the estimate is a little low. */
const SHARE_SUGGESTED = 0.8

type Size = Pick<Options, 'nodes' | 'join' | 'processes' | 'keep'>

export interface Machine {
  readonly cores: number
  /** How many more files a process of the demo may open. */
  readonly descriptors: number
}

/** The number of descriptors that the busiest process opens if the nodes share this many processes. */
export function descriptorsNeeded({ nodes, join }: Size, processes: number): number {
  const total = nodes + join
  const hosts = Math.min(processes, total)
  return Math.max(Math.ceil(total / hosts) * (total + DESCRIPTORS_PER_NODE), total + hosts + DESCRIPTORS_MAIN)
}

function processesMax({ nodes, join, processes }: Size, cores: number): number {
  return processes ? Infinity : Math.max(cores, PROCESSES_FEW, Math.floor((nodes + join) / NODES_PER_PROCESS_MIN))
}

/** Returns the number of processes for the nodes (Infinity for one each), or undefined if the nodes do not fit. */
export function processesFor(size: Size, { cores, descriptors }: Machine): number | undefined {
  let processes = size.processes ? Infinity : cores
  while (processes < processesMax(size, cores) && descriptorsNeeded(size, processes) > descriptors * shareMax(size))
    processes++
  return descriptorsNeeded(size, processes) <= descriptors ? processes : undefined
}

/** Explains that the nodes do not fit, and suggests the largest size that does. */
export function refusal(options: Options, { cores, descriptors }: Machine): string {
  const needed = (size: Size): number => descriptorsNeeded(size, processesMax(size, cores))
  const problem =
    `The limit on open files is too low: ${options.nodes + options.join} nodes need up to ${needed(options)} ` +
    `descriptors in one process, and ${descriptors} are free. No node was started.\n` +
    'Raise the limit (ulimit -n, and on macOS kern.maxfilesperproc)'
  const { replicas, processes } = options
  const rest = [...(replicas === 3 ? [] : ['--replicas', String(replicas)]), ...(processes ? ['--processes'] : [])]
  for (let nodes = options.nodes; nodes >= replicas; nodes--) {
    // The defaults of --zones, --join and --crash follow --nodes, and the user's own values may not suit it.
    const args = ['--nodes', String(nodes), ...rest]
    if (needed(parseOptions(args)!) <= descriptors * SHARE_SUGGESTED)
      return `${problem}, or run fewer nodes: npm start -- ${args.join(' ')}`
  }
  return `${problem}. A smaller --nodes would not help.`
}

/**
 * Counts how many more files this process can open, up to what `size` has any use for. It opens them, because the limit
 * that macOS reports can be higher than the one that it enforces.
 */
export function freeDescriptors(size: Size, cores: number): number {
  // Windows has no such limit for sockets, nor for the files of LevelDB.
  if (process.platform === 'win32') return Infinity
  const wanted = descriptorsNeeded(size, size.processes ? Infinity : cores) / shareMax(size)
  const opened: number[] = []
  try {
    while (opened.length < wanted) opened.push(openSync(devNull, 'r'))
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code !== 'EMFILE' && code !== 'ENFILE') throw error
  } finally {
    for (const descriptor of opened) closeSync(descriptor)
  }
  return opened.length
}
