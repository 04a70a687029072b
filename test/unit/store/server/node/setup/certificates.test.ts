import { mkdtempSync, rmSync } from 'node:fs'
import { get } from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, onTestFinished, test, vi } from 'vitest'
import { DAY_MS } from '../../../../../../membership/base/durations.ts'
import { silentLog } from '../../../../../../membership/environment/system.ts'
import { startNode } from '../../../../../../store/launch/start.ts'
import { WAIT_TIMEOUT_MS } from '../../../../../../store/testing/verify/eventually.ts'
import { issue } from '../../../../membership/transport/tls/issuer.ts'

test('every node names the one whose certificate expires, stays healthy, and follows the renewal', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'coterie-certificates-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const now = Math.floor(Date.now() / 1000) * 1000
  const root = issue('root', [now - 900 * DAY_MS, now + 900 * DAY_MS])
  const validFor = (days: number) => {
    const { cert, key } = issue('node', [now - 300 * DAY_MS, now + days * DAY_MS], { by: root })
    return { cert, key, ca: root.cert }
  }
  let tls = validFor(10)
  const options = { directory: join(folder, 'a'), found: true, partitions: 4, replicas: 1 }
  const first = await startNode(options, { log: silentLog, tls: validFor(100) })
  onTestFinished(first.close)
  const second = await startNode(
    { directory: join(folder, 'b'), seeds: [first.address] },
    { log: silentLog, tls: () => tls }
  )
  onTestFinished(second.close)
  const notes = async () => (await first.waitFor('healthy')).findings.filter(({ kind }) => kind === 'certificate')
  const metrics = () =>
    new Promise<string>((resolve, reject) => {
      get(`https://${second.address}/metrics`, { ca: root.cert, agent: false }, body => resolve(text(body))).on(
        'error',
        reject
      )
    })

  expect(await notes()).toMatchObject([{ severity: 'note', nodes: [second.address] }])
  expect((await metrics()).split('\n').filter(line => line.startsWith('coterie_certificate'))).toEqual([
    `coterie_certificate_expiry_timestamp_seconds{kind="authority"} ${(now + 900 * DAY_MS) / 1000}`,
    `coterie_certificate_expiry_timestamp_seconds{kind="certificate"} ${(now + 10 * DAY_MS) / 1000}`,
    'coterie_certificates{state="valid"} 1',
    'coterie_certificates{state="expiring"} 1',
    'coterie_certificates{state="expired"} 0'
  ])
  tls = validFor(100)
  await vi.waitFor(async () => expect(await notes()).toEqual([]), WAIT_TIMEOUT_MS)
  expect(await metrics()).toContain('coterie_certificates{state="expiring"} 0')
})
