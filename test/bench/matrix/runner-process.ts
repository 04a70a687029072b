/** The process that holds one checkout's systems at one size, and runs the turns that its parent asks for. */
import { setTimeout as delay } from 'node:timers/promises'
import { type Cost, Meter } from './meter.ts'
import { atOnce, type Job, jobOf } from './row.ts'
import { ROWS } from './rows/all.ts'
import { type Cleanup, Scene } from './scene.ts'
import { type Setup, startSystems, type Systems } from './systems.ts'

export type Side = 'use' | 'baseline'
export type Commands = typeof commands
export type Reply = { readonly result: unknown } | { readonly failure: string }

const WARM_UP_ROUNDS_MAX = 40

let meter: Meter
let systems: Systems
let jobs: Partial<Record<Side, Job | undefined>> = {}
const cleanups: Cleanup[] = []

const commands = {
  async start(setup: Setup): Promise<void> {
    meter = new Meter(setup.root)
    systems = await startSystems(setup)
    // Warms up the code that most rows share, so that the first rows are not the dearest.
    const scene = new Scene(systems, 1, cleanups)
    const { db, value } = scene
    for (let left = Math.min(WARM_UP_ROUNDS_MAX, setup.records / 50); left > 0; left--) {
      await atOnce(50, () => db.put(scene.anyKey(), value))
      await atOnce(100, () => db.get(scene.anyKey()))
      await atOnce(10, () => db.iterator(scene.someRange(20)).all())
      await db.getMany(scene.someKeys(100))
    }
    if (setup.restMs === 0) return
    await delay(setup.restMs)
    await meter.calibrate(setup.restMs / 2)
  },

  async open(name: string, n: number): Promise<void> {
    const { use, baseline } = ROWS[name]!
    const scene = new Scene(systems, n, cleanups)
    jobs.use = await jobOf(use, scene)
    if (jobs.use !== undefined) jobs.baseline = await jobOf(baseline[1], scene)
  },

  async turn(side: Side, durationMs: number): Promise<Cost | undefined> {
    const job = jobs[side]
    if (job === undefined) return undefined
    // Read leases may have expired while the other processes had their turns.
    await systems.cluster.db.keys({ limit: 1 }).all()
    return await meter.turn(job, durationMs)
  },

  async close(): Promise<void> {
    jobs = {}
    while (cleanups.length > 0) await cleanups.pop()!()
  }
}

process.on('message', ([name, ...args]: [keyof Commands, ...unknown[]]) => {
  const command = commands[name] as (...args: unknown[]) => Promise<unknown>
  command(...args).then(
    result => process.send!({ result } satisfies Reply),
    (error: unknown) => process.send!({ failure: String(error) } satisfies Reply)
  )
})
process.on('disconnect', () => process.exit())
