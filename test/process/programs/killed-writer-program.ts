/**
 * Keeps opening and writing LevelDB directories, as nodes do, until killed-writer.test.ts kills it.
 *
 * Each directory holds the keys 0, 1, 2 and so on. It prints `opened DIRECTORY COUNT`, and then
 * `written DIRECTORY COUNT` after each synced write.
 */
import { randomBytes } from 'node:crypto'
import { writeSync } from 'node:fs'
import { join } from 'node:path'
import { levelStorage } from '../../../store/launch/start.ts'
import { BINARY } from '../../../store/server/storage/base/layout.ts'

const [root = '', first = '0'] = process.argv.slice(2)
const DIRECTORIES = 4
const WRITES = 12
/** A few values of this size fill a log. */
const VALUE_BYTES_MAX = 900 * 1024
/** Smaller than a node's, so that kills often happen while LevelDB has two logs. */
const LOG_BYTES = 4 * 1024 * 1024

const keyOf = (index: number): Buffer => Buffer.from(String(index).padStart(8, '0'))
const print = (line: string): void => {
  writeSync(1, `${line}\n`)
}

for (let turn = Number(first); ; turn++) {
  // Mostly reuse directories, and sometimes create a new one.
  const name = turn % 3 === 0 ? `new-${turn}` : `old-${turn % DIRECTORIES}`
  const directory = join(root, name)
  const database = levelStorage(directory)
  await database.open({ writeBufferSize: LOG_BYTES } as object)
  const keys = await database.keys<Uint8Array>({ keyEncoding: 'view' }).all()
  let count = keys.length
  keys.forEach((key, index) => {
    if (Buffer.compare(key, keyOf(index)) !== 0) throw new Error(`${name} lacks value ${index}`)
  })
  print(`opened ${name} ${count}`)
  for (let write = 0; write < WRITES; write++) {
    const batch = database.batch()
    // Earlier values are written again, so that there is something to compact.
    if (count > 0) batch.put(keyOf((turn * 7) % count), randomBytes(VALUE_BYTES_MAX), BINARY)
    batch.put(keyOf(count), randomBytes(1 + ((turn * 7919) % VALUE_BYTES_MAX)), BINARY)
    await batch.write({ sync: true } as object)
    print(`written ${name} ${++count}`)
  }
  await database.close()
}
