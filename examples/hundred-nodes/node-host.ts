/**
 * Starts and observes nodes on behalf of the main process. node-process.ts is its entry point.
 *
 * Every node computes the same data placement for each configuration. To save CPU, the nodes in one process share a
 * `fold`, which computes it only once. With one node per process, omit `fold`.
 *
 * Owns: the nodes.
 */
import { createAgreedStateFold, createNode, type CoterieNode, type NodeOptions, type NodeStatus } from 'coterie'
import { formatExplanation, type Log } from 'coterie/membership'
import { inspect } from 'node:util'
import type { NodeEvent, NodeSpec } from './node-handle.ts'

/** A request to the host. Nodes are identified by number, because a restarted node reuses its name. */
export type Command =
  | { readonly kind: 'create'; readonly node: number; readonly spec: NodeSpec }
  | { readonly kind: Operation; readonly node: number; readonly request: number }

export type Operation = 'start' | 'status' | 'kill'

export type Report =
  /** The host has loaded and accepts commands. */
  | { readonly kind: 'ready' }
  | { readonly kind: 'event'; readonly node: number; readonly event: NodeEvent }
  /** A node logged an error. */
  | { readonly kind: 'error'; readonly message: string }
  /** A request succeeded. */
  | { readonly kind: 'done'; readonly request: number; readonly status: NodeStatus }
  | { readonly kind: 'refused'; readonly request: number; readonly message: string }

function nodeOptions(spec: NodeSpec): NodeOptions {
  const { directory, listen, zone, name, seeds, partitions, replicas, expect } = spec
  const common: NodeOptions = {
    directory,
    listen,
    zone,
    partitions,
    replicas,
    tags: { name },
    clusterName: 'hundred-nodes',
    membership: LONG_TIMEOUTS,
    replication: NO_GRACE_PERIOD
  }
  return expect === undefined ? { ...common, seeds } : { ...common, found: true, expect }
}

/** By default, nodes wait a minute for a crashed node to return before re-replicating its data. The demo skips that. */
const NO_GRACE_PERIOD = Object.freeze({ rereplicateAfterMs: 0 })

/** A hundred nodes take a while to start on one machine, so the join timeouts are longer than the defaults. */
const LONG_TIMEOUTS = Object.freeze({ expectDeadlineMs: 120_000, joinTimeoutMs: 120_000 })

/** Forwards a node's events to `report`. */
function observe(node: CoterieNode, report: (event: NodeEvent) => void): void {
  node.on('opened', () => {
    report({ kind: 'opened' })
  })
  node.on('view-change', ({ configuration: { epoch, id, members }, reason }) => {
    report({
      kind: 'configuration',
      configuration: { epoch, id, size: members.length, reason: formatExplanation(reason) }
    })
  })
  node.on('rebalance', ({ plan: { epoch, moves, lowerBound } }) => {
    const targets: Record<string, number> = {}
    for (const { to } of moves) targets[to] = (targets[to] ?? 0) + 1
    report({ kind: 'plan', plan: { epoch, moves: moves.length, lowerBound, targets } })
  })
  node.on('failed', error => {
    report({ kind: 'failed', message: error.message })
  })
}

export class NodeHost {
  readonly #nodes = new Map<number, CoterieNode>()
  readonly #fold = createAgreedStateFold()
  readonly #report: (report: Report) => void
  readonly #log: Log | undefined

  /**
   * @param verbose whether nodes print their logs. Otherwise only errors are reported, because crashes cause warnings.
   */
  constructor(verbose: boolean, report: (report: Report) => void) {
    this.#report = report
    this.#log = verbose
      ? undefined
      : {
          debug() {},
          info() {},
          warn() {},
          error: (fields, message) => {
            report({ kind: 'error', message: `${message}: ${inspect(fields)}` })
          }
        }
  }

  receive(command: Command): void {
    const report = this.#report
    if (command.kind === 'create') {
      const node = createNode(
        nodeOptions(command.spec),
        this.#log === undefined ? { fold: this.#fold } : { fold: this.#fold, log: this.#log }
      )
      observe(node, event => {
        report({ kind: 'event', node: command.node, event })
      })
      this.#nodes.set(command.node, node)
      return
    }
    const { kind, request } = command
    const node = this.#nodes.get(command.node)!
    const done = kind === 'status' ? Promise.resolve() : node[kind]()
    done.then(
      () => {
        report({ kind: 'done', request, status: node.status() })
      },
      (error: unknown) => {
        report({ kind: 'refused', request, message: String(error) })
      }
    )
  }

  async kill(): Promise<void> {
    await Promise.all([...this.#nodes.values()].map(node => node.kill()))
  }
}
