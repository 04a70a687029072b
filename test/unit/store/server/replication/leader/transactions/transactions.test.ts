/**
 * Stages the interleavings that the rules X1 to X12 of store/docs/internals/transactions.md prevent. Unless a test says
 * otherwise, a transaction writes `a` at its home and `b` at a participant.
 */
import { describe, expect } from 'vitest'
import { RENEWALS_MAX } from '../../../../../../../store/server/replication/leader/transactions/gate.ts'
import {
  type TransactionStep,
  TwoPhaseMessage,
  WIRE_LIMITS
} from '../../../../../../../store/protocol/client-messages.ts'
import { ageOf } from '../../../../../../../store/protocol/transaction-parts.ts'
import { LOCK_WAIT_MS_MAX, STUCK_MS } from '../../../../../../../store/server/replication/leader/guards/locks.ts'
import type { Durability } from '../../../../../../../store/server/replication/protocol/effects.ts'
import { expectMarks } from '../../../../../../expect-marks.ts'
import { bytes, id, of, OPTIONS, put, type ReplicaNet } from '../../replica-harness.ts'
import { test } from '../../routes.ts'
import { check, checkRange, leaderOf, Partitions, TIMED_OUT } from './harness.ts'

const BOTH = [put('a', 'new'), put('b', 'new')]
/** The version of `a` and `b` when a test starts. */
const OLD = 2
/** Long enough for every resolve and for the erasure of finished decisions. */
const CLEANUP_MS = 4500

function formed(durability?: Durability): Partitions {
  const world = new Partitions(durability)
  world.home.write('A', 'a', 'old')
  world.participant.write('A', 'b', 'old')
  world.pass(100)
  return world
}

/** Commits a transaction at its home, and holds back its finishes. */
function decided(steps: readonly TransactionStep[] = BOTH, world = formed()): [Partitions, number] {
  world.hold('finish')
  const ticket = world.commit(steps)
  world.settle()
  return [world, ticket]
}

/** Has the participant prepare, and holds back its vote. */
function prepared(steps: readonly TransactionStep[] = BOTH, world = formed()): [Partitions, number] {
  world.hold('prepare')
  const ticket = world.commit(steps)
  world.settle()
  world.deliver(world.calls.at(-1)!)
  world.settle()
  return [world, ticket]
}

function release(world: Partitions, ms = 0): void {
  world.hold()
  world.pass(ms)
}

const values = (world: Partitions): string[] => [world.get(world.home, 'a'), world.get(world.participant, 'b')]
const NEW = ['value new', 'value new']
const UNCHANGED = ['value old', 'value old']

test('a finish is a valid message even if the client has the longest possible ID', () => {
  const world = formed()
  world.hold('finish')
  world.commit(BOTH, { id: { ...world.newId(), client: 'c'.repeat(WIRE_LIMITS.textMax) } })
  world.settle()
  expect(() => TwoPhaseMessage.decode(world.calls[0]!.message, 'finish')).not.toThrow()
  release(world, 100)
  expect(values(world)).toEqual(NEW)
})

test('a busy home overwrites its finished decisions instead of erasing them', () => {
  const world = formed()
  const { log } = world.home.replica('A').data!
  const before = log.last
  for (let count = 0; count < 8; count++) {
    world.commit(BOTH)
    world.pass(1000)
  }
  expect(log.last - before).toBe(8)
  world.pass(CLEANUP_MS)
  expect(world.records()).toEqual([])
})

describe('a part that is prepared in the slot of a finished decision', () => {
  /** The partition of `b` has been a home, and is now a participant. */
  function reused(): Partitions {
    const world = formed()
    world.commit([put('a', 'first'), put('b', 'first')], { home: world.participant })
    world.settle()
    return decided(BOTH, world)[0]
  }

  test('saves the entry that would erase the decision', () => {
    const world = reused()
    release(world, CLEANUP_MS)
    expect([world.participant.replica('A').data!.log.last - OLD, world.records()]).toEqual([3, []])
  })

  test('outlasts the time of that erasure, and a failover', () => {
    const world = reused()
    world.pass(CLEANUP_MS)
    world.failOver(world.participant)
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([NEW, []])
  })
})

const REWRITE = { ...put('b', 'new'), ifVersion: OLD + 1 }
const REMOVAL = { kind: 'del', key: REWRITE.key, ifVersion: OLD + 1 } as const
const [COMMITTED, FAILED] = [{ kind: 'committed' }, { code: 'CONDITION_FAILED' }]

test.each<[string, number | undefined, TransactionStep[], object]>([
  ["a function's read", 0, [check('b', OLD + 1)], COMMITTED],
  ["a function's read and delete", 0, [REMOVAL], COMMITTED],
  ["a function's read and put", 0, [REWRITE], FAILED],
  ["a function's condition", 0, [{ kind: 'del', key: REWRITE.key }, check('b', OLD + 1)], FAILED],
  ["a batch's put", undefined, [REWRITE], FAILED],
  ["a batch's delete", undefined, [REMOVAL], FAILED]
])('the version of %s meets an overdue value (X16)', (_name, rank, part, response) => {
  const world = formed()
  world.commit([{ ...put('b', 'brief'), ttlMs: 1000 } as TransactionStep], { home: world.participant })
  world.settle()
  world.participant.now += 2000
  const steps = [put('a', 'new'), ...part]
  const ticket = world.commit(steps, rank === undefined ? {} : { rank })
  world.settle()
  expect(world.home.answers.get(ticket)).toMatchObject(response)
})

test('a transaction takes one prepare and one finish, and leaves no record', () => {
  const world = formed()
  const ticket = world.commit(BOTH)
  world.pass(CLEANUP_MS)
  expect(world.home.answers.get(ticket)).toEqual({ kind: 'committed', seq: 3, partitions: [1], seqs: [4] })
  expect([values(world), world.sent, world.records()]).toEqual([NEW, ['prepare', 'finish'], []])
  expect(world.all.map(net => net.replica('A').quiescent)).toEqual([true, true, true])
})

describe('locks (X2, X3)', () => {
  test('a get waits from the prepare until the finish is committed', () => {
    const [world] = decided()
    const { home, participant } = world
    const read = participant.read('A', 'b')
    expect([world.get(home, 'a'), participant.answer(read)]).toEqual(['value new', 'waits'])
    participant.lost = of('append')
    release(world, 100)
    expect(participant.answer(read)).toBe('waits')
    participant.lost = () => false
    world.pass(500)
    expect(participant.answer(read)).toBe('value new')
  })

  test('a put waits for a key that a transaction has checked, but a get does not', () => {
    const [world, ticket] = prepared([put('a', 'new'), check('b', OLD)])
    const write = world.participant.write('A', 'b', 'later')
    expect([world.get(world.participant, 'b'), world.participant.answer(write)]).toEqual(['value old', 'waits'])
    release(world)
    expect([world.home.answer(ticket), ...values(world)]).toEqual(['committed', 'value new', 'value later'])
  })

  test('a put waits for a range that a transaction has checked', () => {
    const [world] = prepared([put('a', 'new'), checkRange('b1', 'b5', OLD)])
    const writes = ['b3', 'b5'].map(key => world.participant.write('A', key, 'later'))
    world.settle()
    expect(writes.map(write => world.participant.answer(write))).toEqual(['waits', 'written 4'])
  })

  test('a command that read a locked key runs again after the finish', () => {
    const [world] = decided()
    const { participant } = world
    const { ballot } = participant.replica('A').leader!
    const command = { ballot, reads: [{ key: bytes('b'), ifVersion: OLD }], outcome: bytes('saw the old b') }
    const ticket = world.request(participant, {
      kind: 'write',
      id: participant.operation(OLD),
      operations: [],
      command
    })
    world.settle()
    release(world)
    expect(participant.answer(ticket)).toBe('CONDITION_FAILED')
  })

  test('a locked value expires after the finish, and other values expire meanwhile', () => {
    expectMarks('expiry: a removal waits for a lock')
    const world = formed()
    const { participant } = world
    participant.writeFor('A', 'b1', 'checked', 200)
    participant.writeFor('A', 'b2', 'free', 400)
    decided([put('a', 'new'), check('b1', 3)], world)
    world.pass(800)
    expect(participant.data('A')).toMatchObject({ b1: 'checked' })
    expect(participant.data('A')).not.toHaveProperty('b2')
    release(world, 200)
    // A read would remove the value by itself.
    expect(participant.data('A')).not.toHaveProperty('b1')
    expect(world.get(participant, 'b1')).toBe('none')
  })

  test('a kept TTL that runs out between prepare and finish still ends the new value', () => {
    expectMarks('expiry: a prepared put keeps a TTL', 'expiry: a kept TTL has run out')
    const world = formed()
    world.participant.writeFor('A', 'b', 'old', 200)
    decided([put('a', 'new'), { kind: 'put', key: bytes('b'), value: bytes('new'), keepTtl: true }], world)
    world.participant.writeFor('A', 'b2', 'moves the search past b', 300)
    world.pass(600)
    release(world, 500)
    expect(world.participant.data('A')).not.toHaveProperty('b')
    expect(values(world)).toEqual(['value new', 'none'])
  })

  test('a new leader loads the locks before it serves', () => {
    const [world] = decided()
    world.pass(200)
    world.failOver(world.participant)
    const read = world.participant.read('B', 'b')
    world.settle()
    expect(world.participant.answer(read)).toBe('waits')
    release(world)
    expect(world.participant.answer(read)).toBe('value new')
  })

  test('a read waits while the records are being loaded', () => {
    const [world] = decided()
    const { participant } = world
    world.pass(200)
    participant.crash('A')
    participant.view(2, 'BC', 'ABC')
    const loads = []
    for (let round = 0; round < 20; round++) {
      for (const name of 'BC') {
        participant.input(name, { kind: 'flush' })
        participant.sync(name)
      }
      participant.deliver(participant.take(of('*')))
      loads.push(...participant.store('B').reads.splice(0))
    }
    expect(participant.leader).toBe('B')
    expect(world.get(participant, 'b')).toBe('waits')
    participant.store('B').reads.push(...loads)
    release(world)
    expect(values(world)).toEqual(NEW)
  })

  test('a partition that has never had a record reads nothing for a new leader', () => {
    const { participant } = formed()
    participant.crash('A')
    participant.view(2, 'BC', 'ABC')
    for (let round = 0; participant.replica('B').leader?.phase !== 'recovering' && round < 20; round++) {
      for (const name of 'BC') participant.sync(name)
      participant.deliver(participant.take(of('*')))
    }
    expect(participant.replica('B').leader!.locks.isLoaded).toBe(true)
  })

  test('a request that waits too long is rejected, and the error names the home', () => {
    const [world] = decided()
    const write = world.participant.write('A', 'b', 'later')
    world.pass(LOCK_WAIT_MS_MAX + 50)
    const message = 'a key is locked by a transaction that partition 0 has not completed yet'
    expect(world.participant.answers.get(write)).toMatchObject({ code: 'NOT_READY', definite: true, message })
  })
})

describe('votes and decisions (X4, X5)', () => {
  test('a participant votes only once its record is committed', () => {
    const world = formed()
    world.participant.lost = of('append')
    world.commit(BOTH)
    world.settle()
    expect(world.get(world.home, 'a')).toBe('value old')
    world.failOver(world.participant)
    world.take('prepare').reply(TIMED_OUT)
    world.pass(200)
    expect(values(world)).toEqual(NEW)
  })

  test('an attempt that timed out while its decision waited for the disk is not committed', () => {
    const [world] = prepared([{ ...put('a', 'new'), ifVersion: OLD }, put('b', 'new')])
    const { home } = world
    world.pass(100)
    const vote = world.take('prepare')
    vote.reply(world.participant.answers.get(vote.ticket!)!)
    const reads = home.store('A').reads.splice(0)
    expect(reads).toHaveLength(1)
    world.pass(1000)
    expect(world.sent).toContain('abort')
    home.store('A').reads.push(...reads)
    world.settle()
    expect(values(world)).toEqual(UNCHANGED)
  })

  test('a participant keeps its record while the attempt is open', () => {
    const world = formed()
    // Only the second attempt lasts long enough for the participant to ask.
    prepared(BOTH, world)
    world.pass(1100)
    world.deliver(world.calls.at(-1)!)
    world.pass(1200)
    expect(world.sent.at(-1)).toBe('resolve')
    release(world)
    expect(values(world)).toEqual(NEW)
  })

  test('a participant keeps its record while the decision is logged but not committed', () => {
    const world = formed()
    world.home.lost = of('append')
    world.commit(BOTH)
    world.pass(1500)
    expect(world.sent).toEqual(['prepare', 'resolve'])
    world.home.lost = () => false
    world.pass(1000)
    expect(values(world)).toEqual(NEW)
  })

  test('a deposed leader of the home does not tell a participant to abort', () => {
    const world = formed()
    world.depose(world.home)
    decided(BOTH, world)
    world.hold('finish resolve')
    world.pass(1100)
    world.deliver(world.calls.at(-1)!, 'A')
    world.hold('finish')
    world.settle()
    release(world)
    expect(values(world)).toEqual(NEW)
  })

  test('a deposed participant keeps its lock when the home has forgotten the finished transaction', () => {
    const [world] = decided()
    const { participant } = world
    const read = participant.read('A', 'b')
    participant.turn()
    participant.deliver(participant.take(of('confirm')))
    const confirmations = participant.take(of('confirmed'))
    expect(confirmations).toHaveLength(2)
    world.depose(participant)
    release(world, 1500)
    expect(world.sent).toContain('resolve')
    participant.deliver(confirmations)
    world.settle()
    expect(participant.answer(read)).toBe('waits')
  })

  test('the lock of an attempt whose home lost its leader is released', () => {
    expectMarks('two-phase: aborts an orphaned part')
    const [world] = prepared()
    world.failOver(world.home)
    world.pass(1200)
    expect([values(world), world.records()]).toEqual([UNCHANGED, []])
  })

  test('a new leader of the home finishes the decisions that it finds', () => {
    expectMarks('two-phase: a new leader resumes a decision')
    const [world] = decided()
    world.take('finish')
    world.failOver(world.home)
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([NEW, []])
  })
})

describe('retries (X6, X7)', () => {
  test.each([0, CLEANUP_MS])('a retry after %i ms changes nothing, and gets the same versions', laterMs => {
    if (laterMs > 0) expectMarks('two-phase: looks for a finish on disk')
    const world = formed()
    const id = world.newId()
    const first = world.commit(BOTH, { id })
    world.settle()
    world.participant.write('A', 'b', 'later')
    world.pass(laterMs)
    if (laterMs > 0) world.participant.evict('A')
    const retry = world.commit(BOTH, { id })
    world.settle()
    expect(world.home.answers.get(retry)).toEqual(world.home.answers.get(first))
    expect(values(world)).toEqual(['value new', 'value later'])
  })

  test('a retry joins the transaction that is in progress', () => {
    const world = formed()
    const id = world.newId()
    const tickets = [world.commit(BOTH, { id }), world.commit(BOTH, { id })]
    world.settle()
    expect(tickets.map(ticket => world.home.answer(ticket))).toEqual(['committed', 'committed'])
    expect(world.sent).toEqual(['prepare', 'finish'])
  })

  test('a retry of a failed transaction fails, although its condition now holds', () => {
    const world = formed()
    const id = world.newId()
    const steps = [put('a', 'new'), check('b1', 3)]
    const first = world.commit(steps, { id })
    world.settle()
    world.participant.write('A', 'b1', 'at version 3')
    const retry = world.commit(steps, { id })
    world.settle()
    for (const ticket of [first, retry])
      expect(world.home.answers.get(ticket)).toMatchObject({ failed: { operation: 1, version: 0 }, definite: true })
  })

  test('a duplicate prepare and finish do not undo a later put', () => {
    const [world] = prepared()
    const duplicate = { ...world.calls[0]! }
    world.hold('finish')
    world.settle()
    world.deliver(world.calls[0]!)
    world.participant.write('A', 'b', 'later')
    world.settle()
    world.deliver(duplicate)
    world.settle()
    world.take('finish').reply(TIMED_OUT)
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([['value new', 'value later'], []])
  })

  test('a deposed participant without the record does not report that it has finished', () => {
    const world = formed()
    world.depose(world.participant)
    const [, ticket] = decided(BOTH, world)
    world.deliver(world.calls[0]!, 'A')
    release(world, 1500)
    expect(world.home.answer(ticket)).toBe('waits')
    world.take('finish').reply(TIMED_OUT)
    world.pass(100)
    expect(values(world)).toEqual(NEW)
  })

  test('the home keeps its decision until every participant has finished', () => {
    const world = formed()
    world.holds = ({ message, to }) => message.kind === 'finish' && to === world.participant
    const ticket = world.commit([...BOTH, put('c', 'new')])
    world.pass(CLEANUP_MS)
    expect(world.home.answer(ticket)).toBe('waits')
    release(world)
    expect(values(world)).toEqual(NEW)
  })

  test('a finish is applied although the prepare has left the dedup window', () => {
    const [world, ticket] = decided()
    for (let index = 0; index < 3 * OPTIONS.logEntriesMax; index++) {
      world.participant.write('A', 'b1', 'other')
      world.pass(50)
    }
    expect(world.participant.replica('A').data!.log.compactedIndex).toBeGreaterThan(3)
    release(world)
    expect([world.home.answer(ticket), ...values(world)]).toEqual(['committed', ...NEW])
  })

  test('the versions are marked as inexact once a participant has forgotten its finish', () => {
    const world = formed()
    const id = world.newId()
    world.commit(BOTH, { id })
    for (let index = 0; index < 3 * OPTIONS.logEntriesMax; index++) {
      world.pass(50)
      world.participant.write('A', 'b', 'later')
    }
    const retry = world.commit(BOTH, { id })
    world.settle()
    expect(world.home.answers.get(retry)).toMatchObject({ kind: 'committed', inexact: true })
  })

  test('the client gets its response only after the finishes', () => {
    const [world, ticket] = decided()
    expect(world.home.answer(ticket)).toBe('waits')
  })
})

describe('participants that only check (X7, X12)', () => {
  const FENCED = [put('a', 'new'), check('b', OLD)]
  /** The decision and the vote. */
  const AT_DECISION = { kind: 'committed', seq: OLD + 1, partitions: [1], seqs: [OLD + 1] }

  test('the client gets its response before their finishes, which still follow', () => {
    const [world, ticket] = decided(FENCED)
    expect(world.home.answers.get(ticket)).toEqual(AT_DECISION)
    const write = world.participant.write('A', 'b', 'later')
    release(world, CLEANUP_MS)
    expect([world.participant.answer(write), world.records()]).toEqual(['written 5', []])
    expect(world.home.answers.get(ticket)).toEqual(AT_DECISION)
  })

  test('the client waits until the decision is committed', () => {
    const world = formed()
    world.home.lost = of('append')
    const [, ticket] = decided(FENCED, world)
    expect(world.home.answer(ticket)).toBe('waits')
  })

  test.each([
    ['a put', put('c', 'new')],
    ['a delete', { kind: 'del', key: bytes('c') }],
    ['a put beside the check', put('b1', 'new')]
  ] as const)('the client waits for the finishes if a participant has %s', (_, write) => {
    const [world, ticket] = decided([...FENCED, write])
    expect(world.home.answer(ticket)).toBe('waits')
  })

  test('a write to the checked key is logged behind the finish, without waiting for its commit', () => {
    const [world] = decided(FENCED)
    const { participant } = world
    const { log } = participant.replica('A').data!
    const write = participant.write('A', 'b', 'later')
    participant.lost = of('append')
    world.settle()
    expect(log.last).toBe(OLD + 1)
    release(world)
    expect([log.last, participant.answer(write)]).toEqual([OLD + 3, 'waits'])
  })

  test('a transaction on the checked key waits for the finish, and commits', () => {
    const [world] = decided(FENCED)
    const next = world.commit([{ ...put('b', 'next'), ifVersion: OLD }, put('c', 'next')], { startedAt: 1 })
    world.pass(100)
    expect(world.home.answer(next)).toBe('waits')
    release(world, 200)
    expect([world.home.answer(next), ...values(world)]).toEqual(['committed', 'value new', 'value next'])
  })

  test.each([false, true])('a retry gets the same response, and the lock is released; failover: %s', failsOver => {
    const world = formed()
    const id = world.newId()
    world.hold('finish')
    world.commit(FENCED, { id })
    world.settle()
    world.home.write('A', 'a', 'later')
    world.settle()
    if (failsOver) world.failOver(world.home)
    const retry = world.commit(FENCED, { id })
    world.settle()
    expect(world.home.answers.get(retry)).toEqual(AT_DECISION)
    if (failsOver) world.take('finish')
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([['value later', 'value old'], []])
  })

  test('a late retry gets the exact version, although the participant has forgotten its finish', () => {
    expectMarks('two-phase: a retry arrives after the finish')
    const world = formed()
    const id = world.newId()
    world.commit(FENCED, { id })
    for (let index = 0; index < 3 * OPTIONS.logEntriesMax; index++) {
      world.pass(50)
      world.participant.write('A', 'b', 'later')
    }
    world.settle()
    const retry = world.commit(FENCED, { id })
    world.settle()
    const { commit } = world.participant.replica('A').data!
    expect(world.home.answers.get(retry)).toEqual({ ...AT_DECISION, seqs: [commit] })
  })

  test("with durability 'os', the home syncs before it responds", () => {
    const world = formed('os')
    const { home } = world
    const [, ticket] = prepared(FENCED, world)
    const vote = world.take('prepare')
    vote.reply(world.participant.answers.get(vote.ticket!)!)
    for (let round = 0; round < 20 && home.answer(ticket) === 'waits'; round++) {
      home.turn()
      home.deliver(home.take(of('*')))
      for (const name of 'ABC') if (home.answer(ticket) === 'waits') home.sync(name)
    }
    expect(home.answer(ticket)).toBe('committed')
    for (const name of 'ABC') home.losePower(name)
    for (const name of 'ABC') home.restart(name)
    home.view(2, 'ABC', 'ABC')
    release(world, 1000)
    expect(values(world)).toEqual(['value new', 'value old'])
  })
})

describe('renewals of locks (F2)', () => {
  /** Its partition is the third. */
  const LOCK = 'coterie.lock/{name}'
  const FENCED = [put('a', 'new'), check(LOCK, OLD)]

  function held(): Partitions {
    const world = formed()
    world.all[2].write('A', LOCK, 'holder')
    world.settle()
    return world
  }

  /** Sends the write of a command that has read `key` at its latest version. @returns the response */
  function rewrite(world: Partitions, isRenewal: boolean, key = LOCK, ifVersion = OLD): string {
    const net = world.all[2]
    const command = {
      ballot: net.replica(leaderOf(net)).leader!.ballot,
      reads: [{ key: bytes(key), ifVersion }],
      outcome: bytes('')
    }
    const operations = [put(key, 'rewritten')]
    const ticket = world.request(net, { kind: 'write', id: world.newId(net), operations, command, isRenewal })
    world.settle()
    return net.answer(ticket).split(' ')[0]!
  }

  test.each([false, true])(
    'a renewal passes a prepared check, which still stops a release; failover: %s',
    failsOver => {
      const [world, ticket] = prepared(FENCED, held())
      if (failsOver) world.failOver(world.all[2])
      expect(rewrite(world, true)).toBe('ran')
      expect(rewrite(world, false, LOCK, world.all[2].replica(leaderOf(world.all[2])).data!.commit)).toBe('waits')
      release(world, 100)
      expect(world.home.answer(ticket)).toBe('committed')
    }
  )

  test('a renewal of another kind waits for a check', () => {
    const [world] = prepared([put('a', 'new'), check('c', 0)])
    expect(rewrite(world, true, 'c', 0)).toBe('waits')
  })

  test("a renewal waits for a transaction that writes the lock's record", () => {
    const [world] = prepared([put('a', 'new'), put(LOCK, 'restored')], held())
    expect(rewrite(world, true)).toBe('waits')
  })

  test.each([
    [true, 'committed'],
    [false, 'CONDITION_FAILED']
  ])("the home's check survives only a renewal; renewal: %s", (isRenewal, outcome) => {
    const world = held()
    world.hold('prepare')
    const ticket = world.commit(FENCED, { home: world.all[2] })
    world.settle()
    expect(rewrite(world, isRenewal)).toBe('ran')
    release(world, 100)
    expect(world.all[2].answer(ticket)).toBe(outcome)
  })

  test.each([
    ['three renewals', [true, true, true], 'committed'],
    ['more renewals than the leader remembers', Array<boolean>(RENEWALS_MAX + 1).fill(true), 'CONDITION_FAILED'],
    ['a renewal and a release', [true, false], 'CONDITION_FAILED'],
    ['renewals by two holders', [true, false, true], 'CONDITION_FAILED']
  ])("a participant's check that arrives after %s", (_, areRenewals, outcome) => {
    const world = held()
    for (const [index, isRenewal] of areRenewals.entries())
      expect(rewrite(world, isRenewal, LOCK, OLD + index)).toBe('ran')
    const ticket = world.commit(FENCED)
    release(world, 100)
    expect(world.home.answer(ticket)).toBe(outcome)
  })

  test("the renewal of the next holder does not revive the home's check", () => {
    const world = held()
    world.hold('prepare')
    const ticket = world.commit(FENCED, { home: world.all[2] })
    world.settle()
    expect([rewrite(world, false), rewrite(world, true, LOCK, OLD + 1)]).toEqual(['ran', 'ran'])
    release(world, 100)
    expect([world.all[2].answer(ticket), world.get(world.home, 'a')]).toEqual(['CONDITION_FAILED', 'value old'])
  })
})

describe('turns (X10)', () => {
  const FIRST = { startedAt: 1, rank: 0 }

  function reserve(world: Partitions, net: ReplicaNet, key: string, startedAt: number): number {
    const steps = [{ kind: 'del', key: bytes(key) } as const]
    const ticket = world.request(net, { kind: 'reserve', age: ageOf(startedAt, 0), holdMs: 10_000, steps })
    world.settle()
    return ticket
  }

  /** Has three transactions reserve a key. @returns a function that shows the responses of the second and the third */
  function lineUp(world: Partitions, net: ReplicaNet, key: string): () => string[] {
    const tickets = [1, 2, 3].map(startedAt => reserve(world, net, key, startedAt))
    return () => tickets.slice(1).map(ticket => net.answer(ticket))
  }

  test.each([
    ['one partition', [put('a', 'new')]],
    ['two partitions', BOTH]
  ])('the home passes the turn on when a transaction in %s commits, and no earlier', (_, steps) => {
    const world = formed()
    const turns = lineUp(world, world.home, 'a')
    world.hold('finish')
    world.home.lost = of('append')
    world.commit(steps, FIRST)
    world.settle()
    expect(turns()).toEqual(['waits', 'waits'])
    world.home.lost = () => false
    world.pass(500)
    expect(turns()).toEqual(['done', 'waits'])
  })

  test('a participant passes the turn on when it logs the finish, and the next read waits for its commit', () => {
    const world = formed()
    const { participant } = world
    const turns = lineUp(world, participant, 'b')
    world.hold('finish')
    world.commit(BOTH, FIRST)
    world.settle()
    expect(turns()).toEqual(['waits', 'waits'])
    participant.lost = of('append')
    release(world)
    expect([turns(), world.get(participant, 'b')]).toEqual([['done', 'waits'], 'waits'])
  })

  test('a run that fails keeps its turn', () => {
    const world = formed()
    const turns = [lineUp(world, world.home, 'a'), lineUp(world, world.participant, 'b')]
    const ticket = world.commit([...BOTH, check('c', OLD)], FIRST)
    world.pass(100)
    expect(world.home.answer(ticket)).toBe('CONDITION_FAILED')
    expect(turns.flatMap(shown => shown())).toEqual(Array(4).fill('waits'))
  })

  test('a commit leaves the waiting request of another transaction with the same age', () => {
    const world = formed()
    const turns = lineUp(world, world.home, 'a')
    world.commit([put('a1', 'new')], { startedAt: 2, rank: 0 })
    world.commit([put('a', 'new')], FIRST)
    world.settle()
    expect(turns()).toEqual(['done', 'waits'])
  })
})

describe('validation (X8, X9)', () => {
  const validate = (world: Partitions, ...steps: TransactionStep[]): string => {
    const ticket = world.request(world.participant, { kind: 'validate', steps }, 'A')
    world.settle()
    return world.participant.answer(ticket)
  }

  test('an absent key or a range is stale once a key was created and deleted again', () => {
    const world = formed()
    world.participant.write('A', 'b1', 'briefly')
    world.participant.batch('A', { b1: null })
    world.settle()
    const steps = [check('b1', 0, OLD), checkRange('b0', 'b2', OLD), check('b2', 0, OLD), checkRange('b2', 'b3', OLD)]
    expect(steps.map(step => validate(world, step))).toEqual(['CONDITION_FAILED', 'CONDITION_FAILED', 'done', 'done'])
  })

  test('a read is stale if the log in memory cannot tell', () => {
    const world = formed()
    world.participant.write('A', 'b1', 'created')
    world.pass(200)
    world.participant.evict('A')
    expect(validate(world, checkRange('b0', 'b2', OLD))).toBe('CONDITION_FAILED')
  })

  test('a validation waits for write locks', () => {
    expect(validate(decided()[0], check('b', OLD))).toBe('waits')
  })

  test('a deposed leader validates nothing', () => {
    const world = formed()
    world.depose(world.participant)
    expect([validate(world, check('b', OLD)), validate(world, check('b', 9))]).toEqual(['waits', 'waits'])
  })

  test('a validation does not report the effect of an uncommitted entry', () => {
    const world = formed()
    world.participant.lost = of('append')
    world.participant.batch('A', { b: null })
    expect([validate(world, check('b', OLD)), validate(world, check('b', 0))]).toEqual(['waits', 'waits'])
  })

  test('a deposed participant does not fail a condition', () => {
    const world = formed()
    world.depose(world.participant)
    world.participant.write('B', 'b', 'later')
    const [, ticket] = prepared([put('a', 'new'), check('b', 4)], world)
    world.deliver(world.calls[0]!, 'A')
    release(world)
    expect(world.home.answer(ticket)).toBe('waits')
  })

  test('the home tests its conditions again when it decides', () => {
    const [world, ticket] = prepared([check('a', OLD), put('b', 'new')])
    world.home.write('A', 'a', 'later')
    release(world)
    expect([world.home.answer(ticket), ...values(world)]).toEqual(['CONDITION_FAILED', 'value later', 'value old'])
  })
})

describe('progress (X10, X11)', () => {
  test('of two transactions that lock the keys of each other, the younger yields at once', () => {
    const world = formed()
    const { home, participant } = world
    const younger = world.commit([put('a', 'younger'), put('b', 'younger')], { startedAt: 2 })
    const older = world.commit([put('a', 'older'), put('b', 'older')], { startedAt: 1, home: participant })
    world.pass(200)
    expect([home.answer(younger), participant.answer(older)]).toEqual(['committed', 'committed'])
    expect(values(world)).toEqual(['value younger', 'value younger'])
  })

  test('a waiting put goes before a transaction that arrives later', () => {
    const [world] = decided([put('a', 'new'), check('b', OLD)])
    const write = world.participant.write('A', 'b', 'later')
    const second = world.commit([put('a1', 'new'), check('b', OLD)])
    world.settle()
    release(world)
    expect([world.participant.answer(write), world.home.answer(second)]).toEqual(['written 5', 'CONDITION_FAILED'])
  })

  test('a request that waits for a stuck lock does not hold back transactions on its other keys', () => {
    const [world] = decided()
    world.participant.batch('A', { b: 'later', b1: 'later' })
    world.pass(STUCK_MS)
    world.commit([put('a1', 'new'), put('b1', 'new')])
    world.settle()
    expect(world.get(world.home, 'a1')).toBe('value new')
  })

  test('an abort without a record logs nothing', () => {
    const world = formed()
    world.request(world.participant, { kind: 'twoPhase', message: { kind: 'abort', attempt: '0/0.1.0.0/1' } })
    expect(world.participant.replica('A').data!.log.last).toBe(OLD)
  })

  test('a slow participant gets more time in the next attempt', () => {
    expectMarks('two-phase: an attempt times out', 'two-phase: a vote arrives after the abort')
    const [world] = prepared()
    world.pass(2500)
    release(world)
    expect(world.sent.filter(kind => kind === 'prepare')).toHaveLength(2)
    expect(values(world)).toEqual(NEW)
  })

  test('a vote that arrives after the abort gets another abort, even if it is not the last vote', () => {
    const world = formed()
    const aborts = (): number => world.sent.filter(kind => kind === 'abort').length
    world.hold('prepare')
    world.commit([...BOTH, put('c', 'new')])
    world.settle()
    const late = world.take('prepare')
    world.take('prepare').reply({ kind: 'error', code: 'PARTITION_UNAVAILABLE', message: '', definite: true, epoch: 1 })
    world.settle()
    expect(aborts()).toBe(2)
    late.reply({ kind: 'done', seq: OLD + 1 })
    world.settle()
    expect(aborts()).toBe(3)
  })

  test('a large attempt is overdue only until a prepare fails, even if the link is busy', () => {
    const [world] = prepared([put('a', 'new'), put('b', 'x'.repeat(100_000))])
    world.pass(1500)
    expect(world.sent).not.toContain('abort')
    world.take('prepare').reply(TIMED_OUT)
    world.pass(100)
    expect(world.sent).toContain('abort')
  })

  test('a transaction fails at once if a participant has no quorum', () => {
    const world = formed()
    world.participant.view(2, 'A', 'ABC')
    const ticket = world.commit([...BOTH, put('c', 'new')])
    world.settle()
    expect(world.home.answers.get(ticket)).toMatchObject({ code: 'PARTITION_UNAVAILABLE', definite: true })
    expect(world.get(world.all[2], 'c')).toBe('none')
  })

  test('a finish is accepted while waiting requests fill the leader', () => {
    const [world, ticket] = decided()
    const reads = Array.from({ length: OPTIONS.waitingMax + 1 }, () => world.participant.read('A', 'b'))
    // Reads and writes have separate limits, and a finish counts as a write.
    const writes = Array.from({ length: OPTIONS.waitingMax + 1 }, () => world.participant.write('A', 'b', 'later'))
    world.settle()
    expect(world.participant.answer(reads.at(-1)!)).toBe('STORE_OVERLOADED')
    expect(world.participant.answer(writes.at(-1)!)).toBe('STORE_OVERLOADED')
    release(world)
    expect(world.home.answer(ticket)).toBe('committed')
  })

  test('a participant that loses and regains its quorum rejects its waiters and keeps its locks', () => {
    const [world] = decided()
    const { participant } = world
    const waiters = [participant.read('A', 'b'), participant.write('A', 'b', 'later')]
    world.settle()
    participant.view(2, 'A', 'ABC')
    expect(waiters.map(ticket => participant.answer(ticket))).toEqual(Array(2).fill('PARTITION_UNAVAILABLE'))
    participant.view(3, 'ABC', 'ABC')
    expect(world.get(participant, 'b')).toBe('waits')
    release(world, 200)
    expect(values(world)).toEqual(NEW)
  })
})

describe('a participant that responds late or never', () => {
  test('votes once for a repeated prepare', () => {
    expectMarks('two-phase: a prepare is repeated')
    const [world] = prepared()
    const { participant } = world
    const call = world.calls.at(-1)!
    const [vote, log] = [participant.answers.get(call.ticket!), participant.log('A')]
    world.deliver(call)
    world.settle()
    expect([participant.answers.get(call.ticket!), participant.log('A')]).toEqual([vote, log])
    release(world)
    expect(values(world)).toEqual(NEW)
  })

  test('makes a transaction fail definitely if it never votes', () => {
    expectMarks('two-phase: the home gives up')
    const [world, ticket] = prepared()
    world.pass(8000)
    expect(world.home.answers.get(ticket)).toMatchObject({ code: 'NOT_READY', definite: true })
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([UNCHANGED, []])
  })

  test('leaves the outcome open to the client if it does not finish, and the transaction still commits', () => {
    expectMarks('two-phase: a finish is late')
    const [world, ticket] = decided()
    world.pass(10_500)
    expect(world.home.answers.get(ticket)).toMatchObject({ code: 'NOT_READY', definite: false })
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([NEW, []])
  })

  test('warns if it was forced to start empty before the finish', () => {
    expectMarks('recovery: a participant may have lost its part')
    const [world, ticket] = decided()
    const { participant } = world
    for (const name of 'ABC') participant.crash(name)
    participant.forced = { epoch: 2, era: 1, store: id('D'), empty: true }
    participant.view(2, 'D', 'D')
    release(world, 500)
    expect(world.home.answers.get(ticket)).toMatchObject({ kind: 'committed', inexact: true })
    expect(participant.warnings.map(({ message }) => message)).toEqual([expect.stringContaining('lost its part')])
  })
})

describe('handovers and power loss (X1, X12)', () => {
  test('a participant that pauses for a handover logs no finish, and the next leader does', () => {
    expectMarks('two-phase: a finish waits for a handover')
    const [world] = decided()
    const { participant } = world
    // A new order ends the generation, but the pause waits for B, which is to lead next.
    participant.lost = of('*', 'A', 'B')
    participant.write('A', 'b2', 'x')
    participant.view(2, 'ABC', 'BAC')
    const log = participant.log('A')
    release(world)
    expect([participant.replica('A').leader!.phase, participant.log('A')]).toEqual(['pausing', log])
    participant.lost = () => false
    world.pass(CLEANUP_MS)
    expect([leaderOf(participant), values(world)]).toEqual(['B', NEW])
  })

  test('a participant is handed over with its lock, without waiting for it', () => {
    const [world] = decided()
    const { participant } = world
    participant.view(2, 'ABCD', 'DBC')
    world.pass(1500)
    expect([leaderOf(participant), world.get(participant, 'b')]).toEqual(['D', 'waits'])
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([NEW, []])
  })

  test('a home that pauses for a handover logs no decision, and the next leader starts again', () => {
    const [world, ticket] = prepared()
    const { home } = world
    const id = world.newId()
    // A new order ends the generation, but the pause waits for B, which is to lead next.
    home.lost = of('*', 'A', 'B')
    home.write('A', 'a2', 'x')
    home.view(2, 'ABC', 'BAC')
    expect(home.replica('A').leader!.phase).toBe('pausing')
    release(world)
    expect([home.answer(ticket), ...values(world)]).toEqual(['waits', ...UNCHANGED])
    home.lost = () => false
    world.hold('prepare')
    world.pass(1500)
    expect([leaderOf(home), home.answers.get(ticket)]).toMatchObject(['B', { kind: 'error', definite: true }])
    world.commit(BOTH, { id })
    release(world, CLEANUP_MS)
    expect([values(world), world.records()]).toEqual([NEW, []])
  })

  test.each(['participant', 'home'] as const)("with durability 'os', the %s syncs before it reports a step", role => {
    const world = formed('os')
    const net = world[role]
    decided(BOTH, world)
    for (const name of 'ABC') net.losePower(name)
    for (const name of 'ABC') net.restart(name)
    net.view(2, 'ABC', 'ABC')
    world.pass(500)
    release(world, 500)
    expect(values(world)).toEqual(NEW)
  })
})
