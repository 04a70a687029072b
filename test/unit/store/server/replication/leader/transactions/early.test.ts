/** Early attempts, one message at a time (rules X17 to X19). */
import { describe, expect } from 'vitest'
import { EARLY_RESPONSE_LEVEL } from '../../../../../../../store/protocol/cluster/levels.ts'
import type { Durability } from '../../../../../../../store/server/replication/protocol/effects.ts'
import { expectMarks } from '../../../../../../expect-marks.ts'
import { type Envelope, id, of, put, type ReplicaNet } from '../../replica-harness.ts'
import { test } from '../../routes.ts'
import { check, leaderOf, Partitions, TIMED_OUT } from './harness.ts'

const BOTH = [put('a', 'new'), put('b', 'new')]
/** A function's first run, which needs no versions. */
const FUNCTION = { rank: 1, needsNoVersions: true } as const
const CLEANUP_MS = 4500

function formed(durability?: Durability): Partitions {
  const world = new Partitions(durability)
  for (const net of world.all) net.cluster.level = EARLY_RESPONSE_LEVEL
  world.home.write('A', 'a', 'old')
  world.participant.write('A', 'b', 'old')
  world.pass(100)
  return world
}

/** Releases all calls, and checks that both keys end with this value, and that nothing is left. */
function expectOutcome(world: Partitions, value: string): void {
  world.hold()
  world.pass(CLEANUP_MS)
  expect([world.get(world.home, 'a'), world.get(world.participant, 'b')]).toEqual([`value ${value}`, `value ${value}`])
  expect(world.records()).toEqual([])
}

/** Commits a transaction early, and keeps its decision from the home's followers. */
function acknowledged(world: Partitions, id = world.newId()): void {
  world.hold('prepare')
  const ticket = world.commit(BOTH, { ...FUNCTION, id })
  world.settle()
  world.home.lost = of('*', 'A')
  world.hold()
  world.settle()
  expect(world.home.answers.get(ticket)).toMatchObject({ kind: 'committed', inexact: true })
  expect(world.sent).toEqual(['prepare'])
}

describe('the response', () => {
  test('comes before the decision commits, and reads of both keys wait for it', () => {
    const world = formed()
    world.hold('prepare')
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    for (const follower of 'BC') world.home.store(follower).slow = true
    world.hold()
    world.settle()
    expect(world.home.answer(ticket)).toBe('committed')
    expect([world.get(world.home, 'a'), world.get(world.participant, 'b')]).toEqual(['waits', 'waits'])
    for (const follower of 'BC') world.home.store(follower).slow = false
    expectOutcome(world, 'new')
  })

  test("waits for the home's own part", () => {
    const world = formed()
    world.home.lost = of('*', 'A')
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    expect(world.home.answer(ticket)).toBe('waits')
    world.failOver(world.home)
    expectOutcome(world, 'old')
  })

  test("waits for a sync of the home's part, with durability 'os'", () => {
    const world = formed('os')
    world.home.store('A').syncless = true
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    expect(world.home.answer(ticket)).toBe('waits')
    world.home.store('A').syncless = false
    expectOutcome(world, 'new')
  })

  test('waits for the finishes while a snapshot has a barrier at the home', () => {
    const world = formed()
    world.hold('prepare')
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    const { barrier } = world.home.replica('A').leader!
    barrier.start()
    world.hold()
    world.settle()
    expect(world.home.answer(ticket)).toBe('waits')
    barrier.allowCommits()
    barrier.allowHandover()
    expectOutcome(world, 'new')
    expect(world.home.answers.get(ticket)).not.toHaveProperty('inexact')
  })

  test.each([
    ['a batch that needs its versions', BOTH, {}, EARLY_RESPONSE_LEVEL],
    ['a home that only checks', [check('a', 2), put('b', 'new')], FUNCTION, EARLY_RESPONSE_LEVEL],
    ['the previous level', BOTH, FUNCTION, EARLY_RESPONSE_LEVEL - 1]
  ])('is not early for %s', (_, steps, options, level) => {
    const world = formed()
    world.home.cluster.level = level
    world.hold('finish')
    const ticket = world.commit(steps, options)
    world.settle()
    expect([world.home.answer(ticket), ...world.sent]).toEqual(['waits', 'prepare', 'finish'])
  })

  test('is indefinite if the term ends while the part is in the log', () => {
    const world = formed()
    world.hold('prepare')
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    world.home.view(2, 'A', 'ABC', 'A')
    expect(world.home.answers.get(ticket)).toMatchObject({ kind: 'error', definite: false })
  })
})

describe('a snapshot', () => {
  test('counts both parts of an acknowledged transaction whose decision is not committed', () => {
    const world = formed()
    acknowledged(world)
    const { transactions } = world.home.replica('A').leader!
    expect(transactions.decidedParts().map(({ partition }) => partition)).toEqual([0, 1])
    expect(transactions.preparedParts().map(({ seq }) => seq)).toEqual([transactions.decidedParts()[0]!.seq])
  })

  test('gets no list of decisions from a leader that has yet to learn of an earlier response', () => {
    const world = formed()
    acknowledged(world)
    world.hold('inquire')
    world.failOver(world.home)
    const { transactions } = world.home.replica('B').leader!
    expect(transactions.knowsDecisions).toBe(false)
    expectOutcome(world, 'new')
    expect(transactions.knowsDecisions).toBe(true)
  })
})

describe('a later leader of the home', () => {
  test('commits what its predecessor has acknowledged, however long the participant asks about it', () => {
    expectMarks('two-phase: a new leader inherits an early attempt')
    const world = formed()
    acknowledged(world)
    world.hold('inquire')
    world.failOver(world.home)
    world.pass(CLEANUP_MS)
    expect(world.sent).toContain('resolve')
    expectOutcome(world, 'new')
  })

  test('applies a retry of that transaction only once', () => {
    const world = formed()
    const id = world.newId()
    acknowledged(world, id)
    world.hold('inquire')
    world.failOver(world.home)
    const retry = world.commit(BOTH, { ...FUNCTION, id })
    world.settle()
    expectOutcome(world, 'new')
    expect(world.home.answer(retry)).toBe('committed')
    expect(world.sent.filter(kind => kind === 'prepare')).toHaveLength(1)
  })

  test.each([false, true])(
    'aborts if a part is missing, and its predecessor can no longer get that vote; new leader of the participant: %s',
    failsOver => {
      expectMarks('two-phase: a participant lacks an inherited attempt')
      const world = formed()
      world.hold('prepare')
      const ticket = world.commit(BOTH, FUNCTION)
      world.settle()
      world.depose(world.home)
      if (failsOver) world.failOver(world.participant)
      world.hold()
      world.settle()
      expect(world.home.answer(ticket)).toBe('waits')
      expectOutcome(world, 'old')
    }
  )

  test('hears that a part is missing only once the fence is committed', () => {
    const world = formed()
    world.hold('prepare')
    world.commit(BOTH, FUNCTION)
    world.settle()
    world.participant.lost = of('*', 'A')
    world.depose(world.home)
    expect(world.home.replica('B').leader!.transactions.knowsDecisions).toBe(false)
  })

  test('makes early attempts of its own, which no fence refuses', () => {
    const world = formed()
    acknowledged(world)
    world.failOver(world.home)
    world.hold('finish')
    world.pass(100)
    world.hold()
    world.settle()
    world.hold('finish')
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    expect(world.home.answer(ticket)).toBe('committed')
  })
})

describe('an abort', () => {
  test('reaches neither the participant nor the client before it commits, because it may be lost', () => {
    const world = formed()
    world.hold('prepare')
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    const prepare = world.take('prepare')
    world.home.lost = of('*', 'A')
    world.pass(1200)
    world.calls.push(prepare)
    world.hold()
    world.settle()
    expect([world.home.answer(ticket), ...world.sent]).toEqual(['waits', 'prepare'])
    world.failOver(world.home)
    expectOutcome(world, 'new')
  })

  test('follows a failed condition, and leaves no part', () => {
    const world = formed()
    const ticket = world.commit([...BOTH, check('c', 7)], FUNCTION)
    expectOutcome(world, 'old')
    expect(world.home.answers.get(ticket)).toMatchObject({ code: 'CONDITION_FAILED', failed: { operation: 2 } })
  })

  test('follows a conflict, and the next attempt is not early', () => {
    const world = formed()
    world.hold('finish')
    world.commit([put('c', 'older'), put('b', 'older')], { home: world.all[2], startedAt: 0 })
    world.settle()
    world.calls.length = 0
    const ticket = world.commit(BOTH, { ...FUNCTION, startedAt: 1 })
    world.pass(200)
    world.failOver(world.all[2])
    expectOutcome(world, 'new')
    expect(world.home.answers.get(ticket)).not.toHaveProperty('inexact')
  })
})

describe('a failure', () => {
  test('is not definite while a participant may have its part, at this leader or the next', () => {
    const world = formed()
    const [steps, id] = [[...BOTH, check('c', 7)], world.newId()]
    world.hold('revoke')
    const ticket = world.commit(steps, { ...FUNCTION, id })
    world.pass(5500)
    expect(world.home.answers.get(ticket)).toMatchObject({ kind: 'error', definite: false })
    expect(world.get(world.home, 'a'), 'the home holds no lock meanwhile').toBe('value old')
    world.failOver(world.home)
    const retry = world.commit(steps, { ...FUNCTION, id })
    world.pass(500)
    expect(world.home.answer(retry)).toBe('waits')
    expectOutcome(world, 'old')
    expect(world.home.answer(retry)).toBe('CONDITION_FAILED')
  })

  test('leaves a fence against a prepare that is still on its way', () => {
    const world = formed()
    world.holds = ({ message, to }) => message.kind === 'prepare' && to === world.participant
    const ticket = world.commit([...BOTH, check('c', 7)], FUNCTION)
    world.settle()
    expect(world.home.answer(ticket)).toBe('CONDITION_FAILED')
    world.hold()
    world.settle()
    expect(world.get(world.participant, 'b'), 'the key is not locked').toBe('value old')
  })

  test('of a participant does not hand back a prepare whose part it has logged and revoked', () => {
    const world = formed()
    world.participant.lost = of('*', 'A')
    world.commit([...BOTH, check('c', 7)], FUNCTION)
    world.settle()
    expect(world.sent).toContain('revoke')
    world.participant.view(2, 'A', 'ABC', 'A')
    expect([...world.participant.answers.values()]).toContainEqual(expect.objectContaining({ definite: false }))
  })

  test('of a prepare does not send it again', () => {
    const world = formed()
    world.hold('prepare')
    world.commit(BOTH, FUNCTION)
    world.settle()
    world.take('prepare').reply(TIMED_OUT)
    expectOutcome(world, 'new')
    expect(world.sent).toEqual(['prepare', 'revoke', 'prepare', 'finish'])
  })
})

describe('a forced recovery', () => {
  const isToC = ({ to }: Envelope): boolean => to === 'C'

  /** Continues a partition on C alone. */
  function force(world: Partitions, net: ReplicaNet): void {
    for (const name of 'AB') net.crash(name)
    net.take(of('*'))
    net.lost = () => false
    net.forced = { epoch: 2, store: id('C'), empty: false, era: 1 }
    net.view(2, 'C', 'C')
    world.pass(200)
  }

  test('of a home that has lost its part leaves the acknowledged write of the participant', () => {
    expectMarks('recovery: finishes a part that its home has lost')
    const world = formed()
    world.home.lost = isToC
    acknowledged(world)
    force(world, world.home)
    world.pass(CLEANUP_MS)
    expect([world.get(world.home, 'a'), world.get(world.participant, 'b')]).toEqual(['value old', 'value new'])
    expect(world.participant.warnings).toHaveLength(1)
  })

  test('of a home that has its part loses nothing', () => {
    const world = formed()
    acknowledged(world)
    force(world, world.home)
    expectOutcome(world, 'new')
  })

  test('of a home that has lost the decision keeps the parts that are not finished', () => {
    const world = formed()
    world.hold('prepare')
    world.commit([...BOTH, put('c', 'new')], FUNCTION)
    world.settle()
    world.home.lost = isToC
    world.holds = ({ message, to }) => message.kind === 'finish' && to === world.participant
    world.settle()
    world.take('finish')
    force(world, world.home)
    expectOutcome(world, 'new')
  })

  test('of a participant that has lost its part leaves the acknowledged write of the home', () => {
    const world = formed()
    world.participant.lost = isToC
    acknowledged(world)
    force(world, world.participant)
    world.failOver(world.home)
    world.pass(CLEANUP_MS)
    expect([world.get(world.home, 'a'), world.get(world.participant, 'b')]).toEqual(['value new', 'value old'])
    expect(world.home.warnings).toHaveLength(1)
  })

  test.each([
    ['the home', [0]],
    ['the home and a participant', [0, 1]]
  ])('of %s applies no transaction that has failed', (_, forced) => {
    const world = formed()
    world.holds = ({ to }) => to === world.all[2]
    const ticket = world.commit([...BOTH, check('c', 7)], FUNCTION)
    world.settle()
    for (const partition of forced) world.all[partition]!.lost = isToC
    world.hold()
    world.settle()
    expect(world.home.answer(ticket)).toBe('CONDITION_FAILED')
    for (const partition of forced.toReversed()) force(world, world.all[partition]!)
    expectOutcome(world, 'old')
  })

  test('of a participant refuses an attempt that began before it', () => {
    const world = formed()
    world.hold('prepare')
    const ticket = world.commit(BOTH, FUNCTION)
    world.settle()
    force(world, world.participant)
    expectOutcome(world, 'new')
    expect(world.home.answers.get(ticket)).not.toHaveProperty('inexact')
  })

  test('before an attempt began does not excuse a missing part', () => {
    const world = formed()
    force(world, world.participant)
    world.home.view(2, 'ABC', 'ABC')
    world.hold('prepare')
    world.commit(BOTH, FUNCTION)
    world.settle()
    world.take('prepare')
    world.home.crash('A')
    world.home.view(3, 'BC', 'ABC', 'BC')
    expectOutcome(world, 'old')
  })
})

describe("a follower's read", () => {
  /** Returns the index of the participant's part, which its followers know to be committed. */
  function unfinished(world: Partitions): number {
    world.hold('finish')
    const ticket = world.commit(BOTH, FUNCTION)
    world.pass(500)
    const response = world.home.answers.get(ticket)
    if (response?.kind !== 'committed') throw new Error('the response was not early')
    return response.seqs[0]!
  }

  function read(world: Partitions, key: string, after: number, at = 'B'): string {
    const ticket = world.participant.read(at, key, after)
    world.settle()
    return world.participant.answer(ticket)
  }

  test('in the session goes to the leader, which waits, until the follower has the finish', () => {
    const world = formed()
    const after = unfinished(world)
    expect([read(world, 'b', after), read(world, 'b', after, leaderOf(world.participant))]).toEqual([
      'NOT_LEADER',
      'waits'
    ])
    world.hold()
    world.pass(500)
    expect(read(world, 'b', after)).toBe('value new')
  })

  test('is served at once for another key, or for a session that is older than the part', () => {
    const world = formed()
    const after = unfinished(world)
    expect([read(world, 'b2', after), read(world, 'b', after - 1), read(world, 'b', 0)]).toEqual([
      'none',
      'value old',
      'value old'
    ])
  })

  test('notices a part that was logged after it has read the records', () => {
    const world = formed()
    const first = unfinished(world)
    world.hold()
    world.pass(500)
    expect(read(world, 'b', first)).toBe('value new')
    expect(read(world, 'b', unfinished(world))).toBe('NOT_LEADER')
  })
})
