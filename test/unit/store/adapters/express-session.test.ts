import { describe, expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { createSessionStore } from '../../../../store/adapters/express-session.ts'
import { beforePuts, HOUR_MS, startClient } from './client.ts'

interface Session {
  cookie?: { originalMaxAge?: number | null; expires?: Date | string | null; path?: string; sameSite?: string }
  user?: string
}

/** Like the class of express-session, it copies a stored session and adds defaults to its cookie. */
class Store {
  declare set: (id: string, session: Session, done: (error: unknown) => void) => void

  createSession(_request: unknown, session: Session): Session {
    return { ...session, cookie: { path: '/', ...session.cookie } }
  }
}

const db = await startClient()
const store = createSessionStore({ Store }, db)

const lasting = (ms: number | null): NonNullable<Session['cookie']> => ({
  originalMaxAge: ms,
  expires: ms === null ? null : new Date(Date.now() + ms).toISOString()
})

const load = async (): Promise<Session> => store.createSession({}, (await store.get('a'))!)

/** Ends a request that has not changed the data of its session. */
function finish(session: Session, lifetimeMs = session.cookie!.originalMaxAge!): Promise<void> {
  Object.assign(session.cookie!, lasting(lifetimeMs))
  return store.touch('a', session)
}

describe.each([
  [HOUR_MS, 720 * HOUR_MS],
  [720 * HOUR_MS, HOUR_MS],
  [HOUR_MS, null],
  [null, HOUR_MS]
])('a slow request does not undo a change of the lifetime from %s to %s', (before, after) => {
  test.each([
    ['saved', () => store.set('a', { cookie: lasting(after) })],
    ['touched', async () => await finish(await load(), after!)]
  ])('that another request has %s', async (_, change) => {
    await store.set('a', { cookie: lasting(before) })
    const slow = await load()
    await change()
    const changed = await db.get('session/a')
    await finish(slow)
    expect(await db.get('session/a')).toBe(changed)
    expect((await load()).cookie!.originalMaxAge).toBe(after)
  })

  test('even if it passes a copy of the session', async () => {
    await store.set('a', { cookie: lasting(after), user: 'ada' })
    await store.touch('a', Object.assign(new (class Request {})(), { cookie: lasting(before) }))
    await expect(store.touch('a', { cookie: lasting(before), user: 'guest' })).rejects.toMatchObject({
      code: 'CONDITION_FAILED',
      definite: true
    })
    expect((await load()).cookie!.originalMaxAge).toBe(after)
  })

  test('but a direct call with only a cookie sets the lifetime', async () => {
    await store.set('a', { cookie: lasting(after), user: 'ada' })
    const cookie = lasting(before)
    await store.touch('a', { cookie })
    expect(await store.get('a')).toEqual({ cookie, user: 'ada' })
  })
})

describe('a touch of a session that nothing else has changed takes effect', () => {
  test('if it only moves the expiry closer', async () => {
    await store.set('a', { cookie: lasting(HOUR_MS), user: 'ada' })
    const session = await load()
    session.cookie!.expires = lasting(HOUR_MS / 2).expires!
    await store.touch('a', session)
    expect((await load()).cookie).toEqual(session.cookie)
  })

  test('if it takes back the lifetime of its own earlier touch', async () => {
    await store.set('a', { cookie: lasting(HOUR_MS), user: 'ada' })
    const session = await load()
    await finish(session, 9 * HOUR_MS)
    await finish(session, HOUR_MS)
    expect((await load()).cookie).toEqual(session.cookie)
  })

  test('if its object was saved under another ID', async () => {
    const session = { cookie: lasting(9 * HOUR_MS) }
    await store.set('b', session)
    await store.set('a', { cookie: lasting(HOUR_MS), user: 'ada' })
    await store.touch('a', session)
    expect(await store.get('a')).toEqual({ ...session, user: 'ada' })
  })
})

test('a slow request undoes neither a later renewal nor a change of another attribute', async () => {
  await store.set('a', { cookie: lasting(HOUR_MS) })
  const slow = await load()
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + HOUR_MS / 2 })
  // The lifetime drifts, as it does in express-session.
  await finish(await load(), HOUR_MS - 1)
  await store.touch('a', slow)
  expect((await load()).cookie!.expires).toBe(lasting(HOUR_MS - 1).expires)
  await store.set('a', { cookie: { ...lasting(HOUR_MS), sameSite: 'strict' } })
  await finish(slow)
  expect((await load()).cookie!.sameSite).toBe('strict')
})

test('a change of the lifetime is not lost to a concurrent write', async () => {
  await store.set('a', { cookie: lasting(HOUR_MS) })
  const record = { expiresAt: Date.now() + HOUR_MS, session: { cookie: lasting(HOUR_MS), user: 'ada' } }
  beforePuts(db, 1, () => db.putEntry('session/a', JSON.stringify(record)))
  await finish(await load(), 9 * HOUR_MS)
  expect(await load()).toMatchObject({ cookie: { originalMaxAge: 9 * HOUR_MS }, user: 'ada' })
})

test.each([{ user: 'ada' }, { cookie: { expires: new Date(NaN) } }])('the session %o lasts a day', async session => {
  await store.set('a', session)
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 23 * HOUR_MS })
  await store.touch('a', session)
  vi.setSystemTime(Date.now() + 23 * HOUR_MS)
  expect(await store.get('a')).toEqual(JSON.parse(JSON.stringify(session)))
  vi.setSystemTime(Date.now() + HOUR_MS)
  expect(await store.get('a')).toBeNull()
})

test('a read sees a login or logout that was not awaited', async () => {
  void store.set('a', { user: 'ada' })
  expect(await Promise.all([store.get('a'), store.ids(), store.length()])).toEqual([{ user: 'ada' }, ['a'], 1])
  void store.destroy('a')
  expect(await Promise.all([store.get('a'), store.all()])).toEqual([null, {}])
})

test('an error goes to the callback, or else to the promise and a warning', async () => {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  const [id, invalid] = ['a'.repeat(5000), { code: 'STORE_INVALID_KEY' }]
  expect(await new Promise(resolve => store.set(id, {}, resolve))).toMatchObject(invalid)
  expect(warn).not.toHaveBeenCalled()
  await expect(store.set(id, {})).rejects.toMatchObject(invalid)
  expect(warn).toHaveBeenCalledOnce()
})

describe('a request that leaves its session unchanged', () => {
  const MINUTE_MS = 60_000
  const lazy = createSessionStore({ Store }, db, { touchAfter: 600 })
  const pass = (ms: number): void => void vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + ms })

  /** Serves a request after a pause, and returns its numbers of reads and writes. */
  async function request(target: typeof store, pauseMs: number, lifetimeMs = HOUR_MS): Promise<number[]> {
    pass(pauseMs)
    const spies = [vi.spyOn(db, 'getEntry'), vi.spyOn(db, 'put')]
    const session = target.createSession({}, (await target.get('a'))!)
    Object.assign(session.cookie!, lasting(lifetimeMs))
    await target.touch('a', session)
    const counts = spies.map(spy => spy.mock.calls.length)
    vi.restoreAllMocks()
    return counts
  }

  const logIn = (lifetimeMs = HOUR_MS): Promise<void> => {
    pass(0)
    return store.set('a', { cookie: { path: '/', ...lasting(lifetimeMs) }, user: 'ada' })
  }

  test('reads once, and the session ends with its cookie', async () => {
    await logIn()
    expect(await request(store, 1)).toEqual([1, 1])
    pass(HOUR_MS - 1)
    expect(await store.get('a')).toMatchObject({ user: 'ada' })
    pass(1)
    expect(await store.get('a')).toBeNull()
  })

  test('costs one get until touchAfter has passed', async () => {
    await logIn()
    expect(await request(lazy, 10 * MINUTE_MS - 1)).toEqual([1, 0])
    expect(await request(lazy, 1)).toEqual([1, 1])
    expect(await request(lazy, 1)).toEqual([1, 0])
  })

  test('keeps a session alive whose lifetime is shorter than touchAfter', async () => {
    await logIn(MINUTE_MS)
    for (const writes of [0, 1, 0, 1]) expect(await request(lazy, 20_000, MINUTE_MS)).toEqual([1, writes])
  })

  test('changes the lifetime despite touchAfter, as does a direct call', async () => {
    await logIn()
    expect(await request(lazy, 1, HOUR_MS + 1000)).toEqual([1, 1])
    pass(1)
    const cookie = { path: '/', ...lasting(HOUR_MS + 1000) }
    await lazy.touch('a', { cookie })
    expect(await lazy.get('a')).toEqual({ cookie, user: 'ada' })
  })

  test('does not save data that was changed in its object', async () => {
    await logIn()
    const session = (await store.get('a'))!
    session.user = 'ben'
    await finish(session)
    expect(await store.get('a')).toMatchObject({ user: 'ada' })
  })

  test('does not revive a session that has ended since it was loaded', async () => {
    await logIn()
    const session = await load()
    pass(HOUR_MS)
    await finish(session)
    expect(await store.get('a')).toBeNull()
  })

  test.each([-1, 0.5, '60', NaN])('touchAfter cannot be %s', touchAfter => {
    expect(() => createSessionStore({ Store }, db, { touchAfter: touchAfter as number })).toThrow(
      expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
    )
  })

  test.each([0, 600].flatMap(touchAfter => [1, 2, 3].map(seed => [touchAfter, seed] as const)))(
    'changes only the expiry, among other requests on two servers: touchAfter %i, seed %i',
    async (touchAfter, seed) => {
      const random = new SeededRandom(seed)
      const servers = [0, 1].map(() => createSessionStore({ Store }, db, { touchAfter }))
      const open: [server: typeof store, session: Session][] = []
      let model: { user: string; expiresAt: number } | undefined
      for (let step = 0; step < 200; step++) {
        pass(random.chance(0.05) ? 25 * MINUTE_MS : MINUTE_MS)
        const server = servers[Number(random.chance(0.5))]!
        const found = await server.get('a')
        const endsAt = found && new Date(found.cookie!.expires!).getTime()
        if (found === null) expect((model?.expiresAt ?? 0) - 1000 * touchAfter).toBeLessThanOrEqual(Date.now())
        else {
          expect(found.user).toBe(model?.user)
          expect(endsAt).toBeLessThanOrEqual(model!.expiresAt)
          expect(endsAt).toBeGreaterThanOrEqual(model!.expiresAt - 1000 * touchAfter)
          if (random.chance(0.5)) open.push([server, server.createSession({}, found)])
        }
        if (found === null) model = undefined
        if (random.chance(0.1)) {
          model = { user: `user ${step}`, expiresAt: Date.now() + HOUR_MS }
          await server.set('a', { cookie: { path: '/', ...lasting(HOUR_MS) }, user: model.user })
        } else if (random.chance(0.04)) {
          model = undefined
          await server.destroy('a')
        } else if (open.length > 0 && random.chance(0.5)) {
          const [owner, session] = random.chance(0.5) ? open.pop()! : open.shift()!
          Object.assign(session.cookie!, lasting(HOUR_MS))
          await owner.touch('a', session)
          if (model !== undefined) model.expiresAt = Date.now() + HOUR_MS
        }
      }
    }
  )
})
