/** Mutants of rule S17: blocks, and the runs in them. */
import type { Mutant } from './mutant.ts'

const RUNS = 'test/unit/store/server/replication/runs.test.ts'
const NODE = 'test/unit/store/server/plane/blocks.test.ts'
const SIM = 'test/sim/store/data/blocks.test.ts'
const STEADY = 'test/sim/store/liveness/steady-leaders.test.ts'
const TICKS = 'test/unit/store/server/partitions/tick-schedule.test.ts'
const CHANNEL = 'test/unit/store/server/peers/channel.test.ts'
const MESSAGES = 'test/unit/store/server/peers/block-messages.test.ts'
const CODEC = 'test/unit/store/server/log/entry-block.test.ts'

export const BLOCK_MUTANTS: readonly Mutant[] = [
  {
    name: 'a run is logged although it does not continue the log',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'if (data?.log.last !== run.first - 1) return false',
    replace: 'if (data === undefined) return false',
    test: RUNS
  },
  {
    name: 'a run is logged after a higher promise',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'if (!this.#follows(run.generation, run.ballot)) return false',
    replace: 'if (state.group?.generation !== run.generation) return false',
    test: RUNS
  },
  {
    name: 'a run of another generation is logged',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'this.#follows(run.generation, run.ballot)',
    replace: 'this.#follows(state.group!.generation, run.ballot)',
    test: RUNS
  },
  {
    name: 'a run is logged after an entry of another ballot',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: '!this.#hasEntry(run.ballot, run.first - 1) ||',
    replace: '',
    test: RUNS
  },
  {
    name: 'a damaged follower takes runs without reporting its damage',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'state.isDamaged || state.mayLackEntries ||',
    replace: 'state.mayLackEntries ||',
    test: RUNS
  },
  {
    name: 'a follower takes runs without clearing the mark of a power loss',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'state.mayLackEntries || state.slot?.completed',
    replace: 'state.slot?.completed',
    test: RUNS
  },
  {
    name: 'a follower takes runs without completing its slot',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: '|| state.slot?.completed === false) return false',
    replace: ') return false',
    test: RUNS
  },
  {
    name: 'a run is no sign of life from the leader',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'this.#callbacks.heardFromLeader() this.mayBeBehind = false',
    replace: 'this.mayBeBehind = false',
    test: RUNS
  },
  {
    name: 'a run commits its own entries at the follower',
    rule: 'S17',
    file: 'store/server/plane/follower-lane.ts',
    find: 'this.commit(now, data, run.commit)',
    replace: 'this.commit(now, data, run.last)',
    test: RUNS
  },
  {
    name: 'an append is acknowledged after a higher promise',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'if (!this.#follows(generation, ballot)) return const unsynced',
    replace: 'const unsynced',
    test: RUNS
  },
  {
    name: 'an unsynced run is acknowledged as synced',
    rule: 'S17',
    file: 'store/server/partitions/host.ts',
    find: "unsynced: this.#components.durability === 'os'",
    replace: 'unsynced: false',
    test: SIM
  },
  {
    name: 'an unsynced append is acknowledged as synced',
    rule: 'S17',
    file: 'store/server/replication/follower.ts',
    find: 'disk.syncedUpTo >= seq ? undefined : true',
    replace: 'undefined',
    test: RUNS
  },
  {
    name: 'a sync does not cover earlier runs',
    rule: 'S17',
    file: 'store/server/replication/state/disk.ts',
    find: 'this.#syncedLog.issueRun(last)',
    replace: '',
    test: RUNS
  },
  {
    name: 'a duplicate is acknowledged while its run is in flight to the disk',
    rule: 'S17',
    file: 'store/server/replication/protocol/effects.ts',
    find: '|| this.#blocks.durable < this.#block',
    replace: '',
    test: RUNS
  },
  {
    name: 'committed runs wait for a tick, however many they are',
    rule: 'S17',
    file: 'store/server/replication/state/disk.ts',
    find: '&& !this.#mayApplyLater()) this.applyCommitted()',
    replace: '&& this.#callbacks.isSending) this.applyCommitted()',
    test: RUNS
  },
  {
    name: 'a leader counts its run before it is durable',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: 'this.#disk.logRun(run.last, block.count)',
    replace: 'this.#disk.logRun(run.last, block.count); run.logged()',
    test: RUNS
  },
  {
    name: 'a leader counts a run of its earlier term',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: 'this.#firstOwnIndex = data.log.last + 1',
    replace:
      "this.#firstOwnIndex = data.log.last + 1; this.logged(Reflect.get(data, 'lane')?.durable ?? 0); Reflect.set(data, 'lane', this)",
    test: RUNS
  },
  {
    name: 'an ack makes a leader send the entries of the next block as an append',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: 'this.#hasNew() && this.#fitsBlock() ? this.#logged : this.#log!.last',
    replace: 'this.#log!.last',
    test: RUNS
  },
  {
    name: 'a run may have any size',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: 'Math.min(batchBytesMax, BLOCK_BYTES)',
    replace: 'batchBytesMax',
    test: RUNS
  },
  {
    name: 'a follower that is being probed is sent runs',
    rule: 'S17',
    file: 'store/server/plane/follower-progress.ts',
    find: "this.next === first && this.flow === 'replicating' &&",
    replace: 'this.next === first && !this.isLagging &&',
    test: RUNS
  },
  {
    name: 'a follower is sent runs beyond its window',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: '&& this.hasWindow(follower)',
    replace: '',
    test: RUNS
  },
  {
    name: 'a block is acknowledged before it is durable',
    rule: 'S17',
    file: 'store/server/plane/block-receiver.ts',
    find: 'persist(block.bytes, block.totals, () => { this.#count.durable++',
    replace: 'persist(block.bytes, block.totals, () => this.#count.durable++); Array.of(0).forEach(() => {',
    test: RUNS
  },
  {
    name: "a run that needs an append keeps its leader's data ID",
    rule: 'S17',
    file: 'store/server/plane/block-receiver.ts',
    find: 'cursor.setDataId(NOT_LOGGED)',
    replace: '',
    test: NODE
  },
  {
    name: "a run is logged under its leader's data ID",
    rule: 'S17',
    file: 'store/server/plane/follower-lane.ts',
    find: 'run.setDataId(data.id)',
    replace: '',
    test: NODE
  },
  {
    name: 'a run that was not logged is acknowledged',
    rule: 'S17',
    file: 'store/server/plane/block-receiver.ts',
    find: 'outcome.declined.push(position)',
    replace: '',
    test: NODE
  },
  {
    name: 'an append overtakes the run before it on the disk',
    rule: 'S17',
    file: 'store/server/plane/block-receiver.ts',
    find: 'if (outcome.logged === 0)',
    replace:
      'for (const { partition, message: append } of outcome.appends.splice(0)) receive(partition, from, append)\nif (outcome.logged === 0)',
    test: NODE
  },
  {
    name: "a follower's replica gets no tick after a run",
    rule: 'S17',
    file: 'store/server/plane/block-receiver.ts',
    find: 'written(partition) outcome.logged++',
    replace: 'outcome.logged++',
    test: NODE
  },
  {
    name: 'a run overtakes a large message of its partition',
    rule: 'S17',
    file: 'store/server/plane/block-sender.ts',
    find: 'if (this.#components.hasLargeInFlight(to, runs[runs.length - 1]!.partition)) return false',
    replace: '',
    test: NODE
  },
  {
    name: 'a run is sent under the incarnation that another leader knows',
    rule: 'S17',
    file: 'store/server/plane/block-sender.ts',
    find: 'if (share.incarnation !== incarnation) return false',
    replace: '',
    test: NODE
  },
  {
    name: 'every peer gets the whole block',
    rule: 'S17',
    file: 'store/server/plane/block-sender.ts',
    find: 'positions.length === runs.length ? whole : writer.select(positions)',
    replace: 'whole',
    test: NODE
  },
  {
    name: 'recovery reads the runs that were not logged',
    rule: 'S17',
    file: 'store/server/storage/wal/frames.ts',
    find: 'if (cursor.dataId !== NOT_LOGGED) while',
    replace: 'while',
    test: CODEC
  },
  {
    name: "a block's checksums are not verified",
    rule: 'S17',
    file: 'store/server/log/received-block.ts',
    find: "if (bodyChecksum(bytes, seq, bodyStart, bodyEnd) !== read32(bytes, bodyStart - 4)) fail('its checksum')",
    replace: '',
    test: CODEC
  },
  {
    name: "a batch overtakes its replica's run in the open block",
    rule: 'S17',
    file: 'store/server/partitions/host.ts',
    find: 'this.#blockSender.close() if (writes',
    replace: 'if (writes',
    test: SIM
  },
  {
    name: 'a block is not synced',
    rule: 'S17',
    file: 'store/server/partitions/disk/node-disk.ts',
    find: "done, this.#components.durability === 'sync')",
    replace: 'done, false)',
    test: SIM
  },
  {
    name: 'a node logs blocks however far its disk is behind',
    rule: 'S17',
    file: 'store/server/partitions/host.ts',
    find: '!this.#disk.isBacklogged && this.space',
    replace: 'this.space',
    test: 'test/sim/store/liveness/slow-disk.test.ts'
  },
  {
    name: 'a node logs blocks however full its disk is',
    rule: 'S17',
    file: 'store/server/partitions/disk/space-manager.ts',
    find: 'if (!this.#monitor.hasRoomFor(bytes)) return false',
    replace: '',
    test: SIM
  },
  {
    name: "a follower's checks of a run outlast an input",
    rule: 'S17',
    file: 'store/server/replication/replica.ts',
    find: 'if (this.#leader === undefined) this.#follower.lane.close()',
    replace: '',
    test: RUNS
  },
  {
    name: "a follower's checks of a run cover other ballots",
    rule: 'S17',
    file: 'store/server/plane/follower-lane.ts',
    find: '&& epoch === this.#epoch && attempt === this.#attempt && store === this.#leader',
    replace: '',
    test: RUNS
  },
  {
    name: "a follower's checks of a run cover other generations",
    rule: 'S17',
    file: 'store/server/plane/follower-lane.ts',
    find: 'run.generation === this.#generation &&',
    replace: '',
    test: RUNS
  },
  {
    name: "a block's ack names the lease at the time when it is sent",
    rule: 'S17',
    file: 'store/server/plane/block-receiver.ts',
    find: 'this.#count.durable++ send(from, ack)',
    replace: 'this.#count.durable++; send(from, { ...ack, lease: ackFor(from).lease })',
    test: RUNS
  },
  {
    name: 'a steady leader overlooks a new lease',
    rule: 'S17',
    file: 'store/server/plane/follower-progress.ts',
    find: '&& lease === this.lease',
    replace: '',
    test: RUNS
  },
  {
    name: 'a steady leader overlooks a new process',
    rule: 'S17',
    file: 'store/server/plane/follower-progress.ts',
    find: 'incarnation === this.incarnation &&',
    replace: '',
    test: RUNS
  },
  {
    name: 'a steady leader counts unsynced runs as synced',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: '!ack.unsynced',
    replace: 'true',
    test: RUNS
  },
  {
    name: 'every report of a run is an input',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: 'return this.last > commit && this.#lane.isOnMajority(commit + 1)',
    replace: 'return true',
    test: RUNS
  },
  {
    name: 'a leader is steady during a handover',
    rule: 'S17',
    file: 'store/server/replication/leader/leader.ts',
    find: "=== 'serving' && handover.ignoresMembers",
    replace: "=== 'serving'",
    test: RUNS
  },
  {
    name: 'a leader is steady while a transfer runs',
    rule: 'S17',
    file: 'store/server/replication/transfer/sender.ts',
    find: "&& this.#delivery === 'none' && this.isParked",
    replace: '',
    test: RUNS
  },
  {
    name: 'a leader is steady although a follower was not sent the run',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: "else this.#latest = 'awaitsAppends'",
    replace: '',
    test: RUNS
  },
  {
    name: 'a leader stays steady after a view change',
    rule: 'S17',
    file: 'store/server/replication/leader/leader.ts',
    find: 'this.lane.unsettle() this.#rejectRetryable',
    replace: 'this.#rejectRetryable',
    test: RUNS
  },
  {
    name: 'a steady leader gets no ticks for a TTL',
    rule: 'S17',
    file: 'store/server/replication/replica.ts',
    find: '&& this.#leader.expiry.quiescent',
    replace: '',
    test: RUNS
  },
  {
    name: "a block's ack counts for any peer",
    rule: 'S17',
    file: 'store/server/plane/block-sender.ts',
    find: 'share?.to !== from',
    replace: 'share === undefined',
    test: NODE
  },
  {
    name: "a block's ack counts for an earlier process",
    rule: 'S17',
    file: 'store/server/plane/block-sender.ts',
    find: 'const share = this.#unacknowledged.get(ack.number - nonce)',
    replace:
      'const share = this.#unacknowledged.get(ack.number % 1000) ?? this.#unacknowledged.get(ack.number - nonce)',
    test: NODE
  },
  {
    name: 'a declined run counts as acknowledged',
    rule: 'S17',
    file: 'store/server/plane/block-sender.ts',
    find: 'this.#stall(run) continue',
    replace: 'this.#stall(run)',
    test: NODE
  },
  {
    name: 'blocks without an ack are remembered forever',
    rule: 'S17',
    file: 'store/server/plane/block-sender.ts',
    find: 'if ((share.age += share.age === 0 ? 1 : ticks) >= ACK_TICKS) this.#unacknowledged.delete(number)',
    replace: 'share.age++',
    test: NODE
  },
  {
    name: 'a leader stays steady although it is closing',
    rule: 'S17',
    file: 'store/server/replication/replica.ts',
    find: 'this.#tick(now) break',
    replace: 'this.#tick(now); return out.take()',
    test: RUNS
  },
  {
    name: 'a leader that logs runs applies them only at a tick',
    rule: 'S17',
    file: 'store/server/replication/leader/leader.ts',
    find: 'if (lane.usesBlocks) this.#disk.applyIfDue()',
    replace: '',
    test: RUNS
  },
  {
    name: 'a lane stays steady although its run has stalled',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: 'stalled(): void { this.#lane.unsettle()',
    replace: 'stalled(): void {',
    test: STEADY
  },
  {
    name: 'a run may have an entry that is no write',
    rule: 'S17',
    file: 'store/server/plane/leader-lane.ts',
    find: '|| before < this.#lastControl',
    replace: '',
    test: RUNS
  },
  {
    name: 'a lost block does not wake its leaders',
    rule: 'S17',
    file: 'store/server/partitions/host.ts',
    find: 'this.#blockSender.tick(ticks)',
    replace: '',
    test: STEADY
  },
  {
    name: 'a lost block waits for a ticker at rest',
    rule: 'S17',
    file: 'store/server/partitions/host.ts',
    find: 'this.#ticks.hasActive || this.#blockSender.needsTick',
    replace: 'this.#ticks.hasActive',
    test: STEADY
  },
  {
    name: 'every commit makes its leader need ticks',
    rule: 'S17',
    file: 'store/server/partitions/host.ts',
    find: "&& kind !== 'advance') ||",
    replace: ') ||',
    test: STEADY
  },
  {
    name: 'writes postpone the timeouts of a replica',
    rule: 'S17',
    file: 'store/server/partitions/tick-schedule.ts',
    find: 'if (this.#left[partition] === 0) this.touch(partition) else',
    replace: '',
    test: TICKS
  },
  {
    name: 'a block overtakes queued messages',
    rule: 'S17',
    file: 'store/server/peers/channel.ts',
    find: 'this.#outbox.flushTo(address)',
    replace: '',
    test: CHANNEL
  },
  {
    name: 'a block is accepted from a store that was rolled back',
    rule: 'S17',
    file: 'store/server/peers/channel.ts',
    find: 'if (!this.#isTrusted(from, received)) return',
    replace: '',
    test: CHANNEL
  },
  {
    name: 'a block is accepted from another cluster',
    rule: 'S17',
    file: 'store/server/peers/block-messages.ts',
    find: '[clusterId, from, to]',
    replace: '[from, to]',
    test: CHANNEL
  },
  {
    name: 'a block is accepted by another store at the same address',
    rule: 'S17',
    file: 'store/server/peers/block-messages.ts',
    find: '[clusterId, from, to]',
    replace: '[clusterId, from]',
    test: CHANNEL
  },
  {
    name: 'declined runs may come in any order',
    rule: 'S17',
    file: 'store/server/peers/block-messages.ts',
    find: "if (position <= (declined.at(-1) ?? -1)) fail('the order of its declined runs')",
    replace: '',
    test: MESSAGES
  }
]
