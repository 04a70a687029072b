/**
 * The member process for `member-process.ts`. It prints a JSON line with epoch 0 when it is up, and one line for each
 * view change.
 *
 * Usage: member.js ADDRESS SEEDS EXPECT [DETECTOR]
 * - To bootstrap, pass an empty SEEDS and the expected number of members.
 * - To join, pass SEEDS and an empty EXPECT.
 * - To bootstrap by vote, pass the same SEEDS and EXPECT to every process.
 */
import {
  createSystemClock,
  createSystemRandom,
  createWebSocketTransport,
  Membership,
  phiAccrual,
  silentLog,
  windowedPing
} from 'coterie/membership'
import type { DetectorName, MemberLine } from './member-process.ts'

const DETECTORS = { phiAccrual: phiAccrual(), windowedPing }

const [listen = '', seeds = '', expect = '', detector = 'phiAccrual'] = process.argv.slice(2)
const [host, port] = listen.split(':') as [string, string]

const clock = createSystemClock()
const random = createSystemRandom()
const transport = createWebSocketTransport({ listen: { host, port: Number(port) }, anonymous: 'all', clock, random })
await transport.start()
const address = transport.address!
const print = (line: Omit<MemberLine, 'atMs' | 'address'>): void => {
  process.stdout.write(`${JSON.stringify({ atMs: clock.wallNow(), address, ...line })}\n`)
}
print({ epoch: 0, id: '', size: 0, removed: [] })
const membership = new Membership(
  {
    environment: { clock, random, log: silentLog, transport },
    detector: DETECTORS[detector as DetectorName]
  },
  {
    clusterName: 'bench',
    seeds: seeds === '' ? [] : seeds.split(','),
    joinTimeoutMs: 600_000,
    ...(expect === '' ? {} : { found: seeds === '', expect: Number(expect), expectDeadlineMs: 120_000 })
  }
)
membership.on('view-change', ({ configuration, removed }) => {
  const { epoch, id, members } = configuration
  print({ epoch, id, size: members.length, removed: removed.map(member => member.address) })
})
membership.start().catch((error: unknown) => {
  process.stderr.write(`${address}: ${String(error)}\n`)
  process.exitCode = 1
})
