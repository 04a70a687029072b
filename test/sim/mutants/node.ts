/** Mutants of the node, its request handlers and HTTP. */
import type { Mutant } from './mutant.ts'

export const NODE_MUTANTS: readonly Mutant[] = [
  {
    name: 'a cluster change is applied again from a stale tag',
    rule: 'C1',
    file: 'store/protocol/cluster/cluster-change.ts',
    find: 'proposal?.revision !== revision',
    replace: 'proposal === undefined',
    test: 'test/sim/store/operations/configure.test.ts'
  },
  {
    name: 'the short form of a put loses its condition',
    rule: 'S10',
    file: 'store/protocol/level-6-requests.ts',
    find: 'put.ifVersion ?? ',
    replace: '',
    test: 'test/unit/store/protocol/level-6-requests.test.ts'
  },
  {
    name: 'a bundle may have steps that the schema refuses',
    rule: 'S10',
    file: 'store/protocol/packed-requests.ts',
    find: 'this.invalidSteps === 0 ?',
    replace: 'this.invalidSteps >= 0 ?',
    test: 'test/unit/store/protocol/packed-requests.test.ts'
  },
  {
    name: 'a bundle of small reads waits behind a load',
    rule: 'overload',
    file: 'store/protocol/bundles.ts',
    find: 'isBusy ? BYPASS_STREAM : ORDERED_STREAM',
    replace: 'ORDERED_STREAM as number',
    test: 'test/unit/store/protocol/bundles.test.ts'
  },
  {
    name: "a forced recovery ignores the partition's latest era",
    rule: 'S12',
    file: 'store/protocol/cluster/force-order.ts',
    find: 'Math.max(before, order.era)',
    replace: 'before',
    test: 'test/unit/store/server/admin/force.test.ts'
  },
  {
    name: 'a node counts as drained while it still has replicas',
    rule: 'S5',
    file: 'store/server/admin/drain.ts',
    find: 'leading + members + copies + slots === 0 && this.#components.isStorageEmpty()',
    replace: 'leading + slots === 0',
    test: 'test/sim/store/operations/drain.test.ts'
  },
  {
    name: 'a node counts as drained before it has deleted its replicas',
    rule: 'S6',
    file: 'store/server/admin/drain.ts',
    find: ' && this.#components.isStorageEmpty()',
    replace: '',
    test: 'test/sim/store/data/deletions.test.ts'
  },
  {
    name: 'a drain starts although too few other nodes can take the data',
    rule: 'S5',
    file: 'store/server/admin/drain.ts',
    find: "if (blocked !== undefined) throw new StoreError('STORE_TOO_FEW_STORES', `this",
    replace: "if (blocked === '') throw new StoreError('STORE_TOO_FEW_STORES', `this",
    test: 'test/sim/store/operations/drain.test.ts'
  },
  {
    name: 'a node leaves although a group that awaits its handover needs it',
    rule: 'S5',
    file: 'store/server/admin/leave-check.ts',
    find: 'return needed.length === 0',
    replace: 'return true',
    test: 'test/sim/store/operations/leave-check.test.ts'
  },
  {
    name: 'two nodes leave with their replicas at the same time',
    rule: 'C3',
    file: 'store/server/admin/leave-check.ts',
    find: "return hasClaim ? 'leave' : 'next'",
    replace: "return 'leave'",
    test: 'test/sim/store/operations/operators.test.ts'
  },
  {
    name: 'a handover counts on a node that has begun to leave',
    rule: 'C3',
    file: 'store/server/replication/transfer/next-group.ts',
    find: ' && leaving?.has(store) !== true',
    replace: '',
    test: 'test/sim/store/operations/leave-check.test.ts'
  },
  {
    name: 'a node leaves while the cancellation of its drain is pending',
    rule: 'C3',
    file: 'store/server/admin/leave-preparation.ts',
    find: 'if (!weight.isSettled) return false',
    replace: '',
    test: 'test/sim/store/operations/leave-check.test.ts'
  },
  {
    name: 'the last voter leaves its agents behind',
    rule: 'C3',
    file: 'store/server/admin/voter-check.ts',
    find: "if (!leavers.has(this.#self)) return 'waiting'",
    replace: '',
    test: 'test/sim/store/operations/leave-check.test.ts'
  },
  {
    name: 'the members dissolve a cluster although a node is only down',
    rule: 'C3',
    file: 'store/health/remaining-nodes.ts',
    find: 'departedEpoch !== 0 && weight > 0',
    replace: 'departedEpoch < 0 && weight > 0',
    test: 'test/sim/store/operations/leave-check.test.ts'
  },
  {
    name: 'leave on stop: a node leaves without a drain',
    rule: 'C3',
    file: 'store/server/admin/leave-on-stop.ts',
    find: "leaving.leave('drained', { signal })",
    replace: "leaving.leave('now', { signal })",
    test: 'test/sim/store/operations/leave-on-stop.test.ts'
  },
  {
    name: 'leave on stop: a node gives up although its transfers advance',
    rule: 'C3',
    file: 'store/server/admin/stop-check.ts',
    find: 'if (isMoving) this.progressed(now)',
    replace: 'if (isMoving) this.#waitedAt = -Infinity',
    test: 'test/sim/store/operations/leave-on-stop.test.ts'
  },
  {
    name: 'leave on stop: nodes do not notice that all of them are stopping',
    rule: 'C3',
    file: 'store/server/admin/stop-check.ts',
    find: 'others.every(store => stopping.has(store) || view.closing.has(store))',
    replace: 'others.length < 0',
    test: 'test/sim/store/operations/leave-on-stop.test.ts'
  },
  {
    name: 'leave on stop: a node that gave up says that it has left',
    rule: 'health',
    file: 'store/server/node/node.ts',
    find: "this.#running?.leaving.status?.state === 'left'",
    replace: 'this.#running?.leaving.status !== undefined',
    test: 'test/sim/store/operations/left-reports.test.ts'
  },
  {
    name: 'leave on stop: a closed node says that it has left',
    rule: 'health',
    file: 'store/server/node/running-node.ts',
    find: 'owner.hasStopped() || this.placement.view === undefined',
    replace: 'this.placement.view === undefined',
    test: 'test/sim/store/operations/left-reports.test.ts'
  },
  {
    name: 'leave on stop: a node that died in mid-drain is logged as drained',
    rule: 'health',
    file: 'store/cli/cluster/node-log.ts',
    find: 'if (wasHolder && replicas.get(partition)?.isMember !== true) return false',
    replace: '',
    test: 'test/sim/store/operations/left-reports.test.ts'
  },
  {
    name: 'leave on stop: a node that died in mid-drain is not missing',
    rule: 'health',
    file: 'store/server/admin/former-members.ts',
    find: 'if (released.has(storeId)) continue',
    replace: 'if (metadata.weight === 0) continue',
    test: 'test/sim/store/operations/left-reports.test.ts'
  },
  {
    name: 'health: waitFor counts members that are out of reach as down',
    rule: 'health',
    file: 'store/client/wait.ts',
    find: ': withWitness(found, witness)',
    replace: ': found',
    test: 'test/sim/store/failures/tunnel.test.ts'
  },
  {
    name: 'health: lost replicas count as rebuilt',
    rule: 'health',
    file: 'store/health/partition-states.ts',
    find: 'present(group.members) < present(slots)',
    replace: 'false',
    test: 'test/sim/store/operations/health.test.ts'
  },
  {
    name: 'health: a report counts for the member at its address, whatever its store ID',
    rule: 'health',
    file: 'store/health/member-states.ts',
    find: ' || report.status.storeId !== store',
    replace: '',
    test: 'test/unit/store/health/cluster-health.test.ts'
  },
  {
    name: 'health: fault tolerance ignores the voters',
    rule: 'health',
    file: 'store/health/fault-tolerance.ts',
    find: '[voters, ...partitions, ...current]',
    replace: '[...partitions, ...current]',
    test: 'test/unit/store/health/fault-tolerance.test.ts'
  },
  {
    name: 'health: fault tolerance ignores the groups that have not moved yet',
    rule: 'health',
    file: 'store/health/fault-tolerance.ts',
    find: '[voters, ...partitions, ...current]',
    replace: '[voters, ...partitions]',
    test: 'test/unit/store/health/cluster-health.test.ts'
  },
  {
    name: 'health: a node warns about the layout while a machine restarts',
    rule: 'health',
    file: 'store/server/admin/layout-notice.ts',
    find: 'if (this.#hasMissing()) {',
    replace: 'if (false) {',
    test: 'test/sim/store/failures/fault-tolerance.test.ts'
  },
  {
    name: 'health: a replacement node is ready while partitions still lack replicas',
    rule: 'health',
    file: 'store/http/reports/health.ts',
    find: 'if (lacking > 0) {',
    replace: 'if (false) {',
    test: 'test/unit/store/health/cluster-health.test.ts'
  },
  {
    name: 'damage found during a graceful shutdown is not recorded',
    rule: 'S2',
    file: 'store/server/node/node.ts',
    find: 'this.#isHandingOver = true',
    replace: 'this.#isHandingOver = false',
    test: 'test/sim/store/failures/disks.test.ts'
  },
  {
    name: 'a node serves requests for another cluster',
    rule: 'S13',
    file: 'store/server/node/handlers/client-handler.ts',
    find: 'cluster === this.#responder.cluster ? undefined',
    replace: 'cluster >= 0 ? undefined',
    test: 'test/unit/store/server/node/handlers/client-handler.test.ts'
  },
  {
    name: 'a write in a bundle gets a new operation id each time it is sent',
    rule: 'S9',
    file: 'store/protocol/packed-requests.ts',
    find: 'this.#id(message.id)\n        this.#steps(message.operations)',
    replace: 'this.#id({ ...message.id, number: 2 ** 40 + message.request })\n        this.#steps(message.operations)',
    test: 'test/sim/store/data/batches.test.ts'
  },
  {
    name: 'a write in the outbox is sent although the client counts it as never sent',
    rule: 'S9',
    file: 'store/client/calls/runner.ts',
    find: 'this.#outbox.discard(event.address)',
    replace: '',
    test: 'test/unit/store/client/calls/outbox.test.ts'
  },
  {
    name: 'a stalled partition holds back the other responses of a load',
    rule: 'S9',
    file: 'store/server/node/handlers/request-control.ts',
    find: 'responder.bundles.releaseLoads(remote.connectionId)',
    replace: 'void responder',
    test: 'test/sim/store/data/loads.test.ts'
  },
  {
    name: 'a load is sent although its deadline comes before the first check',
    rule: 'S9',
    file: 'store/client/calls/attempts.ts',
    find: 'hasTime ? payload.load : undefined',
    replace: 'payload.load',
    test: 'test/sim/store/data/loads.test.ts'
  },
  {
    name: 'a later write can overtake a load',
    rule: 'S9',
    file: 'store/client/calls/attempts.ts',
    find: 'isOrdered ? ORDERED_STREAM : request',
    replace: 'load === undefined ? request : ORDERED_STREAM',
    test: 'test/unit/store/client/writes/loads.test.ts'
  },
  {
    name: 'a large write can overtake a load',
    rule: 'S9',
    file: 'store/client/calls/write-order.ts',
    find: 'call.isSmall && this.#callbacks.isUnderway(earlier.call)',
    replace: 'this.#callbacks.isUnderway(earlier.call)',
    test: 'test/unit/store/client/writes/loads.test.ts'
  },
  {
    name: 'a large command can overtake a load',
    rule: 'S9',
    file: 'store/client/calls/write-order.ts',
    find: '(item === turn ? [] : item)',
    replace: '(item ? [] : item)',
    test: 'test/unit/store/client/writes/loads.test.ts'
  },
  {
    name: 'a relayed request can be relayed again',
    rule: 'S9',
    file: 'store/server/node/calls/client-relay.ts',
    find: 'const { relay, ...rest } = request',
    replace: 'const { relay } = request, rest = request',
    test: 'test/unit/store/server/node/calls/client-relay.test.ts'
  },
  {
    name: 'a relayed write that may have arrived fails with a definite error',
    rule: 'S9',
    file: 'store/server/node/calls/client-relay.ts',
    find: "const mayTakeEffect = 'id' in request && request.id.base >= 0",
    replace: 'const mayTakeEffect = false',
    test: 'test/unit/store/server/node/calls/client-relay.test.ts'
  },
  {
    name: 'the relay accepts a response from any node',
    rule: 'S9',
    file: 'store/server/node/calls/client-relay.ts',
    find: 'if (forwarded === undefined || forwarded.to !== from) return',
    replace: 'if (forwarded === undefined) return',
    test: 'test/unit/store/server/node/calls/client-relay.test.ts'
  },
  {
    name: 'a retried read reserves no room for its response',
    rule: 'overload',
    file: 'store/server/node/handlers/data-handler.ts',
    find: 'responder.budget.reserve(remote, expects)',
    replace: 'responder.budget.reserve(remote, 1)',
    test: 'test/sim/store/data/large-reads.test.ts'
  },
  {
    name: 'a retried read of a snapshot reserves no room for its response',
    rule: 'overload',
    file: 'store/server/node/handlers/snapshot-handler.ts',
    find: 'responder.budget.reserve(remote, expects)',
    replace: 'responder.budget.reserve(remote, 1)',
    test: 'test/sim/store/data/large-reads.test.ts'
  },
  {
    name: 'one slow client takes all the room for large responses',
    rule: 'overload',
    file: 'store/server/node/calls/response-budget.ts',
    find: 'isLarge && own > this.#nodeBytesMax * CONNECTION_SHARE',
    replace: 'own < 0 * CONNECTION_SHARE',
    test: 'test/sim/store/data/large-reads.test.ts'
  },
  {
    name: 'a cancelled read keeps the room for its response',
    rule: 'overload',
    file: 'store/server/node/handlers/data-handler.ts',
    find: 'this.#responder.budget.release(reservation)',
    replace: 'void reservation',
    test: 'test/unit/store/server/node/handlers/client-handler.test.ts'
  },
  {
    name: 'a copy of a directory is admitted with an incarnation that the cluster has seen',
    rule: 'R3',
    file: 'store/protocol/agreed-state.ts',
    find: 'known === undefined || incarnation > known',
    replace: 'known === undefined || incarnation >= known',
    test: 'test/unit/store/server/node/incarnation.test.ts'
  },
  {
    name: 'a write of any size is accepted',
    rule: 'wire',
    file: 'store/server/node/handlers/request-checks.ts',
    find: 'stepsBytes(steps) > WIRE_LIMITS.writeBytesMax',
    replace: 'false',
    test: 'test/unit/store/server/node/handlers/client-handler.test.ts'
  }
]
