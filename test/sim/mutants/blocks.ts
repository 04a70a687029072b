/** Mutants of rule S17: blocks, and the runs in them. */
import type { Mutant } from './mutant.ts'

const RUNS = 'test/unit/store/replication/runs.test.ts'
const NODE = 'test/unit/store/partitions/blocks.test.ts'
const SIM = 'test/sim/store/blocks.test.ts'
const CODEC = 'test/unit/store/log/entry-block.test.ts'

export const BLOCK_MUTANTS: readonly Mutant[] = [
  {
    name: 'a run is logged although it does not continue the log',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'data?.log.last !== run.first - 1 ||',
    replace: 'data === undefined ||',
    test: RUNS
  },
  {
    name: 'a run is logged after a higher promise',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: '|| !this.#follows(run.generation, run.ballot)) return false',
    replace: '|| state.group?.generation !== run.generation) return false',
    test: RUNS
  },
  {
    name: 'a run of another generation is logged',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'this.#follows(run.generation, run.ballot)',
    replace: 'this.#follows(state.group!.generation, run.ballot)',
    test: RUNS
  },
  {
    name: 'a run is logged after an entry of another ballot',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: '!this.#hasEntry(run.ballot, run.first - 1) ||',
    replace: '',
    test: RUNS
  },
  {
    name: 'a damaged follower takes runs without reporting its damage',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'state.isDamaged || state.mayLackEntries ||',
    replace: 'state.mayLackEntries ||',
    test: RUNS
  },
  {
    name: 'a follower takes runs without clearing the mark of a power loss',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'state.mayLackEntries || state.slot?.completed',
    replace: 'state.slot?.completed',
    test: RUNS
  },
  {
    name: 'a follower takes runs without completing its slot',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: '|| state.slot?.completed === false) return false',
    replace: ') return false',
    test: RUNS
  },
  {
    name: 'a run is no sign of life from the leader',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'this.#host.heardFromLeader() this.mayBeBehind = false',
    replace: 'this.mayBeBehind = false',
    test: RUNS
  },
  {
    name: 'a run commits its own entries at the follower',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'this.#advance(now, data, run.commit)',
    replace: 'this.#advance(now, data, run.last)',
    test: RUNS
  },
  {
    name: 'a run is acknowledged after a higher promise',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'if (!this.#follows(generation, ballot)) return undefined',
    replace: '',
    test: RUNS
  },
  {
    name: 'an unsynced run is acknowledged as synced',
    rule: 'S17',
    file: 'store/replication/follower.ts',
    find: 'this.#disk.syncedUpTo >= last ? undefined : true',
    replace: 'undefined',
    test: RUNS
  },
  {
    name: 'a sync does not cover earlier runs',
    rule: 'S17',
    file: 'store/replication/state/disk.ts',
    find: 'this.#syncedLog.issueRun(last)',
    replace: '',
    test: RUNS
  },
  {
    name: 'a duplicate is acknowledged while its run is in flight to the disk',
    rule: 'S17',
    file: 'store/replication/protocol/effects.ts',
    find: '|| this.#runs > 0',
    replace: '',
    test: RUNS
  },
  {
    name: 'committed runs wait for a tick, however many they are',
    rule: 'S17',
    file: 'store/replication/state/disk.ts',
    find: '&& !this.#mayApplyLater) this.applyCommitted()',
    replace: '&& this.#host.isSending) this.applyCommitted()',
    test: RUNS
  },
  {
    name: 'a leader counts its run before it is durable',
    rule: 'S17',
    file: 'store/replication/leader/leader.ts',
    find: 'this.#disk.beginRun(last)',
    replace: 'this.#disk.beginRun(last); this.members.ownDurable(last)',
    test: RUNS
  },
  {
    name: 'a leader counts a run of its earlier term',
    rule: 'S17',
    file: 'store/replication/leader/leader.ts',
    find: 'if (generation !== this.group.generation || compareBallots(ballot, this.ballot) !== 0) return',
    replace: '',
    test: RUNS
  },
  {
    name: 'entries that are already committed are put into a block',
    rule: 'S17',
    file: 'store/replication/leader/leader.ts',
    find: 'if (this.data.commit > before) return false',
    replace: '',
    test: RUNS
  },
  {
    name: 'a run may have any size',
    rule: 'S17',
    file: 'store/replication/leader/leader.ts',
    find: 'Math.min(batchBytesMax, BLOCK_BYTES)',
    replace: 'batchBytesMax',
    test: RUNS
  },
  {
    name: 'a follower that is being probed is sent runs',
    rule: 'S17',
    file: 'store/replication/leader/followers.ts',
    find: 'follower.next !== first || follower.probing ||',
    replace: 'follower.next !== first ||',
    test: RUNS
  },
  {
    name: 'a follower is sent runs beyond its window',
    rule: 'S17',
    file: 'store/replication/leader/followers.ts',
    find: '|| !this.#hasWindow(follower) || !block.sendRun(',
    replace: '|| !block.sendRun(',
    test: RUNS
  },
  {
    name: 'a block is acknowledged before it is durable',
    rule: 'S17',
    file: 'store/partitions/block-receiver.ts',
    find: 'persist(block.bytes, () => this.#acknowledge(from, cursor))',
    replace: '{ persist(block.bytes, () => {}); this.#acknowledge(from, cursor) }',
    test: RUNS
  },
  {
    name: "a run that needs an append keeps its leader's data ID",
    rule: 'S17',
    file: 'store/partitions/block-receiver.ts',
    find: 'cursor.setDataId(NOT_LOGGED)',
    replace: '',
    test: NODE
  },
  {
    name: "a run is logged under its leader's data ID",
    rule: 'S17',
    file: 'store/partitions/block-receiver.ts',
    find: 'cursor.setDataId(replica.data!.id)',
    replace: '',
    test: NODE
  },
  {
    name: 'a run that was not logged is acknowledged',
    rule: 'S17',
    file: 'store/partitions/block-receiver.ts',
    find: 'dataId === NOT_LOGGED ? undefined : replicaOf(partition)',
    replace: 'replicaOf(partition)',
    test: NODE
  },
  {
    name: 'an append overtakes the run before it on the disk',
    rule: 'S17',
    file: 'store/partitions/block-receiver.ts',
    find: 'if (logged > 0) persist(',
    replace:
      'for (const { partition, message: append } of appends.splice(0)) receive(partition, from, append)\nif (logged > 0) persist(',
    test: NODE
  },
  {
    name: "a follower's replica gets no tick after a run",
    rule: 'S17',
    file: 'store/partitions/block-receiver.ts',
    find: 'ticks.wake(partition)',
    replace: '',
    test: NODE
  },
  {
    name: 'a run overtakes a large message of its partition',
    rule: 'S17',
    file: 'store/partitions/block-sender.ts',
    find: 'if (this.#components.peers.hasLargeInFlight(to, this.#partition)) return false',
    replace: '',
    test: NODE
  },
  {
    name: 'a run is sent under the incarnation that another leader knows',
    rule: 'S17',
    file: 'store/partitions/block-sender.ts',
    find: 'if (share.incarnation !== incarnation) return false',
    replace: '',
    test: NODE
  },
  {
    name: 'every peer gets the whole block',
    rule: 'S17',
    file: 'store/partitions/block-sender.ts',
    find: 'runs.length === writer.runs ? block : writer.select(runs)',
    replace: 'block',
    test: NODE
  },
  {
    name: 'recovery reads the runs that were not logged',
    rule: 'S17',
    file: 'store/storage/frames.ts',
    find: 'if (cursor.dataId !== NOT_LOGGED) while',
    replace: 'while',
    test: CODEC
  },
  {
    name: "a block's checksums are not verified",
    rule: 'S17',
    file: 'store/log/received-block.ts',
    find: "if (bodyChecksum(encoded, seq) !== read32(bytes, bodyStart - 4)) fail('its checksum')",
    replace: '',
    test: CODEC
  },
  {
    name: "a batch overtakes its replica's run in the open block",
    rule: 'S17',
    file: 'store/partitions/host.ts',
    find: 'this.#blockSender.close() if (effect.writes',
    replace: 'if (effect.writes',
    test: SIM
  },
  {
    name: 'a block is not synced',
    rule: 'S17',
    file: 'store/partitions/host.ts',
    find: "done, components.durability === 'sync')",
    replace: 'done, false)',
    test: SIM
  },
  {
    name: 'blocks are sent at level 1',
    rule: 'S17',
    file: 'store/partitions/host.ts',
    find: 'this.#level >= BLOCK_LEVEL ? this.#blockSender : undefined',
    replace: 'this.#blockSender',
    test: SIM
  },
  {
    name: 'a node logs a block before it has recorded level 2',
    rule: 'S17',
    file: 'store/partitions/host.ts',
    find: 'bytes => this.#level >= BLOCK_LEVEL &&',
    replace: 'bytes =>',
    test: SIM
  },
  {
    name: 'a node logs blocks however far its disk is behind',
    rule: 'S17',
    file: 'store/partitions/host.ts',
    find: '&& !this.#isBacklogged && this.space',
    replace: '&& this.space',
    test: 'test/sim/store/slow-disk.test.ts'
  },
  {
    name: 'a node logs blocks however full its disk is',
    rule: 'S17',
    file: 'store/partitions/space-manager.ts',
    find: 'if (!this.#monitor.hasRoomFor(bytes)) return false',
    replace: '',
    test: SIM
  }
]
