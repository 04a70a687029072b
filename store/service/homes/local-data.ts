/**
 * Runs the user's `import` and `drop`. Both need the evidence of the table, and the two never overlap for one
 * partition, even if they ignore their signals (rule T13).
 *
 * Owns the imports and drops in progress.
 */
import { type Address, unlessAborted } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { MoveMessage } from '../../protocol/move-messages.ts'
import type { HomesContext } from './context.ts'
import { Receiver } from './receiver.ts'
import { dropped, type HomeTable, recordOf } from './table.ts'
import { messageOf, Retries, StallError, type UserSignal } from './user-code.ts'

type Request = MoveMessage & { readonly kind: 'frame' | 'probe' }

/** By partition, the end of the import or drop that is running. It outlives the instance that started them. */
export type RunningCode = Map<number, Promise<void>>

const POLL_MS = 100

export class LocalData {
  readonly #context: HomesContext
  readonly #running: RunningCode
  readonly #retries: Retries
  /** By move, until the table no longer has it. A repeated first frame must not start a second import. */
  readonly #receivers = new Map<number, Receiver>()
  /** By source, a request for a move that is newer than this instance's table. */
  readonly #early = new Map<Address, Request>()
  #dropping: UserSignal | undefined

  constructor(context: HomesContext, running: RunningCode) {
    this.#context = context
    this.#running = running
    this.#retries = new Retries(context.deadlineMs)
  }

  get error(): string | undefined {
    return this.#retries.error
  }

  /** Resolves when the user's functions that are running now have returned. */
  async settled(): Promise<void> {
    await Promise.all(this.#running.values())
  }

  receive(from: Address, request: Request): void {
    const context = this.#context
    const receiver = this.#receivers.get(request.move)
    if (receiver !== undefined) return receiver.receive(request)
    const table = context.claimed()?.table
    if (table === undefined || table.revision < request.move) {
      if (request.kind === 'frame' && request.number === 0) this.#early.set(from, request)
      return context.refresh()
    }
    const move = table.moves.find(({ id, to }) => id === request.move && to === context.self)
    const reply = (message: MoveMessage): void => context.send(from, message)
    const created = new Receiver(
      { clock: context.port.clock, data: context.data, reply, abortable: context.newSignal() },
      request.move
    )
    if (move === undefined)
      return created.stop('the move was abandoned, because a process restarted or the plan changed')
    this.#receivers.set(move.id, created)
    context.spawn(() => this.#exclusively(move.partition, () => created.run(move.partition)))
    created.receive(request)
  }

  /** Stops the imports of moves that have ended, and starts the next drop. */
  advance(now: number): void {
    const table = this.#context.claimed()?.table
    for (const [id, receiver] of this.#receivers) {
      if (table?.moves.some(move => move.id === id) === true) continue
      receiver.stop('the move has ended')
      if (table !== undefined) this.#receivers.delete(id)
    }
    if (table === undefined) return this.#dropping?.abort(new StoreError('STORE_ABORTED', 'the service has stopped'))
    for (const [from, request] of this.#early) {
      if (table.revision < request.move) continue
      this.#early.delete(from)
      this.receive(from, request)
    }
    if (this.#dropping === undefined) this.#dropNext(now, table)
  }

  #dropNext(now: number, table: HomeTable): void {
    const { leftovers } = recordOf(table, this.#context.self)!
    this.#retries.keep(partition => leftovers.includes(partition))
    for (const partition of leftovers) {
      const dueAtMs = this.#running.has(partition) ? now + POLL_MS : this.#retries.retryAtMs(partition)
      if (now < dueAtMs) {
        this.#context.wakeAt(dueAtMs)
        continue
      }
      const abortable = (this.#dropping = this.#context.newSignal())
      return this.#context.spawn(() => this.#drop(partition, abortable))
    }
  }

  async #drop(partition: number, abortable: UserSignal): Promise<void> {
    const { data, port, name, self } = this.#context
    const { signal } = abortable
    const ms = this.#retries.stallMsMax(partition)
    const onTimeout = (): never => {
      throw new StallError('drop', ms)
    }
    try {
      const dropping = this.#exclusively(partition, async () => {
        signal.throwIfAborted()
        await data.drop(partition, { signal })
      })
      await unlessAborted(dropping, { signal, deadline: { clock: port.clock, ms, onTimeout } })
      await this.#context.update(table => dropped(table, self, partition))
    } catch (error) {
      if (signal.aborted) return
      const message = `partition ${partition} could not be dropped: ${messageOf(error)}`
      this.#retries.fail(port.clock.now(), partition, error, message)
      port.log.error({ service: name, error }, `${message}; retrying`)
      abortable.abort(new StoreError('STORE_ABORTED', message))
    } finally {
      this.#dropping = undefined
    }
  }

  async #exclusively(partition: number, run: () => Promise<void>): Promise<void> {
    const result = (this.#running.get(partition) ?? Promise.resolve()).then(run)
    // The caller gets the error.
    const ended = result.catch(() => {})
    this.#running.set(partition, ended)
    await ended
    if (this.#running.get(partition) === ended) this.#running.delete(partition)
    await result
  }
}
