/** Mutants of watch streams. */
import type { Mutant } from './mutant.ts'

export const WATCH_MUTANTS: readonly Mutant[] = [
  {
    name: 'watch: a watch accepts a span that leaves a gap',
    rule: 'watch',
    file: 'store/client/watch/feed.ts',
    find: '|| after !== this.positionOf(partition)',
    replace: '',
    test: 'test/unit/store/client/watch/feed.test.ts'
  },
  {
    name: 'watch: a watch does not notice a lost batch',
    rule: 'watch',
    file: 'store/client/watch/stream.ts',
    find: 'response.number > this.#receivedBatches++',
    replace: '(this.#receivedBatches = response.number + 1) < 0',
    test: 'test/unit/store/client/watch/feed.test.ts'
  },
  {
    name: 'watch: a cursor passes a change that is still queued',
    rule: 'watch',
    file: 'store/client/watch/feed.ts',
    find: 'if (last === undefined) this.#progress.advance(index, upTo)',
    replace: 'if (last !== null) this.#progress.advance(index, upTo)',
    test: 'test/unit/store/client/watch/feed.test.ts'
  },
  {
    name: 'watch: a resumed watch repeats the start of an entry',
    rule: 'watch',
    file: 'store/client/watch/feed.ts',
    find: '> this.#progress.skipOf(span.index)',
    replace: '> 0',
    test: 'test/unit/store/client/watch/feed.test.ts'
  },
  {
    name: 'watch: every new stream gets credit although the queue is full',
    rule: 'watch',
    file: 'store/client/watch/stream.ts',
    find: 'if (mayGrant) this.#credit',
    replace: 'this.#credit',
    test: 'test/unit/store/client/watch/feed.test.ts'
  },
  {
    name: 'watch: all oversized entries are granted at once',
    rule: 'watch',
    file: 'store/client/watch/feed.ts',
    find: 'this.#loanedBytes + loan.bytes > windowBytes',
    replace: 'loan.bytes < 0',
    test: 'test/unit/store/client/watch/feed.test.ts'
  },
  {
    name: 'watch: a leader lookup has a deadline',
    rule: 'watch',
    file: 'store/client/calls/links.ts',
    find: '0, Infinity, found',
    replace: '0, this.components.clock.now() + 2000, found',
    test: 'test/unit/store/client/calls/deadlines.test.ts'
  },
  {
    name: 'watch: a watch never uses a relay',
    rule: 'watch',
    file: 'store/client/calls/links.ts',
    find: 'unreachable.map(',
    replace: 'unreachable.slice(0, 0).map(',
    test: 'test/sim/store/primitives/watches.test.ts'
  },
  {
    name: 'watch: heartbeat timeouts never grow',
    rule: 'watch',
    file: 'store/client/watch/subscriptions.ts',
    find: 'TIMEOUT_DOUBLINGS_MAX = 5',
    replace: 'TIMEOUT_DOUBLINGS_MAX = 0',
    test: 'test/sim/store/primitives/watches.test.ts'
  },
  {
    name: 'watch: a truncated cursor is not checked',
    rule: 'watch',
    file: 'store/client/watch/cursor.ts',
    find: 'checksum(positions).equals(expected)',
    replace: 'expected.length > 0',
    test: 'test/unit/store/client/watch/cursor.test.ts'
  },
  {
    name: 'watch: a chunk is delivered before the feed has caught up with it',
    rule: 'watch',
    file: 'store/client/watch/sync-source.ts',
    find: 'if (hasCaughtUp()) return',
    replace: 'if (change === undefined || hasCaughtUp()) return',
    test: 'test/unit/store/client/watch/sync-source.test.ts'
  },
  {
    name: 'watch: a change within a chunk is dropped',
    rule: 'watch',
    file: 'store/client/watch/sync-source.ts',
    find: 'else if (isBelow(change.key, chunk.to)) chunk.apply(change)',
    replace: '',
    test: 'test/unit/store/client/watch/sync-source.test.ts'
  },
  {
    name: 'watch: a change before a chunk is dropped',
    rule: 'watch',
    file: 'store/client/watch/sync-source.ts',
    find: 'await this.#deliver([change])',
    replace: 'await this.#deliver([])',
    test: 'test/unit/store/client/watch/sync-source.test.ts'
  },
  {
    name: 'watch: a node sends a watch uncommitted entries',
    rule: 'watch',
    file: 'store/server/node/watch/publisher.ts',
    find: 'entryAt, data.commit, data.commit',
    replace: 'entryAt, data.log.last, data.commit',
    test: 'test/unit/store/server/node/watch/publisher.test.ts'
  },
  {
    name: 'watch: a watch skips entries whose values were dropped',
    rule: 'watch',
    file: 'store/server/node/watch/entry-changes.ts',
    find: '? VALUES_DROPPED : undefined',
    replace: '? undefined : undefined',
    test: 'test/unit/store/server/node/watch/publisher.test.ts'
  },
  {
    name: 'watch: a watch skips entries that have left memory',
    rule: 'watch',
    file: 'store/server/node/watch/stream.ts',
    find: 'if (this.#scanned[index]! < commit) this.#behind.add(partition) else if (unreported',
    replace: 'if (unreported',
    test: 'test/unit/store/server/node/watch/publisher.test.ts'
  },
  {
    name: 'watch: a node ignores the credit of a stream',
    rule: 'watch',
    file: 'store/server/node/watch/stream.ts',
    find: 'this.#usedCredit + bytes <= this.#credit',
    replace: 'bytes >= 0',
    test: 'test/unit/store/server/node/watch/publisher.test.ts'
  },
  {
    name: 'watch: small entries starve a large entry that waits for credit',
    rule: 'watch',
    file: 'store/server/node/watch/stream.ts',
    find: 'if (this.#blocked !== undefined && this.#blocked.partition !== partition) return false',
    replace: '',
    test: 'test/unit/store/server/node/watch/publisher.test.ts'
  },
  {
    name: 'watch: a congested stream loses its batch',
    rule: 'watch',
    file: 'store/server/node/watch/stream.ts',
    find: 'this.#scanned[index] = this.#reported[index] = after',
    replace: 'this.#reported[index] = after',
    test: 'test/unit/store/server/node/watch/publisher.test.ts'
  },
  {
    name: 'watch: a quiet watch is not told its position',
    rule: 'watch',
    file: 'store/server/node/watch/stream.ts',
    find: '|| unreported >= this.#options.progressEntries',
    replace: '',
    test: 'test/unit/store/server/node/watch/publisher.test.ts'
  },
  {
    name: 'watch: heartbeats do not audit the leadership',
    rule: 'watch',
    file: 'store/server/node/watch/handler.ts',
    find: 'this.#publisher.audit(open.heartbeatMs * AUDIT_SHARE)',
    replace: '',
    test: 'test/sim/store/primitives/watches.test.ts'
  },
  {
    name: 'watch: the streams of a silent client are kept',
    rule: 'watch',
    file: 'store/server/node/watch/handler.ts',
    find: '> 2 * open.heartbeatMs + EXPIRY_GRACE_MS',
    replace: '> Infinity',
    test: 'test/sim/store/primitives/watches.test.ts'
  },
  {
    name: 'watch: any lease number vouches for a leader',
    rule: 'watch',
    file: 'store/server/partitions/reads/leader-verifier.ts',
    find: "=== 'confirmed'",
    replace: "!== 'pending'",
    test: 'test/unit/store/server/partitions/reads/leader-verifier.test.ts'
  },
  {
    name: 'watch: a read confirms a verification that started after it',
    rule: 'watch',
    file: 'store/server/partitions/reads/leader-verifier.ts',
    find: 'if (next.size > 0) this.#read(partition, next)',
    replace: 'for (const later of next) this.#report(later, [partition], [])',
    test: 'test/unit/store/server/partitions/reads/leader-verifier.test.ts'
  },
  {
    name: 'watch: a subscription joins a round that began before it arrived',
    rule: 'watch',
    file: 'store/server/partitions/reads/shared-verifier.ts',
    find: 'for (const request of requests) if',
    replace: 'for (const request of [...requests, ...this.#waiting]) if',
    test: 'test/unit/store/server/partitions/reads/shared-verifier.test.ts'
  },
  {
    name: 'watch: the lookup of an unavailable partition keeps the others from being looked up',
    rule: 'watch',
    file: 'store/client/watch/leader-search.ts',
    find: '(oldest !== undefined && isInTurn(oldest))',
    replace: 'oldest !== undefined',
    test: 'test/unit/store/client/watch/leader-search.test.ts'
  }
]
