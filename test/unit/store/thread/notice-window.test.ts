import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/index.ts'
import type { Notice } from '../../../../store/thread/messages.ts'
import { NOTICES_MAX, NoticeWindow } from '../../../../store/thread/notice-window.ts'

const LIMITS = { debug: NOTICES_MAX.logLines, error: NOTICES_MAX.logLines, rebalance: NOTICES_MAX.events }
type Topic = keyof typeof LIMITS
const TOPICS = Object.keys(LIMITS) as Topic[]

test.each([1, 2, 3, 4, 5, 6])('seed %i: the queue is bounded, and loses only what it must, and counts that', seed => {
  const random = new SeededRandom(seed)
  const below = (limit: number) => Math.floor(random.next() * limit)
  const port: { topic: Topic; number: number; skipped: number }[] = []
  const model = Object.fromEntries(TOPICS.map(topic => [topic, { offered: 0, queued: 0, read: 0, skipped: 0 }]))
  const window = new NoticeWindow((notice, skipped) => {
    port.push({ ...(notice as unknown as { topic: Topic; number: number }), skipped })
    model[notice.topic]!.queued++
  })
  const wrong: string[] = []
  const offer = (topic: Topic) => {
    const state = model[topic]!
    const expected = Math.min(state.queued + 1, LIMITS[topic])
    window.offer({ topic, number: ++state.offered, ...(topic !== 'rebalance' && { message: '' }) } as unknown as Notice)
    if (state.queued !== expected) wrong.push(`${state.queued} of ${topic} are queued`)
  }
  const read = (count: number, acknowledges: boolean) => {
    for (const { topic, number, skipped } of port.splice(0, count)) {
      const state = model[topic]!
      if (number !== state.read + skipped + 1) wrong.push(`${topic} ${number} follows ${state.read}`)
      Object.assign(state, { read: number, queued: state.queued - 1, skipped: state.skipped + skipped })
      if (acknowledges) window.acknowledge(topic)
    }
  }
  for (let round = 0; round < 60; round++) {
    const topic = TOPICS[below(3)]!
    for (let left = below(2 * LIMITS[topic]); left > 0; left--) offer(topic)
    read(below(port.length + 1), true)
  }
  if (seed % 2 === 0) window.flush()
  else read(Infinity, true)
  read(Infinity, false)
  expect(wrong).toEqual([])
  for (const { read, offered, skipped } of Object.values(model)) {
    expect(read).toBe(offered)
    expect(skipped).toBeGreaterThan(0)
  }
})
