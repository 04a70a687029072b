/**
 * Runs a node and a client in a process that temporarily runs out of file descriptors, and prints the outcome as JSON.
 * descriptors.test.ts sets the limit.
 */
import { randomBytes } from 'node:crypto'
import { closeSync, openSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { silentLog } from 'coterie/membership'
import { connect, startNode } from 'coterie'
import { REPLICATION_DEFAULTS } from '../../../store/server/node/setup/options.ts'
import { levelStorage } from '../../../store/launch/start.ts'
import { LOG_BYTES } from '../../../store/server/storage/base/batch-chain.ts'
import { segmentBytesFor } from '../../../store/server/storage/segments/retention.ts'

const [directory = '', segments] = process.argv.slice(2)
/** As a plugin, LevelDB also holds the segments and all values. */
const parts = segments === 'database' ? { storage: (path: string) => levelStorage(path) } : {}
/** The extension of the file that writes are appended to, and the size at which it rolls over. */
const [LOG, FULL_BYTES] =
  segments === 'database' ? ['.log', LOG_BYTES] : ['.wal', segmentBytesFor(REPLICATION_DEFAULTS.logDiskBytes, 0)]
/** Enough data to fill more than one LevelDB log. */
const KEYS = 48
const VALUE_BYTES = 400 * 1024
const WITHOUT_MS = 700

const open = async (found: boolean): Promise<Awaited<ReturnType<typeof startNode>>> =>
  await startNode(
    { directory, ...(found ? { found, partitions: 4, replicas: 1 } : {}), membership: { preset: 'test' } },
    { log: silentLog, ...parts }
  )

const logBytes = (): number =>
  statSync(
    join(
      directory,
      readdirSync(directory)
        .filter(name => name.endsWith(LOG))
        .sort()
        .at(-1)!
    )
  ).size

const taken: number[] = []
let timer: NodeJS.Timeout | undefined

function release(): void {
  clearTimeout(timer)
  for (const descriptor of taken.splice(0)) closeSync(descriptor)
}

/** Uses up all free descriptors. */
function take(): string {
  try {
    for (;;) taken.push(openSync('/dev/null', 'r'))
  } catch (error) {
    return (error as NodeJS.ErrnoException).code!
  }
}

/** Uses up all free descriptors, and releases them after `WITHOUT_MS`. */
function exhaust(): string {
  timer = setTimeout(release, WITHOUT_MS)
  return take()
}

const keys = Array.from({ length: KEYS }, (_, index) => `key ${index}`)
const values = new Map<string, string>()
const first = await open(true)
const writer = await connect([first.address])
const write = async (client: typeof writer, some = keys): Promise<void> => {
  for (const key of some) {
    const value = randomBytes(VALUE_BYTES / 2).toString('hex')
    await client.put(key, value)
    values.set(key, value)
  }
}
await write(writer)
await writer.close()
await first.close()

take()
const refused = await open(false).then(
  () => 'nothing',
  (error: unknown) => (error as { code: string }).code
)
release()

// None of the tables and older segments is open yet.
const node = await open(false)
const failures: string[] = []
node.on('failed', error => {
  failures.push(String(error))
})
const client = await connect([node.address])
const codes = [exhaust()]
let scanned = 0
for await (const [key, value] of client.iterator({ limit: KEYS })) if (values.get(key) === value) scanned++
codes.push(exhaust())
const got = (await client.getMany(keys)).filter((value, index) => value === values.get(keys[index]!)).length
// Nearly fill the log first, so that it rolls over during the shortage even on a slow machine.
release()
for (const key of keys) if (logBytes() < FULL_BYTES - 8 * VALUE_BYTES) await write(client, [key])
codes.push(exhaust())
await write(client)
const written = (await client.getMany(keys)).filter((value, index) => value === values.get(keys[index]!)).length
await client.close()
await node.close()
console.log(JSON.stringify({ refused, codes, failures, scanned, got, written }))
