/**
 * The deliberate breakages of the core that the scenario, or a test that is named, must notice: which rule each breaks, and how, as a change
 * of the source text.
 *
 * Pure.
 */
export interface Mutant {
  readonly name: string
  /**
   * The rule that it breaks, by its number in store/docs/protocol.md, store/docs/service-protocol.md or membership/docs/protocol.md; 'wire': each
   * message once and in order; 'space': a nearly full disk is not filled further; 'queue': locks are served in order, at a constant cost.
   * 'health': health and readiness are true, and slow stores do not lead.
   */
  readonly rule: string
  readonly file: string
  /** Occurs exactly once in the file. */
  readonly find: string
  readonly replace: string
  /** The test that must notice it, where the scenario does not look at the rule. @default the scenario, seed by seed */
  readonly test?: string
}

const OUTAGES = 'test/sim/membership-outage.test.ts'
const STREAMS = 'test/unit/store/http-streams.test.ts'
const MOVES = 'test/unit/transport-move.test.ts'
const COMMAND_ENTRIES = 'test/unit/store/command-entries.test.ts'
const ENCODED_LOG = 'test/unit/store/encoded-log.test.ts'
const LOCKS = 'test/sim/locks.test.ts'
const COORDINATION = 'test/unit/store/coordination.test.ts'
const FOUNDING = 'test/sim/membership-founding.test.ts'
const LEASES = 'test/unit/store/service-leases.test.ts'
const TENURES = 'test/sim/tenures.test.ts'
const HANDOVER = 'test/sim/service-handover.test.ts'
const SERVICES = 'test/sim/service.test.ts'
const CONSENSUS = 'test/unit/membership/consensus-safety.test.ts'
const SPACE = 'test/sim/store-space.test.ts'
const ENGINE_CRASHES = 'test/unit/store/engine-crashes.test.ts'
const ENGINE_FAULTS = 'test/unit/store/engine-faults.test.ts'
const MIGRATION = 'test/unit/store/migration.test.ts'
const CONFIRMATION = 'test/sim/membership-confirm.test.ts'

export const MUTANTS: readonly Mutant[] = [
  {
    name: 'an entry counts as committed once one store has it', rule: 'S2', file: 'store/replication/leader/followers.ts',
    find: 'return held[majorityOf(group!.members.length) - 1]!', replace: 'return held[0]!'
  },
  {
    name: 'a leader considers only its own disk', rule: 'space', file: 'store/replication/leader/writes.ts', test: SPACE,
    find: 'room.admit(group!.members, operations)', replace: 'room.admit([this.#state.self], operations)'
  },
  {
    name: 'writes between two measurements of a disk are not limited', rule: 'space', file: 'store/replication/state/room.ts', test: SPACE,
    find: 'report.shareBytes -= costBytes', replace: 'report.shareBytes -= 0'
  },
  {
    name: 'an acknowledgement does not wait for the disk', rule: 'S2', file: 'store/replication/follower.ts',
    find: 'disk.log(writes, acknowledge)', replace: '{ disk.log(writes, () => {}); acknowledge() }'
  },
  {
    name: 'the client is answered before the commit', rule: 'S2', file: 'store/replication/leader/writes.ts',
    find: 'if (seq <= copy.commit) { this.#answer(', replace: 'if (seq > 0) { this.#answer('
  },
  {
    name: 'a snapshot becomes the live copy before it is whole', rule: 'S2', file: 'store/replication/transfer/receiver.ts',
    find: 'if (!partial.scanned || partial.copy.commit < partial.coversUpTo) return', replace: ''
  },
  {
    name: 'appends of a deposed leader are accepted', rule: 'S4', file: 'store/replication/follower.ts',
    find: 'if (compareBallots(ballot, state.promised) < 0) { this.#refuse(from); return }\n    this.#host.sawBallot(now, ballot)\n    const raised',
    replace: 'const raised'
  },
  {
    name: 'a member that returned is not spoken to before the next write', rule: 'S2', file: 'store/replication/leader/leader.ts',
    find: 'if (this.#phase !== \'sealing\' && this.#phase !== \'deferring\') this.members.viewChanged(now)', replace: ''
  },
  {
    name: 'a promise is sent before it is durable', rule: 'S4', file: 'store/replication/follower.ts',
    find: 'this.#disk.persist([], () => {\n      // If an append', replace: 'this.#disk.persist([], () => {}); [() => {}].forEach(() => {\n      // If an append'
  },
  {
    name: 'a restart forgets the promise, and starts ballots again', rule: 'S4', file: 'store/replication/state/replica-state.ts',
    find: 'this.#promised = this.#highestBallot = state.promised', replace: ''
  },
  {
    name: 'a candidate leads with its own promise alone', rule: 'S3', file: 'store/replication/leader/promises.ts',
    find: 'all === members || (all >= majority && sure > members - majority)', replace: 'all >= 1'
  },
  {
    name: 'the longest history is adopted, whatever its ballot', rule: 'S3', file: 'store/log/entries.ts',
    find: 'compareBallots(a.ballot, b.ballot) || a.seq - b.seq', replace: 'a.seq - b.seq', test: 'test/unit/store/leading.test.ts'
  },
  {
    name: 'the candidate adopts its own history', rule: 'S3', file: 'store/replication/leader/promises.ts',
    find: 'if (order > 0) { best = member; most = answer }', replace: ''
  },
  {
    name: 'an append need not fit the position before it', rule: 'S3', file: 'store/replication/follower.ts',
    find: '(prev.seq <= copy.last && compareBallots(state.ballotAt(prev.seq)!, prev.ballot) === 0)', replace: 'prev.seq <= copy.last'
  },
  {
    name: 'a conflicting entry is kept', rule: 'S3', file: 'store/replication/follower.ts',
    find: 'if (compareBallots(copy.entry(entry.seq)!.ballot, entry.ballot) === 0) continue', replace: 'continue'
  },
  {
    name: 'entries follow an adopted stop sign', rule: 'S3', file: 'store/replication/leader/leader.ts',
    find: 'const stops = final?.kind === \'stop\' && final.next.generation > group!.generation', replace: 'const stops = false'
  },
  {
    name: 'a stop sign does not wait for the next group', rule: 'S5', file: 'store/replication/transfer/handover.ts', test: 'test/unit/store/handover.test.ts',
    find: 'const holders = present.filter(store => this.#hasSynced(store, copy.last))', replace: 'const holders = present'
  },
  {
    name: 'a receiver reports what is not durable', rule: 'S5', file: 'store/replication/transfer/receiver.ts',
    find: ' this.#out.send(to, message)\n    })\n', replace: ' return\n    })\n    this.#out.send(to, message)\n'
  },
  {
    name: 'a store takes any history for the one that a generation begins from', rule: 'S5', file: 'store/replication/generations.ts',
    test: 'test/unit/store/handover.test.ts',
    find: 'compareBallots(this.#state.ballotAt(stop) ?? NO_BALLOT, group.previous.ballot) === 0', replace: 'true'
  },
  {
    name: 'a copy is released while a member is not complete', rule: 'S5', file: 'store/replication/transfer/copy-release.ts',
    find: '!this.#handover.wants(holder) && this.#handover.allHaveBase()', replace: '!this.#handover.wants(holder)'
  },
  {
    name: 'an older value of the snapshot overwrites a newer one of the tail', rule: 'S6', file: 'store/replication/transfer/receiver.ts',
    find: 'withoutOutdated(message.items, partial.newest)', replace: 'message.items'
  },
  {
    name: 'a removal in the tail is passed over', rule: 'S6', file: 'store/replication/transfer/receiver.ts',
    find: 'value: operation.kind === \'put\' ? operation.value : null, seq: entry.seq,', replace: 'value: operation.kind === \'put\' ? operation.value : operation.key, seq: entry.seq,'
  },
  {
    name: 'a store goes on after a failed write', rule: 'S8', file: 'store/storage/writer.ts',
    find: '      this.#stopped = true\n      this.#components.failed(error)\n      return\n', replace: '\n'
  },
  {
    name: 'a delta keeps what is gone', rule: 'S6', file: 'store/log/delta.ts',
    find: 'if (value === null) removed.push(key)', replace: 'if (value === null) continue'
  },
  {
    name: 'a delta has what was read, whatever the log has after it', rule: 'S6', file: 'store/log/delta.ts', test: 'test/unit/store/delta.test.ts',
    find: 'for (const { seq, body } of later) {', replace: 'for (const { seq, body } of [] as Entry[]) {'
  },
  {
    name: 'batches are not synced', rule: 'S8', file: 'store/storage/writer.ts', test: ENGINE_CRASHES,
    find: 'journal.commit(sync)', replace: 'journal.commit(false)'
  },
  {
    name: 'a retried operation is logged again', rule: 'S9', file: 'store/replication/leader/writes.ts',
    find: 'if (before !== undefined) { this.#await(before, ticket); return }', replace: ''
  },
  {
    name: 'operations are forgotten with their values, after a delta', rule: 'S9', file: 'store/log/operation-memory.ts', test: 'test/unit/store/delta.test.ts',
    find: 'if (body.kind === \'write\' && ', replace: 'if (body.kind === \'write\' && body.operations !== null && '
  },
  {
    name: 'a packed acknowledgement names another partition', rule: 'S2', file: 'store/peers/packets.ts',
    find: 'this.#head(partition, APPENDED,', replace: 'this.#head(partition ^ 1, APPENDED,'
  },
  {
    name: 'a packed commit index runs ahead', rule: 'S2', file: 'store/peers/packets.ts',
    find: 'message.commit, message.settled)', replace: 'message.commit + 1, message.settled)'
  },
  {
    name: 'the column of numbers is one short', rule: 'wire', file: 'store/peers/number-column.ts', test: 'test/unit/store/peer-messages.test.ts',
    find: 'numbers[index]! >= limit', replace: 'numbers[index]! > limit'
  },
  {
    name: 'a write reaches beyond its column', rule: 'wire', file: 'store/peers/packets.ts', test: 'test/unit/store/peer-messages.test.ts',
    find: 'this.#writesEnd - start)', replace: 'Infinity)'
  },
  {
    name: 'a packed acknowledgement counts as synced', rule: 'S8', file: 'store/peers/packets.ts', test: 'test/unit/store/peer-messages.test.ts',
    find: 'message.unsynced === true ? 1 : 0', replace: '0'
  },
  {
    name: 'two writes get the same bytes of the pool', rule: 'S2', file: 'store/log/byte-pool.ts', test: ENCODED_LOG,
    find: 'this.#used += bytes', replace: 'this.#used += Math.max(0, bytes - 1)'
  },
  {
    name: 'a read does not bring the overlay up to date', rule: 'S10', file: 'store/log/copy.ts',
    find: 'this.#updateOverlay()\n    return this.#overlay?.get', replace: 'return this.#overlay?.get'
  },
  {
    name: 'a hold misses what was committed before it', rule: 'S10', file: 'store/log/copy.ts', test: ENCODED_LOG,
    find: 'this.#updateOverlay()\n    this.#holds =', replace: 'this.#holds ='
  },
  {
    name: 'a hold misses what is committed after it', rule: 'S10', file: 'store/log/copy.ts', test: ENCODED_LOG,
    find: 'if (this.#holds.length > 0) this.#updateOverlay()', replace: ''
  },
  {
    name: 'a key is taken for another one with its fingerprint', rule: 'S2', file: 'store/log/copy.ts', test: ENCODED_LOG,
    find: ' || !sameKey(writes[index]!.key, key)', replace: ''
  },
  {
    name: 'a write is taken for one in memory with its fingerprint', rule: 'S9', file: 'store/log/operation-memory.ts', test: ENCODED_LOG,
    find: ' && operationName(body.id) === operationName(id)', replace: ''
  },
  {
    name: 'a tick makes writes forget the versions that are being read', rule: 'S10', file: 'store/replication/leader/conditions.ts', test: 'test/unit/store/conditions.test.ts',
    find: 'this.#hasVersions = this.#reading.size > 0', replace: 'this.#hasVersions = false'
  },
  {
    name: 'the short form of a put loses its condition', rule: 'S10', file: 'store/protocol/short-forms.ts',
    find: 'put.ifVersion ?? ', replace: ''
  },
  {
    name: 'a tick comes before new entries are sent', rule: 'S2', file: 'store/partitions/host.ts', test: 'test/sim/store-retries.test.ts',
    find: 'of this.#touched.take()) {', replace: 'of this.#touched.take()) { this.#ticks.touch(partition)'
  },
  {
    name: 'a replica that is written to gets no tick', rule: 'S2', file: 'store/partitions/tick-schedule.ts', test: 'test/unit/store/tick-schedule.test.ts',
    find: 'if (!activity.isDue) return', replace: 'if (activity.left > 0) return'
  },
  {
    name: 'a condition is compared with what is committed alone', rule: 'S10', file: 'store/replication/leader/conditions.ts',
    find: 'const uncommitted = this.#uncommitted.get(keyText(key))', replace: 'const uncommitted = [...this.#uncommitted.values()].find(() => false)'
  },
  {
    name: 'a condition is compared with what the disk returns, whatever was logged since', rule: 'S10', file: 'store/replication/leader/conditions.ts', test: 'test/unit/store/conditions.test.ts',
    find: 'if (reading !== undefined) reading.version = version', replace: ''
  },
  {
    name: 'that a condition failed is answered and not logged', rule: 'S9', file: 'store/replication/leader/writes.ts',
    find: 'const failed = this.#conditions.failed(operations)\n',
    replace: 'const failed = this.#conditions.failed(operations)\n' +
      'if (failed !== undefined) { this.#out.respond(ticket, ' +
      '{ kind: \'error\', code: \'CONDITION_FAILED\', message: \'\', definite: true, epoch: 0, failed }); return }\n'
  },
  {
    name: 'that a condition failed is forgotten with the values, at handovers', rule: 'S9', file: 'store/log/entries.ts',
    find: 'body: { ...body, operations: null,', replace: 'body: { kind: \'write\', id: body.id, operations: null,'
  },
  {
    name: 'a write whose entry has left memory is logged again', rule: 'S9', file: 'store/replication/leader/writes.ts', test: 'test/unit/store/log-memory.test.ts',
    find: 'if (alike !== undefined) { this.#recall(request, alike); return }', replace: ''
  },
  {
    name: 'a write is taken for another one with its fingerprint', rule: 'S9', file: 'store/replication/leader/writes.ts', test: 'test/unit/store/log-memory.test.ts',
    find: 'operationName(entry.body.id) === operationName(id)', replace: 'id.number >= 0'
  },
  {
    name: 'entries leave memory before the disk has them', rule: 'S2', file: 'store/log/copy.ts', test: 'test/unit/store/log-memory.test.ts',
    find: 'let to = Math.min(upTo, this.#stored)', replace: 'let to = Math.min(upTo, this.#applied)'
  },
  {
    name: 'a watch passes over what has left memory', rule: 'S10', file: 'store/replication/leader/watches.ts', test: 'test/unit/store/log-memory.test.ts',
    find: 'else if (waiter.checkedUpTo < copy.archived) this.#recall(waiter)',
    replace: 'else if (waiter.checkedUpTo < copy.archived) { waiter.checkedUpTo = copy.archived; this.#check(waiter) }'
  },
  {
    name: 'a follower gets a copy where its entries have left memory', rule: 'S3', file: 'store/replication/leader/followers.ts', test: 'test/unit/store/log-memory.test.ts',
    find: 'if (prev < copy.archived) { this.#recall(member, follower); return false }', replace: 'if (prev < copy.archived) { follower.lagging = true; return false }'
  },
  {
    name: 'old entries keep their values beyond the budget of the log', rule: 'S2', file: 'store/storage/retention.ts', test: ENGINE_CRASHES,
    find: '(isUrgent || garbage >= budget)', replace: 'isUrgent'
  },
  {
    name: 'logs have any amount of memory', rule: 'S2', file: 'store/log/log-memory.ts', test: 'test/unit/store/log-memory.test.ts',
    find: 'const tries = this.#bytes > this.bytesMax && ', replace: 'const tries = this.bytesMax < 0 && '
  },
  {
    name: 'a slow disk is given whatever leaders send', rule: 'S8', file: 'store/partitions/host.ts', test: 'test/sim/store-slow-disk.test.ts',
    find: 'if (this.unwrittenBytes > this.#components.unwrittenBytesMax && bringsData(message)) return', replace: ''
  },
  {
    name: 'a receiver speaks of a copy that it has deleted', rule: 'S2', file: 'store/replication/transfer/receiver.ts', test: 'test/unit/store/replica-parts.test.ts',
    find: 'if (copy === undefined || copy === this.#state.copy || copy === this.#partial?.copy) this.#out.send(to, message)', replace: 'this.#out.send(to, message)'
  },
  {
    name: 'a leader does not learn from receivers what is committed', rule: 'S6', file: 'store/replication/leader/leader.ts', test: 'test/unit/store/half-copies.test.ts',
    find: 'if (own !== undefined && compareBallots(own, known.ballot) === 0) copy.advanceCommit(known.seq)', replace: ''
  },
  {
    name: 'an operation from before the memory begins is logged', rule: 'S9', file: 'store/replication/leader/writes.ts',
    find: 'id.base < copy.floor', replace: 'id.base < 0'
  },
  {
    name: 'reads are not confirmed', rule: 'S7', file: 'store/replication/leader/reads.ts', test: 'test/sim/store-deposed.test.ts',
    find: 'this.#unconfirmed.add(request)', replace: 'then(); return'
  },
  {
    name: 'reads ignore what is committed and not in the data yet', rule: 'S10', file: 'store/replication/leader/reads.ts',
    find: 'const pending = copy.pending(key)', replace: 'const pending = undefined as ReturnType<Copy["pending"]>'
  },
  {
    name: 'reads need no lease', rule: 'S7', file: 'store/replication/leader/read-lease.ts',
    find: 'return count >= majorityOf(group!.members.length)', replace: 'return count >= 1'
  },
  {
    name: 'a new leader does not wait for leases', rule: 'S7', file: 'store/replication/leader/leader.ts',
    find: ' && !this.lease.waits(now)', replace: ''
  },
  {
    name: 'a session read gets whatever a replica has', rule: 'S10', file: 'store/replication/leader/reads.ts',
    find: ' || copy.commit < request.after', replace: ''
  },
  {
    name: 'a page forgets what reaches the data while the disk is read', rule: 'S10', file: 'store/replication/leader/scans.ts',
    find: 'release: copy.hold() }', replace: 'release: () => {} }'
  },
  {
    name: 'a page has what the disk returns alone', rule: 'S10', file: 'store/replication/leader/scans.ts',
    find: 'const changes = copy.changesWithin(known)', replace: 'const changes = copy.changesWithin(known).slice(0, 0)'
  },
  {
    name: 'a watch is told of what is not committed', rule: 'S10', file: 'store/replication/leader/watches.ts',
    find: 'entryAt, copy.commit)', replace: 'entryAt, copy.last)'
  },
  {
    name: 'a watch passes over what has lost its values', rule: 'S10', file: 'store/replication/leader/watches.ts', test: 'test/unit/store/feed.test.ts',
    find: 'const changed = changesOf(entry, waiter)', replace: 'const changed = changesOf(entry, waiter) ?? { seq: entry.seq, changes: [] }'
  },
  {
    name: 'a watch is not told of what was committed when the leader stopped', rule: 'S10', file: 'store/replication/leader/watches.ts',
    find: 'this.#answer(request, found, waiter.checkedUpTo)', replace: 'this.#answer(request, found, this.#term.copy.last)'
  },
  {
    name: 'what has expired is removed, whatever was written since', rule: 'S10', file: 'store/replication/leader/conditions.ts',
    find: 'then(operations.filter(({ key, ifVersion }) => this.#version(key) === ifVersion))', replace: 'then(operations)'
  },
  {
    name: 'a new leader counts the time by its own clock', rule: 'S10', file: 'store/replication/leader/expiry.ts',
    find: 'this.#base = Math.max(1, time)', replace: 'this.#base = Math.floor(now) + 1'
  },
  {
    name: 'what expires is looked for before the data has it', rule: 'S10', file: 'store/replication/leader/expiry.ts',
    find: ' && copy.applied >= this.#search.seq', replace: ''
  },
  {
    name: 'a put keeps a TTL that has run out', rule: 'S10', file: 'store/replication/leader/writes.ts', test: 'test/unit/store/expiry.test.ts',
    find: 'this.#expiry.removeExpired(operations)', replace: ''
  },
  {
    name: 'a handover loses the time since the last entry', rule: 'S10', file: 'store/replication/leader/leader.ts', test: 'test/unit/store/expiry.test.ts',
    find: 'this.expiry.logTime(this.#state.now)', replace: ''
  },
  {
    name: 'a force ignores how far the partition has got', rule: 'S12', file: 'store/protocol/force-order.ts', test: 'test/unit/store/force.test.ts',
    find: 'Math.max(before, order.era)', replace: 'before'
  },
  {
    name: 'more is said to be swept than was', rule: 'S10', file: 'store/replication/leader/expiry.ts',
    find: 'Math.min(search.time, next - 1)', replace: 'search.time + 1000'
  },
  {
    name: 'a snapshot does not tell when values expire', rule: 'S6', file: 'store/storage/reader.ts', test: ENGINE_CRASHES,
    find: 'value.length, seq, expires)', replace: 'value.length, seq)'
  },
  {
    name: 'a snapshot gives values the number that it began at', rule: 'S6', file: 'store/replication/transfer/receiver.ts',
    find: 'withoutOutdated(message.items, partial.newest)',
    replace: 'packItems(unpackItems(withoutOutdated(message.items, partial.newest)).map(item => ({ ...item, seq: partial.start })))'
  },
  {
    name: 'a delta gives values the number that it ends at', rule: 'S6', file: 'store/replication/transfer/receiver.ts',
    test: 'test/unit/store/delta.test.ts',
    find: 'writes.push({ kind: \'item\', copy: copy.number, ...item })',
    replace: 'writes.push({ kind: \'item\', copy: copy.number, ...item, seq: end.seq })'
  },
  {
    name: 'a copy that is no more stays on the disk', rule: 'S6', file: 'store/replication/state/disk.ts',
    find: 'for (const number of unused) out.push({ kind: \'deleteCopy\', copy: number })', replace: 'if (unused.length < 0) then()'
  },
  {
    name: 'a delta does not tell when values expire', rule: 'S6', file: 'store/log/delta.ts', test: 'test/unit/store/expiry.test.ts',
    find: 'items.push({ key, value, seq, ...expires === undefined ? {} : { expires } })', replace: 'items.push({ key, value, seq })'
  },
  {
    name: 'the time is forgotten with the entries that told it', rule: 'S10', file: 'store/log/copy.ts', test: 'test/unit/store/expiry.test.ts',
    find: 'this.#floorTime = timeOf(entry) ?? this.#floorTime', replace: ''
  },
  {
    name: 'the time is forgotten at a restart', rule: 'S10', file: 'store/replication/state/replica-state.ts', test: 'test/unit/store/expiry.test.ts',
    find: 'entries, options, state.time, archive)', replace: 'entries, options, 0, archive)'
  },
  {
    name: 'the first leader of a generation counts the time by its own clock', rule: 'S10', file: 'store/replication/leader/leader.ts',
    find: 'this.expiry.begin(now)\n    this.append({ kind: \'noop\' })', replace: 'this.append({ kind: \'noop\' })'
  },
  {
    name: 'copies are made at once, though the store may be back', rule: 'R2', file: 'store/replication/transfer/return-grace.ts', test: 'test/unit/store/grace.test.ts',
    find: 'return now < until ? { until, epoch } : undefined', replace: 'return undefined'
  },
  {
    name: 'the grace never ends', rule: 'R2', file: 'store/replication/transfer/return-grace.ts', test: 'test/unit/store/grace.test.ts',
    find: 'return now < until ? { until, epoch } : undefined', replace: 'return { until, epoch }'
  },
  {
    name: 'a store counts as drained while it has copies', rule: 'S5', file: 'store/operations/leaving.ts', test: 'test/sim/store-drain.test.ts',
    find: 'leading + members + copies + seats === 0', replace: 'leading + seats === 0'
  },
  {
    name: 'a store is drained though the others are too few', rule: 'S5', file: 'store/operations/leaving.ts', test: 'test/sim/store-drain.test.ts',
    find: 'if (blocked !== undefined) throw new StoreError(\'STORE_TOO_FEW_STORES\', `this', replace: 'if (blocked === \'\') throw new StoreError(\'STORE_TOO_FEW_STORES\', `this'
  },
  {
    name: 'transfers get their places in the order of their coming', rule: 'S11', file: 'store/partitions/transfer-schedule.ts', test: 'test/unit/store/transfer-schedule.test.ts',
    find: 'if (replicas < liveReplicas) ahead += queue.size', replace: ''
  },
  {
    name: 'a transfer that waits for the rate limit is not woken', rule: 'S11', file: 'store/partitions/transfer-waker.ts', test: 'test/sim/store-parked.test.ts',
    find: 'this.#throttled.add(partition)', replace: ''
  },
  {
    name: 'transfers are four times as fast as they may be', rule: 'S11', file: 'store/partitions/transfer-rate.ts', test: 'test/unit/store/transfer-schedule.test.ts',
    find: 'this.#tokens - bytes,', replace: 'this.#tokens - bytes / 4,'
  },
  {
    name: 'transfers do not slow down for clients', rule: 'S11', file: 'store/partitions/transfer-rate.ts', test: 'test/unit/store/transfer-schedule.test.ts',
    find: 'Math.min(this.#limit, bytes) / 2', replace: 'this.#limit'
  },
  {
    name: 'a store whose connection closes counts as crashed at once', rule: 'S4', file: 'store/partitions/crash-watch.ts', test: 'test/unit/store/crashed-leader.test.ts',
    find: 'if (kind === \'refused\' && this.#closed.has(store)', replace: 'if (kind === \'closed\' && this.#closed.has(store)'
  },
  {
    name: 'each refused connection counts as another crash', rule: 'S4', file: 'store/partitions/crash-watch.ts', test: 'test/unit/store/crashed-leader.test.ts',
    find: ' && !this.#crashed.has(store)', replace: ''
  },
  {
    name: 'a store that has moved stays crashed', rule: 'S4', file: 'store/partitions/crash-watch.ts', test: 'test/unit/store/crashed-leader.test.ts',
    find: 'if (live.get(store) !== this.#live.get(store))', replace: 'if (!live.has(store))'
  },
  {
    name: 'health: lost replicas count as rebuilt', rule: 'health', file: 'store/node/census.ts', test: 'test/sim/store-health.test.ts',
    find: 'present(group.members) < present(seats)', replace: 'false'
  },
  {
    name: 'health: an answer counts for its address', rule: 'health', file: 'store/node/cluster-health.ts', test: 'test/unit/store/cluster-health.test.ts',
    find: ' || report.status.storeId !== store', replace: ''
  },
  {
    name: 'health: a new store waits out the grace period', rule: 'health', file: 'store/replication/transfer/return-grace.ts', test: 'test/sim/store-health.test.ts',
    find: 'if (hasNewStore) {', replace: 'if (false) {'
  },
  {
    name: 'health: a replacement is ready with its own replicas alone', rule: 'health', file: 'store/http/health.ts', test: 'test/unit/store/cluster-health.test.ts',
    find: 'if (lacking > 0) {', replace: 'if (false) {'
  },
  {
    name: 'health: a restarted follower is complete with its first append', rule: 'health', file: 'store/replication/follower.ts', test: 'test/sim/store-health.test.ts',
    find: 'if (seq >= message.commit) this.mayBeBehind', replace: 'this.mayBeBehind'
  },
  {
    name: 'health: a leader hands over to a slow store', rule: 'health', file: 'store/replication/state/replica-state.ts', test: 'test/sim/store-slow-node.test.ts',
    find: ' && !avoided.has(member)', replace: ''
  },
  {
    name: 'health: a store is slow although its peers are as late', rule: 'health', file: 'store/partitions/slow-watch.ts', test: 'test/unit/store/slow-watch.test.ts',
    find: ' || Math.min(...this.#lateMs) < SLOW_RATIO * peers.delayMs', replace: ''
  },
  {
    name: 'health: a relapse does not lengthen the probation', rule: 'health', file: 'store/partitions/slow-watch.ts', test: 'test/unit/store/slow-watch.test.ts',
    find: '4 * this.#probationMs', replace: 'this.#probationMs'
  },
  {
    name: 'a store takes the lead although it is about to close', rule: 'S4', file: 'store/replication/election.ts', test: 'test/unit/store/closing.test.ts',
    find: 'if (state.closing.stores.has(self)) return', replace: ''
  },
  {
    name: 'the lead is handed to a store that is about to close', rule: 'S4', file: 'store/replication/state/replica-state.ts', test: 'test/unit/store/closing.test.ts',
    find: ' && !stores.has(member)', replace: ''
  },
  {
    name: 'a store closes before the next leader has its promise', rule: 'S7', file: 'store/replication/replica.ts', test: 'test/unit/store/closing.test.ts',
    find: '?? !this.disk.promiseDurable', replace: '?? false'
  },
  {
    name: 'late news that a process closes concerns the next one of that store', rule: 'S4', file: 'store/replication/state/closing.ts', test: 'test/unit/store/closing.test.ts',
    find: 'return incarnation >= (this.#live.get(store) ?? Infinity)', replace: 'return this.#live.has(store)'
  },
  {
    name: 'a leader that closes asks one store alone to lead', rule: 'S4', file: 'store/replication/transfer/handover.ts', test: 'test/unit/store/closing.test.ts',
    find: 'this.#asked === preferred', replace: 'this.#asked !== undefined'
  },
  {
    name: 'a leader that closes keeps the lead while data is copied', rule: 'S4', file: 'store/replication/transfer/handover.ts', test: 'test/unit/store/closing.test.ts',
    find: 'return this.#inPlace || this.#closes', replace: 'return this.#inPlace'
  },
  {
    name: 'the lead goes back while leases from before are left', rule: 'S7', file: 'store/replication/transfer/handover.ts', test: 'test/unit/store/leases.test.ts',
    find: ' || this.#isEarly(now)', replace: ''
  },
  {
    name: 'a store that was started again waits until its leaders send again', rule: 'S4', file: 'store/replication/replica.ts', test: 'test/unit/store/returning.test.ts',
    find: 'const returns = state.view === undefined && state.isMember', replace: 'const returns = false'
  },
  {
    name: 'a store that was started again counts as complete at once', rule: 'S4', file: 'store/replication/follower.ts', test: 'test/sim/store-restart.test.ts',
    find: 'this.mayBeBehind = state.isMember', replace: 'this.mayBeBehind = false'
  },
  {
    name: 'damage that is found while a node closes is not noted', rule: 'S2', file: 'store/node/node.ts', test: 'test/sim/store-disks.test.ts',
    find: 'this.#handsOver = true', replace: 'this.#handsOver = false'
  },
  {
    name: 'every store takes the lead from a crashed one', rule: 'S4', file: 'store/replication/election.ts', test: 'test/unit/store/crashed-leader.test.ts',
    find: 'if (next === self) this.lead', replace: 'if (next !== undefined) this.lead'
  },
  {
    name: 'the first leader of a generation need not have what it begins from', rule: 'S4', file: 'store/replication/election.ts', test: 'test/unit/store/inheriting.test.ts',
    find: '|| !hasBase || view?.live', replace: '|| view?.live'
  },
  {
    name: 'an inherited ballot is heard of before the disk knows of it', rule: 'S4', file: 'store/replication/replica.ts', test: 'test/unit/store/inheriting.test.ts',
    find: 'disk.persist([], () => {', replace: 'if (inherited) leader.start(now, true); else disk.persist([], () => {'
  },
  {
    name: 'a store that starts again begins its inherited ballot again', rule: 'S4', file: 'store/replication/election.ts', test: 'test/unit/store/inheriting.test.ts',
    find: 'if (!force && this.expected() !== self) return\n',
    replace: 'if (!force && this.expected() !== self) return\n' +
      'if (highestBallot.attempt === 0 && highestBallot.store === self && state.hasBase) { this.#host.startLeading(now, highestBallot, true); return }\n'
  },
  {
    name: 'a lease is named before the disk has the promise that stands for it', rule: 'S7', file: 'store/replication/follower.ts', test: 'test/unit/store/inheriting.test.ts',
    find: 'if (this.#disk.promiseDurable) answer()', replace: 'if (this.#state.group !== undefined) answer()'
  },
  {
    name: 'half a snapshot that nobody goes on with stays', rule: 'S6', file: 'store/replication/replica.ts', test: 'test/sim/store-drain.test.ts',
    find: 'this.receiver.tick()', replace: ''
  },
  {
    name: 'a delta tells of any number of keys', rule: 'S6', file: 'store/log/delta.ts', test: 'test/unit/store/message-limits.test.ts',
    find: ' || keys.size > DELTA_KEYS_MAX', replace: ''
  },
  {
    name: 'a receiver keeps the whole tail', rule: 'S6', file: 'store/replication/transfer/receiver.ts', test: 'test/unit/store/handover.test.ts',
    find: 'writes.push(...partial.copy.compact())', replace: ''
  },
  {
    name: 'a transfer keeps its place while the receiver is silent', rule: 'S11', file: 'store/replication/transfer/sender.ts', test: 'test/sim/store-slow-disk.test.ts',
    find: 'if (!this.#complete) this.#releasePlace()', replace: ''
  },
  {
    name: 'a piece that a question has overtaken counts as lost', rule: 'S11', file: 'store/replication/transfer/sender.ts', test: 'test/sim/store-slow-link.test.ts',
    find: 'Math.max(delayMs, this.#transferMs)', replace: 'delayMs'
  },
  {
    name: 'the tail is sent however much of it is under way', rule: 'S6', file: 'store/replication/transfer/sender.ts', test: 'test/unit/store/handover.test.ts',
    find: 'if (this.#tails.length >= TAILS_MAX) return', replace: ''
  },
  {
    name: 'promises are not synced where acknowledgements are not', rule: 'S8', file: 'store/replication/state/disk.ts', test: 'test/sim/store-power.test.ts',
    find: 'synced || says === \'more\' || ', replace: ''
  },
  {
    name: 'a store that lost its power counts like any other', rule: 'S8', file: 'store/replication/leader/promises.ts', test: 'test/sim/store-power.test.ts',
    find: 'if (doubted !== true) sure++', replace: 'sure++'
  },
  {
    name: 'a majority that lost its power waits for nobody', rule: 'S8', file: 'store/replication/leader/promises.ts', test: 'test/sim/store-power.test.ts',
    find: 'sure > members - majority)', replace: '(sure > members - majority || all - sure >= majority))'
  },
  {
    name: 'a copy gets entries that no disk has synced', rule: 'S6', file: 'store/replication/transfer/sender.ts', test: 'test/unit/store/kept-history.test.ts',
    find: 'const kept = Math.min(copy.commit, members.keptUpTo)', replace: 'const kept = copy.commit'
  },
  {
    name: 'a snapshot has the work of entries that no disk has synced', rule: 'S6', file: 'store/replication/transfer/sender.ts', test: 'test/unit/store/kept-history.test.ts',
    find: 'if (this.#term.members.keptUpTo >= seq) then()', replace: 'if (seq > 0) then()'
  },
  {
    name: 'a stop sign waits for acknowledgements that are not synced', rule: 'S5', file: 'store/replication/transfer/handover.ts', test: 'test/unit/store/synced-log.test.ts',
    find: 'const holders = present.filter(store => this.#hasSynced(store, copy.last))', replace: 'const holders = present.filter(store => this.#holds(store) >= copy.last)'
  },
  {
    name: 'after some time a group ends although the next one has fewer complete copies', rule: 'S5', file: 'store/replication/transfer/handover.ts',
    test: 'test/unit/store/handover.test.ts', find: ' || this.#getsCopy(now, store)', replace: ''
  },
  {
    name: 'a stop sign follows the entry that makes stores sync at once', rule: 'S5', file: 'store/replication/transfer/handover.ts', test: 'test/unit/store/synced-log.test.ts',
    find: 'if (holders.length < present.length && this.#mark(now, present)) return false', replace: 'if (holders.length < present.length) this.#mark(now, present)'
  },
  {
    name: 'a store is doubted no more once it has what a leader knows to be committed', rule: 'S8', file: 'store/replication/follower.ts', test: 'test/unit/store/doubt.test.ts',
    find: ' && this.#isOf(ballot, seq)', replace: ''
  },
  {
    name: 'a store is doubted no more whatever process the leader speaks to', rule: 'S8', file: 'store/replication/follower.ts', test: 'test/unit/store/doubt.test.ts',
    find: ' && message.run === incarnation', replace: ''
  },
  {
    name: 'a lease lasts as long at its holder as at its granter, however their clocks drift', rule: 'S7', file: 'store/replication/state/leases.ts', test: 'test/unit/store/leases.test.ts',
    find: 'asked.at + ms * (1 - this.options.leaseDriftPercent / 100)', replace: 'asked.at + ms'
  },
  {
    name: 'leases of an earlier leader are waited for by the own clock, however the clocks drift', rule: 'S7', file: 'store/replication/leader/read-lease.ts', test: 'test/unit/store/leases.test.ts',
    find: 'const factor = 1 + leases.options.leaseDriftPercent / 100', replace: 'const factor = 1'
  },
  {
    name: 'a lease that its granter forgot is over once any member has obeyed', rule: 'S7', file: 'store/replication/leader/read-lease.ts', test: 'test/unit/store/leases.test.ts',
    find: 'group!.members.every(member => member === self || ', replace: 'group!.members.some(member => '
  },
  {
    name: 'a member reports whom it does not hear, whether anybody else answers it or not', rule: 'M14', file: 'membership/detection/monitor.ts', test: OUTAGES,
    find: 'now >= pardonedUntilMs && this.#contact.confirms(now, faultyAtMs ?? now)', replace: 'now >= pardonedUntilMs'
  },
  {
    name: 'a member that was cut off keeps the verdicts that it reached meanwhile', rule: 'M14', file: 'membership/detection/monitor.ts', test: OUTAGES,
    find: 'if (this.#contact.advance(now)) this.#beginAnew(now)', replace: 'this.#contact.advance(now)'
  },
  {
    name: 'a node serves whoever asks, of whatever cluster', rule: 'S13', file: 'store/node/client-service.ts', test: 'test/unit/store/client-service.test.ts',
    find: 'if (request.cluster !== this.#cluster && ', replace: 'if (request.cluster < 0 && '
  },
  {
    name: 'a write in a bundle gets a new operation id each time it is sent', rule: 'S9', file: 'store/protocol/bundles.ts', test: 'test/sim/store-batches.test.ts',
    find: 'numbers.push(request, partition, id.number,', replace: 'numbers.push(request, partition, 2 ** 40 + request,'
  },
  {
    name: 'a client takes the answers of another cluster', rule: 'S13', file: 'store/client/router.ts', test: 'test/unit/client-cluster.test.ts',
    find: 'return cluster !== this.#cluster && ', replace: 'return cluster < 0 && '
  },
  {
    name: 'a client takes the cluster of the seed that answers first', rule: 'S13', file: 'store/client/view-updates.ts', test: 'test/unit/client-cluster.test.ts',
    find: 'if (hasJustFailed) continue', replace: 'if (hasJustFailed || seed !== from) continue'
  },
  {
    name: 'a stranger speaks for the cluster of a joiner', rule: 'M8', file: 'membership/joining/join-protocol.ts', test: 'test/sim/membership-strangers.test.ts',
    find: 'if (answer.cluster !== undefined && this.#isForeign(answer.cluster)) {', replace: 'if (answer.cluster?.clusterName === \'\') {'
  },
  {
    name: 'a directory is led home past the wrong seeds', rule: 'M8', file: 'membership/joining/seed-check.ts', test: 'test/sim/membership-strangers.test.ts',
    find: 'if (!this.#mayLead && groups', replace: 'if (now < 0 && groups'
  },
  {
    name: 'a voter votes in the fast round after it promised a ballot', rule: 'M1', file: 'membership/consensus/acceptor.ts', test: 'test/unit/membership/consensus.test.ts',
    find: 'if (this.#vote !== undefined || !isFast(this.#promised)) return false', replace: 'if (this.#vote !== undefined) return false'
  },
  {
    name: 'a coordinator overlooks a cut that the fast round may have chosen', rule: 'M1', file: 'membership/consensus/coordinator.ts', test: 'test/unit/membership/consensus.test.ts',
    find: 'const needed = fastQuorum(this.#voterCount) - (this.#voterCount - this.#promises.size)', replace: 'const needed = fastQuorum(this.#voterCount)'
  },
  {
    name: 'ballots wait for the timeout though the fast round cannot succeed', rule: 'M2', file: 'membership/consensus/schedule.ts', test: 'test/unit/membership/consensus.test.ts',
    find: 'if (!canFastRoundSucceed || now >= ', replace: 'if (now >= '
  },
  {
    name: 'a cut is decided by its digest alone', rule: 'M3', file: 'membership/consensus/consensus.ts', test: 'test/unit/membership/consensus.test.ts',
    find: 'if (cut === undefined) {\n      this.#state.fetchCut(digest, quorum)', replace: 'if (digest.length === 0) {\n      this.#state.fetchCut(digest, quorum)'
  },
  {
    name: 'others hear of a vote before it is on disk', rule: 'M4', file: 'membership/consensus/consensus.ts', test: 'test/unit/membership/consensus.test.ts',
    find: 'token: state.messages.hold() })', replace: 'token: 0 })\n      this.#deliver(now, state.messages.take())'
  },
  {
    name: 'processes that came back start ballots without a majority', rule: 'M4', file: 'membership/restart/roster.ts', test: 'test/unit/membership/restart.test.ts',
    find: 'if (alive >= classicQuorum || alive + back < classicQuorum) {', replace: 'if (alive >= classicQuorum) {'
  },
  {
    name: 'one broken connection among three members removes one of them', rule: 'M5', file: 'membership/cut-detection/tallies.ts', test: 'test/unit/membership/cut-detector.test.ts',
    find: 'Math.max(2, Math.ceil(low', replace: 'Math.max(1, Math.ceil(low'
  },
  {
    name: 'a joiner that few observers reach blocks removals', rule: 'M6', file: 'membership/cut-detection/cut-detector.ts', test: 'test/unit/membership/cut-detector.test.ts',
    find: 'if (now < this.#delayUntilMs) return true', replace: 'return true'
  },
  {
    name: 'a removal that stays between L and H holds back every cut', rule: 'M7', file: 'membership/cut-detection/tally-timeouts.ts', test: 'test/unit/membership/cut-detector.test.ts',
    find: 'const SETTLE_TIMEOUTS = 2', replace: 'const SETTLE_TIMEOUTS = Infinity'
  },
  {
    name: 'a member leaves when one other knows of its removal', rule: 'M9', file: 'membership/leaving/leaving.ts', test: 'test/unit/membership/leaving.test.ts',
    find: 'return knowing.length >= after.majority', replace: 'return knowing.length > 0'
  },
  {
    name: 'a neighbour that was told something is never told the latest state', rule: 'M11', file: 'membership/dissemination/gossip.ts', test: 'test/unit/membership/gossip-broadcaster.test.ts',
    find: 'for (const neighbour of this.#neighbours) neighbour.reports.add(added.entry)',
    replace: 'for (const neighbour of this.#neighbours) if (added.fresh === added.entry.mask) neighbour.reports.add(added.entry)'
  },
  {
    name: 'a decision is applied without a quorum', rule: 'M12', file: 'membership/consensus/decision.ts', test: 'test/unit/membership/history.test.ts',
    find: 'if (voters.length < quorum) refuse(', replace: 'if (voters.length < 0) refuse('
  },
  {
    name: 'a member that updates its metadata again and again delays joins and removals', rule: 'M13', file: 'membership/cut-detection/metadata-updates.ts', test: 'test/unit/membership/updates.test.ts',
    find: 'this.#openAtMs = now + this.#tuning.batchWindowMs', replace: 'this.#openAtMs = now'
  },
  {
    name: 'a start that failed binds the directory', rule: 'S13', file: 'store/storage/open.ts', test: 'test/bad-input/wrong-cluster.test.ts',
    find: 'known.clusterId === undefined ? { ...known, clusterName } : known', replace: 'known'
  },
  {
    name: 'a request is passed on with the wish to be passed on', rule: 'S9', file: 'store/node/client-relay.ts', test: 'test/unit/store/client-relay.test.ts',
    find: 'const { relay, ...rest } = request', replace: 'const { relay } = request, rest = request'
  },
  {
    name: 'a relayed write that may have arrived is called undone', rule: 'S9', file: 'store/node/client-relay.ts', test: 'test/unit/store/client-relay.test.ts',
    find: 'const effective = (request.kind === \'write\' || request.kind === \'run\') && request.id.base >= 0', replace: 'const effective = false'
  },
  {
    name: 'anybody may answer what was passed on', rule: 'S9', file: 'store/node/client-relay.ts', test: 'test/unit/store/client-relay.test.ts',
    find: 'if (passed === undefined || passed.to !== from) return', replace: 'if (passed === undefined) return'
  },
  {
    name: 'a client does not say whom it cannot reach', rule: 'S4', file: 'store/client/relays.ts', test: 'test/unit/client-relays.test.ts',
    find: 'if (unreachable.length === 0) return undefined', replace: 'if (unreachable.length >= 0) return undefined'
  },
  {
    name: 'questions of watches have the deadline of an operation', rule: 'S10', file: 'store/client/runner.ts', test: 'test/unit/client-deadlines.test.ts',
    find: 'payload.kind === \'watch\' && payload.watch.after >= 0 ? Infinity', replace: 'payload.kind === \'watch\' && payload.watch.after >= Infinity ? Infinity'
  },
  {
    name: 'shared polls: a replaced one keeps waiting', rule: 'S10', file: 'store/replication/leader/watches.ts', test: STREAMS,
    find: 'if (shared !== undefined) this.#endShared(shared.id)', replace: 'if (shared?.id === \'\') this.#endShared(shared.id)'
  },
  {
    name: 'shared polls: a new prefix counts as covered', rule: 'S10', file: 'store/http/change-feed.ts', test: STREAMS,
    find: '!poll.filter.names.has(subscription.name) || ', replace: ''
  },
  {
    name: 'frames that arrived are delivered again when their connection moves', rule: 'wire', file: 'membership/transport/frame-ledger.ts', test: MOVES,
    find: 'this.#repeated = repeated\n', replace: 'this.#repeated = 0\n'
  },
  {
    name: 'frames that did not arrive are lost when their connection moves', rule: 'wire', file: 'membership/transport/connection.ts', test: MOVES,
    find: 'this.#takeSocket(attempt, this.#ledger.move(received, from))', replace: 'this.#ledger.move(received, from)\n    this.#takeSocket(attempt, [])'
  },
  {
    name: 'a clear deletes what lies behind its range', rule: 'S10', file: 'store/client/clear.ts', test: 'test/unit/client-clear.test.ts',
    find: 'fetch(partition, { from, to, reverse,', replace: 'fetch(partition, { from, to: reverse ? to : null, reverse,'
  },
  {
    name: 'a clear begins its range anew with each page, and deletes what was written meanwhile', rule: 'S10', file: 'store/client/clear.ts',
    test: 'test/unit/client-clear.test.ts',
    find: 'left = rest(left, reverse, next)', replace: 'left = rest(range, reverse, reverse ? range.to ?? next : range.from)'
  },
  {
    name: 'a vote on the founding does not wait for the disk', rule: 'M15', file: 'membership/founding/acceptor.ts', test: FOUNDING,
    find: 'if (this.#unwritten === undefined) send()\n    else this.#held.push({ token: this.#unwritten, send })', replace: 'send()'
  },
  {
    name: 'a restart forgets the vote on the founding', rule: 'M15', file: 'membership/founding/founding-vote.ts', test: FOUNDING,
    find: 'new FoundingAcceptor(record, out)', replace: 'new FoundingAcceptor(undefined, out)'
  },
  {
    name: 'a bare majority founds a cluster', rule: 'M15', file: 'membership/founding/quorum.ts', test: FOUNDING,
    find: 'Math.floor((processes + 3) / 2)', replace: 'Math.floor(processes / 2) + 1'
  },
  {
    name: 'an accepted founding is not proposed again', rule: 'M15', file: 'membership/founding/proposal.ts', test: FOUNDING,
    find: 'this.#latest?.configuration ?? this.#newConfiguration()', replace: 'this.#newConfiguration()'
  },
  {
    name: 'a member that starts again votes on the founding of another cluster', rule: 'M15', file: 'membership/lifecycle.ts', test: FOUNDING,
    find: 'const votes = !found && stored === undefined && clusterId', replace: 'const votes = !found && clusterId'
  },
  {
    name: 'blank processes found a cluster while half of their seeds are silent', rule: 'M15', file: 'membership/founding/quorum.ts', test: FOUNDING,
    find: 'Math.min(minority, tooFewToFound)', replace: 'Math.min(seeds, tooFewToFound + 2)'
  },
  {
    name: 'a founding quorum of seeds is needed only to begin a ballot', rule: 'M15', file: 'membership/founding/quorum.ts', test: FOUNDING,
    find: ' && count(this.#electorate.seedStores) >= this.seeds', replace: ''
  },
  {
    name: 'a founding quorum of seeds is any majority of a list that has grown', rule: 'M15', file: 'membership/founding/quorum.ts', test: FOUNDING,
    find: 'Math.min(minority, tooFewToFound)', replace: 'Math.min(minority, seeds + tooFewToFound)'
  },
  {
    name: 'a founding quorum of seeds comes from a stale list', rule: 'M15', file: 'membership/founding/founding-vote.ts', test: FOUNDING,
    find: 'Math.max(count, this.#candidates.othersSeedCount(now))', replace: 'count'
  },
  {
    name: 'a voter that has voted confirms the configuration', rule: 'M16', file: 'membership/consensus/consensus.ts', test: CONSENSUS,
    find: 'this.#decision === undefined && vote === undefined && accepted === undefined', replace: 'this.#decision === undefined && accepted === undefined'
  },
  {
    name: 'a voter that has accepted a cut confirms the configuration', rule: 'M16', file: 'membership/consensus/consensus.ts', test: CONSENSUS,
    find: 'this.#decision === undefined && vote === undefined && accepted === undefined', replace: 'this.#decision === undefined && vote === undefined'
  },
  {
    name: 'answers to an earlier question confirm the configuration', rule: 'M16', file: 'membership/succession/confirmation.ts', test: CONFIRMATION,
    find: 'round !== this.#round || ', replace: ''
  },
  {
    name: 'a joiner that crashes before it is admitted had no connection', rule: 'M10', file: 'membership/detection/monitor.ts', test: 'test/sim/membership-joins.test.ts',
    find: 'const wasOpen = isOpen || this.#reached.has(subject.id)', replace: 'const wasOpen = isOpen'
  },
  {
    name: 'a subject whose connection has to be opened first is not probed in time when it crashes', rule: 'M10', file: 'membership/detection/monitor.ts',
    test: 'test/unit/membership/monitor.test.ts',
    find: '    edge.heldUntilMs = -Infinity\n', replace: ''
  },
  {
    name: 'members probe as soon as they are probed, however lately they did', rule: 'M10', file: 'membership/detection/monitor.ts', test: 'test/unit/membership/monitor.test.ts',
    find: 'this.#nextBeatMs(now) - now > probeIntervalMs * SOON', replace: 'this.#nextBeatMs(now) < now'
  },
  {
    name: 'a probe after a closed connection moves all later ones', rule: 'M10', file: 'membership/detection/hard-evidence.ts', test: 'test/unit/membership/monitor.test.ts',
    find: 'nextOnGrid(fromMs, this.#originMs, probeIntervalMs)', replace: 'nextOnGrid(fromMs, now, probeIntervalMs)'
  },
  {
    name: 'a process that was stopped takes others for silent', rule: 'wire', file: 'membership/transport/answer-clock.ts', test: 'test/unit/transport-answers.test.ts',
    find: 'Math.min(this.#planned, (', replace: 'Math.max(0, ('
  },
  {
    name: 'a limit for an answer ends in the turn after a long one', rule: 'wire', file: 'membership/transport/wait-limit.ts', test: 'test/unit/transport-busy.test.ts',
    find: 'if (--left === 0) over()', replace: 'if (--left < steps) over()'
  },
  {
    name: 'a busy process is never given more time to accept', rule: 'wire', file: 'membership/transport/dial-policy.ts', test: 'test/unit/transport-busy.test.ts',
    find: 'this.patience(to) * 2', replace: 'this.patience(to)'
  },
  {
    name: 'a timer that may be late comes too early', rule: 'wire', file: 'membership/environment/system.ts', test: 'test/unit/environment.test.ts',
    find: 'if (timer.dueMs <= now && patient.has(timer))', replace: 'if (patient.has(timer))'
  },
  {
    name: 'a lock is taken from whoever has it', rule: 'S10', file: 'store/commands/lock.ts', test: COORDINATION,
    find: 'if (!isHeld(record) && (this.#queue[0]', replace: 'if ((this.#queue[0]'
  },
  {
    name: 'a lock that is held is not renewed', rule: 'S10', file: 'store/client/held-lock.ts', test: COORDINATION,
    find: 'if (value) this.#hold(leftMs)', replace: 'if (value) return'
  },
  {
    name: 'a free lock goes to whoever asks first', rule: 'queue', file: 'store/commands/lock.ts', test: LOCKS,
    find: '(this.#queue[0]?.id ?? holder) === holder', replace: 'true'
  },
  {
    name: 'a waiter that was passed over goes to the back', rule: 'queue', file: 'store/commands/lock.ts', test: LOCKS,
    find: 'earlierTicket ?? this.#lastTicket + 1', replace: 'this.#lastTicket + 1'
  },
  {
    name: 'every roll call asks all waiters', rule: 'queue', file: 'store/commands/lock.ts', test: LOCKS,
    find: '!waiter.hasAnswered || groups.has(groupOf(waiter.id))', replace: 'true'
  },
  {
    name: 'a roll call asks only those ahead', rule: 'queue', file: 'store/commands/lock.ts', test: LOCKS,
    find: 'waiter.isSuspect = !waiter.hasAnswered || ', replace: 'waiter.isSuspect = '
  },
  {
    name: 'a group answers for calls that have ended', rule: 'queue', file: 'store/commands/lock.ts', test: LOCKS,
    find: 'of this.#queue.slice(index))', replace: 'of this.#queue)'
  },
  {
    name: 'all waiters act at once when a lock expires', rule: 'queue', file: 'store/client/waiter-group.ts', test: LOCKS,
    find: 'const still = due.groupsAhead > 0 ? await this.#findDue(signal) : due', replace: 'const still = due'
  },
  {
    name: 'a job runs in every process', rule: 'S9', file: 'store/commands/claim.ts', test: COORDINATION,
    find: 'last?.claimant === claimant', replace: 'last !== undefined'
  },
  {
    name: 'a command is logged although what it has read was changed', rule: 'S10', file: 'store/replication/leader/writes.ts',
    find: 'if (isOfThisTerm && this.#conditions.failed(reads) === undefined) {', replace: 'if (isOfThisTerm) {'
  },
  {
    name: 'a command is logged in another term than it has read in', rule: 'S3', file: 'store/replication/leader/writes.ts', test: COMMAND_ENTRIES,
    find: 'reads.length === 0 || compareBallots(ballot, this.#term.ballot) === 0', replace: 'compareBallots(ballot, ballot) === 0'
  },
  {
    name: 'a command reads what is committed alone, and is logged by that', rule: 'S10', file: 'store/replication/leader/latest-values.ts',
    test: COMMAND_ENTRIES,
    find: 'const latest = this.#conditions.latest(key)', replace: 'const latest = this.#term.copy.pending(key)'
  },
  {
    name: 'what a command answered is forgotten with the values', rule: 'S9', file: 'store/log/entries.ts', test: COMMAND_ENTRIES,
    find: '(bare.body.outcome?.length ?? 0) > OUTCOME_KEPT_BYTES_MAX', replace: '(bare.body.outcome?.length ?? 0) > 0'
  },
  {
    name: 'the error of a command is answered and not logged', rule: 'S9', file: 'store/commands/runner.ts', test: 'test/unit/store/command-runner.test.ts',
    find: 'if (result === undefined) this.#again(job)', replace: 'if (failed) this.#finish(job, { kind: \'ran\', outcome, seq: 0 })\n      else if (result === undefined) this.#again(job)'
  },
  {
    name: 'a process that missed configurations remains the owner', rule: 'T1', file: 'store/service/tenures.ts', test: LEASES,
    find: 'if (!follows || !isSame) this.#forget()',
    replace: 'if (!isSame) this.#forget()'
  },
  {
    name: 'a tenure ends when the last server closes', rule: 'T1', file: 'store/service/tenures.ts', test: HANDOVER,
    find: 'next === undefined ? division.isForeign : next.id !== self.id',
    replace: 'next?.id !== self.id'
  },
  {
    name: 'the proof of a keeper begins when it is answered', rule: 'T2', file: 'store/service/tenures.ts', test: LEASES,
    find: 'this.#keeper.confirmed(input.asked)',
    replace: 'this.#keeper.confirmed(at)'
  },
  {
    name: 'a keeper gives time beyond its proof', rule: 'T3', file: 'store/service/keeper.ts', test: LEASES,
    find: 'shareOf(leaseMs), this.timeLeft(at, leaseMs))',
    replace: 'shareOf(leaseMs), this.#asked === undefined ? 0 : Infinity)'
  },
  {
    name: 'a keeper gives time to those who have not heard of the latest configuration', rule: 'T3', file: 'store/service/tenures.ts', test: LEASES,
    find: 'epoch < division.epoch ? undefined : division',
    replace: 'division'
  },
  {
    name: 'time for later configurations counts for a tenure that is over', rule: 'T3', file: 'store/service/tenures.ts', test: TENURES,
    find: 'if (epoch <= last) left',
    replace: 'if (epoch > 0) left'
  },
  {
    name: 'a successor does not wait for the time of the last owner', rule: 'T4', file: 'store/service/tenures.ts', test: TENURES,
    find: 'if (at.now >= clearMs) return true',
    replace: 'if (at.now >= 0) return true'
  },
  {
    name: 'a successor forgets the longer lease of a server that has left', rule: 'T4', file: 'store/service/history.ts', test: LEASES,
    find: 'Math.max(before.clearMs, leasesEnd(now, before.division.longestLeaseMs))',
    replace: 'leasesEnd(now, before.division.longestLeaseMs)'
  },
  {
    name: 'one keeper speaks for all', rule: 'T4', file: 'store/service/tenures.ts', test: TENURES,
    find: 'if (end.isOver) continue',
    replace: 'if (end.isOver) return true'
  },
  {
    name: 'only the last owner is waited for, and not those before it', rule: 'T4', file: 'store/service/tenures.ts', test: TENURES,
    find: 'if (owner === undefined || this.#hasEnded(at.now, owner, since)) continue',
    replace: 'if (owner !== undefined && this.#hasEnded(at.now, owner, since)) return true\n      if (owner === undefined) continue'
  },
  {
    name: 'the next owner does not wait for the end of time that it lent', rule: 'T5', file: 'store/service/tenures.ts', test: TENURES,
    find: 'if (at.now < lentMs) {',
    replace: 'if (lentMs === Infinity) {'
  },
  {
    name: 'a tenure hands over before the one before it has ended', rule: 'T6', file: 'store/service/tenures.ts', test: TENURES,
    find: 'if (!tenure.isSettled) return',
    replace: 'if (!tenure.isSettled && tenure.last === undefined) return'
  },
  {
    name: 'clocks are taken to run at the same rate', rule: 'T7', file: 'store/service/lease.ts', test: LEASES,
    find: 'export const DRIFT_PERCENT = 5',
    replace: 'export const DRIFT_PERCENT = 0'
  },
  {
    name: 'the time for which a machine was suspended does not count', rule: 'T7', file: 'store/service/lease.ts', test: LEASES,
    find: 'lease.until - now - Math.max(0, wall - now - lease.offset)',
    replace: 'lease.until - now'
  },
  {
    name: 'a successor does not wait for the state', rule: 'T8', file: 'store/service/tenures.ts', test: HANDOVER,
    find: 'if (left.length === 0) return false',
    replace: 'if (left.length >= 0) return false'
  },
  {
    name: 'a process ends while states are on their way to it', rule: 'T8', file: 'store/service/participant.ts', test: HANDOVER,
    find: 'await this.#until(() => this.#core.isIdle)',
    replace: 'await this.#until(() => this.#core.held.length === 0)'
  },
  {
    name: 'a state that was sent is saved too', rule: 'T9', file: 'store/service/tenures.ts', test: TENURES,
    find: 'if (tenure.sends === 0) {\n      tenure.phase',
    replace: 'if (tenure.sends >= 0) {\n      tenure.phase'
  },
  {
    name: 'a saved state stays in the store when it is taken', rule: 'T9', file: 'store/service/state-store.ts', test: SERVICES,
    find: 'await this.#write(partition, record, { kind: \'owned\', epoch: since }, undefined)',
    replace: ''
  },
  {
    name: 'storage: a checkpoint does not sync the log', rule: 'S8', file: 'store/storage/store-index.ts', test: ENGINE_CRASHES,
    find: ', this.#components.syncLog()])', replace: '])'
  },
  {
    name: 'storage: a segment ends without a sync', rule: 'S8', file: 'store/storage/wal.ts', test: ENGINE_CRASHES,
    find: '[sync || isLast, this.hasUnsynced]', replace: '[sync, this.hasUnsynced]'
  },
  {
    name: 'storage: a synced frame does not cover the frames before it', rule: 'S8', file: 'store/storage/wal.ts', test: ENGINE_CRASHES,
    find: 'if (isSynced && hadUnsynced) await appender.sync()', replace: ''
  },
  {
    name: 'storage: damage before a synced frame is cut off as a torn tail', rule: 'S8', file: 'store/storage/wal.ts', test: ENGINE_FAULTS,
    find: ' || wasSynced(bytes, { salt, ...position })', replace: ''
  },
  {
    name: 'storage: a missing old segment is not noticed', rule: 'S8', file: 'store/storage/engine.ts', test: ENGINE_FAULTS,
    find: '      checkSegments(table, sizes, checkpoint)', replace: ''
  },
  {
    name: 'storage: a truncation does not reach into earlier segments after a restart', rule: 'S8', file: 'store/storage/log-index.ts', test: ENGINE_CRASHES,
    find: 'this.#start(log, segment, from)', replace: ''
  },
  {
    name: 'storage: the collector takes segments with unapplied entries', rule: 'S8', file: 'store/storage/engine.ts', test: ENGINE_CRASHES,
    find: 'state?.copy === copy && seq > state.applied', replace: 'false'
  },
  {
    name: 'storage: the collector does not announce that values are gone', rule: 'S8', file: 'store/storage/collector.ts', test: ENGINE_CRASHES,
    find: 'for (const entry of index.logs.lastEntriesIn(segment)) dropValues(entry)', replace: ''
  },
  {
    name: 'storage: the collector moves an overwritten value', rule: 'S8', file: 'store/storage/collector.ts', test: ENGINE_CRASHES,
    find: ' && pointer.segment === from && pointer.offset === offset', replace: ''
  },
  {
    name: 'storage: the collector does not sync the values that it moves', rule: 'S8', file: 'store/storage/collector.ts', test: ENGINE_CRASHES,
    find: 'start, false), true)', replace: 'start, false), false)'
  },
  {
    name: 'storage: the collector does not wait for a checkpoint', rule: 'S8', file: 'store/storage/collector.ts', test: ENGINE_CRASHES,
    find: 'await index.checkpoint()', replace: ''
  },
  {
    name: 'storage: a segment is deleted under a read', rule: 'S8', file: 'store/storage/engine.ts', test: ENGINE_FAULTS,
    find: 'await this.#values.drain()', replace: ''
  },
  {
    name: 'storage: the migration commits before it copies the logs', rule: 'S8', file: 'store/storage/open.ts', test: MIGRATION,
    find: 'await createLog(parts, options)', replace: 'await explainingWrites(directory, writeIdentity(database, identity)); await createLog(parts, options)'
  },
  {
    name: 'storage: the migration leaves out unapplied entries', rule: 'S8', file: 'store/storage/migration.ts', test: MIGRATION,
    find: 'next: floor + 1, last })', replace: 'next: floor + 1, last: applied })'
  },
  {
    name: 'storage: the migration builds on what an interrupted one has left', rule: 'S8', file: 'store/storage/migration.ts', test: MIGRATION,
    find: '  await discardLog(components)\n', replace: ''
  }
]
