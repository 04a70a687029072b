/** When a client counts as locked out of its cluster, in virtual time. lockout-cluster.test.ts uses real nodes. */
import { expect, test } from 'vitest'
import type { LinkEvent } from '../../../../../membership/environment/index.ts'
import { FakeCluster, Fixture, type Sent, watch } from '../fixture.ts'
import { ScriptedStream } from '../watch/scripted-stream.ts'

const DEADLINE_MS = 1000
const stranger = new FakeCluster(['x'], { id: 'c2', name: 'other' })

type Behaviour = (fixture: Fixture, sent: Sent) => void
const failsWith =
  (kind: LinkEvent['kind'], more: Partial<LinkEvent> = {}): Behaviour =>
  (fixture, { to }) =>
    fixture.transport.link(kind, to, more)
const down = failsWith('refused')
const incompatible = failsWith('unreachable', { otherVersion: 'speaks version 9' })
const foreign: Behaviour = (fixture, sent) => fixture.refuse(sent, 'STORE_WRONG_CLUSTER', { cluster: stranger.number })
const electing: Behaviour = (fixture, sent) =>
  sent.message.kind === 'view'
    ? fixture.answer(sent, { kind: 'view', view: fixture.cluster.view() })
    : fixture.refuse(sent, 'NOT_READY')

/** Starts operations without a deadline, and lets the three members behave as given for a time. */
async function setUp() {
  const fixture = await Fixture.open(undefined, { deadlineMs: DEADLINE_MS, attemptTimeoutMs: 100 })
  const db = fixture.client
  const watching = watch(db.watch('{k}').next())
  await ScriptedStream.accepted(fixture)
  const behave = async (behaviours: readonly Behaviour[], forMs: number): Promise<void> => {
    fixture.transport.onSend = sent => queueMicrotask(() => behaviours['abc'.indexOf(sent.to[0]!)]!(fixture, sent))
    for (const address of ['a:1', 'b:1', 'c:1']) fixture.transport.link('closed', address)
    await fixture.clock.advance(forMs)
  }
  const start = () => [watching, watch(db.lock('l')), watch(db.elect('e')), watch(db.oncePer('j', 1000, () => {}))]
  return { db, behave, start }
}

test.each([
  ['another cluster has all addresses', [foreign, foreign, foreign], 'STORE_WRONG_CLUSTER'],
  ['another cluster has one address, and the others are down', [down, foreign, down], 'STORE_WRONG_CLUSTER'],
  ['the nodes speak another version', [incompatible, incompatible, down], 'STORE_NOT_SUPPORTED']
])('every operation fails if %s', async (_, behaviours, code) => {
  const { db, behave, start } = await setUp()
  await behave(behaviours, 0)
  const operations = [...start(), watch(db.keys().all()), watch(db.snapshot().ready()), watch(db.get('k'))]
  await behave(behaviours, 3 * DEADLINE_MS)
  expect(operations).toMatchObject(operations.map(() => ({ error: { code, definite: true } })))
})

test.each([
  ['all nodes are down', [down, down, down]],
  ['another cluster has one address, and a member still responds', [foreign, electing, foreign]],
  ['one node speaks another version', [incompatible, electing, down]]
])('operations without a deadline continue while %s', async (_, behaviours) => {
  const { behave, start } = await setUp()
  await behave(behaviours, 0)
  const operations = start()
  await behave(behaviours, 5 * DEADLINE_MS)
  expect(operations).toEqual(operations.map(() => ({ state: 'pending' })))
})

test('rejections that pass within the deadline do not add up', async () => {
  const { behave, start } = await setUp()
  const [watching] = start()
  for (let round = 0; round < 3; round++) {
    await behave([foreign, down, down], DEADLINE_MS / 2)
    await behave([down, down, down], DEADLINE_MS)
  }
  expect(watching).toEqual({ state: 'pending' })
})
