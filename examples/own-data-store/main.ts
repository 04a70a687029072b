/**
 * Shards your own data store: a table of users in SQLite, with one file per process.
 *
 * The service to copy is users.ts. This program runs it in three processes, and keeps reading, writing and deleting
 * while a process joins, one is killed and restarted, and one leaves. It checks every row after each step.
 *
 * Run it: npm run example -- own-data-store [--megabytes 5] [--joiners 1] [--json]
 */
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { Workspace } from '../workspace.ts'
import { NodeHandle, PARTITIONS } from './node-handle.ts'
import type { Status } from './node-process.ts'
import { PROFILE_BYTES, Traffic } from './traffic.ts'

const POLL_MS = 100

const { values } = parseArgs({
  options: {
    megabytes: { type: 'string', default: '5' },
    joiners: { type: 'string', default: '1' },
    json: { type: 'boolean', default: false }
  }
})
const [megabytes, joiners] = [Number(values.megabytes), Number(values.joiners)]
if (![megabytes, joiners].every(value => Number.isInteger(value) && value > 0)) {
  console.error('--megabytes and --joiners must be positive integers')
  process.exit(2)
}
const rows = (megabytes * 1e6) / PROFILE_BYTES
/** Timeout for each wait. */
const deadlineMs = 120_000 + megabytes * 1000

const workspace = new Workspace('users')
const running = new Set<NodeHandle>()
/** The latest status of each process, including those that have ended. */
const statuses = new Map<NodeHandle, Status>()
const say = (line: string): void => void (values.json || console.log(line))
const sum = (numbers: readonly number[]): number => numbers.reduce((total, number) => total + number, 0)
const owned = (): number[] => [...running].map(node => statuses.get(node)!.owned)
const movesSoFar = (): number => sum([...statuses.values()].map(({ moves }) => moves))

async function start(name: string): Promise<NodeHandle> {
  const seeds = [...running].map(node => statuses.get(node)!.address)
  const node = new NodeHandle(workspace, name, seeds)
  statuses.set(node, await node.started)
  running.add(node)
  return node
}

async function until(what: string, condition: () => Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + deadlineMs; !(await condition()); await delay(POLL_MS))
    if (performance.now() > endMs) throw new Error(`waited ${deadlineMs} ms in vain until ${what}`)
}

const balanced = (): Promise<void> =>
  until('the partitions are spread evenly', async () => {
    for (const node of running) statuses.set(node, await node.request({ kind: 'status' }))
    return sum(owned()) === PARTITIONS && Math.max(...owned()) - Math.min(...owned()) <= 1
  })

/** The fewest moves that spread the partitions evenly over nodes that start with these numbers of them. */
function fewestMoves(held: readonly number[]): number {
  const share = (rank: number): number => Math.ceil((PARTITIONS - rank) / held.length)
  return sum([...held].sort((a, b) => b - a).map((count, rank) => Math.max(0, share(rank) - count)))
}

async function main(): Promise<void> {
  const a = await start('a')
  const [b, c] = await Promise.all([start('b'), start('c')])
  await balanced()
  const traffic = new Traffic(a, rows)
  await traffic.load()
  say(`wrote ${rows} rows to three SQLite files`)

  /** Makes a change under traffic. `held` has the partitions of each node that will be running after it. */
  async function step(title: string, held: readonly number[], change: () => Promise<unknown>): Promise<object> {
    const [movesBefore, startMs] = [movesSoFar(), performance.now()]
    const stats = await traffic.during(async () => {
      await change()
      await balanced()
      await a.request({ kind: 'balanced' })
    })
    const seconds = Math.round(performance.now() - startMs) / 1000
    const { present } = await traffic.check()
    const counts = (): Promise<number[]> => Promise.all([...running].map(node => node.request({ kind: 'count' })))
    await until('each row is in only one file', async () => sum(await counts()) === present)
    await balanced()
    const [moves, movesMin] = [movesSoFar() - movesBefore, fewestMoves(held)]
    say(`${title}: ${moves} moves (minimum ${movesMin}); all ${rows} rows are correct`)
    say(`  ${stats.failedCalls} of ${stats.calls} calls failed, and the longest took ${stats.longestCallMs} ms`)
    return { moves, movesMin, ...stats, seconds }
  }

  const names = Array.from({ length: joiners }, (_, index) => `d${index + 1}`)
  const join = await step(`${names.join(', ')} joined`, [...owned(), ...names.map(() => 0)], () =>
    Promise.all(names.map(start))
  )

  const held = owned()
  running.delete(b)
  await traffic.during(() => b.kill())
  const { unavailable } = await traffic.check('SERVICE_HOME_AWAY')
  say(`b was killed: its ${unavailable} rows fail with SERVICE_HOME_AWAY, and the others are correct`)
  const restart = await step('b restarted', held, () => start('b'))

  running.delete(c)
  const leave = await step('c left', owned(), async () => {
    statuses.set(c, await c.request({ kind: 'leave' }))
  })
  say(`the file of c has ${await c.request({ kind: 'count' })} rows left`)

  const processes = [...statuses].map(([{ name }, { peakMemoryBytes }]) => ({ name, peakMemoryBytes }))
  if (values.json) console.log(JSON.stringify({ megabytes, rows, join, restart, leave, processes }, undefined, 2))
}

await workspace.run(main)
