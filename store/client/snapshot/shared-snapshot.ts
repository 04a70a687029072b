/**
 * Takes the snapshots of one client. While one is being taken, all further requests for the same keys wait and then
 * share the next, so any number of concurrent `db.snapshot()` calls cost two barriers and two pins per node.
 *
 * Owns: each snapshot's pins and its barrier in the write gate.
 */
import { StoreError } from '../../base/errors.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import type { Runner } from '../calls/runner.ts'
import type { PinSet } from './pin-set.ts'
import type { SnapshotSource } from './reads.ts'
import { takeSnapshot } from './take.ts'
import type { Barrier } from '../calls/write-gate.ts'

export class SharedSnapshot implements SnapshotSource {
  readonly runner: Runner
  readonly tag: Uint8Array | undefined
  readonly taken: Promise<PinSet>
  /** Resolves when the snapshot has been taken or has failed. */
  readonly settled: Promise<unknown>
  pins: PinSet | undefined
  readonly #barrier: Barrier
  readonly #failing = new AbortController()
  readonly #taking = Promise.withResolvers<PinSet>()
  #isStarted = false
  #users = 0
  #remainingMs = (): number => 1

  /** @param previous the snapshot to wait for */
  constructor(runner: Runner, tag: Uint8Array | undefined, previous: SharedSnapshot | undefined) {
    this.runner = runner
    this.tag = tag
    this.taken = this.#taking.promise
    // The reads of the snapshot report the error.
    this.settled = Promise.allSettled([this.taken])
    this.#barrier = {
      partition: tag === undefined ? undefined : runner.router.partitionOf(tag),
      giveUp: waitedMs => {
        const message = `the snapshot was given up because writes of this client had waited ${waitedMs} ms for it. Check that all partitions are available`
        this.#fail(new StoreError('SNAPSHOT_FAILED', message))
      }
    }
    runner.writes.add(this.#barrier)
    this.#take(previous).catch((error: unknown) => this.#fail(error))
  }

  /** True while the snapshot's moment is certain to lie in the future. */
  get isJoinable(): boolean {
    return !this.#isStarted && !this.#failing.signal.aborted
  }

  /** Adds a user, who must call `leave`. The deadline of the latest user applies. */
  join(remainingMs: () => number): void {
    this.#users++
    this.#remainingMs = remainingMs
  }

  async leave(): Promise<void> {
    if (--this.#users > 0) return
    if (this.pins !== undefined) await this.pins.close()
    else this.#fail(new StoreError('STORE_CLOSED', 'the snapshot was closed before it had been taken'))
  }

  async #take(previous: SharedSnapshot | undefined): Promise<void> {
    await previous?.settled
    this.#isStarted = true
    const { signal } = this.#failing
    const pins = await takeSnapshot(this.runner, { tag: this.tag, remainingMs: this.#remainingMs, signal })
    // The writes that waited have been sent, so the pins may have them.
    if (signal.aborted) return await pins.close()
    this.pins = pins
    this.#taking.resolve(pins)
    this.runner.writes.remove(this.#barrier)
  }

  #fail(error: unknown): void {
    this.#failing.abort()
    this.#taking.reject(error)
    this.runner.writes.remove(this.#barrier)
  }
}

export class SnapshotQueue {
  /** By deadline and tag, the latest snapshot that has not been taken yet. */
  readonly #latest = new Map<string, SharedSnapshot>()

  /** Returns a snapshot whose moment is after this call. The caller must `leave` it. */
  request(runner: Runner, tag: Uint8Array | undefined, deadlineMs: number): SharedSnapshot {
    const name = `${deadlineMs}/${tag === undefined ? '' : keyText(tag)}`
    const latest = this.#latest.get(name)
    const snapshot = latest?.isJoinable === true ? latest : new SharedSnapshot(runner, tag, latest)
    snapshot.join(runner.countdown({ deadlineMs }))
    if (snapshot !== latest) {
      this.#latest.set(name, snapshot)
      void snapshot.settled.then(() => this.#latest.get(name) === snapshot && this.#latest.delete(name))
    }
    return snapshot
  }
}
