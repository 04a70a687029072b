/**
 * Runs two node processes with stand-ins, for own-detector.test.ts. The first uses a custom detector, and the second
 * blocks its main thread.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { startNode } from 'coterie'
import { type DetectorFactory, windowedPing } from 'coterie/membership'

/** Long enough for dozens of probes with this preset. */
const BLOCKED_MS = 4000
const membership = { preset: 'test' } as const
const [directory, seed] = process.argv.slice(2)

async function runBlocked(): Promise<void> {
  const node = await startNode({ directory: `${directory!}/blocked`, seeds: [seed!], standIn: true, membership })
  process.send!('member')
  await once(process, 'message')
  const endsAt = performance.now() + BLOCKED_MS
  while (performance.now() < endsAt);
  process.send!('over')
  await once(process, 'message')
  await node.close()
  process.disconnect!()
}

async function runWatching(): Promise<void> {
  let replies = 0
  const detector: DetectorFactory = (...given) => {
    const made = windowedPing(...given)
    const replied = made.replied.bind(made)
    made.replied = (now, sequence) => {
      replies++
      replied(now, sequence)
    }
    return made
  }
  const node = await startNode(
    { directory: `${directory!}/watching`, found: true, partitions: 4, replicas: 1, standIn: true, membership },
    { detector }
  )
  const other = fork(process.argv[1]!, [directory!, node.address])
  await once(other, 'message')
  replies = 0
  other.send('block')
  await once(other, 'message')
  console.log(JSON.stringify({ replies }))
  other.send('end')
  await once(other, 'exit')
  await node.close()
}

await (seed === undefined ? runWatching() : runBlocked())
