/** TTLs on real processes whose wall clocks are wrong (rule S40). The simulator's `clocks` scenario has the rest. */
import { expect, test } from 'vitest'
import type { Client } from '../../../store/client/client.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import type { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { extendedTest } from '../../extended.ts'
import { POSIX } from '../../platform.ts'
import { connected, formCluster } from '../harness/cluster.ts'
import { FakeMachines } from '../harness/fake-machines.ts'

const [HOUR_MS, YEAR_MS] = [3_600_000, 365 * 86_400_000]
const TTLS_MS = [HOUR_MS, 4 * HOUR_MS, 10 * YEAR_MS]
/** An outage that outlasts only the shortest TTL. */
const OUTAGE_MS = 2 * HOUR_MS
/** What an outage with reboots may take from a TTL. */
const EARLY_MS = 250
/** A busy machine widens the bounds of every measurement, so only the simulator can check that keys are on time. */
const LATE_MS = WAIT_TIMEOUT_MS

const KEYS = TTLS_MS.flatMap(ttlMs => Array.from({ length: 40 }, (_, number) => ({ key: `${ttlMs}/${number}`, ttlMs })))

/** A cluster that holds keys with each TTL. */
class Scene {
  readonly machines: FakeMachines
  cluster!: ProcessCluster
  db!: Client
  #calledMs = 0
  #writtenMs = 0

  private constructor(errorsMs: readonly number[]) {
    this.machines = new FakeMachines(errorsMs)
  }

  /** @param errorsMs the error of each machine's clock, including those of later nodes */
  static async start(nodes: number, errorsMs: readonly number[]): Promise<Scene> {
    const scene = new Scene(errorsMs)
    const { nodeArgs } = scene.machines
    scene.cluster = await formCluster({ nodes, partitions: 32, nodeArgs, waitsForMissingNodes: true })
    scene.db = await connected(scene.cluster.addresses)
    await scene.cluster.settled(scene.db)
    scene.#calledMs = scene.machines.nowMs
    await Promise.all(KEYS.map(({ key, ttlMs }) => scene.db.put(key, '', { ttlMs })))
    scene.#writtenMs = scene.machines.nowMs
    return scene
  }

  async stop(indexes: readonly number[], signal: NodeJS.Signals): Promise<void> {
    for (const index of indexes) this.cluster.node(index).signal(signal)
    await Promise.all(indexes.map(index => this.cluster.node(index).exit()))
  }

  async restart(indexes: readonly number[], args: readonly string[] = []): Promise<void> {
    for (const index of indexes) this.cluster.move(index, this.cluster.address(index), args)
    await Promise.all(indexes.map(index => this.cluster.node(index).event('ready')))
  }

  /** Checks that exactly the keys with time left exist, and that they have that much. */
  async expectTrueTtls(): Promise<void> {
    const leastAgeMs = this.machines.nowMs - this.#writtenMs
    const entries = await this.db.getEntries(
      KEYS.map(({ key }) => key),
      { deadlineMs: WAIT_TIMEOUT_MS }
    )
    const mostAgeMs = this.machines.nowMs - this.#calledMs
    const wrong = KEYS.flatMap(({ key, ttlMs }, index) => {
      const leftMs = entries[index]?.ttlMs
      const isRight =
        leftMs === undefined
          ? ttlMs <= mostAgeMs
          : leftMs >= ttlMs - mostAgeMs - EARLY_MS && leftMs <= ttlMs - leastAgeMs + LATE_MS
      return isRight ? [] : [`${key} has ${leftMs} ms left after ${mostAgeMs} ms`]
    })
    expect(wrong).toEqual([])
  }
}

const ALL = [0, 1, 2]
const ERRORS_MS = [0, -5 * HOUR_MS, 3 * YEAR_MS]

extendedTest('joiners whose clocks are ahead take nothing from a TTL', async () => {
  const scene = await Scene.start(2, [0, 0, OUTAGE_MS, OUTAGE_MS, OUTAGE_MS])
  await scene.cluster.grow(3)
  await scene.cluster.settled(scene.db)
  await scene.expectTrueTtls()
})

extendedTest.each(POSIX ? (['SIGTERM', 'SIGKILL'] as const) : (['SIGKILL'] as const))(
  'clocks that are all set just before %s of one node, and of all nodes, take nothing from a TTL',
  async signal => {
    const scene = await Scene.start(3, ERRORS_MS)
    const { machines } = scene
    for (const index of ALL) machines.stepClock(index, OUTAGE_MS)
    await scene.stop([1], signal)
    await scene.expectTrueTtls()
    await scene.restart([1])
    await scene.cluster.settled(scene.db)

    for (const index of ALL) machines.stepClock(index, YEAR_MS)
    await scene.stop(ALL, signal)
    machines.skip(OUTAGE_MS)
    await scene.restart(ALL)
    await scene.expectTrueTtls()
  }
)

test('after all three machines have rebooted, the downtime counts although one clock is wrong', async () => {
  const scene = await Scene.start(3, ERRORS_MS)
  await scene.cluster.killAll()
  scene.machines.skip(OUTAGE_MS)
  for (const index of ALL) scene.machines.reboot(index)
  scene.machines.stepClock(0, 9 * YEAR_MS)
  await scene.restart(ALL)
  await scene.expectTrueTtls()
})

/** Reboots a single node after `change`, and checks that it withholds the keys with a TTL, and only those. */
async function rebootIntoDoubt(change: (machines: FakeMachines) => void): Promise<Scene> {
  const scene = await Scene.start(1, [0])
  await scene.db.put('permanent', 'value')
  await scene.stop([0], 'SIGKILL')
  change(scene.machines)
  scene.machines.reboot(0)
  await scene.restart([0])
  const inDoubt = { code: 'STORE_CLOCK_IN_DOUBT' }
  await expect(scene.db.get(KEYS[0]!.key)).rejects.toMatchObject(inDoubt)
  await expect(scene.db.put('new', '', { ttlMs: HOUR_MS })).rejects.toMatchObject(inDoubt)
  expect(await scene.db.get('permanent')).toBe('value')
  await eventually(WAIT_TIMEOUT_MS, () =>
    Promise.resolve(scene.cluster.node(0).errors.includes('--confirm-date') ? undefined : 'no advice in the log')
  )
  return scene
}

const nineYearsAhead = (machines: FakeMachines): void => {
  machines.skip(OUTAGE_MS)
  machines.stepClock(0, 9 * YEAR_MS)
}

extendedTest('a single node that once starts nine years ahead has its keys at the next start', async () => {
  const scene = await rebootIntoDoubt(nineYearsAhead)
  await scene.stop([0], 'SIGKILL')
  scene.machines.stepClock(0, -9 * YEAR_MS)
  await scene.restart([0])
  await scene.expectTrueTtls()
})

extendedTest('a single node that starts nine years ahead serves its keys once its clock is corrected', async () => {
  const scene = await rebootIntoDoubt(nineYearsAhead)
  scene.machines.stepClock(0, -9 * YEAR_MS)
  await eventually(WAIT_TIMEOUT_MS, () => scene.db.getMany(KEYS.map(({ key }) => key)).then(() => undefined, String))
  await scene.expectTrueTtls()
})

extendedTest('a single node counts an outage of nine years once the date is confirmed', async () => {
  const scene = await rebootIntoDoubt(machines => machines.skip(9 * YEAR_MS))
  await scene.stop([0], 'SIGKILL')
  const [today] = new Date(Date.now() + 9 * YEAR_MS).toISOString().split('T')
  await scene.restart([0], ['--confirm-date', today!])
  await scene.expectTrueTtls()
})
