/**
 * Random histories of all-voter clusters with storage, bootstrapped by vote or by one process. The simulator checks
 * every view change and the disks. In the end, all processes that did not leave must share one configuration.
 *
 * `ensemble-scenario.ts` does the same with agents. Here disks are also lost, one at a time.
 */
import { expect, test } from 'vitest'
import type { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import type { MembershipOptions } from '../../../membership/model/options.ts'
import { seedsToRun } from '../../effort.ts'
import { addressOf, MembershipCluster } from './harness.ts'

const LEAVE_MS = 20_000
/** How long faults may still have effects after the network heals. */
const UNREST_MS = 25_000
const FINAL_LIMIT_MS = 180_000

class RandomHistory {
  readonly #cluster: MembershipCluster
  readonly #random: SeededRandom
  /** All processes ever started. */
  readonly #addresses: string[]
  readonly #left = new Set<string>()
  readonly #paused = new Set<string>()
  readonly #options: Partial<MembershipOptions>
  /** The process with `found`, if any. It would be refused if it restarted with an empty disk. */
  #founder: string | undefined
  #leaving = 0
  /** True from a disk loss until all processes are members again. Two lost disks could be a majority. */
  #hasLostDisk = false

  constructor(seed: number) {
    this.#cluster = new MembershipCluster({
      seed,
      replay: `TEST_SEED=${seed} npx vitest run test/sim/membership/random-histories.test.ts`
    })
    this.#cluster.watchDisks()
    this.#cluster.keepsVotes = seed % 3 !== 0
    const random = (this.#random = this.#cluster.simulation.random)
    const size = 2 + random.below(random.chance(0.2) ? 14 : 6)
    this.#addresses = Array.from({ length: size }, (_, index) => addressOf(index))
    this.#founder = random.chance(0.5) ? addressOf(0) : undefined
    this.#options = {
      seeds: [...this.#addresses],
      unicastMembersMax: random.chance(0.3) ? 3 : 11,
      joinTimeoutMs: 36_000_000,
      restartDeadlineMs: 3000,
      ...(this.#founder === undefined ? { expect: size } : {})
    }
  }

  async run(): Promise<void> {
    const { simulation } = this.#cluster
    const random = this.#random
    this.#startAll()
    await this.#cluster.converge()
    if (random.chance(0.5)) {
      simulation.network.faults.setEverywhere({
        lossProbability: random.below(4) * 0.01,
        duplicateProbability: 0.05,
        reorderProbability: 0.05
      })
    }
    for (let step = 3 + random.below(12); step > 0; step--) {
      await simulation.runFor(random.below(random.chance(0.4) ? 300 : 7000))
      if (this.#leaving === 0 && this.#cluster.converged()) this.#hasLostDisk = false
      this.#step(random.pick(this.#addresses))
    }
    for (const address of this.#paused) simulation.host(address).resume()
    simulation.network.faults.heal()
    await simulation.run({
      untilMs: simulation.nowMs + LEAVE_MS + 1000,
      until: () => this.#leaving === 0,
      everyMs: 100
    })
    this.#startAll()
    await simulation.runFor(UNREST_MS)
    await this.#cluster.converge(undefined, FINAL_LIMIT_MS)
    expect(this.#cluster.processes.size).toBe(this.#addresses.length - this.#left.size)
    this.#cluster.finish()
  }

  #step(address: string): void {
    const { faults } = this.#cluster.simulation.network
    const random = this.#random
    const steps: [weight: number, run: () => void][] = [
      [
        15,
        () => {
          this.#crash(address)
        }
      ],
      [
        15,
        () => {
          this.#start(address)
        }
      ],
      [
        6,
        () => {
          this.#startAll()
        }
      ],
      [
        6,
        () => {
          for (const each of this.#addresses) this.#crash(each)
        }
      ],
      [
        10,
        () => {
          this.#update(address)
        }
      ],
      [
        10,
        () => {
          this.#leave(address)
        }
      ],
      [
        8,
        () => {
          this.#start(this.#addresses[this.#addresses.push(addressOf(this.#addresses.length)) - 1]!)
        }
      ],
      [
        8,
        () => {
          this.#pause(address)
        }
      ],
      [
        8,
        () => {
          const side = new Set(this.#addresses.filter(() => random.chance(0.4)))
          const others = this.#addresses.filter(other => !side.has(other))
          if (random.chance(0.5)) faults.partition([...side], others)
          else faults.block([...side], others)
        }
      ],
      [
        7,
        () => {
          faults.heal()
        }
      ],
      [
        7,
        () => {
          this.#loseDisk(address)
        }
      ]
    ]
    let lot = random.below(steps.reduce((sum, [weight]) => sum + weight, 0))
    steps.find(([weight]) => (lot -= weight) < 0)![1]()
  }

  #startAll(): void {
    for (const address of this.#addresses) this.#start(address)
  }

  #start(address: string): void {
    if (this.#cluster.processes.has(address) || this.#left.has(address)) return
    this.#cluster.start(
      address,
      { ...this.#options, ...(address === this.#founder ? { found: true, expect: this.#options.seeds!.length } : {}) },
      true
    )
  }

  #crash(address: string): void {
    if (!this.#cluster.processes.has(address)) return
    if (this.#paused.delete(address)) this.#cluster.simulation.host(address).resume()
    this.#cluster.crash(address, this.#random.chance(0.5))
  }

  #update(address: string): void {
    this.#cluster.processes
      .get(address)
      ?.membership.update({ weight: this.#random.below(9) })
      .catch((error: unknown) => {
        this.#cluster.expectCode('update', error)
      })
  }

  /** A process leaves only a healthy cluster, so that a majority of the remaining members is alive. */
  #leave(address: string): void {
    const process = this.#cluster.processes.get(address)
    if (process === undefined || this.#hasLostDisk || !this.#cluster.converged() || this.#cluster.processes.size < 3)
      return
    this.#leaving++
    process.membership
      .leave({ deadlineMs: LEAVE_MS })
      .then(
        () => {
          this.#left.add(address)
        },
        (error: unknown) => {
          this.#cluster.expectCode('leave', error)
        }
      )
      .finally(() => {
        this.#leaving--
        if (this.#cluster.processes.get(address) === process) this.#crash(address)
      })
  }

  #pause(address: string): void {
    const { simulation } = this.#cluster
    if (!this.#cluster.processes.has(address) || this.#paused.has(address)) return
    this.#paused.add(address)
    simulation.host(address).pause()
    simulation.schedule(this.#random.below(9000), undefined, () => {
      if (this.#paused.delete(address)) simulation.host(address).resume()
    })
  }

  #loseDisk(address: string): void {
    if (this.#hasLostDisk || this.#leaving > 0 || !this.#cluster.converged() || this.#cluster.processes.size < 4) return
    this.#hasLostDisk = true
    this.#crash(address)
    this.#cluster.loseDisk(address)
    if (address === this.#founder) this.#founder = undefined
    if (this.#random.chance(0.7)) this.#start(address)
  }
}

test('any sequence of process, link and disk faults gives one history that ends with all processes as members', async () => {
  for (const seed of seedsToRun(60)) await new RandomHistory(seed).run()
})
