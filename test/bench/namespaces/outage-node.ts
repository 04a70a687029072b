/**
 * The node process for `outage.ts`. It prints the lines that `member-process.ts` expects.
 *
 * Usage: outage-node.js ADDRESS DIRECTORY NODES [SEED]. Without a seed, the node bootstraps the cluster.
 */
import { createNode } from 'coterie'
import type { MemberLine } from '../processes/member-process.ts'
import { PARTITIONS } from '../partition-count.ts'

const [address = '', directory = '', nodes = '', seed] = process.argv.slice(2)
const print = (line: Omit<MemberLine, 'atMs' | 'address'>): void => {
  process.stdout.write(`${JSON.stringify({ atMs: Date.now(), address, ...line })}\n`)
}

const node = createNode({
  listen: address,
  anonymous: 'all',
  directory,
  ...(seed === undefined
    ? { found: true, expect: Number(nodes), partitions: PARTITIONS, replicas: 3 }
    : { seeds: [seed] })
})
node.on('view-change', ({ configuration: { epoch, id, members }, removed }) => {
  print({ epoch, id, size: members.length, removed: removed.map(member => member.address) })
})
await node.start()
