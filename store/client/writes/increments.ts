/**
 * Sends a client's increments, and lets those of a hot counter share commands (rule S19).
 *
 * The first few are commands of their own, and are pipelined. Further ones gather in a group, which has one place in the
 * order of writes. When its turn comes, it is sent as one command with one operation id, so a retry adds nothing twice.
 * The command returns the value that it found, from which each call gets its own sum or its own error.
 *
 * Owns the unsettled increments.
 */
import { BUILT_IN, type IncrementInput, SHARED_INCREMENTS_MAX } from '../../protocol/built-in-inputs.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { cannotAdd, type Count, sumOf } from '../../protocol/counter.ts'
import { keyText } from '../../protocol/key-range.ts'
import { SHARED_INCREMENT_LEVEL } from '../../protocol/levels.ts'
import { PURPOSE } from '../calls/call.ts'
import type { Runner } from '../calls/runner.ts'
import { commandFailure, runCommand } from '../commands.ts'
import type { CallOptions } from '../options.ts'

const INCREMENT = `${BUILT_IN}increment`

/** A group waits for a round trip, which is not worth it for fewer concurrent increments of a key than this. */
const PIPELINED_MAX = 4

type Increment = IncrementInput & { readonly by: number }

interface Group extends Pick<IncrementInput, 'ttlMs' | 'keepTtl'> {
  readonly by: number[]
  readonly callers: { readonly resolve: (sum: number) => void; readonly reject: (error: unknown) => void }[]
  /** See `WriteOrder.runShared`. */
  readonly join: () => boolean
}

interface HotKey {
  /** The unsettled commands. */
  commands: number
  /** The latest group, until it has settled. */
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
    if (!isShareable || this.#runner.router.level < SHARED_INCREMENT_LEVEL) return this.#sendAlone(input, options)
    const name = keyText(input.key)
    let hot = this.#keys.get(name)
    if (hot === undefined) this.#keys.set(name, (hot = { commands: 0, group: undefined }))
    if (hot.group === undefined && hot.commands < PIPELINED_MAX) {
      hot.commands++
      return this.#sendAlone(input, options).finally(() => this.#settled(name, hot))
    }
    return new Promise((resolve, reject) => {
      const { group } = hot
      const isAlike = group !== undefined && group.ttlMs === input.ttlMs && group.keepTtl === input.keepTtl
      if (isAlike && group.by.length < SHARED_INCREMENTS_MAX && group.join()) {
        group.by.push(input.by)
        group.callers.push({ resolve, reject })
      } else this.#startGroup(name, hot, input, { resolve, reject })
    })
  }

  async #sendAlone(input: Increment, options: CallOptions): Promise<number> {
    return (await runCommand(this.#runner, INCREMENT, input, { ...options, tag: input.key })).value as number
  }

  #startGroup(name: string, hot: HotKey, first: Increment, caller: Group['callers'][number]): void {
    const runner = this.#runner
    // The caller may reuse its bytes.
    const input = { ...first, key: Buffer.from(first.key), by: [first.by] }
    const { result, join } = runner.order.runShared(input.key, deadlineMs =>
      runCommand(runner, INCREMENT, input, { tag: input.key, deadlineMs, [PURPOSE]: 'increments' })
    )
    const group: Group = { ...input, callers: [caller], join }
    hot.group = group
    hot.commands++
    const end = (): void => {
      if (hot.group === group) hot.group = undefined
      this.#settled(name, hot)
    }
    result.then(
      ({ value }) => {
        end()
        answer(group, value as Count)
      },
      (error: unknown) => {
        end()
        for (const { reject } of group.callers) reject(error)
      }
    )
  }

  #settled(name: string, hot: HotKey): void {
    if (--hot.commands === 0) this.#keys.delete(name)
  }
}

function answer({ by, callers }: Group, before: Count): void {
  let count = before
  callers.forEach(({ resolve, reject }, index) => {
    const sum = sumOf(count, by[index]!)
    if (sum === undefined) reject(commandFailure(INCREMENT, describeThrown(cannotAdd(count, by[index]!))))
    else resolve((count = sum))
  })
}
