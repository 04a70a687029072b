/**
 * Delays a client's writes while it takes a snapshot. `db.snapshot()` returns at once, so this is what keeps the
 * client's later writes out of the snapshot.
 *
 * A write waits only for the snapshots that were requested before it. Once it has waited for half of the client's
 * default deadline, those snapshots fail, so that a partition that is down does not fail the writes to all others.
 * Locks and services never wait, because snapshots do not show their records and their leases must be renewed in time.
 *
 * Owns: a timer for each waiting write.
 */
import type { CancelTimer, Clock } from '../../../membership/environment/index.ts'
import type { Call } from './call.ts'
import type { WriteOrderCallbacks } from './write-order.ts'

export interface Barrier {
  /** The only partition that the snapshot has, if it is limited to a tag. */
  readonly partition: number | undefined
  /** Must fail the snapshot before it returns. */
  readonly giveUp: (waitedMs: number) => void
}

interface WaitingWrite {
  readonly calls: readonly Call[]
  readonly barriers: Set<Barrier>
  readonly cancelTimer: CancelTimer
}

export class WriteGate {
  readonly #clock: Clock
  readonly #waitMsMax: number
  readonly #submit: WriteOrderCallbacks['submit']
  readonly #failCall: WriteOrderCallbacks['fail']
  readonly #barriers = new Set<Barrier>()
  /** In order of arrival. */
  readonly #waiting = new Set<WaitingWrite>()

  constructor(clock: Clock, deadlineMs: number, { submit, fail }: Pick<WriteOrderCallbacks, 'submit' | 'fail'>) {
    this.#clock = clock
    this.#waitMsMax = Math.ceil(deadlineMs / 2)
    this.#submit = submit
    this.#failCall = fail
  }

  add(barrier: Barrier): void {
    this.#barriers.add(barrier)
  }

  /** Submits the writes that waited only for this barrier. */
  remove(barrier: Barrier): void {
    if (!this.#barriers.delete(barrier)) return
    for (const write of this.#waiting) {
      if (!write.barriers.delete(barrier) || write.barriers.size > 0) continue
      write.cancelTimer()
      const calls = this.#take(write)
      if (calls.length > 0) this.#submit(calls)
    }
  }

  /** Submits calls with the same deadline, now or later. */
  pass(calls: readonly Call[]): void {
    if (this.#barriers.size === 0) return this.#submit(calls)
    const barriers = new Set([...this.#barriers].filter(barrier => calls.some(call => isStopped(call, barrier))))
    if (barriers.size === 0) return this.#submit(calls)
    const leftMs = calls[0]!.deadline - this.#clock.now()
    const cancelTimer = this.#clock.setTimer(Math.min(leftMs, this.#waitMsMax), () => {
      if (leftMs <= this.#waitMsMax) this.#fail(write)
      else if (calls.every(isSettled)) this.#take(write)
      else for (const barrier of [...barriers]) barrier.giveUp(this.#waitMsMax)
    })
    const write = { calls, barriers, cancelTimer }
    this.#waiting.add(write)
  }

  /** Removes a write, and returns its calls unless they were aborted meanwhile. */
  #take(write: WaitingWrite): Call[] {
    this.#waiting.delete(write)
    return write.calls.filter(call => !isSettled(call))
  }

  #fail(write: WaitingWrite): void {
    for (const call of this.#take(write)) {
      this.#failCall(
        call,
        call.error(
          'STORE_DEADLINE_EXCEEDED',
          'the write was still waiting for a snapshot of this client at its deadline'
        )
      )
    }
  }
}

const isSettled = (call: Call): boolean => call.state === 'settled'

function isStopped({ payload, partition, traits }: Call, barrier: Barrier): boolean {
  if (traits.waitsFor === 'limits') return false
  if (payload.kind === 'transaction') return true
  if (barrier.partition !== undefined && barrier.partition !== partition) return false
  return payload.kind === 'write' || payload.kind === 'run'
}
