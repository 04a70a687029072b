/** A simulated cluster of durable members, for the tests of joins beside broken links. Nodes are named by index. */
import { expect } from 'vitest'
import type { MembershipOptions } from '../../../membership/model/options.ts'
import type { Tampering } from '../store/scenarios/tampering.ts'
import { addressOf, MembershipCluster, type Process } from './harness.ts'

export class LinkCluster extends MembershipCluster {
  readonly #voters: number

  constructor(seed: number, voters = Infinity) {
    super({ seed, traceLines: Infinity })
    this.keepsVotes = true
    this.#voters = voters
    // A sole voter sends no consensus message, which is what usually prompts a check of its disk.
    if (voters === 1) this.watchDisks()
  }

  async formOf(size: number): Promise<this> {
    const processes = this.startInOrder(size, { voters: this.#voters, durable: true })
    await this.simulation.settle(Promise.all(processes.map(({ started }) => started)))
    await this.simulation.runFor(2000)
    return this
  }

  at(index: number): Process {
    return this.processes.get(addressOf(index))!
  }

  launch(index: number, options: Partial<MembershipOptions> = {}, tampering: Tampering = {}): Process {
    const seeds = [0, 1, 2].map(addressOf)
    const role = index < this.#voters ? 'voter' : 'agent'
    return this.start(addressOf(index), { seeds, role, ...options }, true, tampering)
  }

  /** Drops all messages between each of `ones` and each of `others`. */
  sever(ones: readonly number[], others: readonly number[]): void {
    this.simulation.network.faults.partition(ones.map(addressOf), others.map(addressOf))
  }

  /** The addresses in the latest configuration. */
  get addresses(): string[] {
    return this.history
      .get(this.epoch)!
      .configuration.members.map(({ address }) => address)
      .sort()
  }

  async until(holds: () => boolean, limitMs = 30_000): Promise<void> {
    const { simulation } = this
    const end = await simulation.run({ untilMs: simulation.nowMs + limitMs, until: holds, everyMs: 5 })
    expect(end, end === 'condition' ? '' : simulation.failureReport()).toBe('condition')
  }

  /** Kills nodes, and waits for their removal. */
  async kill(...indexes: number[]): Promise<void> {
    for (const index of indexes) this.crash(addressOf(index))
    await this.until(() => indexes.every(index => !this.addresses.includes(addressOf(index))))
  }

  /** Checks that no view change happens for a while. Reports below L are renewed every 20 s. */
  async expectCalm(ms = 45_000): Promise<void> {
    const { epoch } = this
    await this.simulation.runFor(ms)
    expect(this.epoch).toBe(epoch)
    this.finish()
  }

  /** The log lines of a node that contain a text. */
  logged(index: number, text: string): string[] {
    return this.simulation.log.filter(line => line.includes(` ${addressOf(index)} `) && line.includes(text))
  }
}
