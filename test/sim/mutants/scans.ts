/** Mutants of scans and of the key index. store/server/partitions/reads/scan-server.ts describes a scan. */
import type { Mutant } from './mutant.ts'

const SERVER = {
  file: 'store/server/partitions/reads/scan-server.ts',
  test: 'test/unit/store/server/partitions/reads/scan-server.test.ts'
}
const READER = {
  file: 'store/server/storage/reads/page-reader.ts',
  test: 'test/unit/store/server/storage/reads/page-reader.test.ts'
}
const MERGE = { file: 'store/client/ranges/scan.ts', test: 'test/unit/store/client/ranges/scan.test.ts' }

export const SCAN_MUTANTS: readonly Mutant[] = [
  {
    ...SERVER,
    name: 'scan: a page covers a partition without a valid lease',
    rule: 'S7',
    find: 'leader.lease.valid(now)',
    replace: 'true'
  },
  {
    ...SERVER,
    name: 'scan: a lease that was once valid stays so',
    rule: 'S7',
    find: 'if (key !== this.#leased.key)',
    replace: 'if (false)'
  },
  {
    ...SERVER,
    name: 'scan: an overdue page covers unconfirmed partitions',
    rule: 'S7',
    find: 'scan.isConfirmed[partition] === true ? this.#servingLeader(partition) : undefined',
    replace: 'this.#servingLeader(partition)'
  },
  {
    ...SERVER,
    name: 'scan: a response to an earlier lease request confirms a page',
    rule: 'S7',
    file: 'store/server/replication/state/leases.ts',
    find: 'response !== undefined && response.request > lastRequest',
    replace: 'response !== undefined'
  },
  {
    ...SERVER,
    name: 'scan: a response confirms a page although its lease number changed',
    rule: 'S7',
    file: 'store/server/replication/leader/guards/read-lease.ts',
    find: 'if (leaseNumber === this.#leaseNumbers.get(member)) count++',
    replace: 'if (leaseNumber >= 0) count++'
  },
  {
    ...SERVER,
    name: 'scan: a page lacks the unapplied entries',
    rule: 'S10',
    find: 'if (data.applied < data.commit) unapplied',
    replace: 'if (data.applied > data.commit) unapplied'
  },
  {
    ...SERVER,
    name: 'scan: a node reads pages whose clients have given up',
    rule: 'overload',
    find: 'probing : this.#waiting.get(ticket)',
    replace: 'probing : this.#waiting.get(-ticket)'
  },
  {
    ...READER,
    name: 'scan: a page lacks the memtable',
    rule: 'S10',
    find: 'this.#index.bufferedRange(keysOfReplicas(source), scan)',
    replace: '[]'
  },
  {
    ...READER,
    name: 'scan: a page has the keys of another replica of its partition',
    rule: 'S10',
    find: 'if (dataIds[partition] === replica)',
    replace: 'if (dataIds[partition] !== undefined)'
  },
  {
    ...READER,
    name: 'scan: a page has changes beyond the last key that the database returned',
    rule: 'S10',
    find: 'changesIn(upTo(range, reverse, step.next))',
    replace: 'changesIn(range)'
  },
  {
    ...READER,
    name: 'scan: a dead span outlasts a checkpoint',
    rule: 'S10',
    file: 'store/server/storage/database/store-index.ts',
    find: 'this.#version++',
    replace: ''
  },
  {
    ...READER,
    name: 'scan: a dead span outlasts a checkpoint that writes a key into it',
    rule: 'S10',
    find: 'changes.every(([, record]) => record === null)',
    replace: 'true'
  },
  {
    ...READER,
    name: 'scan: a dead span hides the keys of other replicas',
    rule: 'S10',
    file: 'store/server/storage/reads/dead-spans.ts',
    find: 'hasStart(one) && covers(one, replicas)',
    replace: 'hasStart(one)'
  },
  {
    ...READER,
    name: 'scan: a listed key counts as deleted',
    rule: 'S10',
    file: 'store/server/storage/reads/dead-spans.ts',
    find: 'key => !isDeleted(key)',
    replace: '() => false'
  },
  {
    ...READER,
    name: 'scan: a long page lacks the last keys of a dense replica',
    rule: 'S10',
    find: 'step.next !== null || examined >= read.limit || bytes >= read.bytesMax',
    replace: 'false'
  },
  {
    ...READER,
    name: 'scan: a checkpoint overtakes a page',
    rule: 'S10',
    file: 'store/server/storage/database/store-index.ts',
    find: 'await earlierReads',
    replace: ''
  },
  {
    ...READER,
    name: 'scan: a page lacks the memtable that is being checkpointed',
    rule: 'S10',
    file: 'store/server/storage/database/store-index.ts',
    find: 'this.#frozen?.memtable.copyRangeTo([], replicas, range) ?? []',
    replace: '[]'
  },
  {
    ...READER,
    name: 'scan: deleting a key from one replica removes it from the key index for all',
    rule: 'S8',
    file: 'store/server/storage/database/key-index.ts',
    find: 'entry.partition !== partition || entry.dataId !== dataId',
    replace: 'entry.partition !== partition'
  },
  {
    name: 'scan: a migration keeps the key index of an interrupted attempt',
    rule: 'S8',
    file: 'store/server/storage/directory/migration.ts',
    find: 'await deleteRange(database, clock, ranges.index)',
    replace: '',
    test: 'test/unit/store/server/storage/directory/migration.test.ts'
  },
  {
    ...MERGE,
    name: 'scan: the client forgets partitions that a page does not cover',
    rule: 'S10',
    find: 'this.#sources.push(sourceOf(group, source.unread))',
    replace: 'void group'
  },
  {
    ...MERGE,
    name: 'scan: the client reads a moved partition at both nodes',
    rule: 'S10',
    find: 'source.partitions = covered',
    replace: ''
  },
  {
    ...MERGE,
    name: 'scan: the client returns items beyond the frontier',
    rule: 'S10',
    find: 'const unread = this.#sources[0]?.unread',
    replace: 'const unread = this.#sources.at(-1)?.unread'
  },
  {
    ...MERGE,
    name: 'scan: the client requests all large values at once',
    rule: 'overload',
    find: 'largeBytes > largeBytesMax',
    replace: 'false'
  },
  {
    ...MERGE,
    name: 'scan: a count skips partitions that a page does not cover',
    rule: 'S10',
    file: 'store/client/ranges/count.ts',
    find: 'unread.push({ partitions, from, to })',
    replace: 'void partitions'
  },
  {
    name: 'scan: a session read may be older than an earlier page',
    rule: 'S10',
    file: 'store/client/calls/attempts.ts',
    find: 'this.observePosition(partition, logIndex)',
    replace: '',
    test: 'test/unit/store/client/ranges/clear.test.ts'
  },
  {
    name: 'scan: a clear deletes keys beyond its prefix',
    rule: 'S10',
    file: 'store/protocol/records/key-range.ts',
    find: 'to: end !== null && isBelow(end, to) ? end : to',
    replace: 'to',
    test: 'test/unit/store/client/ranges/iterator.test.ts'
  }
]
