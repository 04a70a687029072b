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
import { BUILT_IN, type IncrementInput, SHARED_INCREMENTS_MAX } from '../../protocol/records/built-in-inputs.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { cannotAdd, type Count, sumOf } from '../../protocol/records/counter.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import { SHARED_INCREMENT_LEVEL } from '../../protocol/cluster/levels.ts'
import type { Runner } from '../calls/runner.ts'
import { commandFailure, runCommand } from '../requests/commands.ts'
import type { CallOptions } from '../base/options.ts'

const INCREMENT = `${BUILT_IN}increment`

type Increment = IncrementInput & { readonly by: number }

interface Group {
  readonly input: IncrementInput & { readonly by: number[] }
  readonly callers: { readonly resolve: (sum: number) => void; readonly reject: (error: unknown) => void }[]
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

  /** @throws {StoreError} as `Client.increment` */
  add(input: Increment, options: CallOptions): Promise<number> {
    const isShareable = options.signal === undefined && options.deadlineMs === undefined
    if (!isShareable || this.#runner.router.level < SHARED_INCREMENT_LEVEL) return this.#run(input, options)
    const name = keyText(input.key)
    const hot = this.#keys.get(name)
    if (hot === undefined) {
      this.#keys.set(name, { commands: 1, group: undefined })
      return this.#run<number>(input).finally(() => this.#settled(name))
    }
    const group = hot.group !== undefined && mayJoin(hot.group, input) ? hot.group : this.#startGroup(name, hot, input)
    group.input.by.push(input.by)
    return new Promise((resolve, reject) => group.callers.push({ resolve, reject }))
  }

  async #run<Result extends Count>(input: IncrementInput, options?: CallOptions): Promise<Result> {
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

  async #send({ input, callers }: Group): Promise<void> {
    let count: Count
    try {
      count = await this.#run(input)
    } catch (error) {
      for (const { reject } of callers) reject(error)
      return
    }
    for (const [index, by] of input.by.entries()) {
      const sum = sumOf(count, by)
      if (sum === undefined) callers[index]!.reject(commandFailure(INCREMENT, describeThrown(cannotAdd(count, by))))
      else callers[index]!.resolve((count = sum))
    }
  }

  #settled(name: string): void {
    if (--this.#keys.get(name)!.commands === 0) this.#keys.delete(name)
  }
}

const mayJoin = ({ input }: Group, { ttlMs, keepTtl }: Increment): boolean =>
  input.ttlMs === ttlMs && input.keepTtl === keepTtl && input.by.length < SHARED_INCREMENTS_MAX
