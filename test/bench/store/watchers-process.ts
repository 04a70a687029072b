/**
 * The watchers of the `watches` benchmark, in a process of their own. Each has its own client and watches all keys.
 *
 * Arguments: `coterie` or `etcd`, an address, and the number of watchers. The process reports how long they took to
 * connect and start, one after the other, and then responds to every message with its `Progress`.
 */
import { Etcd3 } from 'etcd3'
import { connect } from '../../../store/index.ts'

export interface Progress {
  readonly events: number
  /** By the machine's monotonic clock, in nanoseconds. */
  readonly lastEventAt: bigint
}

const [system, address, count] = process.argv.slice(2) as [string, string, string]
const progress = { events: 0, lastEventAt: 0n }

function countEvent(): void {
  progress.events++
  progress.lastEventAt = process.hrtime.bigint()
}

async function watchCoterie(): Promise<void> {
  const watch = await (await connect([address], { valueEncoding: 'buffer' })).watch('').ready()
  const consume = async (): Promise<void> => {
    while ((await watch.next()).done !== true) countEvent()
  }
  // An error ends the process, and with it the benchmark.
  void consume()
}

async function watchEtcd(): Promise<void> {
  // Without this option, all clients would share one connection.
  const client = new Etcd3({ hosts: address, grpcOptions: { 'grpc.use_local_subchannel_pool': 1 } })
  const watch = await client.watch().prefix('').create()
  watch.on('put', countEvent)
}

const startedAt = performance.now()
for (let index = 0; index < Number(count); index++) await (system === 'etcd' ? watchEtcd() : watchCoterie())
process.on('message', () => process.send!(progress))
process.on('disconnect', () => process.exit())
process.send!(performance.now() - startedAt)
