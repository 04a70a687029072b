/** Mutants of replication and the partition host. */
import type { Mutant } from './mutant.ts'

export const REPLICATION_MUTANTS: readonly Mutant[] = [
  {
    name: 'an entry counts as committed once one store has it',
    rule: 'S2',
    file: 'store/server/plane/leader-lane.ts',
    find: 'return count >= this.#majority',
    replace: 'return count >= 1',
    test: 'test/unit/store/server/replication/replication.test.ts'
  },
  {
    name: 'a leader considers only its own disk',
    rule: 'space',
    file: 'store/server/replication/leader/writes.ts',
    find: 'quotas.admit(term.group.members, operations)',
    replace: 'quotas.admit([this.#state.self], operations)',
    test: 'test/sim/store/rebalance/space.test.ts'
  },
  {
    name: 'writes between two measurements of a disk are not limited',
    rule: 'space',
    file: 'store/server/replication/state/disk-quotas.ts',
    find: 'report.shareBytes -= costBytes',
    replace: 'report.shareBytes -= 0',
    test: 'test/sim/store/rebalance/space.test.ts'
  },
  {
    name: 'an acknowledgement does not wait for the disk',
    rule: 'S2',
    file: 'store/server/replication/follower.ts',
    find: 'disk.log(writes, acknowledge)',
    replace: '{ disk.log(writes, () => {}); acknowledge() }',
    test: 'test/unit/store/server/replication/replication.test.ts'
  },
  {
    name: 'the leader responds before the commit',
    rule: 'S2',
    file: 'store/server/replication/leader/writes.ts',
    find: 'term.whenCommitted(seq, committed,',
    replace: 'term.whenCommitted(0, committed,',
    test: 'test/unit/store/server/replication/replication.test.ts'
  },
  {
    name: 'a full transfer goes live before it is complete',
    rule: 'S2',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'if (!isComplete) return',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'appends of a deposed leader are accepted',
    rule: 'S4',
    file: 'store/server/replication/follower.ts',
    find: 'if (compareBallots(ballot, state.promised) < 0) {\nthis.#reject(from)\nreturn\n}\nthis.#callbacks.observeBallot(now, ballot)\nconst raised = compareBallots(ballot, state.promised) > 0',
    replace: 'const raised = compareBallots(ballot, state.promised) > 0',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'a returning member gets no append before the next write',
    rule: 'S2',
    file: 'store/server/replication/leader/leader.ts',
    find: 'if (!this.#isElecting) this.members.viewChanged(now)',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/returning.test.ts'
  },
  {
    name: 'a promise is sent before it is durable',
    rule: 'S4',
    file: 'store/server/replication/follower.ts',
    find: 'this.#disk.persist([], () => {\n// If an append',
    replace: 'this.#disk.persist([], () => {}); [() => {}].forEach(() => {\n// If an append',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'a restart forgets the promise, and starts ballots again',
    rule: 'S4',
    file: 'store/server/replication/state/replica-state.ts',
    find: 'this.#promised = this.#highestBallot = state.promised',
    replace: '',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'a candidate leads with its own promise alone',
    rule: 'S3',
    file: 'store/protocol/cluster/promise-quorum.ts',
    find: 'all === members || (all >= majority && complete > members - majority)',
    replace: 'all >= 1',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'the longest history is adopted, whatever its ballot',
    rule: 'S3',
    file: 'store/server/log/entries.ts',
    find: 'compareBallots(a.ballot, b.ballot) || a.seq - b.seq',
    replace: 'a.seq - b.seq',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'the candidate adopts its own log',
    rule: 'S3',
    file: 'store/server/replication/leader/candidacy.ts',
    find: 'if (order > 0) {\nbest = member\nmost = promise\n}',
    replace: '',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'an append need not match the preceding position',
    rule: 'S3',
    file: 'store/server/replication/follower.ts',
    find: '(prev.seq <= data.log.last && compareBallots(state.ballotAt(prev.seq)!, prev.ballot) === 0)',
    replace: 'prev.seq <= data.log.last',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'a conflicting entry is kept',
    rule: 'S3',
    file: 'store/server/replication/follower.ts',
    find: '!this.#hasEntry(entry.ballot, entry.seq))',
    replace: 'entry.seq > data.log.last)',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'entries follow an adopted stop sign',
    rule: 'S3',
    file: 'store/server/replication/leader/leader.ts',
    find: "const stops = final?.kind === 'stop' && final.next.generation > group.generation",
    replace: 'const stops = false',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a stop sign does not wait for the next group',
    rule: 'S5',
    file: 'store/server/replication/transfer/handover.ts',
    find: 'const holders = present.filter(store => this.#hasSynced(store, data.log.last))',
    replace: 'const holders = present',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a receiver reports what is not durable',
    rule: 'S5',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'this.#out.send(to, this.#withPace(to, message, data !== undefined, nextChunkAt))\n})',
    replace: '})\nthis.#out.send(to, message)\n',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a store accepts any log as the base of a generation',
    rule: 'S5',
    file: 'store/server/replication/generations.ts',
    find: 'compareBallots(this.#state.ballotAt(stop) ?? NO_BALLOT, group.previous.ballot) === 0',
    replace: 'true',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a replica is released while a member is incomplete',
    rule: 'S5',
    file: 'store/server/replication/transfer/replica-release.ts',
    find: '!this.#handover.wants(holder) && this.#handover.allHaveBase()',
    replace: '!this.#handover.wants(holder)',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'an old value from a full transfer overwrites a newer catch-up value',
    rule: 'S6',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'withoutOutdated(message.items, partial.newest)',
    replace: 'message.items',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a deletion in catch-up entries is ignored',
    rule: 'S6',
    file: 'store/server/replication/transfer/receiver.ts',
    find: "value: operation.kind === 'put' ? operation.value : null, seq: entry.seq,",
    replace: "value: operation.kind === 'put' ? operation.value : operation.key, seq: entry.seq,",
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a delta omits deletions',
    rule: 'S6',
    file: 'store/server/log/delta.ts',
    find: 'if (value === null) removed.push(key)',
    replace: 'if (value === null) continue',
    test: 'test/unit/store/server/replication/transfer/delta.test.ts'
  },
  {
    name: 'a delta ignores entries committed while its values were read',
    rule: 'S6',
    file: 'store/server/log/delta.ts',
    find: 'for (const { seq, body } of later) {',
    replace: 'for (const { seq, body } of [] as Entry[]) {',
    test: 'test/unit/store/server/replication/transfer/delta.test.ts'
  },
  {
    name: 'a retried operation is logged again',
    rule: 'S9',
    file: 'store/server/replication/leader/writes.ts',
    find: 'if (logged !== undefined) {\nthis.respondOnCommit(logged, request)\nreturn\n}',
    replace: '',
    test: 'test/unit/store/server/replication/replication.test.ts'
  },
  {
    name: 'keys-only entries from a delta do not deduplicate retries',
    rule: 'S9',
    file: 'store/server/log/entry-list.ts',
    find: "if (body.kind === 'write' && ",
    replace: "if (body.kind === 'write' && body.operations !== null && ",
    test: 'test/unit/store/server/replication/transfer/delta.test.ts'
  },
  {
    name: 'a packed acknowledgement names another partition',
    rule: 'S2',
    file: 'store/server/peers/packets.ts',
    find: 'this.#header(partition, APPENDED,',
    replace: 'this.#header(partition ^ 1, APPENDED,',
    test: 'test/unit/store/server/peers/packets.test.ts'
  },
  {
    name: 'a packed commit index runs ahead',
    rule: 'S2',
    file: 'store/server/peers/packets.ts',
    find: 'message.commit, message.settled)',
    replace: 'message.commit + 1, message.settled)',
    test: 'test/unit/store/server/peers/packets.test.ts'
  },
  {
    name: 'a number column is one value short',
    rule: 'wire',
    file: 'membership/base/varint.ts',
    find: 'number >= limit',
    replace: 'number > limit',
    test: 'test/unit/store/server/peers/packets.test.ts'
  },
  {
    name: 'a write reaches beyond its column',
    rule: 'wire',
    file: 'store/server/peers/packets.ts',
    find: 'this.#writesEnd - start)',
    replace: 'Infinity)',
    test: 'test/unit/store/server/peers/packets.test.ts'
  },
  {
    name: 'a packed acknowledgement counts as synced',
    rule: 'S8',
    file: 'store/server/peers/packets.ts',
    find: 'message.unsynced === true ? 1 : 0',
    replace: '0',
    test: 'test/unit/store/server/peers/packets.test.ts'
  },
  {
    name: 'two writes get the same bytes of the pool',
    rule: 'S2',
    file: 'store/server/log/byte-pool.ts',
    find: 'this.#used += bytes',
    replace: 'this.#used += Math.max(0, bytes - 1)',
    test: 'test/unit/store/server/log/encoded-log.test.ts'
  },
  {
    name: 'a read does not index the unapplied changes',
    rule: 'S10',
    file: 'store/server/log/replica-data.ts',
    find: 'this.#indexUnapplied() return this.#unapplied.get',
    replace: 'return this.#unapplied.get',
    test: 'test/unit/store/server/log/encoded-log.test.ts'
  },
  {
    name: 'retainChanges misses changes committed before the call',
    rule: 'S10',
    file: 'store/server/log/replica-data.ts',
    find: 'this.#indexUnapplied() this.#retentions =',
    replace: 'this.#retentions =',
    test: 'test/unit/store/server/log/encoded-log.test.ts'
  },
  {
    name: 'retainChanges misses changes committed after the call',
    rule: 'S10',
    file: 'store/server/log/replica-data.ts',
    find: 'if (this.#retentions.length > 0) this.#indexUnapplied()',
    replace: '',
    test: 'test/unit/store/server/log/encoded-log.test.ts'
  },
  {
    name: 'keys with the same fingerprint are confused',
    rule: 'S2',
    file: 'store/server/storage/wal/applied-items.ts',
    find: ' || !sameKey(writes[index]!.key, key)',
    replace: '',
    test: 'test/unit/store/server/log/encoded-log.test.ts'
  },
  {
    name: 'a write is confused with an in-memory entry that has its fingerprint',
    rule: 'S9',
    file: 'store/server/log/entry-list.ts',
    find: ' && operationName(body.id) === operationName(id)',
    replace: '',
    test: 'test/unit/store/server/log/encoded-log.test.ts'
  },
  {
    name: 'a tick makes writes forget the versions that are being read',
    rule: 'S10',
    file: 'store/server/replication/leader/guards/conditions.ts',
    find: 'this.#hasVersions = this.#reading.size > 0',
    replace: 'this.#hasVersions = false',
    test: 'test/unit/store/server/replication/leader/guards/conditions.test.ts'
  },
  {
    name: 'a tick comes before new entries are sent',
    rule: 'S2',
    file: 'store/server/partitions/host.ts',
    find: 'if (hasUnsent) this.#unflushed.add(partition)',
    replace: "if (hasUnsent) this.#unflushed.add(partition)\nif (isFirstWrite) this.apply(partition, { kind: 'tick' })",
    test: 'test/sim/store/failures/retries.test.ts'
  },
  {
    name: 'a replica that takes writes gets no tick',
    rule: 'S2',
    file: 'store/server/partitions/tick-schedule.ts',
    find: 'isWritten && (tick + partition) % (WRITTEN_TURNS * REST_TICKS) !== 0',
    replace: 'isWritten',
    test: 'test/unit/store/server/partitions/tick-schedule.test.ts'
  },
  {
    name: 'a condition ignores uncommitted entries',
    rule: 'S10',
    file: 'store/server/replication/leader/guards/conditions.ts',
    find: 'this.#uncommitted.size === 0 ? undefined',
    replace: 'this.#uncommitted.size >= 0 ? undefined',
    test: 'test/unit/store/server/replication/leader/guards/conditions.test.ts'
  },
  {
    name: 'a condition ignores entries logged during the disk read',
    rule: 'S10',
    file: 'store/server/replication/leader/guards/conditions.ts',
    find: 'if (reading !== undefined) reading.version = version',
    replace: '',
    test: 'test/unit/store/server/replication/leader/guards/conditions.test.ts'
  },
  {
    name: 'a failed condition is reported but not logged',
    rule: 'S9',
    file: 'store/server/replication/leader/writes.ts',
    find: 'const failed = this.#conditions.failed(operations)\n',
    replace:
      "const failed = this.#conditions.failed(operations)\nif (failed !== undefined) { this.#out.respond(ticket, { kind: 'error', code: 'CONDITION_FAILED', message: '', definite: true, epoch: 0, failed }); return }\n",
    test: 'test/unit/store/server/replication/leader/guards/conditions.test.ts'
  },
  {
    name: 'a keys-only entry forgets its failed condition',
    rule: 'S9',
    file: 'store/server/log/entries.ts',
    find: 'body: { ...body, operations: null,',
    replace: "body: { kind: 'write', id: body.id, operations: null,",
    test: 'test/unit/store/server/replication/leader/guards/conditions.test.ts'
  },
  {
    name: 'a write whose entry was evicted is logged again',
    rule: 'S9',
    file: 'store/server/replication/leader/writes.ts',
    find: 'if (candidate !== undefined) {\nthis.#readLog(request, candidate)\nreturn\n}',
    replace: '',
    test: 'test/unit/store/server/log/log-memory.test.ts'
  },
  {
    name: 'a write is confused with an evicted entry that has its fingerprint',
    rule: 'S9',
    file: 'store/server/replication/leader/writes.ts',
    find: 'operationName(entry.body.id) === operationName(id)',
    replace: 'id.number >= 0',
    test: 'test/unit/store/server/log/log-memory.test.ts'
  },
  {
    name: 'entries are evicted before they are on disk',
    rule: 'S2',
    file: 'store/server/log/replica-data.ts',
    find: 'Math.min(upTo, this.#stored)',
    replace: 'Math.min(upTo, this.#applied)',
    test: 'test/unit/store/server/log/log-memory.test.ts'
  },
  {
    name: 'a follower gets a full transfer instead of evicted entries',
    rule: 'S3',
    file: 'store/server/replication/leader/followers.ts',
    find: 'this.#readLog(follower)',
    replace: 'follower.isLagging = true',
    test: 'test/unit/store/server/log/log-memory.test.ts'
  },
  {
    name: 'logs ignore their memory budget',
    rule: 'S2',
    file: 'store/server/log/log-memory.ts',
    find: 'const tries = this.isOverBudget && ',
    replace: 'const tries = this.bytesMax < 0 && ',
    test: 'test/unit/store/server/log/log-memory.test.ts'
  },
  {
    name: 'a slow disk applies no backpressure',
    rule: 'S8',
    file: 'store/server/partitions/disk/node-disk.ts',
    find: 'this.unwrittenBytes > unwrittenBytesMax ||',
    replace: '',
    test: 'test/sim/store/liveness/slow-disk.test.ts'
  },
  {
    name: 'a stalled follower accepts any number of small records',
    rule: 'S8',
    file: 'store/server/partitions/disk/node-disk.ts',
    find: 'this.unwrittenRecords > unwrittenRecordsMax(unwrittenBytesMax)',
    replace: 'false',
    test: 'test/sim/store/rebalance/small-records.test.ts'
  },
  {
    name: 'a stalled leader accepts any number of small records',
    rule: 'S8',
    file: 'store/server/node/handlers/data-handler.ts',
    find: 'host.unwrittenRecords > unwrittenRecordsMax(bytesInFlightMax)',
    replace: 'false',
    test: 'test/sim/store/rebalance/small-records.test.ts'
  },
  {
    name: 'a stalled follower asks for entries that it would drop',
    rule: 'S8',
    file: 'store/server/partitions/disk/backlog.ts',
    find: 'message.prev.seq > (replica?.data?.log.last ?? Infinity)',
    replace: 'false',
    test: 'test/sim/store/rebalance/small-records.test.ts'
  },
  {
    name: 'a receiver reports data that it has deleted',
    rule: 'S2',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'if (data !== undefined && data !== this.#state.data && data !== this.#partial?.data) return',
    replace: '',
    test: 'test/unit/store/server/replication/replica-modules.test.ts'
  },
  {
    name: 'a leader ignores the commit index of a receiver',
    rule: 'S6',
    file: 'store/server/replication/leader/leader.ts',
    find: 'if (own !== undefined && compareBallots(own, known.ballot) === 0) data.advanceCommit(known.seq)',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/partial-transfers.test.ts'
  },
  {
    name: 'a write older than the dedup window is logged',
    rule: 'S9',
    file: 'store/server/replication/leader/writes.ts',
    find: 'data.log.mayHaveCompacted(id)',
    replace: 'id.base < 0',
    test: 'test/unit/store/server/replication/replication.test.ts'
  },
  {
    name: 'reads are not confirmed',
    rule: 'S7',
    file: 'store/server/replication/leader/reads.ts',
    find: 'this.#unconfirmed.add(request)\nthis.#term.confirm(',
    replace: 'then(); return\nthis.#term.confirm(',
    test: 'test/sim/store/failures/deposed.test.ts'
  },
  {
    name: 'reads ignore unapplied changes',
    rule: 'S10',
    file: 'store/server/replication/leader/reads.ts',
    find: 'const pending = data.unappliedChange(key)',
    replace: 'const pending = [data.unappliedChange(key)].find(() => false)',
    test: 'test/unit/store/server/replication/replication.test.ts'
  },
  {
    name: 'reads need no lease',
    rule: 'S7',
    file: 'store/server/replication/leader/guards/read-lease.ts',
    find: 'let missing = majorityOf(group.members.length) - 1',
    replace: 'let missing = 0',
    test: 'test/unit/store/server/replication/state/leases.test.ts'
  },
  {
    name: 'a new leader does not wait for leases',
    rule: 'S7',
    file: 'store/server/replication/leader/leader.ts',
    find: '&& (isConfirmed || !this.lease.waits(now))',
    replace: '',
    test: 'test/unit/store/server/replication/state/leases.test.ts'
  },
  {
    name: 'a session read ignores its minimum index',
    rule: 'S10',
    file: 'store/server/replication/follower-reads.ts',
    find: ' || data.commit < request.after',
    replace: '',
    test: 'test/unit/store/server/replication/follower-reads.test.ts'
  },
  {
    name: 'expiry removes a key that has been rewritten',
    rule: 'S10',
    file: 'store/server/replication/leader/guards/conditions.ts',
    find: 'then(operations.filter(({ key, ifVersion }) => this.#version(key) === ifVersion))',
    replace: 'then(operations)',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'a new leader takes partition time from its own clock',
    rule: 'S10',
    file: 'store/server/replication/leader/guards/partition-clock.ts',
    find: 'this.#base = Math.max(1, this.#logged)',
    replace: 'this.#base = Math.floor(now) + 1',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'the expiry index is searched before entries are applied',
    rule: 'S10',
    file: 'store/server/replication/leader/guards/expiry.ts',
    find: ' && data.applied >= this.#search.seq',
    replace: '',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'a put keeps a TTL that has run out',
    rule: 'S10',
    file: 'store/server/replication/leader/writes.ts',
    find: 'this.#expiry.tryRemove(overdue)',
    replace: '',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'a handover loses the time since the last entry',
    rule: 'S10',
    file: 'store/server/replication/leader/leader.ts',
    find: 'this.expiry.logTime(this.#state.now)',
    replace: '',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'the swept time is too high',
    rule: 'S10',
    file: 'store/server/replication/leader/guards/expiry.ts',
    find: 'Math.min(search.time, next - 1)',
    replace: 'search.time + 1000',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'a full transfer gives all values its start index as their version',
    rule: 'S6',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'withoutOutdated(message.items, partial.newest)',
    replace:
      'packItems(unpackItems(withoutOutdated(message.items, partial.newest)).map(item => ({ ...item, seq: partial.start })))',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a delta gives all values its last index as their version',
    rule: 'S6',
    file: 'store/server/replication/transfer/receiver.ts',
    find: "writes.push({ kind: 'item', dataId: data.id, ...item })",
    replace: "writes.push({ kind: 'item', dataId: data.id, ...item, seq: end.seq })",
    test: 'test/unit/store/server/replication/transfer/delta.test.ts'
  },
  {
    name: 'replaced data is never deleted',
    rule: 'S6',
    file: 'store/server/replication/state/disk.ts',
    find: "for (const number of unused) out.push({ kind: 'deleteData', dataId: number })",
    replace: 'if (unused.length < 0) then()',
    test: 'test/unit/store/server/replication/transfer/partial-transfers.test.ts'
  },
  {
    name: 'a delta omits expiry times',
    rule: 'S6',
    file: 'store/server/log/delta.ts',
    find: 'else items.push({ key, value, seq, ...(expires === undefined ? {} : { expires }) })',
    replace: 'else items.push({ key, value, seq })',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'compaction forgets the partition time',
    rule: 'S10',
    file: 'store/server/log/log.ts',
    find: 'this.#compactedTime = this.#entries.timeAt(to) ?? this.#compactedTime',
    replace: '',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'a restart forgets the partition time',
    rule: 'S10',
    file: 'store/server/replication/state/replica-state.ts',
    find: 'entries, options, state.time, archive)',
    replace: 'entries, options, 0, archive)',
    test: 'test/unit/store/server/replication/leader/guards/expiry.test.ts'
  },
  {
    name: 'there is no grace period before re-replication',
    rule: 'R2',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: 'now < endOf(store)',
    replace: 'false',
    test: 'test/unit/store/server/replication/transfer/grace-period.test.ts'
  },
  {
    name: 'the grace period never ends',
    rule: 'R2',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: 'now < endOf(store)',
    replace: 'departed.has(store)',
    test: 'test/unit/store/server/replication/transfer/grace-period.test.ts'
  },
  {
    name: 'the merge of a split cluster counts duplicate transfers',
    rule: 'S11',
    file: 'store/server/node/placement-tracker.ts',
    find: 'recovery?.silent === undefined',
    replace: 'recovery?.silent?.length !== 0',
    test: 'test/sim/store/failures/split-merge.test.ts'
  },
  {
    name: 'a split excuses duplicate transfers forever',
    rule: 'S11',
    file: 'store/server/replication/transfer/replica-slot.ts',
    find: 'this.#memberEpoch = group.epoch',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'permits ignore the number of live replicas',
    rule: 'S11',
    file: 'store/server/partitions/transfers/transfer-schedule.ts',
    find: 'a.liveReplicas - b.liveReplicas ||',
    replace: '',
    test: 'test/unit/store/server/partitions/transfers/transfer-schedule.test.ts'
  },
  {
    name: 'a transfer that waits for the rate limit is not woken',
    rule: 'S11',
    file: 'store/server/partitions/transfers/transfer-waker.ts',
    find: 'this.#awaitRate(now)',
    replace: '',
    test: 'test/sim/store/failures/parked.test.ts'
  },
  {
    name: 'transfers run at four times the rate limit',
    rule: 'S11',
    file: 'store/server/partitions/transfers/transfer-rate.ts',
    find: 'this.#bytes.spend(now, bytes)',
    replace: 'this.#bytes.spend(now, bytes / 4)',
    test: 'test/unit/store/server/partitions/transfers/transfer-schedule.test.ts'
  },
  {
    name: 'the debt of a large chunk is forgiven',
    rule: 'S11',
    file: 'store/server/partitions/transfers/transfer-rate.ts',
    find: 'this.#bytes.charge(now, bytes)',
    replace: 'this.#bytes.spend(now, bytes)',
    test: 'test/unit/store/server/partitions/transfers/byte-limit.test.ts'
  },
  {
    name: 'a chunk is sent although it is larger than its reservation',
    rule: 'S11',
    file: 'store/server/partitions/transfers/transfer-schedule.ts',
    find: 'if (!isReserved && this.#room(now) <= 0) return false',
    replace: '',
    test: 'test/sim/store/rebalance/throttle.test.ts'
  },
  {
    name: 'transfers do not slow down for clients',
    rule: 'S11',
    file: 'store/server/partitions/transfers/transfer-rate.ts',
    find: 'Math.min(this.rate, achieved) / 2',
    replace: 'this.rate',
    test: 'test/unit/store/server/partitions/transfers/transfer-schedule.test.ts'
  },
  {
    name: 'a store whose connection closes counts as crashed at once',
    rule: 'S4',
    file: 'store/server/liveness/evidence/peer.ts',
    find: "running: { closed: 'disconnected'",
    replace: "running: { closed: 'exited'",
    test: 'test/unit/store/server/liveness/failover.test.ts'
  },
  {
    name: 'each refused connection counts as another crash',
    rule: 'S4',
    file: 'store/server/liveness/evidence/roster.ts',
    find: 'if (next === undefined) return false',
    replace: 'if (next === undefined) return this.#crashed.has(store)',
    test: 'test/unit/store/server/liveness/failover.test.ts'
  },
  {
    name: 'a store that has moved stays crashed',
    rule: 'S4',
    file: 'store/server/liveness/evidence/roster.ts',
    find: 'this.#peers.delete(store) this.#crashed.delete(store)',
    replace: 'this.#peers.delete(store); if (!live.has(store)) this.#crashed.delete(store)',
    test: 'test/unit/store/server/liveness/evidence/roster.test.ts'
  },
  {
    name: 'health: a new store waits out the grace period',
    rule: 'health',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: '(departed <= this.#replaced || this.#owners.has(store))',
    replace: 'false',
    test: 'test/sim/store/operations/health.test.ts'
  },
  {
    name: 'health: a restarted follower is complete with its first append',
    rule: 'health',
    file: 'store/server/replication/follower.ts',
    find: 'if (seq >= message.commit) this.mayBeBehind',
    replace: 'this.mayBeBehind',
    test: 'test/sim/store/operations/health.test.ts'
  },
  {
    name: 'health: a leader hands over to a slow store',
    rule: 'health',
    file: 'store/server/liveness/evidence/who-may-lead.ts',
    find: 'Number(unfit.has(a)) - Number(unfit.has(b))',
    replace: '0',
    test: 'test/sim/store/liveness/slow-node.test.ts'
  },
  {
    name: 'health: a store is slow although its peers are as late',
    rule: 'health',
    file: 'store/server/liveness/fitness/verdict.ts',
    find: "it.delayMs < ratio * Math.max(1, ofPeers(it, 'delayMs'))",
    replace: 'false',
    test: 'test/unit/store/server/liveness/slow-node-detector.test.ts'
  },
  {
    name: 'health: a relapse does not lengthen the probation',
    rule: 'health',
    file: 'store/server/liveness/fitness/probation.ts',
    find: '4 * this.#lengthMs',
    replace: 'this.#lengthMs',
    test: 'test/unit/store/server/liveness/slow-node-detector.test.ts'
  },
  {
    name: 'a closing store becomes a candidate',
    rule: 'S4',
    file: 'store/server/replication/election.ts',
    find: 'if (state.closing.stores.has(self)) return',
    replace: '',
    test: 'test/unit/store/server/replication/state/closing.test.ts'
  },
  {
    name: 'leadership is transferred to a closing store',
    rule: 'S4',
    file: 'store/server/liveness/evidence/who-may-lead.ts',
    find: ' && !closing.stores.has(store) const ranked',
    replace: '; const ranked',
    test: 'test/unit/store/server/replication/state/closing.test.ts'
  },
  {
    name: 'a store closes before the next leader has its promise',
    rule: 'S7',
    file: 'store/server/replication/replica.ts',
    find: '?? !this.disk.promiseDurable',
    replace: '?? false',
    test: 'test/unit/store/server/replication/state/closing.test.ts'
  },
  {
    name: 'a late closing notice applies to the next incarnation',
    rule: 'S4',
    file: 'store/server/liveness/evidence/peer.ts',
    find: 'this.notice >= this.incarnation',
    replace: 'this.notice >= 0',
    test: 'test/unit/store/server/liveness/evidence/roster.test.ts'
  },
  {
    name: 'a closing leader asks only one store to lead',
    rule: 'S4',
    file: 'store/server/replication/transfer/handover.ts',
    find: 'pause.nominee === store',
    replace: 'pause.nominee !== undefined',
    test: 'test/unit/store/server/replication/state/closing.test.ts'
  },
  {
    name: 'a closing leader keeps leading during a transfer',
    rule: 'S4',
    file: 'store/server/replication/transfer/handover.ts',
    find: 'return this.#inPlace || this.#isClosing',
    replace: 'return this.#inPlace',
    test: 'test/unit/store/server/replication/state/closing.test.ts'
  },
  {
    name: 'leadership moves back while earlier leases may be valid',
    rule: 'S7',
    file: 'store/server/replication/transfer/handover.ts',
    find: ' || this.#mayHaveOldLeases(now)',
    replace: '',
    test: 'test/unit/store/server/replication/state/leases.test.ts'
  },
  {
    name: 'a restarted store does not ask for its leader',
    rule: 'S4',
    file: 'store/server/replication/replica.ts',
    find: 'const restarted = before === undefined && state.isMember',
    replace: 'const restarted = false',
    test: 'test/unit/store/server/replication/transfer/returning.test.ts'
  },
  {
    name: 'a restarted store counts as caught up immediately',
    rule: 'S4',
    file: 'store/server/replication/follower.ts',
    find: 'this.mayBeBehind = state.isMember',
    replace: 'this.mayBeBehind = false',
    test: 'test/sim/store/failures/restart.test.ts'
  },
  {
    name: 'every follower of a crashed leader becomes a candidate',
    rule: 'S4',
    file: 'store/server/replication/election.ts',
    find: 'if (next === self)',
    replace: 'if (next !== undefined)',
    test: 'test/unit/store/server/replication/crashed-leader.test.ts'
  },
  {
    name: 'a generation waits for a first leader that is known to have crashed',
    rule: 'S4',
    file: 'store/server/replication/election.ts',
    find: 'return this.onCrashes(now)',
    replace: 'return',
    test: 'test/unit/store/server/replication/inherited-ballot.test.ts'
  },
  {
    name: 'the first leader of a generation need not have its base',
    rule: 'S4',
    file: 'store/server/replication/election.ts',
    find: '|| !hasBase || view?.live',
    replace: '|| view?.live',
    test: 'test/unit/store/server/replication/inherited-ballot.test.ts'
  },
  {
    name: 'an inherited ballot is sent before it is durable',
    rule: 'S4',
    file: 'store/server/replication/replica.ts',
    find: 'disk.persist([], () => {',
    replace: 'if (inherited) leader.start(now, true); else disk.persist([], () => {',
    test: 'test/unit/store/server/replication/inherited-ballot.test.ts'
  },
  {
    name: 'a restarted store starts its inherited ballot again',
    rule: 'S4',
    file: 'store/server/replication/election.ts',
    find: 'if (!force && this.expected() !== self) return\n',
    replace:
      'if (!force && this.expected() !== self) return\nif (highestBallot.attempt === 0 && highestBallot.store === self && state.hasBase) { this.#callbacks.startLeading(now, highestBallot, true); return }\n',
    test: 'test/unit/store/server/replication/inherited-ballot.test.ts'
  },
  {
    name: 'a confirmation names a lease before the promise is durable',
    rule: 'S7',
    file: 'store/server/replication/follower.ts',
    find: 'if (this.#disk.promiseDurable) respond()',
    replace: 'if (this.#state.group !== undefined) respond()',
    test: 'test/unit/store/server/replication/inherited-ballot.test.ts'
  },
  {
    name: 'an abandoned full transfer is kept',
    rule: 'S6',
    file: 'store/server/replication/replica.ts',
    find: 'this.receiver.tick()',
    replace: '',
    test: 'test/sim/store/operations/drain.test.ts'
  },
  {
    name: 'a delta has no limit on its keys',
    rule: 'S6',
    file: 'store/server/log/delta.ts',
    find: ' || keys.size > DELTA_KEYS_MAX',
    replace: '',
    test: 'test/unit/store/server/replication/message-limits.test.ts'
  },
  {
    name: 'a receiver never compacts its catch-up entries',
    rule: 'S6',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'writes.push(...partial.data.compact())',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a transfer keeps its permit while the receiver is silent',
    rule: 'S11',
    file: 'store/server/replication/transfer/sender.ts',
    find: 'if (!this.#isComplete) this.#releasePermit()',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/next-group.test.ts'
  },
  {
    name: 'catch-up messages have no window',
    rule: 'S6',
    file: 'store/server/replication/transfer/catch-up-stream.ts',
    find: 'if (!this.#hasRoom(from, to)) return',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'promises are not synced with durability os',
    rule: 'S8',
    file: 'store/server/replication/state/disk.ts',
    find: "synced || change === 'more' || ",
    replace: '',
    test: 'test/unit/store/server/replication/state/disk.test.ts'
  },
  {
    name: 'a store that lost power counts as having a complete log',
    rule: 'S8',
    file: 'store/protocol/cluster/promise-quorum.ts',
    find: 'if (doubted !== true) complete++',
    replace: 'complete++',
    test: 'test/sim/store/failures/power.test.ts'
  },
  {
    name: 'a majority that lost power elects a leader alone',
    rule: 'S8',
    file: 'store/protocol/cluster/promise-quorum.ts',
    find: 'complete > members - majority)',
    replace: '(complete > members - majority || all - complete >= majority))',
    test: 'test/sim/store/failures/power.test.ts'
  },
  {
    name: 'a receiver gets entries that no disk has synced',
    rule: 'S6',
    file: 'store/server/replication/transfer/catch-up-stream.ts',
    find: 'const stable = Math.min(data.commit, members.stableIndex)',
    replace: 'const stable = data.commit',
    test: 'test/unit/store/server/replication/transfer/unsynced-entries.test.ts'
  },
  {
    name: 'a full transfer reflects entries that no disk has synced',
    rule: 'S6',
    file: 'store/server/replication/transfer/sender.ts',
    find: 'if (this.#term.members.stableIndex >= seq) then()',
    replace: 'if (seq > 0) then()',
    test: 'test/unit/store/server/replication/transfer/unsynced-entries.test.ts'
  },
  {
    name: 'a stop sign counts unsynced acks',
    rule: 'S5',
    file: 'store/server/replication/transfer/handover.ts',
    find: 'const holders = present.filter(store => this.#hasSynced(store, data.log.last))',
    replace: 'const holders = present.filter(store => this.#matchIndex(store) >= data.log.last)',
    test: 'test/unit/store/server/replication/synced-log.test.ts'
  },
  {
    name: 'a handover stops waiting for a full transfer in progress',
    rule: 'S5',
    file: 'store/server/replication/transfer/handover.ts',
    find: ' || this.#isReceiving(now, store)',
    replace: '',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  },
  {
    name: 'a stop sign does not wait for the sync barrier',
    rule: 'S5',
    file: 'store/server/replication/transfer/handover.ts',
    find: 'if (holders.length < present.length && this.#logBarrier(now, pause, present)) return false',
    replace: 'if (holders.length < present.length) this.#logBarrier(now, pause, present)',
    test: 'test/unit/store/server/replication/synced-log.test.ts'
  },
  {
    name: 'a log counts as complete without an entry of the current ballot',
    rule: 'S8',
    file: 'store/server/replication/follower.ts',
    find: ' && this.#hasEntry(ballot, seq)',
    replace: '',
    test: 'test/unit/store/server/replication/leader/candidacy.test.ts'
  },
  {
    name: 'a log counts as complete although the leader addresses an earlier incarnation',
    rule: 'S8',
    file: 'store/server/replication/follower.ts',
    find: ' && message.incarnation === incarnation',
    replace: '',
    test: 'test/unit/store/server/replication/leader/candidacy.test.ts'
  },
  {
    name: 'a lease holder ignores clock drift',
    rule: 'S7',
    file: 'store/server/replication/state/leases.ts',
    find: 'asked.at + ms * (1 - this.options.leaseDriftPercent / 100)',
    replace: 'asked.at + ms',
    test: 'test/unit/store/server/replication/state/leases.test.ts'
  },
  {
    name: 'a new leader ignores clock drift while it waits for leases',
    rule: 'S7',
    file: 'store/server/replication/leader/guards/read-lease.ts',
    find: 'const factor = 1 + leases.options.leaseDriftPercent / 100',
    replace: 'const factor = 1',
    test: 'test/unit/store/server/replication/state/leases.test.ts'
  },
  {
    name: 'a forgotten lease ends once any member has acknowledged the ballot',
    rule: 'S7',
    file: 'store/server/replication/leader/guards/read-lease.ts',
    find: 'group.members.every(member => member === self || ',
    replace: 'group.members.some(member => ',
    test: 'test/unit/store/server/replication/state/leases.test.ts'
  },
  {
    name: 'a command is logged although a key that it read has changed',
    rule: 'S10',
    file: 'store/server/replication/leader/writes.ts',
    find: 'this.#conditions.failed(reads) ??',
    replace: '',
    test: 'test/unit/store/server/commands/commands.test.ts'
  },
  {
    name: 'a command is logged in a later term than its reads',
    rule: 'S3',
    file: 'store/server/replication/leader/writes.ts',
    find: '=== 0 || compareBallots(ballot, this.#term.ballot) === 0',
    replace: '=== 0 || compareBallots(ballot, ballot) === 0',
    test: 'test/unit/store/server/commands/entries.test.ts'
  },
  {
    name: 'a command finds a key absent that was applied during its read',
    rule: 'S10',
    file: 'store/server/replication/leader/command-reads.ts',
    find: '!stored.has(key) &&',
    replace: '!stored.has(key) && missing.length < 0 &&',
    test: 'test/unit/store/server/commands/entries.test.ts'
  },
  {
    name: 'a command ignores uncommitted entries',
    rule: 'S10',
    file: 'store/server/replication/leader/command-reads.ts',
    find: 'const latest = this.#conditions.latest(key)',
    replace: 'const latest = this.#term.data.unappliedChange(key)',
    test: 'test/unit/store/server/commands/entries.test.ts'
  },
  {
    name: 'a keys-only entry forgets its command result',
    rule: 'S9',
    file: 'store/server/log/entries.ts',
    find: '(stripped.body.outcome?.length ?? 0) > OUTCOME_KEPT_BYTES_MAX',
    replace: '(stripped.body.outcome?.length ?? 0) > 0',
    test: 'test/unit/store/server/commands/entries.test.ts'
  },
  {
    name: 'a derived summary forgets its command result',
    rule: 'S9',
    file: 'store/server/log/entry-summary.ts',
    find: '...(outcome !== undefined && { outcome: new Uint8Array(outcome) })',
    replace: '...(outcome !== undefined && {})',
    test: 'test/unit/store/server/log/outcome-layout.test.ts'
  },
  {
    name: 'a store that gets a slot later starts the first generation with no data',
    rule: 'S1',
    file: 'store/server/replication/replica.ts',
    find: 'view.genesis.members.includes(state.self)',
    replace: 'view.slots.includes(state.self)',
    test: 'test/unit/store/server/replication/leader/leader.test.ts'
  },
  {
    name: 'a receiver accepts a transfer from a store with another placement',
    rule: 'R1',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'view.digest !== message.digest',
    replace: 'view.digest !== view.digest',
    test: 'test/unit/store/server/replication/transfer/handover.test.ts'
  }
]
