// An index module on three nodes. It runs in a child process, whose program must be found in the installed package.
import { connect, startNode } from 'coterie'
import { deepEqual } from 'node:assert/strict'
import { rmSync } from 'node:fs'

const directory = './query'
const plugins = { indexes: { words: new URL('./words.mjs', import.meta.url) } }
const options = { found: true, expect: 1, replicas: 3, partitions: 8 }
const first = await startNode({ directory: `${directory}/1`, ...options }, plugins)
const others = await Promise.all(
  [2, 3].map(number => startNode({ directory: `${directory}/${number}`, seeds: [first.address] }, plugins))
)

const db = await connect([first.address])
const find = async word => (await db.query('words', word)).parts.flatMap(part => part.value).sort()
await db.put('notes/a', 'green tea')
await db.put('notes/b', 'black tea')
await db.put('notes/c', 'black coffee')
deepEqual(await find('tea'), ['notes/a', 'notes/b'])
await db.del('notes/b')
deepEqual(await find('black'), ['notes/c'])

await db.close()
for (const node of [...others, first]) await node.close()
rmSync(directory, { recursive: true })
