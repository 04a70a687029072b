/** Runs a node with a relative directory while the process changes its working directory, for moved.test.ts. */
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { connect, createNode } from 'coterie'

/** Enough data to fill more than one LevelDB log. */
const KEYS = 30
const failures: string[] = []
const elsewhere = process.argv[2]!
const home = process.cwd()

for (const [durability, startsElsewhere] of [
  ['sync', false],
  ['os', false],
  ['sync', true]
] as const) {
  process.chdir(home)
  const directory = `data-${durability}-${startsElsewhere}`
  const node = createNode({ directory, found: true, partitions: 4, replicas: 1, durability })
  node.on('failed', error => {
    failures.push(String(error))
  })
  if (startsElsewhere) process.chdir(elsewhere)
  await node.start()
  process.chdir(elsewhere)
  const client = await connect([node.address])
  for (let index = 0; index < KEYS; index++) await client.put(`key ${index}`, randomBytes(150_000).toString('hex'))
  await client.close()
  await node.close()
  if (existsSync(directory)) failures.push(`${directory} is elsewhere`)
}
console.log(JSON.stringify({ failures }))
