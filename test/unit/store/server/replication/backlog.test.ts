/** How a leader's modules send a backlog through the node's window (rule S24), even if the peer loses or drops it. */
import { expect, test } from 'vitest'
import { CatchUpWindows } from '../../../../../store/server/partitions/transfers/catch-up-windows.ts'
import { Followers } from '../../../../../store/server/replication/leader/followers.ts'
import type { Peers } from '../../../../../store/server/replication/state/replica-state.ts'
import { TransferSender } from '../../../../../store/server/replication/transfer/sender.ts'
import { FakeHost, FakeTerm, GROUP } from './module-harness.ts'
import { id } from './replica-harness.ts'

const ENTRIES = 30

/** A leader with committed entries, each of which fills the window. */
function leader(windows = new CatchUpWindows(() => {}), partition = 0, base = 0) {
  const host = new FakeHost('A', 'ABCD')
  const term = new FakeTerm(host.state, { ...GROUP, base })
  const resent: number[] = []
  const peers: Peers = {
    admit: (now, to, backlog) => windows.admit(now, partition, to, backlog),
    prepareIdleMs: () => 0,
    transferAckAt: () => -Infinity,
    movedAt: () => -Infinity,
    silentAt: () => -Infinity,
    doubt() {},
    isUnreachable: () => false,
    resent: bytes => resent.push(bytes)
  }
  Object.assign(host.state, { peers })
  const operations = [{ kind: 'put', key: new Uint8Array(1), value: new Uint8Array(200_000) }] as const
  for (let number = 0; number < ENTRIES; number++)
    term.append({ kind: 'write', id: { client: 'c', number, base: 0 }, operations })
  term.data.advanceCommit(ENTRIES)
  const followers = new Followers(host.state, term, host.out, host.disk, term.lane)
  const header = { generation: 0, ballot: term.ballot, incarnation: 1 }
  /** Responds to an append after `prev` like a follower C that has only the first entry. */
  const respond = (now: number, prev: number): void => {
    if (prev > 1) followers.mismatch(now, id('C'), { ...header, kind: 'mismatch', prev, commit: 1 })
    else followers.appended(now, id('C'), { ...header, kind: 'appended', seq: 1, commit: 1, settled: 1 })
    followers.replicate(now)
  }
  return { host, term, windows, resent, followers, header, respond }
}

test('partitions take turns to send their backlog to a store', () => {
  const woken: number[] = []
  const windows = new CatchUpWindows(partition => woken.push(partition))
  const first = leader(windows, 0)
  const second = leader(windows, 1)
  /** The indexes of the entries that each partition has sent since the last call. */
  const sent = (): number[][] =>
    [first, second].map(({ host }) =>
      host.sent().flatMap(({ message }) => (message.kind === 'append' ? message.entries.map(({ seq }) => seq) : []))
    )
  first.respond(0, 1)
  second.respond(0, 1)
  expect(sent(), 'one entry fills the window').toEqual([[2], []])

  first.followers.appended(1000, id('C'), { ...first.header, kind: 'appended', seq: 2, commit: 2, settled: 1 })
  windows.advance(1000)
  expect(woken).toContain(1)
  second.followers.tick(1000)
  expect(sent(), 'its ack makes room for one more').toEqual([[], [2]])
})

test('a paused transfer does not occupy the window', () => {
  const { host, term, windows, header } = leader()
  const sender = new TransferSender(host.state, term, host.out, () => 1, id('D'), 1)
  sender.tick(0)
  sender.onTransferAck(1, {
    ...header,
    kind: 'transferAck',
    round: 1,
    position: 1,
    complete: false,
    scanned: true,
    cursor: null
  })
  windows.advance(1)
  expect(windows.isEmpty).toBe(false)
  host.state.transfers.isPaused = () => true
  sender.tick(2)
  windows.advance(2)
  expect(windows.isEmpty).toBe(true)
})

test.each([
  { name: 'drops all entries', isFull: false, responds: true, health: 'stalled' },
  { name: 'only waits for the window', isFull: true, responds: true, health: 'behind' },
  { name: 'falls silent while it waits', isFull: true, responds: false, health: 'stalled' }
])('a follower that $name is $health', ({ isFull, responds, health }) => {
  const { host, windows, followers, respond } = leader()
  if (isFull) windows.admit(0, 1, id('C'), { bytes: 1e6, state: () => 'pending' })
  respond(0, 1)
  for (let now = 0; now < 60_000; now += 50) {
    followers.tick(now)
    for (const { to, message } of host.sent())
      if (responds && to === 'C' && message.kind === 'append' && message.entries.length === 0)
        respond(now, message.prev.seq)
    windows.advance(now)
  }
  expect(followers.health(id('C'))).toBe(health)
})

test("the entries before a new leader's first append do not count as resent", () => {
  const { host, term, followers, respond, resent } = leader()
  term.append({ kind: 'noop' })
  followers.begin(0, new Map(), ENTRIES)
  respond(1, ENTRIES)
  expect(host.sent().at(-1)).toMatchObject({ message: { entries: expect.arrayContaining([term.data.log.entry(2)]) } })
  expect(resent).toEqual([])
})

test('a long history does not hold back the first entry of a generation', () => {
  const { host, term, followers } = leader(undefined, 0, ENTRIES)
  const entry = term.data.log.entry(term.append({ kind: 'noop' }))
  followers.inherit(0)
  followers.replicate(0)
  expect(host.sent()).toMatchObject([{ message: { entries: [entry] } }, { message: { entries: [entry] } }])
})
