/** Transfers between two random accounts, as in the Go driver. */
import type { Client } from '../../../store/index.ts'
import { paddedKey, randomBelow } from '../large/records.ts'
import { rounded } from '../samples.ts'

type Db = Client<string, Uint8Array>

const TEXT = Object.freeze({ valueEncoding: 'utf8' })
/** For the calls on all accounts at once, which are not measured, and which can take long on a loaded machine. */
const PATIENT = Object.freeze({ deadlineMs: 60_000 })

export class Transfers {
  readonly #db: Db
  readonly #accounts: string[]
  /** The closed loop has one transfer in flight per worker, so a worker takes the number that it has just returned. */
  readonly #idleWorkers: number[]
  readonly #commits: number[]
  #runs = 0
  #slowestMs = 0

  constructor(db: Db, accounts: number, concurrency: number, keyBytes = 0) {
    this.#db = db
    this.#accounts = Array.from({ length: accounts }, (_, index) =>
      paddedKey(`account-${accounts}-`, String(index), keyBytes)
    )
    this.#idleWorkers = Array.from({ length: concurrency }, (_, worker) => worker)
    this.#commits = new Array<number>(concurrency).fill(0)
  }

  async open(): Promise<void> {
    const value = Buffer.from('0')
    await this.#db.batch(
      this.#accounts.map(key => ({ type: 'put', key, value })),
      { ...PATIENT, atomic: false }
    )
  }

  async transfer(db: Db = this.#db): Promise<void> {
    const { length } = this.#accounts
    const first = randomBelow(length)
    const [from, to] = [this.#accounts[first]!, this.#accounts[(first + 1 + randomBelow(length - 1)) % length]!]
    const worker = this.#idleWorkers.pop()!
    const startedMs = performance.now()
    try {
      await db.transaction(async tx => {
        this.#runs++
        const [source, target] = await tx.getMany<string, string>([from, to], TEXT)
        await tx.put(from, String(Number(source) - 1), TEXT)
        await tx.put(to, String(Number(target) + 1), TEXT)
      })
      this.#commits[worker]!++
      this.#slowestMs = Math.max(this.#slowestMs, performance.now() - startedMs)
    } finally {
      this.#idleWorkers.push(worker)
    }
  }

  /** @throws {Error} if the balances do not add up to 0 */
  async summary(): Promise<{ runsPerCommit: number; commitsOfSlowestWorker: number; slowestMs: number }> {
    const balances = await this.#db.getMany<string, string>(this.#accounts, { ...PATIENT, ...TEXT })
    const total = balances.reduce((sum, balance) => sum + Number(balance), 0)
    if (total !== 0) throw new Error(`the accounts add up to ${total}`)
    return {
      runsPerCommit: rounded(this.#runs / this.#commits.reduce((sum, commits) => sum + commits)),
      commitsOfSlowestWorker: Math.min(...this.#commits),
      slowestMs: Math.round(this.#slowestMs)
    }
  }
}
