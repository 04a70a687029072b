/** A handle to a node that runs in a child process (hosts.ts). */
import type { NodeStatus } from 'coterie'

export interface NodeSpec {
  readonly name: string
  readonly zone: string
  readonly directory: string
  readonly listen: string
  readonly seeds: readonly string[]
  readonly partitions: number
  readonly replicas: number
  /** The initial cluster size. Set only for the first node, which bootstraps the cluster. */
  readonly expect?: number
}

/** A configuration that a node installed. */
export interface SeenConfiguration {
  readonly epoch: number
  readonly id: string
  readonly size: number
  /** The explanation of the view change. */
  readonly reason: string
  /** The `performance.now()` at which the main process was notified. */
  readonly atMs: number
}

export interface SeenPlan {
  readonly epoch: number
  readonly moves: number
  readonly lowerBound: number
  /** Number of moves to each node, by store ID. */
  readonly targets: Readonly<Record<string, number>>
}

export type NodeEvent =
  /** The node has opened its directory and is about to join. */
  | { readonly kind: 'opened' }
  | { readonly kind: 'configuration'; readonly configuration: Omit<SeenConfiguration, 'atMs'> }
  | { readonly kind: 'plan'; readonly plan: SeenPlan }
  | { readonly kind: 'failed'; readonly message: string }

/** The events that a node has reported so far. */
export class NodeHistory {
  readonly configurations: SeenConfiguration[] = []
  readonly plans: SeenPlan[] = []
  readonly failures: string[] = []
  /** When the node started to join. */
  openedAtMs: number | undefined

  add(event: NodeEvent): void {
    switch (event.kind) {
      case 'opened':
        this.openedAtMs = performance.now()
        break
      case 'configuration':
        this.configurations.push({ ...event.configuration, atMs: performance.now() })
        break
      case 'plan':
        this.plans.push(event.plan)
        break
      case 'failed':
        this.failures.push(event.message)
        break
    }
  }

  get last(): SeenConfiguration | undefined {
    return this.configurations.at(-1)
  }
}

/** The CPU time that all threads of this process have used. */
export function ownCpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}

export interface NodeHandle {
  readonly spec: NodeSpec
  readonly history: NodeHistory
  /** Resolves when the node's process is ready to start it. */
  prepare(): Promise<void>
  /** Starts the node, and resolves when it has joined. */
  start(signal: AbortSignal): Promise<void>
  status(): Promise<NodeStatus>
  /** Simulates a crash: the node's connections break and it stops writing. */
  kill(): Promise<void>
}
