// A failure detector that also reports a node as failed when its disk is full. Each node serves its disk status over
// HTTP.
import { type StartableDetector, startNode } from 'coterie'
import type { DetectorFactory } from 'coterie/membership'
import assert from 'node:assert/strict'
import { statfs } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'

const ASK_EVERY_MS = 200

/** @param freeBytes returns the free space on this node's disk */
function diskWatch(freeBytes: () => Promise<number>, neededBytes = 1e6): StartableDetector {
  const server = createServer((_request, response) => {
    void freeBytes().then(free => response.end(free < neededBytes ? 'full' : 'fine'))
  })
  return {
    start: () =>
      new Promise(resolve => {
        server.listen(0, '127.0.0.1', resolve)
      }),
    close: async () => {
      server.close()
    },
    get tags() {
      return { disk: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
    },
    detector:
      (usual): DetectorFactory =>
      (subject, firstProbeAtMs, tuning) => {
        const detector = usual(subject, firstProbeAtMs, tuning)
        let isFull = false
        let askAtMs = 0
        const ask = async (): Promise<void> => {
          isFull = (await (await fetch(subject.metadata.tags.disk!)).text()) === 'full'
        }
        return {
          get nextAtMs() {
            return detector.nextAtMs
          },
          get failing() {
            return isFull || detector.failing
          },
          get faulty() {
            return isFull || detector.faulty
          },
          replied: (now, sequence) => {
            detector.replied(now, sequence)
          },
          link: (now, evidence) => {
            detector.link(now, evidence)
          },
          succeeded: now => {
            detector.succeeded(now)
          },
          poll: now => {
            if (now >= askAtMs) {
              askAtMs = now + ASK_EVERY_MS
              // An unresponsive node is left to the wrapped detector.
              ask().catch(() => {})
            }
            return detector.poll(now)
          }
        }
      }
  }
}

test('a node with a full disk is removed', async () => {
  const room = async (): Promise<number> => {
    const { bavail, frsize } = await statfs('.')
    return bavail * frsize
  }
  let left = 1e9
  const options = { membership: { preset: 'test', rejoin: false } } as const
  const first = await startNode(
    { ...options, directory: 'data/disk-1', found: true, expect: 3, partitions: 8 },
    { detector: diskWatch(room) }
  )
  const [second, third] = await Promise.all(
    [room, async () => left].map((freeBytes, index) =>
      startNode(
        { ...options, directory: `data/disk-${index + 2}`, seeds: [first.address] },
        { detector: diskWatch(freeBytes) }
      )
    )
  )
  const removed = new Promise<string[]>(resolve => {
    first.on('view-change', change => {
      if (change.removed.length > 0) resolve(change.removed.map(({ address }) => address))
    })
  })
  left = 0
  assert.deepEqual(await removed, [third!.address])
  await Promise.all([first, second!, third!].map(node => node.close()))
})
