/** Mutants of the storage engine. */
import type { Mutant } from './mutant.ts'

export const STORAGE_MUTANTS: readonly Mutant[] = [
  {
    name: 'directory: the lock is taken after the engine has opened',
    rule: 'S22',
    file: 'store/server/node/setup/data-directory.ts',
    find: 'await lock()\nconst guard',
    replace: 'const guard',
    test: 'test/process/storage/directory-lock.test.ts'
  },
  {
    name: "directory: another container's lock is ignored",
    rule: 'S22',
    file: 'store/server/storage/locks/directory-lock.ts',
    find: 'if (result === false) throw lockedError(directory, false)',
    replace: '',
    test: 'test/process/storage/directory-lock.test.ts'
  },
  {
    name: 'manifest: the compaction pointers of different levels replace each other',
    rule: 'S36',
    file: 'store/server/storage/leveldb/level-manifest.ts',
    find: 'keyOf(tag, level)',
    replace: 'keyOf(tag)',
    test: 'test/unit/store/server/storage/leveldb/manifest-history.test.ts'
  },
  {
    name: 'manifest: its replacement is not synced',
    rule: 'S36',
    file: 'store/server/storage/leveldb/manifest-history.ts',
    find: 'await syncFile(file)',
    replace: '',
    test: 'test/process/upgrade/old-directory.test.ts'
  },
  {
    name: 'manifest: it is replaced while another program has it open',
    rule: 'S36',
    file: 'store/server/storage/leveldb/manifest-history.ts',
    find: 'await requireUnlocked()',
    replace: '',
    test: 'test/process/upgrade/old-directory.test.ts'
  },
  {
    name: 'directory: a copy on the same machine counts as the original',
    rule: 'S23',
    file: 'store/server/node/setup/dev-copy.ts',
    find: 'origin.path === here.path && origin.inode === here.inode &&',
    replace: '',
    test: 'test/process/storage/dev-copy.test.ts'
  },
  {
    name: 'directory: a development node that was moved counts as a copy',
    rule: 'S23',
    file: 'store/server/node/setup/dev-copy.ts',
    find: 'here.path || origin.inode',
    replace: 'here.path && origin.inode',
    test: 'test/process/storage/dev-copy.test.ts'
  },
  {
    name: 'directory: the copy of a development cluster ignores a running original',
    rule: 'S23',
    file: 'store/server/node/setup/dev-copy.ts',
    find: 'if (original !== undefined)',
    replace: 'if (false)',
    test: 'test/process/storage/dev-copy.test.ts'
  },
  {
    name: 'directory: an original starts beside a waiting copy',
    rule: 'S23',
    file: 'store/server/node/setup/data-directory.ts',
    find: 'await copyCheck.refuseOriginal()',
    replace: '',
    test: 'test/process/storage/dev-copy.test.ts'
  },
  {
    name: 'directory: a socket file counts as the lock although a rival listens',
    rule: 'S22',
    file: 'store/server/storage/locks/socket-files.ts',
    find: ' && !(await hasRival(stem, own))',
    replace: '',
    test: 'test/process/storage/socket-files.test.ts'
  },
  {
    name: 'storage: the writer continues after a failed write',
    rule: 'S8',
    file: 'store/server/storage/wal/writer.ts',
    find: 'if (error !== null) return this.#fail(error)',
    replace: '',
    test: 'test/unit/store/server/storage/wal/writer.test.ts'
  },
  {
    name: 'storage: commits are not synced',
    rule: 'S8',
    file: 'store/server/storage/wal/writer.ts',
    find: 'journal.startCommit(sync,',
    replace: 'journal.startCommit(false,',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: "storage: an empty batch writes an unsynced frame with durability 'sync'",
    rule: 'S8',
    file: 'store/server/partitions/disk/node-disk.ts',
    find: "effect.synced || this.#components.durability === 'sync'",
    replace: 'effect.synced',
    test: 'test/unit/store/server/partitions/disk/node-disk.test.ts'
  },
  {
    name: 'storage: old entries keep their values beyond the log budget',
    rule: 'S2',
    file: 'store/server/storage/segments/retention.ts',
    find: '(isUrgent || garbage >= budget)',
    replace: 'isUrgent',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: a snapshot omits expiry times',
    rule: 'S6',
    file: 'store/server/storage/reads/reader.ts',
    find: 'seqIn(record), expiresIn(record),',
    replace: 'seqIn(record), undefined,',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: a failed start binds the directory to its cluster name',
    rule: 'S13',
    file: 'store/server/storage/directory/open.ts',
    find: 'known.clusterId === undefined ? { ...known, clusterName } : known',
    replace: 'known',
    test: 'test/bad-input/wrong-cluster.test.ts'
  },
  {
    name: 'storage: reads of the log and checkpoints miss the frames that wait to be indexed',
    rule: 'S10',
    file: 'store/server/storage/database/frame-backlog.ts',
    find: 'if (frames.length === 0) return',
    replace: 'if (frames.length < 2) return',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: reads copy any amount of large values from memory',
    rule: 'overload',
    file: 'store/server/storage/reads/key-reader.ts',
    find: ', CACHE_LIMITS.recordBytes)',
    replace: ')',
    test: 'test/unit/store/server/replication/synchronous-reads.test.ts'
  },
  {
    name: 'storage: a checkpoint does not sync the log',
    rule: 'S8',
    file: 'store/server/storage/database/store-index.ts',
    find: ', this.#components.syncLog()])',
    replace: '])',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: a segment ends without a sync',
    rule: 'S8',
    file: 'store/server/storage/wal/wal.ts',
    find: 'this.#write(builder, true, next, done)',
    replace: 'this.#write(builder, sync, next, done)',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: a synced frame does not cover the frames before it',
    rule: 'S8',
    file: 'store/server/storage/wal/wal.ts',
    find: 'if (syncsAll) await this.#sync(true)',
    replace: '',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: recovery trusts a frame whose sync has failed',
    rule: 'S8',
    file: 'store/server/storage/wal/wal.ts',
    find: 'unproven.bytes.length > 0',
    replace: 'unproven.bytes.length < 0',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: a sync counts although an overlapping sync has failed',
    rule: 'S8',
    file: 'store/server/storage/wal/wal.ts',
    find: 'this.#syncs.then(',
    replace: 'Promise.resolve().then(',
    test: 'test/unit/store/server/storage/engine-faults.test.ts'
  },
  {
    name: 'storage: damage before a synced frame is truncated as a torn tail',
    rule: 'S8',
    file: 'store/server/storage/wal/wal.ts',
    find: ' || wasSynced(bytes, { salt, ...position })',
    replace: '',
    test: 'test/unit/store/server/storage/engine-faults.test.ts'
  },
  {
    name: 'storage: a missing old segment is not detected',
    rule: 'S8',
    file: 'store/server/storage/engine.ts',
    find: '      checkSegments(table, sizes, checkpoint)',
    replace: '',
    test: 'test/unit/store/server/storage/engine-faults.test.ts'
  },
  {
    name: 'storage: a truncation does not reach into earlier segments after a restart',
    rule: 'S8',
    file: 'store/server/storage/database/log-index.ts',
    find: 'this.#start(log, segment, from)',
    replace: '',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: the collector deletes segments with unapplied entries',
    rule: 'S8',
    file: 'store/server/storage/engine.ts',
    find: 'state?.dataId === dataId && seq > state.applied',
    replace: 'false',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: the collector does not announce that values are gone',
    rule: 'S8',
    file: 'store/server/storage/collector.ts',
    find: 'for (const entry of index.logs.lastEntriesIn(segment)) dropValues(entry)',
    replace: '',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: the collector moves an overwritten value',
    rule: 'S8',
    file: 'store/server/storage/collector.ts',
    find: ' && pointer.segment === from && pointer.offset === offset',
    replace: '',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: the collector does not sync the values that it moves',
    rule: 'S8',
    file: 'store/server/storage/collector.ts',
    find: 'start, false), true)',
    replace: 'start, false), false)',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: the collector does not wait for a checkpoint',
    rule: 'S8',
    file: 'store/server/storage/collector.ts',
    find: 'await index.checkpoint()',
    replace: '',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: a segment is deleted during a read',
    rule: 'S8',
    file: 'store/server/storage/engine.ts',
    find: 'await this.#values.drain()',
    replace: '',
    test: 'test/unit/store/server/storage/engine-faults.test.ts'
  },
  {
    name: 'storage: the migration commits before it copies the logs',
    rule: 'S8',
    file: 'store/server/storage/directory/open.ts',
    find: 'await createLog(engineComponents, options)',
    replace:
      'await translateWriteErrors(directory, writeIdentity(database, identity)); await createLog(engineComponents, options)',
    test: 'test/unit/store/server/storage/directory/migration.test.ts'
  },
  {
    name: 'storage: the migration skips unapplied entries',
    rule: 'S8',
    file: 'store/server/storage/directory/migration.ts',
    find: 'next: compactedIndex + 1, last })',
    replace: 'next: compactedIndex + 1, last: applied })',
    test: 'test/unit/store/server/storage/directory/migration.test.ts'
  },
  {
    name: 'storage: the migration keeps the leftovers of an interrupted attempt',
    rule: 'S8',
    file: 'store/server/storage/directory/migration.ts',
    find: '  await discardLog(components)\n',
    replace: '',
    test: 'test/unit/store/server/storage/directory/migration.test.ts'
  },
  {
    name: 'storage: recovery applies the first entry that was logged at an index',
    rule: 'S2',
    file: 'store/server/storage/reads/entry-finder.ts',
    find: 'this.#replayed.get(key)!.set(seq,',
    replace: 'if (!this.#replayed.get(key)!.has(seq)) this.#replayed.get(key)!.set(seq,',
    test: 'test/unit/store/server/storage/reads/entry-finder.test.ts'
  },
  {
    name: 'storage: recovery applies a stored entry that a later segment has replaced',
    rule: 'S2',
    file: 'store/server/storage/reads/entry-finder.ts',
    find: 'seq >= from && seq < end',
    replace: 'seq >= from',
    test: 'test/unit/store/server/storage/engine-faults.test.ts'
  },
  {
    name: 'storage: recovery looks for the entries of records that the checkpoint covers',
    rule: 'S8',
    file: 'store/server/storage/reads/entry-finder.ts',
    find: 'if (!isNew) return []',
    replace: '',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: recovery misses an entry that the first frame of a segment applies',
    rule: 'S8',
    file: 'store/server/storage/reads/entry-finder.ts',
    find: 'if (replayed !== undefined) return replayed',
    replace:
      'if (replayed !== undefined) { if (this.#components.table.get(replayed.segment) === undefined) throw damaged("an entry is missing"); return replayed }',
    test: 'test/unit/store/server/storage/engine-faults.test.ts'
  },
  {
    name: 'storage: recovery logs the runs that a follower has not taken',
    rule: 'S17',
    file: 'store/server/storage/wal/frames.ts',
    find: 'if (cursor.dataId !== NOT_LOGGED) while',
    replace: 'while',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: an applied record is written at level 1',
    rule: 'U2',
    file: 'store/server/storage/wal/journal.ts',
    find: 'this.level >= BLOCK_LEVEL ?',
    replace: 'true ?',
    test: 'test/unit/store/server/storage/engine-faults.test.ts'
  },
  {
    name: 'storage: the collector finds no values in entries with TTLs or results',
    rule: 'S8',
    file: 'store/server/storage/collector.ts',
    find: 'if (bodyEnd - bodyStart < valueBytesMin) return',
    replace: 'if (bodyEnd - bodyStart < valueBytesMin || frame[bodyStart] === 0) return',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: a value gets no expiry record',
    rule: 'S6',
    file: 'store/server/storage/database/update-builder.ts',
    find: 'if (!isExpiring(expiresIn(source, keyEnd))) return',
    replace: 'if (end > 0) return',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'exact expiry: a renewal leaves its old record in the index',
    rule: 'S41',
    file: 'store/server/storage/database/update-builder.ts',
    find: 'before === expires ||',
    replace: 'expires !== undefined ||',
    test: 'test/unit/store/server/storage/reads/expiry-reader.test.ts'
  },
  {
    name: 'exact expiry: a kept TTL loses its record in the index',
    rule: 'S41',
    file: 'store/server/storage/database/update-builder.ts',
    find: 'before === expires ||',
    replace: '',
    test: 'test/unit/store/server/storage/reads/expiry-reader.test.ts'
  },
  {
    name: 'exact expiry: TTLs are rounded at every level',
    rule: 'S41',
    file: 'store/server/replication/leader/guards/expiry.ts',
    find: '>= EXACT_EXPIRY_LEVEL',
    replace: '> Infinity',
    test: 'test/sim/store/data/punctual-expiry.test.ts'
  },
  {
    name: 'exact expiry: a leader at rest waits for its turn',
    rule: 'S41',
    file: 'store/server/replication/leader/guards/expiry.ts',
    find: 'this.#out.wake(at - now)',
    replace: '',
    test: 'test/sim/store/data/punctual-expiry.test.ts'
  },
  {
    name: 'storage: the checksums of frames and entries omit very large values',
    rule: 'S8',
    file: 'store/server/storage/base/checksum.ts',
    find: ' ^ checksum) >>> 0',
    replace: ') >>> 0',
    test: 'test/unit/store/server/storage/wal/large-values.test.ts'
  },
  {
    name: 'storage: very large values are hashed once at level 1',
    rule: 'U2',
    file: 'store/server/storage/wal/journal.ts',
    find: 'this.level >= BLOCK_LEVEL && form.complete',
    replace: 'form.complete',
    test: 'test/unit/store/server/storage/wal/large-values.test.ts'
  },
  {
    name: 'storage: a deletion does not wait for a checkpoint',
    rule: 'S6',
    file: 'store/server/storage/database/deleter.ts',
    find: 'await this.#components.index.checkpoint()',
    replace: '',
    test: 'test/unit/store/server/storage/database/deleter.test.ts'
  },
  {
    name: 'storage: a deletion skips the rest of a replica that takes several steps',
    rule: 'S6',
    file: 'store/server/storage/database/deleter.ts',
    find: 'if (rest.length > 0)',
    replace: 'if (rest.length > 3)',
    test: 'test/unit/store/server/storage/database/deleter.test.ts'
  },
  {
    name: 'storage: a compaction pays only for its range',
    rule: 'S35',
    file: 'store/server/storage/database/compactor.ts',
    find: 'this.#priceOf(bytes) - this.#balance',
    replace: '0',
    test: 'test/unit/store/server/storage/database/compactor.test.ts'
  },
  {
    name: 'storage: a compaction that exceeds its price leaves no debt',
    rule: 'S35',
    file: 'store/server/storage/database/compactor.ts',
    find: 'price) - written',
    replace: 'price) - Math.min(price, written)',
    test: 'test/unit/store/server/storage/database/compactor.test.ts'
  },
  {
    name: 'storage: a restart does not finish deletions',
    rule: 'S6',
    file: 'store/server/storage/engine.ts',
    find: 'await this.deleter.run()',
    replace: '',
    test: 'test/unit/store/server/storage/database/deleter.test.ts'
  },
  {
    name: 'storage: deletions wait although the disk is short of space',
    rule: 'S6',
    file: 'store/server/storage/engine.ts',
    find: 'return this.#isShortOfSpace || this.#replicas === 0',
    replace: 'return this.#replicas === 0',
    test: 'test/unit/store/server/storage/database/deleter.test.ts'
  },
  {
    name: 'storage: deletions wait although the node has no replica left',
    rule: 'S6',
    file: 'store/server/storage/engine.ts',
    find: 'return this.#isShortOfSpace || this.#replicas === 0',
    replace: 'return this.#isShortOfSpace',
    test: 'test/unit/store/server/storage/database/deleter.test.ts'
  },
  {
    name: 'storage: deletions ignore the work limit',
    rule: 'S6',
    file: 'store/server/partitions/host.ts',
    find: 'paceDeletion: records => this.#waker.paceDeletion(records),',
    replace: '',
    test: 'test/sim/store/data/deletions.test.ts'
  },
  {
    name: 'storage: deletions do not count towards the work limit',
    rule: 'S6',
    file: 'store/server/partitions/transfers/transfer-waker.ts',
    find: '{ bytes: 0, records, replicas: 0 }',
    replace: '{ bytes: 0, records: 0 * records, replicas: 0 }',
    test: 'test/sim/store/data/deletions.test.ts'
  },
  {
    name: 'storage: the highest key of a replica is overwritten without a read',
    rule: 'S8',
    file: 'store/server/storage/database/stored-replicas.ts',
    find: 'highest.length) <= 0',
    replace: 'highest.length) < 0',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: the cache still calls a key absent after a checkpoint has stored it',
    rule: 'S8',
    file: 'store/server/storage/database/update-builder.ts',
    find: '!isNew || cached !== undefined',
    replace: '!isNew',
    test: 'test/unit/store/server/storage/database/record-cache.test.ts'
  },
  {
    name: 'storage: a checkpoint forgets the slots that it has emptied',
    rule: 'S8',
    file: 'store/server/storage/database/update-builder.ts',
    find: '!isNew || cached !== undefined',
    replace: '(!isNew && length !== DELETION) || cached !== undefined',
    test: 'test/sim/store/costs/transaction-costs.test.ts'
  },
  {
    name: 'storage: the cache survives an update of its records',
    rule: 'S8',
    file: 'store/server/storage/database/store-index.ts',
    find: 'if (outdatesCache) this.#cache.clear()',
    replace: '',
    test: 'test/unit/store/server/storage/database/record-cache.test.ts'
  },
  {
    name: 'storage: the cache takes a record that was read before the last checkpoint',
    rule: 'S8',
    file: 'store/server/storage/database/store-index.ts',
    find: 'version === this.#version && ',
    replace: '',
    test: 'test/unit/store/server/storage/database/record-cache.test.ts'
  },
  {
    name: 'storage: the cache takes a record that a checkpoint is replacing',
    rule: 'S8',
    file: 'store/server/storage/database/store-index.ts',
    find: ' && this.#buffered(key) === undefined',
    replace: '',
    test: 'test/unit/store/server/storage/database/record-cache.test.ts'
  },
  {
    name: 'storage: the key index forgets the other replica of a partition',
    rule: 'S8',
    file: 'store/server/storage/database/stored-replicas.ts',
    find: '?.size === 1',
    replace: '?.size !== 0',
    test: 'test/unit/store/server/storage/database/deleter.test.ts'
  },
  {
    name: 'storage: a restart takes the stored replicas for empty',
    rule: 'S8',
    file: 'store/server/storage/database/stored-replicas.ts',
    find: '[[dataId, undefined]]',
    replace: '[[dataId, { bytes: new Uint8Array(0), length: 0 }]]',
    test: 'test/unit/store/server/storage/engine-crashes.test.ts'
  },
  {
    name: 'storage: the highest key of a replica comes from the buffer pool',
    rule: 'memory',
    file: 'store/server/storage/database/stored-replicas.ts',
    find: 'new Uint8Array(keyEnd - keyStart)',
    replace: 'Buffer.allocUnsafe(keyEnd - keyStart)',
    test: 'test/unit/store/server/storage/database/stored-replicas.test.ts'
  }
]
