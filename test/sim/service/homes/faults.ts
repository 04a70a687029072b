/**
 * The faults and the operator's actions in a run of the scenario `homes`.
 *
 * Most faults wait in a trap for one step of a move: a point in a callback, a message, or a write of the record. The
 * trap is drawn from all steps that the run has seen, so short and rare steps get their share.
 */
import { delay } from '../../../../membership/environment/index.ts'
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { MembershipError } from '../../../../membership/base/errors.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import type { ClusterChange } from '../../../../store/protocol/cluster-change.ts'
import { Victims } from '../../store/victims.ts'
import { type Processes, type ServiceProcess, WRITES_RECORD } from './processes.ts'

const NODES_MAX = 7
/** A trap whose step has not come within this time moves to another step. */
const TRAP_MS = 300
/** Long enough for a write of the record to time out. */
const STORE_OUTAGE_MS = 12_000

export class HomesFaults {
  readonly #processes: Processes
  readonly #random: SeededRandom
  readonly #steps = new Set<string>()
  #trap: { readonly step: string; readonly untilMs: number } | undefined
  readonly victims: Victims

  constructor(processes: Processes) {
    const { cluster } = processes
    this.#processes = processes
    this.#random = cluster.simulation.random.fork('faults')
    this.victims = new Victims(cluster)
    processes.onStep = (process, step) => {
      this.#steps.add(step)
      if (step === this.#trap?.step) this.#spring(process, step)
    }
  }

  /** Sets a trap, unless one is waiting. */
  aim(): void {
    const { nowMs } = this.#processes.cluster.simulation
    if (this.#trap !== undefined && nowMs <= this.#trap.untilMs) return
    const step = this.#random.chance(0.15) ? WRITES_RECORD : this.#random.pick([...this.#steps])
    this.#trap = { step, untilMs: nowMs + TRAP_MS }
  }

  #spring(process: ServiceProcess, step: string): void {
    const random = this.#random
    this.#trap = undefined
    const peer = this.#processes.all.find(({ host }) => host.name === process.peer)
    const [victim, other] = peer !== undefined && random.chance(0.35) ? [peer, process] : [process, peer]
    // Only the network can fail in the middle of an event, and so catch the write that is about to be sent.
    if (random.chance(step === WRITES_RECORD ? 0.6 : 0.1)) {
      this.victims.count(`at: ${step}`)
      this.#cutFromStore(process)
      return
    }
    this.victims.later(random.pick([0, 0, random.between(0, 2), random.between(0, 20)]), () => {
      if (this.#strike(victim, other)) this.victims.count(`at: ${step}`)
    })
  }

  /** Most outages are short, so that a run has time for many. */
  #outageMs(): number {
    return this.#random.between(50, this.#random.pick([500, 2000, 6000]))
  }

  #mayFail({ index, isRunning }: ServiceProcess): boolean {
    const { victims } = this
    return isRunning && victims.up.includes(index) && victims.spare > 0 && victims.affordable(index)
  }

  /** Returns false if the cluster cannot afford the fault. */
  #strike(victim: ServiceProcess, peer: ServiceProcess | undefined): boolean {
    const [victims, random] = [this.victims, this.#random]
    if (victims.healed || !victim.isRunning) return false
    const choice = random.below(12)
    const forMs = this.#outageMs()
    if (choice === 0) this.#cutFromStore(victim)
    else if (choice <= 2 && peer !== undefined) this.#split('split from the peer', [victim.host.name], [peer], forMs)
    else if (choice <= 3) {
      victims.count('reset')
      victim.host.breakLinks()
    } else if (choice === 4 && !victims.leaving.has(victim.index)) {
      // A node that leaves without running the service takes its partitions with it.
      victims.count('service closed')
      void victim.recreateService(random.pick([0, forMs]))
    } else if (!this.#mayFail(victim)) return false
    else if (choice <= 6) victims.pause(victim.index, random.chance(0.3), forMs)
    else if (choice === 7) this.#isolate(victim, forMs)
    else if (choice === 8) this.#close(victim, forMs)
    else this.#kill(victim, forMs)
    return true
  }

  #kill({ index }: ServiceProcess, forMs: number): void {
    const losesPower = this.#random.chance(0.6)
    this.victims.count(losesPower ? 'power loss' : 'kill')
    if (losesPower) this.#processes.losingPower.add(index)
    this.victims.crash(index, losesPower)
    this.#restart(index, forMs)
  }

  #close({ index, node }: ServiceProcess, forMs: number): void {
    this.victims.close(index)
    void node.close().then(() => {
      this.#restart(index, forMs)
    })
  }

  #restart(index: number, afterMs: number): void {
    const { victims } = this
    victims.later(afterMs, () => {
      if (victims.down.includes(index)) victims.restart(index)
    })
  }

  #isolate(victim: ServiceProcess, forMs: number): void {
    const others = this.#processes.all.filter(other => other !== victim)
    this.#split('isolated', [victim.host.name, victim.clientHost.name], others, forMs)
  }

  #cutFromStore({ clientHost }: ServiceProcess): void {
    const forMs = this.#random.chance(0.15) ? STORE_OUTAGE_MS : this.#outageMs()
    this.#split('split from the store', [clientHost.name], this.#processes.all, forMs)
  }

  /** Drops or delays the messages in one direction or both. */
  #split(name: string, hosts: readonly string[], others: readonly ServiceProcess[], forMs: number): void {
    const { faults } = this.#processes.cluster.simulation.network
    const out = hosts.flatMap(host => others.map(other => [host, other.host.name] as const))
    const back = out.map(([from, to]) => [to, from] as const)
    const links = this.#random.pick([out, back, [...out, ...back]])
    const fault = this.#random.chance(0.5) ? { blocked: true } : { cut: true }
    this.victims.count(links.length === out.length ? `${name}, one way` : name)
    for (const [from, to] of links) faults.setLink(from, to, fault)
    this.victims.later(forMs, () => {
      for (const [from, to] of links) faults.setLink(from, to, {})
    })
  }

  /** Does something that makes partitions move or holds them back, or causes a fault that is aimed at nothing. */
  disturb(): void {
    const [victims, random] = [this.victims, this.#random]
    const { cluster, serving } = this.#processes
    const up = serving.filter(({ index }) => victims.up.includes(index))
    if (up.length === 0) return
    const process = random.pick(up)
    const { index, node } = process
    const size = cluster.nodes.size + victims.down.length
    const choice = random.below(12)
    if (choice <= 1 && size < NODES_MAX) {
      for (let joiners = 1 + random.below(NODES_MAX - size); joiners > 0; joiners--) victims.join()
    } else if (choice === 2 && size > 4 && victims.away === 0) victims.leave(index, { keepsData: true })
    else if (choice <= 4) victims.drain(index, random.between(1000, 10_000))
    else if (choice === 5) this.#holdBack(process)
    else if (choice === 6) this.#strike(process, random.pick(up))
    else if (choice === 7 && victims.away === 0 && random.chance(0.3)) {
      victims.count('blackout')
      for (const one of up) this.#kill(one, this.#outageMs())
    } else {
      victims.count('new weight')
      this.#request(node.update({ weight: random.pick([1, 2, 4, 8]) }))
    }
  }

  #holdBack({ node }: ServiceProcess): void {
    const random = this.#random
    const change = random.pick<ClusterChange>([
      { kind: 'pauseRebalance' },
      { kind: 'announce', nodes: NODES_MAX, timeoutMs: 1000 + random.below(4000) }
    ])
    this.victims.count(change.kind)
    this.#request(node.configure(change))
    this.victims.later(random.between(500, 4000), () => {
      const [other] = this.#processes.serving
      if (other !== undefined) this.#request(other.node.configure({ kind: 'resumeRebalance' }))
    })
  }

  /** Under faults, the cluster may refuse or miss any request of the operator. */
  #request(request: Promise<unknown>): void {
    request.catch((error: unknown) => {
      if (!(error instanceof StoreError || error instanceof MembershipError))
        this.#processes.model.fail(`a request threw ${String(error)}`)
      this.#processes.cluster.simulation.trace('test', `a request failed: ${String(error)}`)
    })
  }

  /**
   * Takes a node away, and gives it up as soon as a process reports its absence. The node is dead, paused or only cut
   * off, and returns at some time after the request, or during it.
   * @returns false if the cluster cannot afford that now
   */
  giveUpNode(): boolean {
    const [victims, random] = [this.victims, this.#random]
    const candidates = this.#processes.serving.filter(one => one.service!.owned.size > 0 && this.#mayFail(one))
    if (candidates.length === 0) return false
    const victim = random.pick(candidates)
    const forMs = random.between(3000, 20_000)
    const choice = random.below(4)
    if (choice === 0) this.#isolate(victim, forMs)
    else if (choice === 1) victims.pause(victim.index, random.chance(0.3), forMs)
    else this.#kill(victim, forMs)
    void this.#giveUpOnceAway(victim)
    return true
  }

  async #giveUpOnceAway(victim: ServiceProcess): Promise<void> {
    const { clock } = this.#processes.cluster.simulation
    for (; !this.victims.healed; await delay(clock, 200)) if (this.#giveUpIf('away', victim)) return
  }

  /** Drops the old data of the stores that were given up and have returned. */
  discardReturned(): void {
    for (const process of this.#processes.serving) this.#giveUpIf('returned', process)
  }

  #giveUpIf(state: 'away' | 'returned', { node, machine }: ServiceProcess): boolean {
    const witness = this.#processes.serving.find(one =>
      one.status?.data?.[state].some(({ address }) => address === node.address)
    )
    if (witness === undefined) return false
    this.victims.count(state === 'away' ? 'give-up' : 'discard')
    this.#processes.model.givesUp(machine)
    this.#request(witness.service!.giveUp(this.#random.pick([node.address, node.storeId])))
    return true
  }

  /** What the operator does after the faults. A request for a pause may have been delayed until then. */
  tidy(): void {
    this.discardReturned()
    const paused = this.#processes.serving.find(({ node }) => node.membership.state.controls.isRebalancePaused === true)
    if (paused !== undefined) this.#request(paused.node.configure({ kind: 'resumeRebalance' }))
  }

  heal(): void {
    this.#trap = undefined
    this.#processes.cluster.simulation.network.faults.heal()
    this.victims.heal()
  }
}
