/** Exports and backups leave out ephemeral keys, because no client would delete them in another cluster. */
import { expect, test } from 'vitest'
import { Exporter } from '../../../../store/bulk/exporter.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { encodeBackupPage } from '../../../../store/protocol/backup-page.ts'
import { ephemeralExpiry } from '../../../../store/protocol/ephemeral-records.ts'
import { StoreCluster } from '../../../sim/store/cluster.ts'

test('an export has the keys with a TTL, but no ephemeral keys', async () => {
  const cluster = new StoreCluster({ seed: 1, size: 1, replicas: 1, partitions: 2 })
  await cluster.form()
  const db = cluster.client()
  const exported = async (): Promise<string[]> => {
    await db.put('ephemeral', 'v', { ephemeral: true })
    await db.put('expiring', 'v', { ttlMs: 60_000 })
    await db.put('plain', 'v')
    const options = { deadlineMs: 10_000, signal: new AbortController().signal, warn: () => {} }
    const keys: string[] = []
    for await (const items of new Exporter(db[INTERNALS]().runner, Buffer.alloc(0), options).items())
      keys.push(...items.map(([key]) => key.toString()))
    return keys
  }
  expect(await cluster.simulation.settle(exported())).toEqual(['expiring', 'plain'])
})

test('a page of a backup is the same with and without an ephemeral key', () => {
  const item = (key: string, expires: number) => ({
    key: Buffer.from(key),
    value: Buffer.from('v'),
    version: 1,
    expires
  })
  const filter = { since: 0, fingerprints: false }
  expect(encodeBackupPage([item('a', ephemeralExpiry(7)), item('b', 5000)], filter)).toEqual(
    encodeBackupPage([item('b', 5000)], filter)
  )
})
