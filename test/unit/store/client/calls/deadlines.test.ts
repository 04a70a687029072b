/**
 * The errors of missed deadlines: which nodes did not respond, the last response, and the advice. Also, watches have no
 * deadline.
 *
 * Mutations caught: a lost quorum is reported as a plain timeout; a node that responds to other requests counts as
 * down; a client that is cut off blames the replicas; internal codes appear in messages; the lookups of watches have a
 * deadline.
 */
import { describe, expect, test } from 'vitest'
import type { StoreError } from '../../../../../store/base/errors.ts'
import { FakeCluster, Fixture, hint, type Sent, values, watch, withBase } from '../fixture.ts'
import { ScriptedStream } from '../watch/scripted-stream.ts'

type Player = (sent: Sent, fixture: Fixture) => void

/** Responds to every request with `play` until the operation's deadline has passed, and returns its error. */
async function late(
  fixture: Fixture,
  operation: Promise<unknown>,
  play: Player,
  deadlineMs = 10_000
): Promise<StoreError> {
  const watched = watch(operation)
  fixture.transport.onSend = sent => {
    queueMicrotask(() => {
      play(sent, fixture)
    })
  }
  for (let passed = 0; passed < deadlineMs; passed += 50) await fixture.clock.advance(50)
  expect(watched.state).toBe('failed')
  return watched.error as StoreError
}

const answerView = (sent: Sent, fixture: Fixture): boolean => {
  if (sent.message.kind !== 'view') return false
  fixture.answer(sent, { kind: 'view', view: fixture.cluster.view() })
  return true
}

describe('two of three nodes are dead', () => {
  const slots = new FakeCluster(['a', 'b', 'c']).seats('k')

  test.each(['put', 'get'] as const)(
    'a %s fails with PARTITION_UNAVAILABLE and names them, if the third node is a follower',
    async kind => {
      const fixture = await withBase()
      const operation = kind === 'put' ? fixture.client.put('k', 'v') : fixture.client.get('k')
      const error = await late(fixture, operation, (sent, { transport }) => {
        if (sent.to !== slots[2]) transport.link('refused', sent.to)
        else if (!answerView(sent, fixture)) fixture.refuse(sent, 'NOT_LEADER', { hints: [hint(slots[0]![0]!)] })
      })
      expect(error).toMatchObject({
        code: 'PARTITION_UNAVAILABLE',
        definite: true,
        waitingFor: [`store-${slots[0]![0]}`, `store-${slots[1]![0]}`]
      })
      expect(error.message).toContain(`${slots[0]} (refuses connections`)
      expect(error.message).not.toContain('NOT_LEADER')
    }
  )

  test('a write fails indefinitely with the same error, if the third node leads but cannot commit', async () => {
    const fixture = await withBase()
    const error = await late(fixture, fixture.client.put('k', 'v'), (sent, { transport }) => {
      if (sent.to !== slots[0]) transport.link('refused', sent.to)
      else answerView(sent, fixture)
    })
    expect(error).toMatchObject({
      code: 'PARTITION_UNAVAILABLE',
      definite: false,
      waitingFor: [`store-${slots[1]![0]}`, `store-${slots[2]![0]}`]
    })
  })

  test('the error is the same if the two nodes are only silent', async () => {
    const fixture = await withBase()
    const error = await late(fixture, fixture.client.get('k'), sent => {
      if (sent.to === slots[2] && !answerView(sent, fixture))
        fixture.refuse(sent, 'NOT_LEADER', { hints: [hint(slots[0]![0]!)] })
    })
    expect(error).toMatchObject({
      code: 'PARTITION_UNAVAILABLE',
      waitingFor: [`store-${slots[0]![0]}`, `store-${slots[1]![0]}`]
    })
    expect(error.message).toContain('does not respond')
  })
})

test('if no node responds, the error names the nodes and does not blame a lost quorum', async () => {
  const fixture = await Fixture.open()
  const error = await late(fixture, fixture.client.get('k'), () => {})
  expect(error.code).toBe('STORE_DEADLINE_EXCEEDED')
  for (const address of ['a:1', 'b:1', 'c:1']) expect(error.message).toContain(`${address} does not respond`)
  expect([...error.waitingFor].sort()).toEqual(['store-a', 'store-b', 'store-c'])
})

test.each([10, 5000])('after %i ms, the error names what holds up a pending connection', async deadlineMs => {
  const fixture = await Fixture.open(undefined, { deadlineMs })
  const obstacle = 'has a host name whose DNS lookup has not finished'
  Object.assign(fixture.transport, { dialObstacle: () => obstacle })
  const { message } = await late(fixture, fixture.client.get('k'), () => {})
  expect(message).toContain(`:1 ${obstacle}`)
  expect(message).not.toMatch(/Check that the nodes are running|may be busy/)
})

test("the error includes the transport's reason until a connection succeeds", async () => {
  const fixture = await Fixture.open()
  const reason = 'has a certificate that has expired'
  const error = await late(fixture, fixture.client.get('k'), ({ to }) => {
    fixture.transport.link('unreachable', to, { reason })
  })
  expect(error.message).toContain(`no node responds to this client: a:1 ${reason}, b:1 ${reason} and c:1 ${reason}`)
  expect(error.message).not.toContain('Check that the nodes are running')
  const later = await late(fixture, fixture.client.get('k'), ({ to }) => {
    fixture.transport.link('opened', to)
  })
  expect(later.message).not.toContain(reason)
})

test('the error names a leader that is the only silent node', async () => {
  const fixture = await Fixture.open()
  const leader = fixture.cluster.seats('k')[0]!
  const error = await late(fixture, fixture.client.get('k'), sent => {
    if (sent.to === leader || answerView(sent, fixture)) return
    fixture.refuse(sent, 'NOT_LEADER', { hints: [hint(leader[0]!)] })
  })
  expect(error).toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED', waitingFor: [`store-${leader[0]}`] })
  expect(error.message).toContain(`${leader} does not respond`)
  expect(error.message).toContain('another node leads the partition')
})

test('the error does not repeat a response that says the same as its code', async () => {
  const fixture = await Fixture.open()
  const message = 'another node leads the partition'
  const error = await late(fixture, fixture.client.get('k'), sent => {
    if (!answerView(sent, fixture)) fixture.refuse(sent, 'NOT_LEADER', { message })
  })
  expect(error.message.split('the last response was: ')[1]).toBe(message)
})

test('the error reports an overloaded node, and names the target of a status request', async () => {
  const fixture = await Fixture.open()
  const busy = await late(fixture, fixture.client.get('k'), sent => {
    fixture.refuse(sent, 'STORE_OVERLOADED')
  })
  expect(busy).toMatchObject({
    code: 'STORE_DEADLINE_EXCEEDED',
    message: expect.stringContaining('because STORE_OVERLOADED') as unknown
  })
  const status = await late(fixture, fixture.client.nodeStatus('x:1'), ({ to }) => {
    fixture.transport.link('refused', to)
  })
  expect(status.message).toContain('x:1 refuses connections')
})

describe('a watch that has started', () => {
  async function begun(): Promise<{ fixture: Fixture; next: ReturnType<typeof watch> }> {
    const fixture = await Fixture.open(undefined, { deadlineMs: 2000 })
    const watcher = fixture.client.watch('{t}', { deadlineMs: 1500 })
    const ready = watcher.ready()
    await ScriptedStream.accepted(fixture)
    await ready
    return { fixture, next: watch(watcher.next()) }
  }

  test.each([
    ['all nodes pause', () => {}],
    [
      'no node is there',
      (sent: Sent, { transport }: Fixture) => {
        transport.link('refused', sent.to)
      }
    ],
    [
      'leaders change all the time',
      (sent: Sent, fixture: Fixture) => {
        fixture.refuse(sent, 'NOT_READY')
      }
    ],
    [
      'its partition has no majority',
      (sent: Sent, fixture: Fixture) => {
        fixture.refuse(sent, 'PARTITION_UNAVAILABLE', { waitingFor: ['store-x'] })
      }
    ]
  ] as const)('continues when %s', async (_what, play: Player) => {
    const { fixture, next } = await begun()
    fixture.transport.onSend = sent => {
      queueMicrotask(() => {
        play(sent, fixture)
      })
    }
    for (let passed = 0; passed < 60_000; passed += 100) await fixture.clock.advance(100)
    expect(next.state).toBe('pending')
    fixture.transport.onSend = sent => {
      if (sent.message.kind === 'read') queueMicrotask(() => fixture.answer(sent, values(4)))
    }
    await ScriptedStream.opened(fixture)
    for (let passed = 0; passed < 10_000 && next.state === 'pending'; passed += 100) {
      await fixture.clock.advance(100)
      for (const stream of await ScriptedStream.opened(fixture)) stream.push({ 4: { '{t}k': 'v' } })
      await fixture.turn()
    }
    expect(next).toMatchObject({ state: 'done', value: { value: { key: '{t}k', value: 'v' } } })
  })

  test('must start before its deadline', async () => {
    const fixture = await Fixture.open()
    const next = watch(fixture.client.watch('{t}', { deadlineMs: 1500 }).next())
    await fixture.clock.advance(1499)
    expect(next.state).toBe('pending')
    await fixture.clock.advance(1)
    expect(next).toMatchObject({ state: 'failed', error: { code: 'STORE_DEADLINE_EXCEEDED' } })
  })
})

test('the client still works after a missed deadline', async () => {
  const fixture = await Fixture.open()
  await late(fixture, fixture.client.get('k'), () => {})
  fixture.transport.onSend = sent => {
    if (!answerView(sent, fixture)) fixture.answer(sent, values(1, 'v'))
  }
  expect(await fixture.client.get('k')).toBe('v')
})
