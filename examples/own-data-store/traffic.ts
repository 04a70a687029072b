/** Reads, writes and deletes users through one node, and checks every answer against what was acknowledged. */
import { setTimeout as delay } from 'node:timers/promises'
import type { NodeHandle } from './node-handle.ts'
import type { Failure } from './node-process.ts'

export const PROFILE_BYTES = 10_000
/** The number of concurrent calls. Each caller has its own users, so the calls for one user never overlap. */
const CALLERS = 4
/** Delay between the calls of a caller, which leaves some CPU for the nodes. */
const DELAY_MS = 5
/** How long a failing call is repeated while all users are written or checked. */
const RETRY_MS = 60_000
/** The version of a user who does not exist. */
const ABSENT = 0

export interface CallStats {
  calls: number
  failedCalls: number
  /** The failed calls by error code. */
  readonly failures: Record<string, number>
  longestCallMs: number
}

const profileOf = (user: number, version: number): string | null =>
  version === ABSENT ? null : ''.padEnd(PROFILE_BYTES, `user ${user}, version ${version}. `)

/** True for a failure that the service has reported, and false for a wrong answer. */
const isFailure = (error: unknown): error is Failure => error instanceof Error && 'definite' in error

export class Traffic {
  readonly #node: NodeHandle
  /** The versions that each user may have: the acknowledged one, and later ones whose outcome is unknown. */
  readonly #versions: number[][]
  #writes = 0

  constructor(node: NodeHandle, users: number) {
    this.#node = node
    this.#versions = Array.from({ length: users }, () => [ABSENT])
  }

  async load(): Promise<void> {
    await this.#forEachUser(user => this.#write(user, ++this.#writes))
  }

  /** Reads every user, and counts the outcomes. Only `expectedCode` is accepted in place of an answer. */
  async check(expectedCode?: Failure['code']): Promise<{ present: number; unavailable: number }> {
    const counts = { present: 0, unavailable: 0 }
    await this.#forEachUser(async user => {
      try {
        if ((await this.#read(user)) !== null) counts.present++
      } catch (error) {
        if (!isFailure(error) || error.code !== expectedCode) throw error
        counts.unavailable++
      }
    })
    return counts
  }

  /** Makes random calls until `change` has ended. */
  async during(change: () => Promise<void>): Promise<CallStats> {
    const stats: CallStats = { calls: 0, failedCalls: 0, failures: {}, longestCallMs: 0 }
    let isChanging = true
    const callers = this.#inParallel(async users => {
      for (; isChanging; await delay(DELAY_MS)) {
        const user = users[Math.floor(Math.random() * users.length)]!
        const [choice, startMs] = [Math.random(), performance.now()]
        try {
          await (choice < 0.5 ? this.#read(user) : this.#write(user, choice < 0.9 ? ++this.#writes : ABSENT))
        } catch (error) {
          if (!isFailure(error)) throw error
          stats.failedCalls++
          stats.failures[error.code] = (stats.failures[error.code] ?? 0) + 1
        }
        stats.calls++
        stats.longestCallMs = Math.max(stats.longestCallMs, Math.round(performance.now() - startMs))
      }
    })
    await Promise.all([callers, change().finally(() => (isChanging = false))])
    return stats
  }

  async #read(user: number): Promise<string | null> {
    const profile = await this.#node.request({ kind: 'call', name: `user ${user}`, message: {} })
    if (this.#versions[user]!.some(version => profileOf(user, version) === profile)) return profile
    throw new Error(`user ${user} should have version ${this.#versions[user]!.join(' or ')}: ${profile?.slice(0, 40)}`)
  }

  async #write(user: number, version: number): Promise<void> {
    try {
      await this.#node.request({ kind: 'call', name: `user ${user}`, message: { profile: profileOf(user, version) } })
      this.#versions[user] = [version]
    } catch (error) {
      if (isFailure(error) && !error.definite) this.#versions[user]!.push(version)
      throw error
    }
  }

  /** Repeats a call that fails, as one may until a crash has been detected. */
  #forEachUser(call: (user: number) => Promise<void>): Promise<void> {
    return this.#inParallel(async users => {
      for (const user of users) {
        for (const endMs = performance.now() + RETRY_MS; ; await delay(DELAY_MS)) {
          try {
            await call(user)
            break
          } catch (error) {
            if (!isFailure(error) || performance.now() > endMs) throw error
          }
        }
      }
    })
  }

  async #inParallel(run: (users: readonly number[]) => Promise<void>): Promise<void> {
    const users = [...this.#versions.keys()]
    await Promise.all(
      Array.from({ length: CALLERS }, (_, caller) => run(users.filter(user => user % CALLERS === caller)))
    )
  }
}
