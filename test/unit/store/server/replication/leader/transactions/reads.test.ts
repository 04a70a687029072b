/** Stages the leader's side of the rules X14 and X15 of store/docs/internals/transactions.md. */
import { describe, expect } from 'vitest'
import type { TransactionStep } from '../../../../../../../store/protocol/client-messages.ts'
import { ageOf } from '../../../../../../../store/protocol/transaction-parts.ts'
import { bytes, of, OPTIONS, put, type ReplicaNet } from '../../replica-harness.ts'
import { test } from '../../routes.ts'
import { check, checkRange, Partitions } from './harness.ts'

const HOLD_MS = 1000

function formed(): Partitions {
  const world = new Partitions()
  world.home.write('A', 'a', 'old')
  world.participant.batch('A', { b: 'old', b2: 'old' })
  world.pass(200)
  return world
}

describe('X14: a read that waits for the disk', () => {
  /** Starts a read of `b` and `b2`. @returns a function that lets the disk respond, and one that shows the response */
  function slowRead(world: Partitions): [() => void, () => string] {
    const net = world.participant
    const ticket = world.request(net, { kind: 'read', keys: [bytes('b'), bytes('b2')] })
    const { reads } = net.store('A')
    while (reads.length === 0) {
      net.input('A', { kind: 'flush' })
      net.deliver(net.take(of('*')))
      for (const follower of 'BC') net.input(follower, { kind: 'flush' })
    }
    const held = reads.splice(0)
    const shown = (): string => {
      const answer = net.answers.get(ticket)
      if (answer?.kind !== 'values') return net.answer(ticket)
      return answer.values.map(value => (value === null ? 'none' : Buffer.from(value).toString())).join(' ')
    }
    const respond = (): void => {
      reads.push(...held)
      world.settle()
    }
    return [respond, shown]
  }

  test.each([
    [{ b: 'new', b2: 'new' }, 'new new'],
    [{ b: null, b2: 'new' }, 'none new']
  ])('shows a batch whole that is applied meanwhile: %j', (batch, expected) => {
    const world = formed()
    // The read takes this value from memory, and the other one from the disk.
    world.participant.write('A', 'b', 'unapplied')
    world.settle()
    const [respond, shown] = slowRead(world)
    world.participant.batch('A', batch)
    world.pass(200)
    expect(world.participant.data('A')).toMatchObject({ b2: 'new' })
    respond()
    expect(shown()).toBe(expected)
  })

  test('does not show a later put without the transaction that committed before it', () => {
    const world = formed()
    const [respond, shown] = slowRead(world)
    world.hold('finish')
    world.commit([put('a', 'new'), put('b', 'new')])
    world.settle()
    world.participant.write('A', 'b2', 'later')
    world.pass(200)
    respond()
    expect(shown()).toBe('waits')
    world.hold()
    world.settle()
    expect(shown()).toBe('new later')
  })

  test('retains no entries after its response', () => {
    const world = formed()
    const [respond] = slowRead(world)
    world.participant.write('A', 'b', 'new')
    world.pass(200)
    const data = world.participant.replica('A').data!
    expect(data.changesWithin({ from: bytes('b'), to: bytes('c') })).toHaveLength(1)
    respond()
    expect(data.changesWithin({ from: bytes('b'), to: bytes('c') })).toEqual([])
  })
})

describe('X15: a read lock', () => {
  function lock(world: Partitions, net: ReplicaNet, startedAt: number, steps: readonly TransactionStep[]): number {
    const age = ageOf(startedAt, 0)
    const ticket = world.request(net, { kind: 'reserve', age, holdMs: HOLD_MS, steps, isReadLock: true })
    world.settle()
    return ticket
  }

  function write(world: Partitions, key: string): () => string {
    const ticket = world.home.write('A', key, 'new')
    world.settle()
    return () => world.home.answer(ticket).split(' ')[0]!
  }

  test('holds back the writes of its keys and ranges until its release, and nothing else', () => {
    const world = formed()
    const { home } = world
    const locks = [check('a', 0), checkRange('a5', 'a7', 0)].map(step => lock(world, home, 1, [step]))
    expect(locks.map(ticket => home.answer(ticket))).toEqual(['done', 'done'])
    const writes = ['a', 'a6', 'a7'].map(key => write(world, key))
    expect([...writes.map(shown => shown()), world.get(home, 'a')]).toEqual(['waits', 'waits', 'written', 'value old'])
    lock(world, home, 1, [])
    expect(writes.map(shown => shown())).toEqual(['written', 'written', 'written'])
  })

  test('expires if its client is gone', () => {
    const world = formed()
    lock(world, world.home, 1, [check('a', 0)])
    const shown = write(world, 'a')
    world.pass(HOLD_MS - 100)
    expect(shown()).toBe('waits')
    world.pass(200)
    expect(shown()).toBe('written')
  })

  test('is granted only once the earlier writes are committed', () => {
    const world = formed()
    const { home } = world
    home.lost = of('append')
    write(world, 'a')
    const ticket = lock(world, home, 1, [check('a', 0)])
    expect(home.answer(ticket)).toBe('waits')
    home.lost = () => false
    world.pass(500)
    expect(home.answer(ticket)).toBe('done')
  })

  test('does not overtake a write that waits for older readers, but joins younger ones', () => {
    const world = formed()
    const { home } = world
    lock(world, home, 2, [check('a', 0)])
    const shown = write(world, 'a')
    const tickets = [3, 1].map(startedAt => lock(world, home, startedAt, [check('a', 0)]))
    expect(tickets.map(ticket => home.answer(ticket))).toEqual(['waits', 'done'])
    for (const startedAt of [1, 2]) lock(world, home, startedAt, [])
    expect([shown(), home.answer(tickets[0]!), world.get(home, 'a')]).toEqual(['written', 'done', 'value new'])
  })

  test.each([
    ['an older', 1, 'committed'],
    ['a younger', 3, 'waits']
  ])('and %s transaction', (_, startedAt, expected) => {
    const world = formed()
    lock(world, world.participant, 2, [check('b', 0)])
    const ticket = world.commit([put('a', 'new'), put('b', 'new')], { startedAt })
    world.pass(100)
    expect(world.home.answer(ticket)).toBe(expected)
  })

  test('makes a transaction give up the locks that its reader waits for', () => {
    const world = formed()
    lock(world, world.all[2], 1, [check('c', 0)])
    const ticket = world.commit([put('a', 'new'), put('b', 'new'), put('c', 'new')], { startedAt: 2 })
    world.settle()
    expect(world.get(world.participant, 'b')).toBe('value old')
    lock(world, world.all[2], 1, [])
    world.pass(100)
    expect(world.home.answer(ticket)).toBe('committed')
  })

  test('delays the expiry of its keys, but not the removal of one that a read finds overdue', () => {
    const world = formed()
    const { home } = world
    home.writeFor('A', 'a1', 'brief', 100)
    lock(world, home, 1, [check('a1', 0)])
    world.pass(400)
    expect(home.data('A')).toHaveProperty('a1')
    expect(world.get(home, 'a1')).toBe('none')
  })

  describe.each<[string, (since: number) => TransactionStep]>([
    ['an absent key', since => check('a6', 0, since)],
    ['a range', since => checkRange('a5', 'a7', since)]
  ])('validates %s after the log has moved on', (_, stepOf) => {
    const commitOf = ({ home }: Partitions): number => home.replica('A').data!.commit

    function createAndDelete(world: Partitions): void {
      for (const step of [put('a6', 'brief'), { kind: 'del', key: bytes('a6') } as const]) {
        const ticket = world.commit([step], { startedAt: 1 })
        world.settle()
        expect(world.home.answer(ticket)).toBe('committed')
      }
    }

    function validateLater(world: Partitions, since: number): string {
      for (let entry = 0; entry < 3 * OPTIONS.logEntriesMax; entry++) write(world, 'a')
      world.pass(200)
      expect(world.home.replica('A').data!.log.archivedIndex).toBeGreaterThan(since + 2)
      const ticket = world.request(world.home, { kind: 'validate', steps: [stepOf(since)] })
      world.settle()
      return world.home.answer(ticket)
    }

    test('if only other keys were written', () => {
      const world = formed()
      lock(world, world.home, 2, [stepOf(0)])
      expect(validateLater(world, commitOf(world))).toBe('done')
    })

    test('unless an older transaction has passed it', () => {
      const world = formed()
      lock(world, world.home, 2, [stepOf(0)])
      const since = commitOf(world)
      createAndDelete(world)
      expect(validateLater(world, since)).toBe('CONDITION_FAILED')
    })

    test('unless it was taken after the read', () => {
      const world = formed()
      const since = commitOf(world)
      createAndDelete(world)
      lock(world, world.home, 2, [stepOf(0)])
      expect(validateLater(world, since)).toBe('CONDITION_FAILED')
    })

    test('unless it covers less than the read', () => {
      const world = formed()
      lock(world, world.home, 2, [check('a5', 0), checkRange('a5', 'a6', 0), checkRange('a61', 'a8', 0)])
      const since = commitOf(world)
      createAndDelete(world)
      expect(validateLater(world, since)).toBe('CONDITION_FAILED')
    })
  })

  test('can be validated and released while the waiting writes fill the partition', () => {
    const world = formed()
    const { home } = world
    lock(world, home, 1, [check('a', 0)])
    const writes = Array.from({ length: OPTIONS.waitingMax }, () => write(world, 'a'))
    const ticket = world.request(home, { kind: 'validate', steps: [check('a', 2)] })
    world.settle()
    lock(world, home, 1, [])
    expect([home.answer(ticket), writes[0]!()]).toEqual(['done', 'written'])
  })
})
