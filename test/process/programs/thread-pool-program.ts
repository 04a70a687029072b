/** Writes to a node beside password hashing until the node warns, and then has to exit by itself. */
import { scrypt } from 'node:crypto'
import { silentLog } from '../../../membership/environment/index.ts'
import { startNode } from '../../../store/index.ts'

const warnings: string[] = []
const warn = (_: unknown, message: string): void => {
  if (message.includes('UV_THREADPOOL_SIZE')) warnings.push(message)
}
const node = await startNode(
  { directory: process.argv[2]!, dev: true, partitions: 2, listen: '127.0.0.1:0' },
  { log: { ...silentLog, warn } }
)
const db = await node.connect({ deadlineMs: 120_000 })
for (let count = 16; count <= 256 && warnings.length === 0; count *= 2) {
  const hashes = Array.from({ length: count }, () => new Promise(resolve => scrypt('password', 'salt', 64, resolve)))
  await Promise.all([db.put('key', 'value'), ...hashes])
}
await db.close()
await node.close()
process.stdout.write(JSON.stringify(warnings))
