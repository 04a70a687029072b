/** Mutants of backup and restore (store/docs/internals/transactions.md). */
import type { Mutant } from './mutant.ts'

const CHECK = 'test/unit/store/backup/check.test.ts'
const PARTITION = 'test/unit/store/backup/partition-backup.test.ts'
const RESTORE = 'test/unit/store/backup/restore.test.ts'
const CONTROLS = 'test/sim/store/data/restore-controls.test.ts'
const LIVENESS = 'test/sim/store/liveness/restore.test.ts'
const SIMULATED = 'test/sim/store/data/restore.test.ts'

export const BACKUP_MUTANTS: readonly Mutant[] = [
  {
    name: 'a backup accepts an intact data file from another backup',
    rule: 'B5',
    file: 'store/backup/data-file.ts',
    find: "if (isLast && hash.digest('hex') !== file.sha256)",
    replace: 'if (false)',
    test: CHECK
  },
  {
    name: 'a backup accepts an edited manifest',
    rule: 'B5',
    file: 'store/backup/manifest.ts',
    find: 'if (checksum !== checksumOf(fields))',
    replace: 'if (false)',
    test: CHECK
  },
  {
    name: 'a backup believes the manifest of another backup',
    rule: 'B5',
    file: 'store/backup/manifest.ts',
    find: 'filesIn(original).join() !== filesIn(copy).join()',
    replace: 'false',
    test: 'test/unit/store/backup/manifest.test.ts'
  },
  {
    name: 'a restore writes before it has verified the backup',
    rule: 'B5',
    file: 'store/backup/restore.ts',
    find: 'await this.#verify(undefined, keyBytesMax)',
    replace: '{ damagedFiles: [], missingPartitions: [] }',
    test: RESTORE
  },
  {
    name: 'a whole restore resumes a restore that skipped partitions',
    rule: 'B5',
    file: 'store/backup/restore.ts',
    find: 'const id = this.#idWithout(damage)',
    replace: 'const id = this.#id',
    test: 'test/unit/store/backup/damaged.test.ts'
  },
  {
    name: 'an incremental backup trusts versions, and ignores the digest',
    rule: 'B6',
    file: 'store/backup/partition-backup.ts',
    find: 'if (!difference.matches()) return undefined',
    replace: '',
    test: PARTITION
  },
  {
    name: 'a resumed backup keeps partitions of the earlier snapshot',
    rule: 'B6',
    file: 'store/backup/partition-backup.ts',
    find: 'if (entry.position === snapshot.positions[this.#partition]) {',
    replace:
      'if (directory === this.#components.directory.path || entry.position === snapshot.positions[this.#partition]) {',
    test: 'test/unit/store/backup/backup.test.ts'
  },
  {
    name: 'merging the later files of a backup drops their tombstones',
    rule: 'B6',
    file: 'store/backup/partition-backup.ts',
    find: 'this.#merge(later, true)',
    replace: 'this.#merge(later, false)',
    test: PARTITION
  },
  {
    name: 'nodes serve reads during a restore',
    rule: 'B7',
    file: 'store/server/node/handlers/restore-gate.ts',
    find: 'if (!isRestoring(restore)) return undefined',
    replace: "if (!isRestoring(restore) || request.kind === 'read') return undefined",
    test: RESTORE
  },
  {
    name: 'a restore checks for keys only before it closes the cluster',
    rule: 'B7',
    file: 'store/backup/restore.ts',
    find: 'if (contents === undefined) return eraAbove(highest)',
    replace: 'return eraAbove(highest)',
    test: RESTORE
  },
  {
    name: 'a restore discards the jobs of its target',
    rule: 'B7',
    file: 'store/backup/restore.ts',
    find: 'if (count > 0) return true',
    replace: 'if (count < 0) return true',
    test: 'test/unit/store/backup/queues.test.ts'
  },
  {
    name: 'an aborted restore keeps its keys',
    rule: 'B7',
    file: 'store/protocol/cluster/restore-state.ts',
    find: 'return aborted({ ...restore, epoch, base })',
    replace: 'return aborted({ ...restore, epoch })',
    test: RESTORE
  },
  {
    name: 'a restore finishes after a forced recovery',
    rule: 'B7',
    file: 'store/protocol/cluster/restore-state.ts',
    find: 'if (forced.size > 0) return',
    replace: 'if (false) return',
    test: SIMULATED
  },
  {
    name: "a restore with durability 'os' does not sync its writes",
    rule: 'B7',
    file: 'store/server/node/handlers/data-handler.ts',
    find: "if (pending.needsSync && response.kind === 'written')",
    replace: 'if (false)',
    test: SIMULATED
  },
  {
    name: 'a transaction can prepare while a restore checks for keys',
    rule: 'B7',
    file: 'store/server/node/handlers/restore-gate.ts',
    find: "&& request.message.kind !== 'prepare'",
    replace: '',
    test: 'test/unit/store/server/node/handlers/restore-gate.test.ts'
  },
  {
    name: 'an incremental backup trusts log indexes after a rollback',
    rule: 'B6',
    file: 'store/server/partitions/reads/snapshot-server.ts',
    find: '(this.#run ??= random.id())',
    replace: "'run'",
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'a restore ignores the versions of the backup',
    rule: 'B8',
    file: 'store/backup/restore-floor.ts',
    find: 'let forced = highestVersion',
    replace: 'let forced = 0',
    test: 'test/unit/store/backup/restore-floor.test.ts'
  },
  {
    name: 'services ignore the epochs before a restore',
    rule: 'B8',
    file: 'store/service/ownership-protocol.ts',
    find: 'this.#epochOffset = epochOffset',
    replace: '',
    test: RESTORE
  },
  {
    name: 'TTLs stop while a backup waits for its restore',
    rule: 'B10',
    file: 'store/backup/restore-writer.ts',
    find: 'Math.max(1, expires - time)) - ageMs',
    replace: 'Math.max(1, expires - time))',
    test: RESTORE
  },
  {
    name: 'a backup includes locks',
    rule: 'B10',
    file: 'store/protocol/backup-page.ts',
    find: 'if (isBackedUp(item))',
    replace: 'if (true)',
    test: PARTITION
  },
  {
    name: 'a restore keeps the epoch in the owner record of a service',
    rule: 'B10',
    file: 'store/backup/restore-writer.ts',
    find: '{ ...record, epoch: 0 }',
    replace: 'record',
    test: RESTORE
  },
  {
    name: 'a backup leaves out the revoked tokens',
    rule: 'B11',
    file: 'store/backup/backup.ts',
    find: 'level, revoked, partitions',
    replace: 'level, partitions',
    test: 'test/unit/store/backup/revocations.test.ts'
  },
  {
    name: 'a resumed restore revokes no tokens',
    rule: 'B11',
    file: 'store/backup/restore.ts',
    find: 'for (const name of unrevoked)',
    replace: 'for (const name of isRestoring(before) ? [] : unrevoked)',
    test: CONTROLS
  },
  {
    name: 'a restore closes a cluster that has no room for its revocations',
    rule: 'B11',
    file: 'store/backup/revocations.ts',
    find: 'if (excess <= 0)',
    replace: 'if (excess <= 1)',
    test: CONTROLS
  },
  {
    name: 'a backup takes the revocations from any member',
    rule: 'B11',
    file: 'store/client/recent-views.ts',
    find: 'Math.max(0, ...epochs)',
    replace: '0',
    test: CONTROLS
  },
  {
    name: 'a restore ignores the level of its backup',
    rule: 'B11',
    file: 'store/backup/restore.ts',
    find: 'checkLevel(manifest, controls)',
    replace: '',
    test: CONTROLS
  },
  {
    name: 'a client opens while the awaited restore is being written',
    rule: 'B12',
    file: 'store/client/restore-wait.ts',
    find: 'while (isHeldByRestore(runner))',
    replace: "while (readState(runner.router.view!).controls.restore?.backup === 'none')",
    test: CONTROLS
  },
  {
    name: 'a client stops waiting for the restore when the nodes are down',
    rule: 'B12',
    file: 'store/client/restore-wait.ts',
    find: "error.code === 'STORE_NO_SEED'",
    replace: "error.code === 'STORE_CLOSED'",
    test: CONTROLS
  },
  {
    name: 'aborting the awaited restore opens the empty cluster',
    rule: 'B12',
    file: 'store/protocol/cluster/restore-state.ts',
    find: 'holdsApplications(restore) && !awaitsBackup(restore)',
    replace: 'false',
    test: CONTROLS
  },
  {
    name: 'an earlier release joins a cluster that waits for its restore',
    rule: 'B12',
    file: 'store/protocol/agreed-state.ts',
    find: 'Math.max(level, AWAITED_RESTORE_LEVEL)',
    replace: 'level',
    test: CONTROLS
  },
  {
    name: 'a service starts before its client has waited for the restore',
    rule: 'B12',
    file: 'store/service/ownership-driver.ts',
    find: 'await states?.checkPartitions(deadlineMs)',
    replace: 'states?.checkPartitions(deadlineMs).catch(() => {})',
    test: 'test/process/embedding/await-restore.test.ts'
  },
  {
    name: 'a node that cannot store the views of a restore is not found slow',
    rule: 'S27',
    file: 'store/server/partitions/disk/node-disk.ts',
    find: 'this.#testWriteSince, this.#viewWriteSince)',
    replace: 'this.#testWriteSince)',
    test: LIVENESS
  },
  {
    name: 'the progress of a restore keeps excusing a slow disk',
    rule: 'S27',
    file: 'store/backup/restore.ts',
    find: 'CHECKPOINT_MS = 60_000',
    replace: 'CHECKPOINT_MS = 15_000',
    test: LIVENESS
  },
  {
    name: 'a node with an old view refuses the next step of a restore',
    rule: 'S26',
    file: 'store/server/admin/configure.ts',
    find: 'if (change.kind in RESTORE_CHANGES)',
    replace: 'if (false)',
    test: LIVENESS
  },
  {
    name: 'a node with an old view makes a finished restore look unfinished',
    rule: 'S26',
    file: 'store/health/cluster-health.ts',
    find: 'epoch === newestEpoch',
    replace: 'epoch <= newestEpoch',
    test: LIVENESS
  },
  {
    name: 'a client stays with a node that has missed the end of a restore',
    rule: 'S26',
    file: 'store/client/calls/attempts.ts',
    find: 'response.epoch < (this.#router.view?.epoch ?? 0)',
    replace: 'false',
    test: 'test/unit/store/client/calls/limits.test.ts'
  }
]
