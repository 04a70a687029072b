/** The runs of one index: its crashes, and the ends of runs during slow calls. Times are virtual. */
import { expect, test } from 'vitest'
import { type Clock, delay, silentLog } from '../../../membership/environment/index.ts'
import { IndexRunner, type IndexRunnerComponents } from '../../../store/server/indexes/index-runner.ts'
import { OpenedIndex } from '../../../store/server/indexes/opened-index.ts'
import type { IndexRuntime } from '../../../store/server/indexes/calls.ts'
import { createTestWorld } from '../../../store/testing/index.ts'

/** A process that crashes after 15 s. With a position, that happens while it drops the partition. */
function crashingProcess(clock: Clock, positions: [number, string][]): IndexRuntime {
  const ending = new AbortController()
  const crash = delay(clock, 15_000).then(() => ending.abort(new Error('out of memory')))
  const drop = (): Promise<void> => crash.then(() => ending.signal.throwIfAborted())
  const open = () => ({ positions: () => positions, apply() {}, drop, query() {} })
  const calls = new OpenedIndex({ prefix: '', open }, undefined)
  return { calls, pid: undefined, ended: ending.signal, end: () => Promise.resolve() }
}

test.each([
  ['has failed if it never catches up', [[0, 'old']], 'it has crashed: out of memory'],
  ['has not failed if it catches up in between', [], undefined]
] as [string, [number, string][], string | undefined][])(
  'an index that crashes every 15 s %s',
  async (_, positions, problem) => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const { clock } = world.environment('a')
      const runner = new IndexRunner({
        name: 'search',
        environment: { clock, log: silentLog },
        host: { hasView: true, replicas: new Map(), replica: () => undefined, space: { admitsDerived: () => true } },
        root: undefined,
        launch: () => crashingProcess(clock, positions),
        hasCaughtUp: () => false
      } as unknown as IndexRunnerComponents)
      runner.start('resume')
      await world.sleep(30_500)
      expect(runner.problem).toBe(problem)
      await runner.stop()
    })
  }
)

test('an index with two positions of one partition is not opened', async () => {
  const positions = (): [number, string][] => [0, 1, 0].map(partition => [partition, 'position'])
  const open = () => ({ positions, apply() {}, drop() {}, query() {} })
  await expect(new OpenedIndex({ prefix: '', open }, undefined).open()).rejects.toMatchObject({
    code: 'STORE_INVALID_OPTIONS',
    message: expect.stringContaining('partition 0 twice') as string
  })
})
