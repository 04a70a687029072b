/**
 * Moves this store's partitions to their targets, one at a time. Only a partition's home records its switch, and only
 * after its last call has ended and the target has imported everything (rule T12).
 *
 * Owns the move in progress.
 */
import { type Address, delay } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'
import { MOVE_LIMITS, type MoveProgress } from '../../protocol/move-messages.ts'
import type { ServiceMove } from '../../protocol/service-status.ts'
import type { HomesContext } from './context.ts'
import { Sender } from './sender.ts'
import { abandonMoves, hasMove, mayStartMove, type Move, startMove, switchHome } from './table.ts'
import { messageOf, Retries, type UserSignal } from './user-code.ts'

export interface DeparturesComponents {
  /** Resolves when the user's code has released the partition. It must not be served while `switching` names it. */
  readonly released: (partition: number, signal: AbortSignal) => Promise<void>
  /** Counts bytes against the node's rate limit, and returns how long to wait before sending them. */
  readonly reserveBytes: (bytes: number) => number
}

interface Departure {
  readonly partition: number
  readonly to: StoreId
  readonly address: Address
  readonly abortable: UserSignal
  state: ServiceMove['state']
  /** Undefined until the table has the move. */
  started?: { readonly move: Move; readonly sender: Sender }
}

/** The number of exports before calls have to wait. A partition that changes faster than it moves never catches up. */
const EXPORTS_MAX = 8
const PAUSE_POLL_MS = 100

export class Departures {
  readonly #context: HomesContext
  readonly #components: DeparturesComponents
  readonly #retries: Retries
  #current: Departure | undefined
  #bytesSent = 0

  constructor(context: HomesContext, components: DeparturesComponents) {
    this.#context = context
    this.#components = components
    this.#retries = new Retries(context.deadlineMs)
  }

  /** The partition whose calls have to wait. */
  get switching(): number | undefined {
    return this.#current?.state === 'switching' ? this.#current.partition : undefined
  }

  get status(): { sending: ServiceMove[]; bytesSent: number; error: string | undefined } {
    const current = this.#current
    const bytes = current?.started?.sender.bytes ?? 0
    return {
      sending: current ? [{ partition: current.partition, to: current.address, state: current.state, bytes }] : [],
      bytesSent: this.#bytesSent + bytes,
      error: this.#retries.error
    }
  }

  receive(progress: MoveProgress): void {
    this.#current?.started?.sender.receive(progress)
  }

  /** Ends a move that is no longer wanted, or starts the next one. */
  advance(now: number, partitions: readonly number[]): void {
    const { self } = this.#context
    const claimed = this.#context.claimed()
    if (this.#current !== undefined) {
      const { to, started, abortable } = this.#current
      if (claimed?.nodes.instances.has(to) !== true || (started !== undefined && !hasMove(claimed.table, started.move)))
        abortable.abort(new StoreError('STORE_ABORTED', 'the move was abandoned'))
      return
    }
    if (claimed === undefined) return
    const { table, nodes, isPaused } = claimed
    this.#retries.keep(partition => table.homes[partition] === self && table.targets[partition] !== self)
    if (isPaused) return
    for (const partition of partitions) {
      const to = table.targets[partition]!
      const address = nodes.instances.get(to)?.address
      if (address === undefined || !mayStartMove(table, partition, self, to)) continue
      if (now < this.#retries.retryAtMs(partition)) {
        this.#context.wakeAt(this.#retries.retryAtMs(partition))
        continue
      }
      const departure: Departure = { partition, to, address, abortable: this.#context.newSignal(), state: 'copying' }
      this.#current = departure
      this.#context.spawn(() => this.#move(departure))
      return
    }
  }

  async #move(departure: Departure): Promise<void> {
    const context = this.#context
    const { partition, to, address, abortable } = departure
    const { self, port, name } = context
    try {
      const { moves, homes } = await context.update(table => startMove(table, partition, self, to))
      const move = moves.find(other => other.partition === partition && other.to === to)
      if (move === undefined || homes[partition] !== self) return
      const sender = this.#createSender(departure, move)
      departure.started = { move, sender }
      const isCopied = await this.#copy(departure, sender)
      // No write of a switch can be in flight unless the copy has succeeded.
      if (!isCopied) departure.state = 'copying'
      context.wakeAt(-Infinity)
      const result = await context.update(table =>
        isCopied ? switchHome(table, move) : abandonMoves(table, ({ id }) => id === move.id)
      )
      context.send(address, { kind: 'ended', move: move.id })
      if (result.homes[partition] !== self)
        port.log.info({ service: name, partition, to: address, bytes: sender.bytes }, 'moved a partition of a service')
    } finally {
      abortable.abort(new StoreError('STORE_ABORTED', 'the move has ended'))
      this.#bytesSent += departure.started?.sender.bytes ?? 0
      this.#current = undefined
    }
  }

  /** Returns true once the target has everything, and the partition is no longer served. */
  async #copy(departure: Departure, sender: Sender): Promise<boolean> {
    const { data, port, name } = this.#context
    const { partition, address, abortable } = departure
    try {
      await sender.open()
      let since: unknown
      for (let exports = 0, before = Infinity; data.mark !== undefined && exports < EXPORTS_MAX; exports++) {
        const mark = await sender.mark()
        const bytes = await sender.transfer(since)
        since = mark
        if (bytes <= MOVE_LIMITS.frameBytes || bytes >= before) break
        before = bytes
      }
      departure.state = 'switching'
      await this.#components.released(partition, abortable.signal)
      await sender.transfer(since)
      return true
    } catch (error) {
      if (abortable.signal.aborted) return false
      const message = `partition ${partition} could not move to ${address}: ${messageOf(error)}`
      this.#retries.fail(port.clock.now(), partition, error, message)
      port.log.error({ service: name, error }, `${message}; retrying`)
      abortable.abort(new StoreError('STORE_ABORTED', message))
      return false
    }
  }

  #createSender(departure: Departure, move: Move): Sender {
    const context = this.#context
    const { clock } = context.port
    const { signal } = departure.abortable
    const pace = async (bytes: number): Promise<void> => {
      // A pause must not hold up calls.
      while (departure.state === 'copying' && context.claimed()?.isPaused === true && !signal.aborted)
        await delay(clock, PAUSE_POLL_MS, signal)
      const waitMs = this.#components.reserveBytes(bytes)
      if (waitMs > 0) await delay(clock, waitMs, signal)
    }
    return new Sender(
      {
        clock,
        data: context.data,
        send: message => context.send(departure.address, message),
        isBusy: () => context.isBusy(departure.address, move.id),
        pace,
        closeFailed: error =>
          context.port.log.warn(
            { service: context.name, partition: move.partition, error },
            'the export of an abandoned move threw an error while it was being closed'
          ),
        signal
      },
      move,
      this.#retries.stallMsMax(move.partition)
    )
  }
}
