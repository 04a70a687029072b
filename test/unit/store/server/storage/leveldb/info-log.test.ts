/** LevelDB's info log takes bounded space, and keeps its latest lines. */
import { randomBytes } from 'node:crypto'
import { closeSync, mkdirSync, openSync, readFileSync, renameSync, statSync, writeFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { INFO_LOG_BYTES_MAX, InfoLog } from '../../../../../../store/server/storage/leveldb/info-log.ts'
import { levelStorage } from '../../../../../../store/server/storage/leveldb/level-storage.ts'
import { scratchPaths } from '../../../backup/scratch.ts'
import { POSIX } from '../../../../../platform.ts'

const newPath = scratchPaths()
const LINE = '2026/01/01-00:00:00.000000 7f Compacting 1@0 + 1@1 files\n'
const LINES = LINE.repeat(INFO_LOG_BYTES_MAX / LINE.length + 100)

/** Opens LOG as LevelDB does, which is not for appending. */
async function running() {
  const directory = newPath()
  mkdirSync(directory)
  const path = join(directory, 'LOG')
  const descriptor = openSync(path, 'w')
  const log = new InfoLog(directory)
  await log.start()
  return { directory, path, descriptor, log }
}

test.runIf(POSIX)('a growing log keeps its last lines, and frees the rest', async () => {
  const { path, descriptor, log } = await running()
  for (let round = 0; round < 5; round++) {
    writeSync(descriptor, `${LINES}round ${round}\n`)
    await log.trim()
    writeSync(descriptor, LINE)
    await log.trim()
    expect(statSync(path).blocks * 512).toBeLessThan(INFO_LOG_BYTES_MAX)
    expect(readFileSync(path, 'latin1').endsWith(LINE)).toBe(true)
    const old = readFileSync(`${path}.old`, 'latin1')
    expect(old.length).toBeLessThanOrEqual(INFO_LOG_BYTES_MAX)
    expect(old.replaceAll(LINE, '')).toBe(`round ${round}\n`)
  }
  closeSync(descriptor)
  await log.close()
  expect([statSync(path).size, readFileSync(`${path}.old`, 'latin1')]).toEqual([0, LINE])
})

test('where the gap is filled in, the log is not emptied again until it closes', async () => {
  const { path, descriptor, log } = await running()
  writeSync(descriptor, LINES)
  await log.trim()
  closeSync(descriptor)
  // Random bytes take their full space even on a file system that compresses.
  writeFileSync(path, randomBytes(3 * LINES.length))
  await log.trim()
  expect(statSync(path).size).toBe(3 * LINES.length)
  await log.close()
  expect(statSync(path).size).toBe(0)
})

test('a file that has taken the place of the log is left alone', async () => {
  const { path, descriptor, log } = await running()
  closeSync(descriptor)
  renameSync(path, `${path}.moved`)
  writeFileSync(path, LINES)
  await log.close()
  expect(statSync(path).size).toBe(LINES.length)
})

test('a start shortens the log of the previous run', async () => {
  const directory = newPath()
  const database = levelStorage(directory)
  await database.open()
  await database.close()
  writeFileSync(join(directory, 'LOG'), `${LINES}${LINES}last\n`)
  await database.open()
  await database.close()
  const old = readFileSync(join(directory, 'LOG.old'), 'latin1')
  expect(old.length).toBeLessThanOrEqual(INFO_LOG_BYTES_MAX)
  expect(old.replaceAll(LINE, '')).toBe('last\n')
})
