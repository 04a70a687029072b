/**
 * Migrates the directory in the first argument, and kills itself after as many steps as the second argument says. A
 * step is a write to the database, or the creation of a segment, or a write to one. Exits normally if the migration has
 * fewer steps.
 */
import { createSystemClock, createSystemRandom, silentLog } from '../../../membership/index.ts'
import { REPLICATION_DEFAULTS } from '../../../store/server/node/setup/options.ts'
import { levelStorage } from '../../../store/server/storage/leveldb/level-storage.ts'
import { openStore } from '../../../store/server/storage/directory/open.ts'
import { SegmentFiles } from '../../../store/server/storage/leveldb/segment-files.ts'
import { appendTo, type SegmentAppender } from '../../../store/server/storage/segments/segment-store.ts'
import { CLUSTER_NAME } from '../harness/layout-2-contents.ts'
import { completeWith } from '../../../store/server/storage/base/completions.ts'

const directory = process.argv[2]!
let stepsLeft = Number(process.argv[3])

function step(): void {
  if (--stepsLeft === 0) process.kill(process.pid, 'SIGKILL')
}

class CountedFiles extends SegmentFiles {
  override async append(segment: number, size: number): Promise<SegmentAppender> {
    const appender = await super.append(segment, size)
    step()
    return {
      write: (offset, bytes, sync, done) => completeWith(appendTo(appender, offset, bytes, sync).then(step), done),
      sync: () => appender.sync(),
      close: () => appender.close()
    }
  }
}

const database = levelStorage(directory)
database.on('write', step).on('clear', step)
const segmentFiles = { open: () => new CountedFiles(directory), isPreferred: true }
const { engine } = await openStore(
  { database, segmentFiles, clock: createSystemClock(), random: createSystemRandom(), log: silentLog },
  {
    directory,
    clusterName: CLUSTER_NAME,
    durability: 'sync',
    bootId: undefined,
    logDiskBytes: REPLICATION_DEFAULTS.logDiskBytes
  }
)
await engine.close(true)
await database.close()
