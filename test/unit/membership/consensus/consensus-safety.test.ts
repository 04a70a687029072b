/**
 * Fast Paxos under faults (Rapid, ATC '18, section 4.3), in thousands of seeded networks of 2 to 9 members.
 *
 * Safety is checked on the disks, so a chosen value counts even if no member has learned it (invariants 3 to 6).
 * Liveness: once a majority is connected, all its members decide within a bound (invariant 10).
 *
 * Mutations caught: a fast or classic quorum is one too small; a vote counts as a promise; a value with just enough
 * votes is ruled out; a member votes after promising; the highest accepted value is ignored; messages are sent before
 * their record is durable; a voter confirms after voting or accepting (rule M16).
 */
import { describe, expect, it } from 'vitest'
import { normalizeCut, type Cut } from '../../../../membership/model/configuration.ts'
import { majorityOf } from '../../../../membership/model/voters.ts'
import { scaled } from '../../../effort.ts'
import { makeRandom } from '../random.ts'
import { Network, type Faults } from './consensus-network.ts'
import { makeConfiguration, makeMember } from '../../../../store/testing/plugins/members.ts'

const FAULTS_UNTIL_MS = 3000
/** The slowest of many thousands of seeds takes about a third of this time. */
const DECIDED_WITHIN_MS = 10_000

const configurations = new Map(Array.from({ length: 29 }, (_, i) => [i + 2, makeConfiguration(i + 2)]))

interface Scenario {
  readonly seed: number
  readonly size: number
  readonly durable: boolean
}

function runScenario({ seed, size, durable }: Scenario): Network {
  const random = makeRandom(seed)
  const pick = (n: number): number => Math.floor(random() * n)
  const configuration = configurations.get(size)!
  const harsh: Faults = {
    loss: random() < 0.3 ? 0 : random() * 0.5,
    duplication: random() * 0.2,
    delayMaxMs: 1 + random() * (random() < 0.2 ? 600 : 30),
    diskMaxMs: random() < 0.5 ? 0 : random() * 60
  }
  // Short timeouts make coordinators preempt each other, which is the riskiest case.
  const hasty = {
    recoveryTimeoutMs: 1 + random() * 40,
    rankDelayMs: 1 + random() * 5,
    ballotTimeoutMs: 5 + random() * 20,
    retransmitMs: 20
  }
  // In a duel, every member proposes a different cut and half of all messages are lost, so many ballots stop halfway.
  const isDuel = random() < 0.4
  if (isDuel) harsh.loss = 0.3 + random() * 0.4
  const proposals: Cut[] = Array.from({ length: isDuel ? size : 1 + pick(random() < 0.8 ? 3 : size) }, (_, i) =>
    normalizeCut([makeMember(`joiner-${i}`)], random() < 0.5 ? [] : [configuration.members[pick(size)]!.id])
  )
  const network = new Network(configuration, random, harsh, isDuel || random() < 0.4 ? hasty : {})
  for (let i = 0; i < size; i++) {
    if (random() < 0.85)
      network.at(random() * (random() < 0.5 ? 20 : 1500), () => network.propose(i, proposals[pick(proposals.length)]!))
  }
  const crashes = pick(size + 1)
  const isRestart = durable && random() < 0.4
  const gone = new Set<number>()
  for (let n = 0; n < crashes; n++) {
    const i = pick(size)
    const atMs = random() * FAULTS_UNTIL_MS
    if (!durable && !gone.has(i) && gone.size + 1 > size - majorityOf(size)) continue
    gone.add(i)
    network.at(atMs, () => network.crash(i))
    if (durable) network.at(atMs + random() * 1000, () => network.restart(i, isRestart))
    if (random() < 0.5)
      network.at(atMs + 300, () => {
        for (let j = 0; j < size; j++) network.suspect(j, [i])
      })
  }
  for (let n = pick(4); n > 0; n--) {
    const [from, to] = [pick(size), pick(size)]
    network.at(random() * FAULTS_UNTIL_MS, () => network.setLink(from, to, false))
    network.at(FAULTS_UNTIL_MS, () => network.setLink(from, to, true))
  }
  // After a restart, each process acts for its former member and offers a cut, which wins unless another may have been
  // chosen.
  const offers = Array.from({ length: size }, (_, i) => normalizeCut([makeMember(`successor-${i}`)], []))
  if (isRestart) {
    if (random() < 0.6) {
      // All processes lose power while the first votes are in flight, so only the disks know what was chosen.
      const atMs = 1 + random() * 40
      for (let i = 0; i < size; i++) {
        network.at(atMs, () => network.crash(i))
        const backMs = atMs + random() * 200
        network.at(backMs, () => network.restart(i, true))
        if (random() < 0.5) network.at(backMs + random() * 200, () => network.restore(i, offers[i]!))
      }
    }
    for (let n = pick(2 * size); n > 0; n--) {
      const i = pick(size)
      network.at(random() * FAULTS_UNTIL_MS, () => {
        if (network.isFormer(i)) network.restore(i, offers[i]!)
      })
    }
  }
  network.run(FAULTS_UNTIL_MS)

  // End the faults: deliver all messages, restart every process that can, and give each a proposal.
  Object.assign(network.faults, { loss: 0, duplication: 0 })
  for (let i = 0; i < size; i++) {
    if (durable) network.restart(i, isRestart)
    if (network.isUp(i) && network.isFormer(i)) network.restore(i, offers[i]!)
    else network.propose(i, proposals[0]!)
  }
  const allDecided = (): boolean =>
    configuration.members.every((_, i) => !network.isUp(i) || network.decisionOf(i) !== undefined)
  network.run(FAULTS_UNTIL_MS + DECIDED_WITHIN_MS, allDecided)
  if (!allDecided())
    throw new Error(`Invariant 10: a connected majority did not decide within ${DECIDED_WITHIN_MS} ms.`)
  return network
}

/** Runs the seeds from 1 to `count` and names the first that fails. */
function runSeeds(count: number, scenarioOf: (seed: number) => Scenario): { fast: number } {
  const summary = { fast: 0 }
  for (let seed = 1; seed <= count; seed++) {
    const scenario = scenarioOf(seed)
    try {
      const network = runScenario(scenario)
      if (network.observer.chosen?.ballot.round === 0) summary.fast++
    } catch (cause) {
      throw new Error(`Failed with ${JSON.stringify(scenario)}: ${String(cause)}`, { cause })
    }
  }
  return summary
}

describe('consensus under faults', () => {
  it('M1, M4: with storage, at most one value is chosen across crashes and restarts, and all members decide it', () => {
    const { fast } = runSeeds(scaled(1200), seed => ({ seed, size: 2 + (seed % 8), durable: true }))
    // Both ways of deciding must occur in the scenarios.
    expect(fast).toBeGreaterThan(scaled(60))
    expect(fast).toBeLessThan(scaled(1080))
  })

  it('M1, M2: without storage, the majority decides one value after a minority crashes permanently', () => {
    const { fast } = runSeeds(scaled(800), seed => ({ seed: seed + 100_000, size: 3 + (seed % 7), durable: false }))
    expect(fast).toBeGreaterThan(scaled(40))
    expect(fast).toBeLessThan(scaled(720))
  })

  it('the same holds among 30 members', () => {
    runSeeds(scaled(10), seed => ({ seed: seed + 200_000, size: 30, durable: seed % 2 === 0 }))
  })

  it('the same seed gives the same run', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const [a, b] = [runScenario({ seed, size: 7, durable: true }), runScenario({ seed, size: 7, durable: true })]
      expect([a.now, [...a.delivered], a.observer.chosen]).toEqual([b.now, [...b.delivered], b.observer.chosen])
    }
  })
})
