/**
 * A simulated workload in which commands move money between the accounts of one partition.
 *
 * The total must never change, and no command may see a different total. A transfer happens exactly once if it was
 * acknowledged, never if it definitely failed, and at most once otherwise. A retry gets the original result, so each
 * teller's counts increase by one.
 */
import type { Random } from '../../../../membership/environment/environment.ts'
import type { Client } from '../../../../store/client/client.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { account, ACCOUNTS, SUM, type Transfer } from './bank-commands.ts'
import type { StoreCluster } from '../harness/cluster.ts'

export class SimulatedBank {
  readonly #cluster: StoreCluster
  readonly #client: Client
  readonly #teller: string
  readonly #random: Random
  /** Number of acknowledged transfers, and of transfers with an unknown outcome. */
  #made = 0
  #unclear = 0
  /** The last count returned to this teller. */
  #told = 0

  constructor(cluster: StoreCluster, client: Client, teller: string, random: Random) {
    this.#cluster = cluster
    this.#client = client
    this.#teller = teller
    this.#random = random
  }

  get made(): number {
    return this.#made
  }

  /**
   * Runs transfers sequentially.
   * @throws if a result is wrong
   */
  async run(stopped: () => boolean): Promise<void> {
    const { clock } = this.#cluster.simulation
    const below = (limit: number): number => Math.floor(this.#random.next() * limit)
    while (!stopped()) {
      // The tellers often begin at the same moment.
      await new Promise<void>(resolve => {
        clock.setTimer(this.#random.next() < 0.7 ? 200 - (clock.now() % 200) : below(300), resolve)
      })
      const from = below(ACCOUNTS)
      const input: Transfer = {
        teller: this.#teller,
        from,
        to: (from + 1 + below(ACCOUNTS - 1)) % ACCOUNTS,
        amount: 1 + below(80)
      }
      // Some commands have their own tag, so they run concurrently and conflict.
      const tag = this.#random.next() < 0.7 ? 'bank' : '{bank}other'
      try {
        const made = await this.#client.run<number>('transfer', input, { tag })
        if (made <= this.#told || made < this.#made + 1 || made > this.#made + this.#unclear + 1)
          throw new Error(`transfer ${made} after ${this.#told}, with ${this.#made} made and ${this.#unclear} unclear`)
        this.#told = made
        this.#made++
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        const { code } = (error.cause as { code?: string }) ?? {}
        if (error.code === 'COMMAND_FAILED' && code !== 'POOR' && (error.cause as Error).name !== 'TimeoutError')
          throw error
        if (!error.definite) this.#unclear++
      }
    }
  }

  /** Compares the stored balances and counts with the results. Call it once the cluster is at rest. */
  async check(): Promise<void> {
    const { simulation } = this.#cluster
    const made = Number((await simulation.settle(this.#client.get(`{bank}made by ${this.#teller}`))) ?? 0)
    if (made < this.#made || made > this.#made + this.#unclear) {
      throw new Error(
        `${made} transfers of ${this.#teller} happened; ${this.#made} were acknowledged, and ${this.#unclear} are unclear\n${simulation.failureReport()}`
      )
    }
    const balances = await simulation.settle(
      Promise.all(Array.from({ length: ACCOUNTS }, (_, number) => this.#client.get(account(number))))
    )
    const sum = balances.reduce((total, balance) => total + Number(balance ?? SUM / ACCOUNTS), 0)
    if (sum !== SUM)
      throw new Error(`the sum of all accounts is ${sum}: ${balances.join(', ')}\n${simulation.failureReport()}`)
  }
}
