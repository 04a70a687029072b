/**
 * Tells what pending requests wait for at one moment. It only reads the state of the parts that hold them, and asks each
 * part once, however many requests it has.
 */
import type { Wait } from '../../../protocol/slow-requests.ts'
import type { ClientOrder } from '../../commands/client-order.ts'
import type { CommandRunner } from '../../commands/runner.ts'
import type { QueryProgress } from '../../indexes/query-service.ts'
import type { Inspection } from '../../meters/wait-sampler.ts'
import type { PartitionHost } from '../../partitions/host.ts'
import type { Leader } from '../../replication/leader/leader.ts'
import type { Ticket } from '../../replication/protocol/effects.ts'
import type { DataRequest, Relay } from '../calls/client-relay.ts'

export interface RequestWaitsComponents {
  readonly host: Pick<PartitionHost, 'replica' | 'reads'>
  readonly relay: Pick<Relay, 'has'>
  readonly order: Pick<ClientOrder, 'isBehind'>
  readonly commands: Pick<CommandRunner, 'waits' | 'runningCommands'>
}

export interface WaitingRequest {
  readonly ticket: Ticket
  readonly message: DataRequest
  /** Set once a query has been passed to the indexes. */
  readonly query: QueryProgress | undefined
}

export class RequestWaits implements Inspection<WaitingRequest> {
  readonly #components: RequestWaitsComponents
  readonly #leaders = new Map<Leader, ReadonlyMap<Ticket, Wait>>()
  #commands: ReturnType<CommandRunner['waits']> | undefined
  #running: ReadonlySet<string> | undefined

  constructor(components: RequestWaitsComponents) {
    this.#components = components
  }

  /** If commands with different names are running, there is no telling which of them has blocked the event loop. */
  hasBlocked(request: WaitingRequest): boolean {
    if (request.message.kind !== 'run' || this.waitOf(request).cause !== 'command') return false
    this.#running ??= this.#components.commands.runningCommands()
    return this.#running.size === 1 && this.#running.has(request.message.command)
  }

  waitOf({ ticket, message, query }: WaitingRequest): Wait {
    const { host, relay, order, commands } = this.#components
    const { partition } = message
    if (relay.has(ticket)) return { cause: 'relay' }
    if ((message.kind === 'write' || message.kind === 'run') && order.isBehind(message))
      return { cause: 'earlier-write' }
    switch (message.kind) {
      case 'run': {
        const wait = (this.#commands ??= commands.waits()).get(ticket)!
        return typeof wait === 'number' ? this.#atReplica(partition, wait) : wait
      }
      case 'query':
        if (query!.stage === 'confirming') return this.#forConfirmation(partition)
        return { cause: query!.stage === 'running' ? 'index' : 'index-backlog' }
      case 'scan':
        return this.#ofScan(partition, host.reads.scans.phaseOf(ticket))
      default:
        return this.#atReplica(partition, ticket)
    }
  }

  #ofScan(partition: number, phase: ReturnType<PartitionHost['reads']['scans']['phaseOf']>): Wait {
    if (phase === 'confirming' || phase === 'removing') return this.#forConfirmation(partition)
    return { cause: phase === 'locked' ? 'lock' : 'disk' }
  }

  #forConfirmation(partition: number): Wait {
    const leader = this.#leaderOf(partition)
    if (leader?.serving !== true) return { cause: 'election' }
    return leader.commitWait ?? { cause: 'followers' }
  }

  #atReplica(partition: number, ticket: Ticket): Wait {
    const leader = this.#leaderOf(partition)
    // A follower holds only the reads that it serves from its disk.
    if (leader === undefined) return { cause: 'disk' }
    const wait = this.#leaders.getOrInsertComputed(leader, () => leader.waits()).get(ticket)
    // What no module holds waits for its commit, or after that for a sync.
    if (wait === undefined) return leader.commitWait ?? { cause: 'disk' }
    // This node knows more about another partition if it leads that too.
    return (wait.partition === undefined ? undefined : this.#leaderOf(wait.partition)?.commitWait) ?? wait
  }

  #leaderOf(partition: number): Leader | undefined {
    return this.#components.host.replica(partition)?.leader
  }
}
