/** What counts as the progress of a transfer, and when its size can be estimated. */
import { expect, test } from 'vitest'
import { CopyProgress } from '../../../../../../store/server/replication/transfer/copy-progress.ts'

/** Sends chunks of 100 bytes that end with these keys. */
function send(progress: CopyProgress, ...keys: string[]): CopyProgress {
  let after: Uint8Array | null = null
  for (const lastKey of keys.map(key => Buffer.from(key))) {
    progress.sent(0, { after, lastKey, bytes: 100, done: false, coversUpTo: 7 })
    after = lastKey
  }
  return progress
}

test('repeated chunks and later writes are not progress', () => {
  const steps: number[] = []
  const progress = new CopyProgress({ advanced: (_, bytes) => void steps.push(bytes) }, 5)
  send(progress, 'a', 'b')
  send(progress, 'a', 'b', 'c')
  for (const position of [6, 6, 7, 8, 9]) progress.acknowledged(0, position)
  expect(steps).toEqual([100, 100, 100, 0, 0])
})

test.each([
  { keys: ['a', 'b', 'c'], mean: 1000, left: 700 },
  { keys: ['a', 'b', 'c'], mean: 250, left: 0 },
  { keys: ['a', 'b', 'c'], mean: 100, left: Infinity },
  { keys: ['{a}1', '{a}2', '{b}1', '{b}2'], mean: 1000, left: 600 },
  { keys: ['{a}1', '{a}2', '{a}3'], mean: 1000, left: Infinity }
])('after $keys, $left bytes are left if the mean size is $mean', ({ keys, mean, left }) => {
  expect(send(new CopyProgress({ advanced: () => {} }, 0), ...keys).bytesLeft(mean, false)).toBe(left)
})
