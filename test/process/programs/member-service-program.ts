/**
 * One process of a service that runs on membership alone, for member-service.test.ts. It appends to FILE each time it
 * acts as a partition's owner, with its fencing token.
 *
 *     member-service-program FILE SEED
 *
 * SEED is a member's address, or a number of processes with which to bootstrap a cluster.
 */
import { appendFileSync } from 'node:fs'
import { createService } from 'coterie'
import {
  createSystemClock,
  createSystemRandom,
  createWebSocketTransport,
  Membership,
  silentLog
} from 'coterie/membership'
import type { OwnershipContext } from 'coterie'

const [file = '', seed = ''] = process.argv.slice(2)
const ACT_MS = 10

const [clock, random, log] = [createSystemClock(), createSystemRandom(), silentLog]
const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, clock, random, log })
await transport.start()
process.send!({ address: transport.address })
const founding = /^\d+$/.test(seed) ? { found: true, expect: Number(seed) } : { seeds: [seed] }
const membership = new Membership(
  { environment: { clock, random, log, transport } },
  { clusterName: 'rooms', ...founding }
)
await membership.start()

/**
 * All processes share this clock. Read it before checking the signal, so that the recorded time is within the lease.
 */
function act(partition: number, { token, signal }: OwnershipContext): void {
  const now = process.hrtime.bigint()
  if (signal.aborted) return
  appendFileSync(file, `${now} ${partition} ${token}\n`)
  setTimeout(() => {
    act(partition, { token, signal })
  }, ACT_MS)
}

const service = await createService<{ count: number }, 'add', number>(membership, {
  name: 'rooms',
  partitions: 8,
  acquire: (partition, acquisition) => {
    act(partition, acquisition)
    return (acquisition.state as { count: number } | undefined) ?? { count: 0 }
  },
  release: (_partition, { held }) => held,
  call: (_message, { held }) => ++held.count
})
process.on('message', message => {
  if (message === 'close') {
    void service
      .close()
      .then(() => membership.leave())
      .then(() => transport.close())
      .then(() => {
        process.disconnect!()
      })
    return
  }
  const { call, key } = message as { readonly call: number; readonly key: string }
  service.call(key, 'add').then(
    count => {
      process.send!({ call, count })
    },
    (error: unknown) => {
      process.send!({ call, error: String(error) })
    }
  )
})
process.send!({ serves: true })
