/** A server that announces itself again on `ephemeralLost`, while the cluster refuses its token and afterwards. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/index.ts'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import { recordPages, writeRecords } from '../../../../../store/client/requests/records.ts'
import type { Client, ConnectOptions } from '../../../../../store/index.ts'
import {
  ENDED,
  leaseKey,
  SESSIONS_PREFIX,
  sessionRecordOf,
  stateKey
} from '../../../../../store/protocol/records/ephemeral-records.ts'
import { prefixEnd } from '../../../../../store/protocol/records/key-range.ts'
import { entriesOf } from '../../../../../store/protocol/scan-messages.ts'
import { eventually, SecuredCluster } from './cluster.ts'

const cluster = new SecuredCluster()
let observer: Client

beforeAll(async () => {
  await cluster.form(1, { replicas: 1 })
  observer = await cluster.nodes[0]!.connect()
})

afterAll(async () => {
  await observer.close()
  await cluster.close()
})

/** Saves waiting for the leases to expire. */
async function endSessions(): Promise<void> {
  const { runner } = observer[INTERNALS]()
  const range = { from: SESSIONS_PREFIX, to: prefixEnd(SESSIONS_PREFIX) }
  for await (const page of recordPages(runner, range, { returns: 'entries', limit: 10 })) {
    for (const session of new Set(entriesOf(page).map(([key]) => sessionRecordOf(key)!.session)))
      await writeRecords(runner, [
        { kind: 'put', key: stateKey(session), value: ENDED },
        { kind: 'del', key: leaseKey(session) }
      ])
  }
  await eventually(async () => expect(await observer.count()).toBe(0))
}

async function startServer(token: ConnectOptions['token']) {
  const [announcements, warnings]: [string[], string[]] = [[], []]
  const db = await cluster.connect({ token, log: { ...silentLog, warn: (_, text) => warnings.push(text) } })
  const announce = (): Promise<number> =>
    db.put('online', '', { ephemeral: true }).then(
      () => announcements.push('written'),
      () => announcements.push('refused')
    )
  db.on('ephemeralLost', () => void announce())
  await announce()
  return { db, announcements, warnings }
}

test('with a token function, the loss is reported once the client can write again', async () => {
  let token = cluster.token('first', { write: [''] })
  const { db, announcements, warnings } = await startServer(() => token)
  token = cluster.token('reader', { read: [''] })
  await cluster.nodes[0]!.configure({ kind: 'revoke', name: 'first' })
  await eventually(() => expect(warnings.join()).toContain('until it has a valid token'))
  await endSessions()
  token = cluster.token('second', { write: [''] })
  await cluster.nodes[0]!.configure({ kind: 'revoke', name: 'reader' })
  await eventually(() => expect(announcements).toEqual(['written', 'written']))
  expect(await observer.has('online')).toBe(true)
  await db.close()
})

test('with a fixed token, the loss is reported at once, and again when the token is accepted', async () => {
  const { db, announcements } = await startServer(cluster.token('fixed', { write: [''] }))
  await cluster.nodes[0]!.configure({ kind: 'revoke', name: 'fixed' })
  await eventually(() => expect(announcements).toEqual(['written', 'refused']))
  await endSessions()
  await cluster.nodes[0]!.configure({ kind: 'unrevoke', name: 'fixed' })
  await eventually(() => expect(announcements).toEqual(['written', 'refused', 'written']))
  expect(await observer.has('online')).toBe(true)
  await db.close()
})
