import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, onTestFinished, test, vi } from 'vitest'
import { DAY_MS } from '../../../../membership/base/durations.ts'
import { silentLog } from '../../../../membership/environment/system.ts'
import { parseSecrets } from '../../../../membership/transport/access/secrets.ts'
import {
  decodeClaims,
  OwnToken,
  signToken,
  splitToken,
  type TokenSource
} from '../../../../membership/transport/access/tokens.ts'
import { TokenWatch } from '../../../../store/client/token-watch.ts'
import { connect, createSecret, createToken, startNode } from '../../../../store/index.ts'
import { WAIT_TIMEOUT_MS } from '../../../../store/testing/verify/eventually.ts'
import { Simulation } from '../../../../store/testing/world/simulation.ts'

const folder = mkdtempSync(join(tmpdir(), 'coterie-token-'))
afterAll(() => rmSync(folder, { recursive: true }))

const secret = createSecret()
const signed = (issuedAt: number | undefined, expiresAt: number | undefined): string =>
  signToken(parseSecrets(secret)[0]!, { name: 'app', issuedAt, expiresAt, permissions: { read: [''] } })
const valid = (fromDay: number, toDay: number): string => signed(fromDay * DAY_MS, toDay * DAY_MS)

/** The days of the warnings. `meanwhile` runs after the first token was read. */
async function warnings(source: TokenSource, days: number, meanwhile = (): void => {}): Promise<number[]> {
  const simulation = new Simulation({ seed: 1 })
  const token = new OwnToken(source)
  await token.read()
  const warned: number[] = []
  const watch = new TokenWatch(token, simulation.clock, () => warned.push(simulation.nowMs / DAY_MS))
  watch.start()
  meanwhile()
  await simulation.runFor(days * DAY_MS)
  watch.stop()
  expect(await simulation.run()).toBe('idle')
  return warned
}

test('a token that has no room for its time of issue omits it', () => {
  const issueTimes: unknown[] = []
  expect(() => {
    for (const read = ['0']; ; read.push(String(read.length))) {
      const { claims } = splitToken(createToken('app', { secret, ttlMs: DAY_MS, read }))!
      issueTimes.push(decodeClaims(claims)!.issuedAt)
    }
  }).toThrow('use fewer or shorter prefixes')
  expect([issueTimes[0], issueTimes.at(-1)]).toEqual([expect.any(Number), undefined])
})

test('a fixed token is announced daily, from 30 days ahead or in its last quarter', async () => {
  expect(await warnings(valid(-300, 31), 3.5)).toEqual([1, 2, 3])
  expect(await warnings(valid(0, 1), 1)).toEqual([0.75])
  expect(await warnings(signed(undefined, 31 * DAY_MS), 1.5)).toEqual([1])
  expect(await warnings(signed(undefined, undefined), 1)).toEqual([])
})

test('a file is announced only if it still has the old token, or none', async () => {
  const path = join(folder, 'token')
  const after = (next: string): Promise<number[]> => {
    writeFileSync(path, valid(-8, 2))
    return warnings(`file:${path}`, 1.5, () => writeFileSync(path, next))
  }
  expect([await after(valid(0, 10)), await after(valid(-8, 2)), await after('')]).toEqual([[], [1], [1]])
})

test('a function is announced only if it keeps returning a long-lived token', async () => {
  let next = valid(-8, 2)
  expect(await warnings(() => next, 1.5)).toEqual([1])
  expect(
    await warnings(
      async () => next,
      1.5,
      () => (next = valid(0, 10))
    )
  ).toEqual([])
  const cached = vi.fn(() => valid(0, 1))
  expect(await warnings(cached, 1)).toEqual([])
  expect(cached).toHaveBeenCalledOnce()
})

test('a client warns in its log, but not about a new token', async () => {
  const node = await startNode({ directory: join(folder, 'data'), dev: true, secret }, { log: silentLog })
  onTestFinished(node.close)
  const warn = vi.fn()
  const log = { ...silentLog, warn }
  const fresh = await connect([node.address], { log, token: createToken('new', { secret, read: [''], ttlMs: DAY_MS }) })
  const old = await connect([node.address], { log, token: signed(Date.now() - 300 * DAY_MS, Date.now() + DAY_MS) })
  await vi.waitUntil(() => warn.mock.calls.length > 0, WAIT_TIMEOUT_MS)
  await Promise.all([fresh.close(), old.close()])
  expect(warn.mock.calls).toEqual([[{}, expect.stringMatching(/^the token 'app' expires at /)]])
})
