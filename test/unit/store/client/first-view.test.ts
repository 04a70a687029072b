/** How long a client waits for its own node, in virtual time. */
import { describe, expect, test } from 'vitest'
import { silentLog } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { firstView, type OwnNode } from '../../../../store/client/first-view.ts'
import type { ClusterView } from '../../../../store/protocol/client-messages.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'

const VIEW = {} as ClusterView
const DEFAULT_DEADLINE_MS = 10_000

interface Scene {
  deadlineMs?: number
  joinsAtMs: number
  /** A handshake needs this many turns of the node's thread after the join. Infinity for a wrong address. */
  turns: number
  /** How long the node's thread is blocked in each turn. */
  blockedMs?: number
}

async function open({ deadlineMs, joinsAtMs, turns, blockedMs = 0 }: Scene) {
  let [now, turnsTaken] = [0, 0]
  const refresh = async (ms: number) => {
    if (turnsTaken >= turns && now + ms > joinsAtMs) return VIEW
    now += ms
    throw new StoreError('STORE_NO_SEED', 'no view')
  }
  const state: OwnNode['state'] = async () => {
    now += blockedMs
    if (now < joinsAtMs) return 'joining'
    turnsTaken++
    return 'joined'
  }
  const ownNode = { isAwaitedUntilJoined: deadlineMs === undefined, state }
  const opening = { log: silentLog, ownNode, signal: undefined }
  const outcome = await firstView({ refresh, isTlsRejected: false }, opening, deadlineMs ?? DEFAULT_DEADLINE_MS).then(
    () => 'open',
    (error: unknown) => (error as StoreError).code
  )
  return { outcome, now }
}

describe.each([1, 2, 3, 4, 5, 6, 7, 8])('seed %i', seed => {
  const world = createTestWorld(seed)
  const upTo = (max: number) => Math.ceil(max ** world.random())

  test('a deadline ends the wait for a join, after at least 2 s', async () => {
    const deadlineMs = upTo(60_000)
    const limitMs = Math.max(2000, deadlineMs)
    const { outcome, now } = await open({ deadlineMs, joinsAtMs: limitMs + 100, turns: 0 })
    expect(outcome).toBe('STORE_NO_SEED')
    expect(now).toBeGreaterThanOrEqual(limitMs)
    expect(now).toBeLessThan(limitMs + 100)
    expect(await open({ deadlineMs, joinsAtMs: limitMs - 1, turns: 5 })).toMatchObject({ outcome: 'open' })
  })

  test('a plain call waits for any join', async () => {
    expect(await open({ joinsAtMs: 10_000 + upTo(600_000), turns: 5 })).toMatchObject({ outcome: 'open' })
  })

  test('a member that cannot reach itself fails 2 s after the deadline or the join', async () => {
    const [deadlineMs, joinsAtMs] = [upTo(60_000), 10_000 + 100 * upTo(1000)]
    const outcome = 'STORE_NO_SEED'
    expect(await open({ deadlineMs, joinsAtMs: 0, turns: Infinity })).toEqual({ outcome, now: deadlineMs + 2000 })
    expect(await open({ joinsAtMs, turns: Infinity })).toEqual({ outcome, now: joinsAtMs + 2000 })
  })

  test('a busy member does not fail, however long it is blocked', async () => {
    const scene = { deadlineMs: upTo(1000), joinsAtMs: 0, turns: 15, blockedMs: 500 + upTo(60_000) }
    expect(await open(scene)).toMatchObject({ outcome: 'open' })
  })
})

test('a signal ends the wait for a node whose thread is blocked', async () => {
  const controller = new AbortController()
  const state: OwnNode['state'] = () => new Promise(() => queueMicrotask(() => controller.abort('enough')))
  const refresh = () => Promise.reject(new StoreError('STORE_NO_SEED', 'no view'))
  const opening = { log: silentLog, ownNode: { isAwaitedUntilJoined: true, state }, signal: controller.signal }
  await expect(firstView({ refresh, isTlsRejected: false }, opening, 1)).rejects.toBe('enough')
})
