/** The checks of queues, fenced writes and ephemeral keys in `coterie verify --churn` find each broken promise. */
import { expect, test } from 'vitest'
import {
  checkWorkers,
  type WorkerEvent,
  type WorkerHistory
} from '../../../../../store/testing/verify/worker-history.ts'

const GOOD: WorkerHistory = {
  jobs: [
    { id: 'a', startedAt: 0, delayMs: 1000, outcome: 'ok' },
    { id: 'b', startedAt: 0, delayMs: 0, outcome: 'unknown' },
    { id: 'c', startedAt: 0, delayMs: 0, outcome: 'unknown' },
    { id: 'd', startedAt: 0, delayMs: 0, outcome: 'failed' }
  ],
  // The events are grouped by worker, not ordered by time.
  events: [
    { event: 'delivered', id: 'a', attempt: 2, at: 3000 },
    { event: 'granted', token: 7, at: 200 },
    { event: 'wrote', token: 7, startedAt: 210, version: 30 },
    { event: 'delivered', id: 'a', attempt: 1, at: 1000 },
    // This holder was paused before it heard of its grant.
    { event: 'granted', token: 5, at: 300 },
    { event: 'granted', token: 3, at: 100 },
    { event: 'wrote', token: 3, startedAt: 110, version: 10 },
    { event: 'lost', key: 'told' }
  ],
  effects: new Map(Object.entries({ a: 1, b: 1 })),
  missing: ['told'],
  remaining: []
}

const effects = (times: Record<string, number>): Partial<WorkerHistory> => ({ effects: new Map(Object.entries(times)) })
const also = (event: WorkerEvent): Partial<WorkerHistory> => ({ events: [...GOOD.events, event] })

test('accepts redeliveries, either result of an unknown outcome, and a loss that the client was told of', () => {
  expect(checkWorkers(GOOD)).toEqual([])
})

test.each<[string, Partial<WorkerHistory>]>([
  ['job a was acknowledged, but its effect is missing', effects({ b: 1 })],
  ['the effect of job a was applied 2 times', effects({ a: 2 })],
  ['the effect of job b was applied 2 times', effects({ a: 1, b: 2 })],
  ['job d ran, although adding it had definitely failed', effects({ a: 1, d: 1 })],
  ['job a was delivered 80 ms before its delay had passed', also({ event: 'delivered', id: 'a', attempt: 1, at: 900 })],
  ['job e was delivered, but never added', also({ event: 'delivered', id: 'e', attempt: 1, at: 900 })],
  [
    'a write fenced with token 3 overwrote one with token 7',
    also({ event: 'wrote', token: 3, startedAt: 120, version: 40 })
  ],
  [
    'a write fenced with token 5 committed after token 7 was granted',
    also({ event: 'wrote', token: 5, startedAt: 310, version: 20 })
  ],
  ['the ephemeral key untold vanished, and its live client was not told', { missing: ['told', 'untold'] }],
  ['the ephemeral key left outlived its killed client', { remaining: ['left'] }]
])('reports: %s', (problem, change) => {
  expect(checkWorkers({ ...GOOD, ...change })).toEqual([problem])
})
