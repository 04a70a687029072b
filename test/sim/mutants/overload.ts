/** Mutants of overload control. */
import type { Mutant } from './mutant.ts'

const SIMULATED = { rule: 'overload', test: 'test/sim/store/liveness/overload.test.ts' }
const CLIENT = { rule: 'overload', test: 'test/unit/store/client/calls/overload.test.ts' }

export const OVERLOAD_MUTANTS: readonly Mutant[] = [
  {
    ...CLIENT,
    name: 'overload: a client resends a request that is queued',
    file: 'store/client/calls/progress-checks.ts',
    find: 'else this.start(now, attempt)',
    replace: "else attempt.progress = 'stalled'"
  },
  {
    ...CLIENT,
    name: 'overload: a client resends while a node works through its backlog',
    file: 'store/client/calls/progress-checks.ts',
    find: 'if (now >= silentAt) return true',
    replace: 'if (now >= attempt.timeoutAt) return true'
  },
  {
    ...CLIENT,
    name: 'overload: one kind of call starves the others in a client',
    file: 'store/client/calls/call-limiter.ts',
    find: ' && this.#mayOvertake(lane)) return this.#dequeue',
    replace: ') return this.#dequeue'
  },
  {
    ...CLIENT,
    name: 'overload: a client keeps its window after missed deadlines',
    file: 'store/client/calls/client-core.ts',
    find: 'if (this.#isAtBusyNode(call)) this.#limiter.congested(call)',
    replace: ''
  },
  {
    ...SIMULATED,
    name: 'overload: a leader without a quorum reports that it is working',
    file: 'store/server/node/handlers/request-control.ts',
    find: 'confirmed.has(partition)',
    replace: 'true'
  },
  {
    ...SIMULATED,
    name: 'overload: a node keeps the requests of a closed connection',
    file: 'store/server/node/handlers/request-control.ts',
    find: '=> remote.connectionId === connectionId',
    replace: '=> remote.connectionId === -1'
  },
  {
    ...SIMULATED,
    name: 'overload: cancelled reads go to the disk',
    file: 'store/server/storage/reads/key-reader.ts',
    find: 'list.isCancelled?.() === true',
    replace: 'false'
  },
  {
    ...SIMULATED,
    name: 'overload: a cancelled write is logged after its wait',
    file: 'store/server/replication/leader/writes.ts',
    find: 'if (this.#state.isCancelled(request))',
    replace: 'if (request.ticket === 0)'
  },
  {
    ...SIMULATED,
    name: 'overload: a relay gives up on a working leader',
    file: 'store/server/node/calls/client-relay.ts',
    find: 'if (forwarded?.to === from) this.#startTimeout',
    replace: "if (forwarded?.to === '') this.#startTimeout"
  },
  {
    ...SIMULATED,
    name: 'overload: queues serve late requests first',
    file: 'membership/base/deadline-queue.ts',
    find: 'lateAt: (now + deadline) / 2',
    replace: 'lateAt: Infinity'
  },
  {
    name: 'slow link: a client takes a receiving node for silent',
    rule: 'overload',
    file: 'store/client/calls/progress-checks.ts',
    find: 'afterPauses(links.movedAt(now, attempt.to)) + this.timeoutMsOf(attempt.call)',
    replace: '-Infinity',
    test: 'test/sim/store/data/large-values.test.ts'
  },
  {
    name: 'slow link: a follower read moves on while its response is arriving',
    rule: 'overload',
    file: 'store/client/calls/progress-checks.ts',
    find: ' && !isServed',
    replace: '',
    test: 'test/sim/store/data/large-values.test.ts'
  },
  {
    name: 'slow link: a leader reports a write that it is replicating as stalled',
    rule: 'overload',
    file: 'store/server/node/handlers/request-control.ts',
    find: '(partition) >= since',
    replace: '(partition) >= since + Infinity',
    test: 'test/sim/store/data/large-values.test.ts'
  },
  {
    name: 'slow link: a leader counts followers that have stopped receiving',
    rule: 'overload',
    file: 'store/server/node/handlers/request-control.ts',
    find: '(partition) >= since',
    replace: '(partition) >= since - Infinity',
    test: 'test/sim/store/data/large-values.test.ts'
  },
  {
    name: 'slow link: a relay gives up while data is moving',
    rule: 'overload',
    file: 'store/server/node/calls/client-relay.ts',
    find: '!forwarded.isStalled && isAlive',
    replace: 'false',
    test: 'test/sim/store/data/large-values.test.ts'
  }
]
