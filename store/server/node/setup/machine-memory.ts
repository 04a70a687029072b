/**
 * Scales a node's memory limits to the machine, the container and V8's heap. The limits are read once, when the node is
 * created.
 */
import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import { type Filled, withDefaults } from '../../../../membership/base/index.ts'
import type { NodeOptions } from './options.ts'

/**
 * The memory available to the process: `heapBytes` for V8's heap, and `machineBytes` in total, as limited by the
 * machine or the container.
 */
export interface MemoryLimits {
  readonly heapBytes: number
  readonly machineBytes: number
}

export function memoryLimits(): MemoryLimits {
  // Without a container limit, this returns 0 or a value above the machine's memory.
  const constrained = process.constrainedMemory() || Infinity
  return { heapBytes: getHeapStatistics().heap_size_limit, machineBytes: Math.min(totalmem(), constrained) }
}

const MIB = 1024 * 1024

const fractionOf = (bytes: number, divisor: number, maximum: number): number =>
  Math.max(MIB, Math.min(maximum, Math.floor(bytes / divisor)))

/**
 * The defaults of the memory options: a fraction of the available memory, up to a fixed maximum. Logs and operations in
 * flight are mostly small objects in V8's heap, whereas queued responses are buffers outside the heap.
 */
export function memoryDefaults({ heapBytes, machineBytes }: MemoryLimits): Filled<
  Pick<NodeOptions, 'bytesInFlightMax' | 'answerBytesMax'>
> & {
  readonly logMemoryBytesMax: number
} {
  const smaller = Math.min(heapBytes, machineBytes)
  return {
    logMemoryBytesMax: fractionOf(smaller, 8, 16 * MIB),
    bytesInFlightMax: fractionOf(smaller, 4, 64 * MIB),
    answerBytesMax: fractionOf(machineBytes, 8, 256 * MIB)
  }
}

/** Fills in `memoryDefaults` for options that are not set. */
export function withMemoryDefaults(options: NodeOptions, limits = memoryLimits()): NodeOptions {
  const { logMemoryBytesMax, ...defaults } = memoryDefaults(limits)
  return {
    ...withDefaults(defaults, options),
    replication: withDefaults({ logMemoryBytesMax }, options.replication ?? {})
  }
}
