/**
 * Sends a client's increments, and lets those of a hot counter share commands.
 *
 * An increment is sent at once unless an earlier one of its key is unsettled. Otherwise it joins a group, which is sent
 * at the end of the turn, or before the next other write of the key (rule S19). A group is one command with one
 * operation id, so a retry adds nothing twice. The command returns the value that it found, from which each call gets
 * its own sum or its own error.
 *
 * Owns the groups that have not been sent.
 */
import { inMicrotask } from '../../../membership/environment/index.ts'
import {
  BUILT_IN,
  type CountWithTtl,
  type IncrementInput,
  SHARED_INCREMENTS_MAX
} from '../../protocol/records/built-in-inputs.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { cannotAdd, type Count, sumOf } from '../../protocol/records/counter.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import { COUNTER_ENTRY_LEVEL } from '../../protocol/cluster/levels.ts'
import type { Runner } from '../calls/runner.ts'
import { commandFailure, runCommand } from '../requests/commands.ts'
import { requireLevel } from '../requests/feature-level.ts'
import type { CallOptions } from '../base/options.ts'

const INCREMENT = `${BUILT_IN}increment`

/** A counter after an increment. */
export interface CounterEntry {
  /** The new value. */
  readonly value: number
  /** The remaining time to live in milliseconds. It is absent if the counter has no TTL. */
  readonly ttlMs?: number
}

export type Increment = IncrementInput & { readonly by: number }

interface Group {
  readonly input: IncrementInput & { readonly by: number[] }
  readonly callers: PromiseWithResolvers<CounterEntry>[]
}

interface HotKey {
  /** The unsettled commands, including the group's. */
  commands: number
  group: Group | undefined
}

export class Increments {
  readonly #runner: Runner
  readonly #keys = new Map<string, HotKey>()

  constructor(runner: Runner) {
    this.#runner = runner
  }

  /**
   * The result has a TTL only if the input asks for it.
   * @throws {StoreError} as `Client.incrementEntry`
   */
  add(input: Increment, options: CallOptions): Promise<CounterEntry> {
    const { level } = this.#runner.router
    if (input.wantsTtl === true && level < COUNTER_ENTRY_LEVEL) return this.#addIfUpgraded(input, options)
    const isShareable = options.signal === undefined && options.deadlineMs === undefined
    if (!isShareable) return this.#addAlone(input, options)
    const name = keyText(input.key)
    const hot = this.#keys.get(name)
    if (hot === undefined) {
      this.#keys.set(name, { commands: 1, group: undefined })
      return this.#addAlone(input).finally(() => this.#settled(name))
    }
    const group = hot.group !== undefined && mayJoin(hot.group, input) ? hot.group : this.#startGroup(name, hot, input)
    const caller = Promise.withResolvers<CounterEntry>()
    group.input.by.push(input.by)
    group.callers.push(caller)
    return caller.promise
  }

  /** A node of the previous release would ignore the floor. */
  async #addIfUpgraded(given: Increment, options: CallOptions): Promise<CounterEntry> {
    const input = { ...given, key: Buffer.from(given.key) }
    const feature = input.floor === undefined ? 'the TTL of an increment' : 'the floor of an increment'
    return await this.#addAlone(input, await requireLevel(this.#runner, COUNTER_ENTRY_LEVEL, feature, options))
  }

  async #addAlone(input: Increment, options?: CallOptions): Promise<CounterEntry> {
    if (input.wantsTtl !== true) return { value: await this.#run<number>(input, options) }
    const caller = Promise.withResolvers<CounterEntry>()
    void this.#send({ input: { ...input, by: [input.by] }, callers: [caller] }, options)
    return await caller.promise
  }

  async #run<Result>(input: IncrementInput, options?: CallOptions): Promise<Result> {
    return (await runCommand(this.#runner, INCREMENT, input, { ...options, tag: input.key })).value as Result
  }

  #startGroup(name: string, hot: HotKey, first: Increment): Group {
    const { order, clock } = this.#runner
    // The caller may reuse its bytes.
    const group: Group = { input: { ...first, key: Buffer.from(first.key), by: [] }, callers: [] }
    const send = order.defer(name, () => {
      hot.group = undefined
      void this.#send(group).finally(() => this.#settled(name))
    })
    if (clock.afterTurn === undefined) inMicrotask(send)
    else clock.afterTurn(send)
    hot.commands++
    return (hot.group = group)
  }

  async #send({ input, callers }: Group, options?: CallOptions): Promise<void> {
    let result: Count | CountWithTtl
    try {
      result = await this.#run(input, options)
    } catch (error) {
      for (const { reject } of callers) reject(error)
      return
    }
    const [before, ttlMs] = input.wantsTtl === true ? (result as CountWithTtl) : [result as Count, 0]
    let count = before
    for (const [index, by] of input.by.entries()) {
      const [sum, { resolve, reject }] = [sumOf(count, by, input.floor), callers[index]!]
      if (sum === undefined) reject(commandFailure(INCREMENT, describeThrown(cannotAdd(input.key, by))))
      else {
        count = sum
        resolve(sum === null || ttlMs === 0 ? { value: sum ?? 0 } : { value: sum, ttlMs })
      }
    }
  }

  #settled(name: string): void {
    if (--this.#keys.get(name)!.commands === 0) this.#keys.delete(name)
  }
}

const mayJoin = ({ input }: Group, { ttlMs, keepTtl, floor, wantsTtl }: Increment): boolean =>
  input.ttlMs === ttlMs &&
  input.keepTtl === keepTtl &&
  input.floor === floor &&
  input.wantsTtl === wantsTtl &&
  input.by.length < SHARED_INCREMENTS_MAX
