/**
 * Three partitions of hand-driven replicas, and the two-phase messages between them. A key that starts with `a` belongs
 * to the home, `b` to the participant, and `c` to a second participant.
 *
 * Owns the partitions and the calls in flight.
 */
import type {
  OperationId,
  TransactionStep,
  TwoPhaseMessage
} from '../../../../../../../store/protocol/client-messages.ts'
import type { Durability, ReplicaResponse } from '../../../../../../../store/server/replication/protocol/effects.ts'
import type { Request } from '../../../../../../../store/server/replication/state/inputs.ts'
import { bytes, of, type ReplicaNet } from '../../replica-harness.ts'
import { createNet } from '../../routes.ts'

export const check = (key: string, ifVersion: number, since?: number): TransactionStep => ({
  kind: 'check',
  key: bytes(key),
  ifVersion,
  ...(since !== undefined && { since })
})

export const checkRange = (from: string, to: string, since: number): TransactionStep => ({
  kind: 'checkRange',
  key: bytes(from),
  to: bytes(to),
  since
})

export interface Call {
  readonly message: TwoPhaseMessage
  readonly to: ReplicaNet
  readonly reply: (response: ReplicaResponse) => void
  /** Set once the request has been delivered. */
  ticket?: number
}

type Untracked<R> = R extends Request ? Omit<R, 'ticket'> : never

interface CommitOptions {
  readonly id?: OperationId
  readonly startedAt?: number
  /** Set for a function, which respects reservations. */
  readonly rank?: number
  /** @default the partition of the key `a` */
  readonly home?: ReplicaNet
}

export class Partitions {
  readonly all: readonly [ReplicaNet, ReplicaNet, ReplicaNet]
  readonly home: ReplicaNet
  readonly participant: ReplicaNet
  /** The calls that have no response yet, oldest first. */
  calls: Call[] = []
  /** Selects the calls that stay in flight. */
  holds: (call: Call) => boolean = () => false
  /** The kinds of all messages that were sent. */
  readonly sent: string[] = []
  #tickets = 10_000

  constructor(durability: Durability = 'sync') {
    const form = (partition: number): ReplicaNet => {
      const net = createNet('ABC', {}, undefined, durability)
      net.partition = partition
      net.view(1, 'ABC', 'ABC')
      net.settle()
      return net
    }
    this.all = [form(0), form(1), form(2)]
    this.home = this.all[0]
    this.participant = this.all[1]
  }

  /** Holds back the calls of these kinds, separated by spaces, and releases all others. */
  hold(kinds = ''): void {
    this.holds = ({ message }) => kinds.split(' ').includes(message.kind)
  }

  /** Sends a request to a store, by default the latest leader. Returns the ticket. */
  request(net: ReplicaNet, request: Untracked<Request>, at = leaderOf(net)): number {
    const ticket = ++this.#tickets
    net.input(at, { ...request, ticket })
    return ticket
  }

  newId(home = this.home): OperationId {
    return { client: 'transactions', number: ++this.#tickets, base: home.replica(leaderOf(home)).data!.commit }
  }

  /** Sends a transaction to its home. Returns the ticket. */
  commit(steps: readonly TransactionStep[], options: CommitOptions = {}): number {
    const { home = this.home, id = this.newId(home), startedAt = 0, rank } = options
    const parts = this.all.map(({ partition }) => {
      const indexes = [...steps.keys()].filter(index => steps[index]!.key[0] === bytes('abc')[partition])
      return { partition, indexes, steps: indexes.map(index => steps[index]!) }
    })
    const local = parts[home.partition]!
    const remote = parts.filter(part => part !== local && part.steps.length > 0)
    return this.request(home, { kind: 'transaction', id, startedAt, rank, local, remote })
  }

  deliver(call: Call, at?: string): void {
    call.ticket = this.request(call.to, { kind: 'twoPhase', message: call.message }, at)
  }

  /** Removes the oldest call of a kind from the network. The test may deliver it or reply to it. */
  take(kind: TwoPhaseMessage['kind']): Call {
    const index = this.calls.findIndex(({ message }) => message.kind === kind)
    if (index < 0) throw new Error(`no ${kind} is in flight`)
    return this.calls.splice(index, 1)[0]!
  }

  /** Delivers everything that is not held back, until nothing more happens. */
  settle(): void {
    for (let isBusy = true; isBusy;) {
      isBusy = false
      for (const net of this.all) {
        net.settle()
        for (const { from, call } of net.calls.splice(0)) {
          const { partition, message } = call
          const { replica } = net.store(from)
          const reply = (response: ReplicaResponse): void => {
            if (net.replica(from) === replica && !call.absorb(response))
              net.input(from, { kind: 'called', call, response })
          }
          this.calls.push({ message, to: this.all[partition]!, reply })
          this.sent.push(message.kind)
        }
      }
      for (const call of this.calls.filter(other => !this.holds(other))) {
        const response = call.ticket === undefined ? undefined : call.to.answers.get(call.ticket)
        if (call.ticket === undefined) this.deliver(call)
        else if (response === undefined) continue
        else {
          this.calls = this.calls.filter(other => other !== call)
          call.reply(response)
        }
        isBusy = true
      }
    }
  }

  /** Advances time in steps of 50 ms, and settles after each step. */
  pass(ms: number): void {
    this.settle()
    for (let passed = 0; passed < ms; passed += 50) {
      for (const net of this.all) net.tick(50)
      this.settle()
    }
  }

  /** Reads a key at the latest leader, and summarizes the response. */
  get(net: ReplicaNet, key: string): string {
    const ticket = net.read(leaderOf(net), key)
    this.settle()
    return net.answer(ticket)
  }

  /** Isolates A, which still believes that it leads, and elects B. */
  depose(net: ReplicaNet): void {
    net.lost = ({ from, to }) => from === 'A' || to === 'A'
    net.take(of('*'))
    net.view(2, 'BC', 'ABC', 'BC')
    this.settle()
  }

  /** Crashes A, and elects B. */
  failOver(net: ReplicaNet): void {
    net.crash('A')
    this.depose(net)
  }

  /** The keys of the records that the latest leaders have on disk. */
  records(): string[] {
    return this.all.flatMap(net => Object.keys(net.data(leaderOf(net))).filter(key => /transaction\/\d/.test(key)))
  }
}

/** The running store that leads with the latest ballot. */
export function leaderOf(net: ReplicaNet): string {
  const leaders = [...net.stores.values()].filter(({ up, replica }) => up && replica.isLeading)
  return leaders.sort((a, b) => b.replica.leader!.ballot.epoch - a.replica.leader!.ballot.epoch)[0]?.name ?? 'A'
}

/** The response to a call whose request or response was lost. */
export const TIMED_OUT: ReplicaResponse = {
  kind: 'error',
  code: 'NOT_LEADER',
  message: 'no response',
  definite: true,
  epoch: 1
}
