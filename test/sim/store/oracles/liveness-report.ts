/**
 * Explains a failure of the liveness scenario: which operations suffered, and which nodes led at the time.
 *
 * Owns the history of the leaders. Times are seconds since its creation, when the lasting faults begin.
 */
import type { StoreCluster } from '../harness/cluster.ts'
import type { Probe } from './liveness-probes.ts'

const POLL_MS = 250
const CHANGES_SHOWN = 8
const MESSAGE_LENGTH_MAX = 130

export class LivenessReport {
  readonly #cluster: StoreCluster
  readonly #onsetMs: number
  /** By partition, the nodes that believe that they lead, such as `2`, `0+2` or `-`. */
  readonly #changes: { readonly atMs: number; readonly leaders: readonly string[] }[] = []

  constructor(cluster: StoreCluster) {
    this.#cluster = cluster
    this.#onsetMs = cluster.simulation.nowMs
  }

  /** Starts to record the leaders. */
  observe(): void {
    const { simulation, nodes, options } = this.#cluster
    const leadersOf = (partition: number): string =>
      [...nodes.keys()]
        .filter(index => nodes.get(index)!.replicas.get(partition)?.leader?.serving === true)
        .join('+') || '-'
    simulation.addInvariant(() => {
      const leaders = Array.from({ length: options.partitions }, (_, partition) => leadersOf(partition))
      if (leaders.join() !== this.#changes.at(-1)?.leaders.join())
        this.#changes.push({ atMs: simulation.nowMs, leaders })
    }, POLL_MS)
  }

  time(atMs: number): string {
    return `${((atMs - this.#onsetMs) / 1000).toFixed(1)} s`
  }

  #changeAt(timeMs: number): number {
    return Math.max(
      0,
      this.#changes.findLastIndex(({ atMs }) => atMs <= timeMs)
    )
  }

  /** Returns a line for each kind of operation and error code, with the first case in detail. */
  operations(probes: readonly Probe[]): string[] {
    const groups = new Map<string, Probe[]>()
    for (const probe of probes) {
      const title = `${probe.kind}, ${probe.error?.split(':')[0] ?? 'slow'}`
      groups.set(title, [...(groups.get(title) ?? []), probe])
    }
    const lines = [...groups].map(([title, group]) => {
      const { startMs, tookMs, partitions } = group[0]!
      const { leaders } = this.#changes[this.#changeAt(startMs)]!
      const details = [
        ...(tookMs === undefined ? [] : [`${Math.round(tookMs)} ms`]),
        ...partitions.map(partition => `p${partition} led by ${leaders[partition]}`)
      ]
      const more = group.length > 1 ? `, ${group.length - 1} more until ${this.time(group.at(-1)!.startMs)}` : ''
      return `${title}: at ${this.time(startMs)}${details.length > 0 ? ` (${details.join(', ')})` : ''}${more}`
    })
    const messages = new Map(
      probes.flatMap(({ error = '' }) => (error.includes(':') ? [[error.split(':')[0], error]] : []))
    )
    return [...lines.sort(), ...[...messages.values()].map(message => message.slice(0, MESSAGE_LENGTH_MAX))]
  }

  /** Lists the leaders at a time, and their next changes. */
  leaders(fromMs: number): string[] {
    const changes = this.#changes.slice(this.#changeAt(fromMs))
    return [
      ...changes
        .slice(0, CHANGES_SHOWN)
        .map(({ atMs, leaders }) => `leaders from ${this.time(atMs)}: ${leaders.join(' ')}`),
      ...(changes.length > CHANGES_SHOWN ? [`and ${changes.length - CHANGES_SHOWN} more changes`] : [])
    ]
  }
}
