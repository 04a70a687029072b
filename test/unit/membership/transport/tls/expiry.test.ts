import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { DAY_MS } from '../../../../../membership/base/durations.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { ExpiryWatch } from '../../../../../membership/transport/tls/expiry-watch.ts'
import { reloadingTls, type TlsSource, type TransportTls } from '../../../../../membership/transport/tls/options.ts'
import { WAIT_TIMEOUT_MS } from '../../../../../store/testing/verify/eventually.ts'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'
import { findProgram } from '../../../../programs.ts'
import { issue, type Issued } from './issuer.ts'

const OPENSSL = findProgram('openssl')
const START = Math.floor(Date.now() / 1000) * 1000
const days = (from: number, to: number): [number, number] => [START + from * DAY_MS, START + to * DAY_MS]
const bundle = (...all: Issued[]): string => all.map(({ cert }) => cert).join('')

function watch(source: TlsSource) {
  const simulation = new Simulation({ seed: 1, synchronous: true })
  const clock = { ...simulation.clock, wallNow: () => START + simulation.nowMs }
  const lines: { day: number; message: string }[] = []
  const keep = (_: unknown, message: string): void => void lines.push({ day: simulation.nowMs / DAY_MS, message })
  const log = { ...silentLog, info: keep, warn: keep }
  const expiry = new ExpiryWatch({ clock, log }, reloadingTls(source, log))
  expiry.start()
  const chain = (): string[] =>
    expiry.status().map(({ kind, subject, expiresAt }) => `${kind} ${subject} ${(expiresAt - START) / DAY_MS}`)
  return { simulation, expiry, lines, chain }
}

const root = issue('root', days(-1000, 900))
const middle = issue('middle', days(-500, 400), { by: root })
const leaf = issue('node', days(-300, 60), { by: middle })
const own = { cert: bundle(leaf, middle), key: leaf.key }
const CHAIN = ['certificate CN=node 60', 'intermediate CN=middle 400', 'authority CN=root 900']

describe('the chain', () => {
  const oldRoot = issue('root', days(-1000, 5), { keys: root.keys })
  const stranger = issue('stranger', days(-900, -100))
  const crossSigned = issue('root', days(-900, 3), { keys: root.keys, by: stranger })
  const bytes = (text: string) => new TextEncoder().encode(text) as Buffer

  test.for<[string, TransportTls]>([
    ['text', { ...own, ca: root.cert }],
    ['lists of bytes', { cert: [bytes(own.cert)], key: [{ pem: leaf.key }], ca: [bytes(root.cert)] }],
    ['an intermediate in the CA file', { ...leaf, ca: bundle(middle, root) }],
    ['an authority before its renewal', { ...own, ca: bundle(oldRoot, root) }],
    ['an authority after its renewal', { ...own, ca: [root.cert, oldRoot.cert] }],
    ['an unrelated expired authority', { ...own, ca: bundle(stranger, root) }],
    ['another key under the same name', { ...own, ca: bundle(issue('root', days(-1, 5000)), root) }],
    ['a cross-signed authority', { ...own, cert: own.cert + crossSigned.cert, ca: bundle(root, stranger) }],
    [
      'a damaged certificate',
      { ...own, ca: `${root.cert}-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----` }
    ],
    ['no CA file', { ...own, cert: own.cert + root.cert }]
  ])('is found with %s', ([, { cert, key, ca }]) => {
    const { chain, lines } = watch({ cert, key, ca })
    expect([chain(), lines]).toEqual([CHAIN, []])
  })

  test('ends at the old authority until the certificate is signed by its successor', () => {
    const { chain } = watch({ ...own, ca: bundle(oldRoot, issue('successor', days(-1, 5000))) })
    expect(chain().at(-1)).toBe('authority CN=root 5')
  })

  test('has the last authority of a CA file that is only for others', () => {
    const { chain } = watch({ ...own, ca: bundle(stranger, issue('clients', days(-1, 70))) })
    expect(chain().at(-1)).toBe('authority CN=clients 70')
  })

  test('is one certificate if that is its own authority', () => {
    expect(watch({ cert: root.cert, key: root.key, ca: root.cert }).chain()).toEqual(['certificate CN=root 900'])
  })

  test.skipIf(OPENSSL === undefined)('is found in a pfx', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'coterie-pfx-'))
    onTestFinished(() => rmSync(folder, { recursive: true }))
    writeFileSync(join(folder, 'all.pem'), leaf.key + bundle(leaf, middle, root))
    const pfx = execFileSync(OPENSSL!, ['pkcs12', '-export', '-in', join(folder, 'all.pem'), '-passout', 'pass:word'])
    for (const options of [
      { pfx, passphrase: 'word' },
      { pfx: [{ buf: pfx, passphrase: 'word' }], ca: root.cert }
    ]) {
      const { chain, lines } = watch(options)
      await vi.waitFor(() => expect(chain()).toEqual(CHAIN), WAIT_TIMEOUT_MS)
      expect(lines).toEqual([])
    }
  })
})

describe('the log', () => {
  test('warns daily from 30 days ahead, and at once at the expiry', async () => {
    const { cert, key } = issue('node', days(-300, 31.5))
    const { simulation, lines, expiry } = watch({ cert, key, ca: cert })
    await simulation.runFor(33 * DAY_MS)
    expect(lines.map(({ day }) => day)).toEqual(Array.from({ length: 32 }, (_, index) => 1.5 + index))
    expect(lines.findIndex(({ message }) => message.includes('expired at'))).toBe(30)
    expiry.stop()
    expect(await simulation.run()).toBe('idle')
  })

  test('warns at the start about a certificate that has expired', () => {
    const { cert, key } = issue('node', days(-300, -1))
    expect(watch({ cert, key, ca: cert }).lines).toEqual([
      { day: 0, message: expect.stringMatching(/^the TLS certificate of this node expired at /) }
    ])
  })

  test('is silent about short-lived certificates until their renewal fails', async () => {
    let current = issue('node', days(0, 0.75), { by: root })
    // A new object for each call is no new certificate.
    const { simulation, lines } = watch(() => ({ cert: current.cert, key: current.key, ca: root.cert }))
    await simulation.runFor(DAY_MS / 2)
    current = issue('node', days(0.5, 1.25), { by: root })
    await simulation.runFor(DAY_MS * 0.6)
    expect(lines.map(({ message }) => message)).toEqual([
      'new connections use the new certificates',
      expect.stringContaining('expires at')
    ])
    expect(lines[1]!.day).toBe(1.25 - 0.75 / 4)
  })
})
