/** Mutants of snapshots. The rules are in store/docs/internals/transactions.md, and S39 in storage.md beside it. */
import type { Mutant } from './mutant.ts'

const SIMULATED = 'test/sim/store/data/snapshots.test.ts'
const PINS = 'test/unit/store/server/storage/reads/pin.test.ts'
const UNDO = 'test/unit/store/server/storage/reads/undo-log.test.ts'
const GUARDED = 'test/unit/store/server/storage/leveldb/snapshot-guard.test.ts'
const GUARD = 'store/server/storage/leveldb/snapshot-guard.ts'
const UNDO_LOG = 'store/server/storage/reads/undo-log.ts'
const UNDO_LAYER = 'store/server/storage/reads/undo-layer.ts'
const BARRIERS = 'store/server/partitions/reads/barriers.ts'
const SERVER = 'store/server/partitions/reads/snapshot-server.ts'
const PINNED = 'store/server/partitions/reads/pinned-partitions.ts'
const SHARED = 'store/client/snapshot/shared-snapshot.ts'

const mutant = (rule: string, name: string, file: string, find: string, replace: string, test = SIMULATED): Mutant => ({
  name: `cluster snapshot: ${name}`,
  rule,
  file,
  find,
  replace,
  test
})

export const SNAPSHOT_MUTANTS: readonly Mutant[] = [
  mutant(
    'B1',
    'writes are acknowledged between two pins',
    'store/server/replication/leader/leader.ts',
    '!this.barrier.stopsCommits &&',
    ''
  ),
  mutant(
    'B2',
    'an expired barrier still counts',
    BARRIERS,
    '() => this.cancel(id)',
    '() => this.resumeCommits(partitions)'
  ),
  mutant('B2', 'a barrier never expires', BARRIERS, '() => this.cancel(id)', '() => {}'),
  mutant('B2', 'barriers have no budget', BARRIERS, 'this.#budgetMs < -DEBT_MS_MAX ||', ''),
  mutant('B2', 'a stall counts as a barrier', BARRIERS, 'Math.min(now, this.#raisedUntil)', 'now'),
  mutant(
    'B2',
    'a deposed leader is not noticed',
    SERVER,
    'this.#confirm(stopped, partitions =>',
    ';((then: (all: number[]) => void) => then(stopped.map(({ partition }) => partition)))(partitions =>'
  ),
  mutant('B3', 'a pin lacks unapplied entries', PINNED, 'data.applied < data.commit', 'false'),
  mutant(
    'B3',
    'a pin lacks the memtable',
    'store/server/storage/reads/pin.ts',
    'index.bufferedChanges()',
    'index.bufferedChanges().slice(0, 0)',
    PINS
  ),
  mutant(
    'B3',
    'a pin reads the current database after its replica has moved',
    'store/server/storage/reads/pins.ts',
    'replicas, view)',
    'replicas, recordsOf(this.#components.database))'
  ),
  mutant(
    'B3',
    'the undo log misses new keys',
    UNDO_LOG,
    'newest?.remember(name',
    'if (records[index] !== undefined) newest?.remember(name',
    PINS
  ),
  mutant(
    'B3',
    'a spill overwrites earlier states',
    UNDO_LAYER,
    'this.#store(await this.#notStored(states))',
    'this.#store(states)',
    UNDO
  ),
  mutant('B3', 'a closed layer is dropped under earlier pins', UNDO_LOG, 'previous?.absorb(layer)', '', UNDO),
  mutant(
    'B3',
    'the undo log never spills',
    UNDO_LOG,
    'while (this.memoryBytes > this.#memoryBytesMax)',
    'while (false)',
    UNDO
  ),
  mutant('S39', 'LevelDB takes explicit snapshots', GUARD, 'refuseSnapshots(database, hooks)', '', GUARDED),
  mutant('S39', 'an iterator keeps its snapshot', GUARD, 'releaseSnapshotsOfIterators(hooks)', '', GUARDED),
  mutant(
    'S39',
    'writes overtake a lookup',
    GUARD,
    'gate.lookUp(() => lookUp.call(hooks, kept, options))',
    'lookUp.call(hooks, kept, options)',
    GUARDED
  ),
  mutant(
    'B3',
    'the collector deletes a pinned segment',
    'store/server/storage/engine.ts',
    'if (this.pins.keeps(segment, bytes)) return',
    ''
  ),
  mutant(
    'B3',
    'a pin never expires',
    SERVER,
    'if (leftMs > 0) timer.fireBy',
    'if (leftMs <= 0) return; else if (leftMs > 0) timer.fireBy'
  ),
  mutant(
    'B3',
    'a pin expires while it is renewed',
    SERVER,
    'if (pin !== undefined) pin.usedAt = this.#components.clock.now()',
    ''
  ),
  mutant('B3', 'pins are unlimited', SERVER, 'return this.#pins.size >= SNAPSHOT_LIMITS.pinsMax ||', 'return'),
  mutant('B4', 'a decided transaction is left unfinished', PINNED, 'names.has(nameOf(part))', 'false'),
  mutant('B4', 'a transaction counts if its home decides later', PINNED, 'names.has(nameOf(part))', 'true'),
  mutant(
    'B4',
    'an uncommitted decision counts',
    'store/server/replication/leader/transactions/decisions.ts',
    '|| seq > this.#context.term.data.commit',
    ''
  ),
  mutant('B6', "a backup's positions are not synced", SERVER, 'durable && stopped.some', 'false && stopped.some'),
  mutant(
    'B6',
    'a position ignores the transactions that count',
    'store/client/snapshot/backup-snapshot.ts',
    '[run, ...seqs.sort((a, b) => a - b)]',
    '[run]'
  ),
  mutant('B9', 'a snapshot of a tag ignores locks', SERVER, 'homesOf(current, step.tag).length > 0', 'false'),
  mutant('B9', "the client's later writes do not wait", SHARED, 'runner.writes.add(this.#barrier)', ''),
  mutant('B9', 'a call shares a snapshot that has started', SHARED, '!this.#isStarted &&', '')
]
