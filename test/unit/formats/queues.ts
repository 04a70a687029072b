/**
 * The formats of a queue. Its inputs, results and records have no codec: their field names are sent and stored as they
 * are. So the sample is a transcript of the queue's command on one shard.
 */
import { queue } from '../../../store/server/commands/queue/queue.ts'
import * as records from '../../../store/protocol/queue/queue-records.ts'
import { successorOf } from '../../../store/protocol/queue/queue-duplicates.ts'
import type { RemovalInput } from '../../../store/protocol/queue/queue-removal.ts'
import { type ScheduleInput, shardOfSchedule } from '../../../store/protocol/queue/queue-schedules.ts'
import { computed, type Sample, value } from './format.ts'

const PREFIX = records.shardPrefix('q', 1)
const LEASE_MS = 100

const add = (id: string, delayMs = 0) => ({ id, value, delayMs, attempts: 3, backoffMs: 7, isUnique: false })

const round = (worker: string, round: number, rest: Partial<records.WorkRound>) => ({
  work: { worker, round, leaseMs: LEASE_MS, held: [], stages: [], finished: [], limit: 0, ahead: 0, ...rest }
})

const cause = { name: 'n', message: 'm' }
const error: Required<records.JobError> = { ...cause, code: 'c', cause, errors: [cause] }
const MANNERS = ['final', 'interrupted', 'refused', 'late', 9] as const
const IDS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']

/** A number lets that many milliseconds pass. */
type Script = readonly (records.QueueInput | RemovalInput | ScheduleInput | number)[]

const SCRIPT: Script = [
  { add: [...IDS.map(id => add(id)), add('{later}', 1000), add('a')] },
  round('w', 1, { limit: 7, ahead: 1 }),
  round('w', 2, {
    held: ['1-7'],
    stages: [records.STAGES.started],
    finished: [...MANNERS.map((manner, at) => [`1-${at}`, error, manner] as const), ['1-5', error], ['1-6', null]]
  }),
  2 * LEASE_MS,
  { removal: { kind: 'expire' } },
  round('w', 3, { held: ['1-7'], stages: [records.STAGES.started] }),
  { notice: { worker: 'w', liable: '1-7', leaseMs: LEASE_MS } },
  round('x', 1, { limit: 2 }),
  { change: { act: 'retry', id: 'a' } },
  { change: { act: 'cancel', id: 'a' } },
  { removal: { kind: 'purge', ids: ['{later}'], state: 'delayed' } },
  { removal: { kind: 'seal' } },
  { removal: { kind: 'purge', ids: IDS } },
  { removal: { kind: 'seal' } }
]

const TIMED_INBOX = {
  [records.PATHS.job('a')]: { state: 'new', attempt: 0, bytes: 1, delayMs: 1000, attempts: 3, backoffMs: 7 },
  [records.PATHS.inbox('a')]: [1000, 50_000, true] satisfies Required<records.InboxItem>,
  [records.PATHS.timer('a')]: ''
}

const other = (id: string, byte: number, delayMs = 0) =>
  ({ ...add(id, delayMs), value: Uint8Array.of(byte), replaces: true }) as const

const REPLACEMENTS: Script = [
  { add: [other('a', 1), other('a', 2), other('a', 2)] },
  round('w', 1, { limit: 1 }),
  { add: [other('a', 3), other('a', 4, 1000)] },
  round('w', 2, { finished: [['1-0', error]] }),
  { inbox: [successorOf('a')] }
]

const TRACED: Script = [{ add: [{ ...add('a'), traceContext: 't' }] }, round('w', 1, { limit: 1 })]

const id = [...'abcdefghijklmnopqrstuvwxyz0123456789'].find(each => shardOfSchedule(each) === 1)!
const settings = { cron: '* * * * *', timeZone: 'UTC', attempts: 3, backoffMs: 7 }

const SCHEDULES: Script = [
  { schedule: { kind: 'declare', id, value, ...settings, nowMs: 0, canWait: true } },
  { schedule: { kind: 'declare', id, value, ...settings, nowMs: 0 } },
  10_000,
  { schedule: { kind: 'advance' } },
  round('w', 1, { limit: 1 }),
  { schedule: { kind: 'delete', id } }
]

/** Returns each input with its result and the records that it leaves. */
async function transcript(level: number, script: Script, initial: Record<string, unknown> = {}): Promise<unknown[]> {
  const stored = new Map<string, { content: unknown; expires: number }>(
    Object.entries(initial).map(([path, content]) => [PREFIX + path, { content, expires: 2000 }])
  )
  let now = 0
  const get = (key: string) => structuredClone(stored.get(key)?.content)
  const sorted = () => [...stored.keys()].sort().map(key => [key, get(key)] as const)
  const store = {
    tag: Buffer.from(PREFIX),
    level,
    wallNow: () => 50_000 + now,
    nodeClocks: () => [50_000 + now],
    get,
    getMany: (keys: string[]) => keys.map(get),
    getRange: ({ prefix, gte, limit }: { prefix: string; gte: string; limit: number }) =>
      sorted()
        .filter(([key]) => key.startsWith(prefix) && key >= gte)
        .slice(0, limit),
    ttlOf: (key: string) => stored.get(key)!.expires - now,
    put: (key: string, content: unknown, { ttlMs = Infinity } = {}) =>
      stored.set(key, { content: structuredClone(content), expires: now + ttlMs }),
    del: (key: string) => stored.delete(key)
  }
  const steps: unknown[] = []
  for (const input of script) {
    if (typeof input === 'number') now += input
    else {
      const result = await queue(store as never, input)
      steps.push([input, result, sorted().map(([key, content]) => [key.slice(PREFIX.length), content])])
    }
  }
  return steps
}

export const QUEUES: Readonly<Record<string, Sample>> = {
  'queue keys': computed(() => [
    records.QUEUE_COMMAND,
    PREFIX,
    records.nameKey('q'),
    records.newsPrefix('q'),
    records.PATHS.inbox('{a}'),
    IDS.map(records.shardOfJob)
  ]),
  'queue transcript': computed(() => transcript(6, SCRIPT)),
  'queue transcript with a delay clock': computed(() =>
    transcript(7, [{}, 1500, { inbox: ['a'] }, 600, {}], TIMED_INBOX)
  ),
  'queue transcript with replaced values': computed(() => transcript(7, REPLACEMENTS)),
  'queue transcript with a schedule': computed(() => transcript(7, SCHEDULES)),
  'queue transcript with a trace context': computed(() => transcript(7, TRACED))
}
