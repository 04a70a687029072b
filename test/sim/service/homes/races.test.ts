/** Orders of events that the random runs of a service with data rarely reach, judged by the same model. */
import { expect, test } from 'vitest'
import { readTable, writeTable } from '../../../../store/service/homes/table-store.ts'
import { type ServiceProcess, WRITES_RECORD } from './processes.ts'
import { FOUNDERS, HomesScene } from './scene.ts'
import type { ServiceShape } from './user-code.ts'

const SHAPE: ServiceShape = {
  partitions: 4,
  leaseMs: 1000,
  deadlineMs: 2000,
  hasMark: true,
  hasAcquire: true,
  largeRowBytes: 0
}

async function begun(shape: Partial<ServiceShape> = {}): Promise<HomesScene> {
  const scene = new HomesScene(1, { ...SHAPE, ...shape })
  await scene.begin()
  return scene
}

/** Starts a node, and runs until the source of its move is about to record the switch. `act` runs at that moment. */
async function atSwitch(scene: HomesScene, act: (source: ServiceProcess) => void): Promise<void> {
  let [isImported, isReached] = [false, false]
  scene.processes.onStep = (process, step) => {
    isImported ||= step === 'import of changes is durable'
    if (isReached || !isImported || step !== WRITES_RECORD || process.index === FOUNDERS) return
    isReached = true
    act(process)
  }
  scene.cluster.start(FOUNDERS)
  await scene.waitOut(() => (isReached ? undefined : 'no switch'))
}

const addressesIn = ({ processes }: HomesScene): string[] => processes.all.map(({ host }) => host.name)

const fullExportsIn = ({ model }: HomesScene): number => model.passes.filter(pass => !pass.isIncremental).length

async function heal(scene: HomesScene, afterMs: number): Promise<void> {
  const { simulation } = scene.cluster
  await simulation.runFor(afterMs)
  simulation.network.faults.heal()
  await scene.rest()
  await scene.finish()
}

test('T12: a home that does not learn the outcome of its switch neither serves nor sends the partition again', async () => {
  const scene = await begun()
  const { faults } = scene.cluster.simulation.network
  await atSwitch(scene, ({ clientHost }) => faults.block(addressesIn(scene), [clientHost.name]))
  await heal(scene, 12_000)
  expect([scene.model.moves, fullExportsIn(scene)]).toEqual([1, 1])
})

test('T12: a late switch fails if the target has abandoned the move and dropped its copy', async () => {
  const scene = await begun()
  const { cluster } = scene
  const { faults } = cluster.simulation.network
  await atSwitch(scene, ({ clientHost }) => faults.block([clientHost.name], addressesIn(scene)))
  cluster.crash(FOUNDERS)
  cluster.start(FOUNDERS)
  await heal(scene, 8000)
  expect(fullExportsIn(scene)).toBe(2)
})

test.each(['import continues', 'import of changes has stopped reading', 'drop starts', 'export continues', 'release'])(
  "T13: a callback that hangs at '%s' and ignores its signal does no harm",
  async step => {
    const scene = await begun()
    scene.processes.conditions.stuckAt = step
    scene.cluster.start(FOUNDERS)
    await heal(scene, 6 * SHAPE.deadlineMs)
    expect([scene.processes.conditions.stuckAt, scene.model.moves]).toEqual([undefined, 1])
  }
)

test('T10, T11, T15: a home that is cut off and given up has stopped in time, and rejoins without serving', async () => {
  // The lease outlasts the removal of the node.
  const scene = await begun({ leaseMs: 30_000 })
  const { cluster, model, processes } = scene
  const { simulation } = cluster
  const { faults } = simulation.network
  const [operator, , { host, clientHost, machine }] = processes.all as [ServiceProcess, ServiceProcess, ServiceProcess]
  const giveUp = async (): Promise<string> => {
    model.givesUp(machine)
    return (await simulation.settle(operator.service!.giveUp(host.name))).outcome
  }
  const others = addressesIn(scene).filter(address => address !== host.name)
  faults.partition([host.name, clientHost.name], others)
  await scene.waitOut(() => (operator.status!.data!.away.length > 0 ? undefined : 'no home is away'))
  expect(await giveUp()).toBe('given-up')
  await scene.waitOut(() => (model.losses > 0 ? undefined : 'no partition has started empty'))
  // The node gets a new lease, but cannot read that it was given up.
  faults.heal()
  faults.partition([clientHost.name], addressesIn(scene))
  await scene.waitOut(() => cluster.unrest())
  await simulation.runFor(5000)
  faults.heal()
  await simulation.runFor(15_000)
  expect(model.stray()).toMatch(`${host.name} holds rows`)
  expect(await giveUp()).toBe('dropping')
  await heal(scene, 0)
})

test('T16: after the record has gone back in time, no partition is served or dropped', async () => {
  const scene = await begun()
  const { cluster, processes, model, workload } = scene
  const { simulation } = cluster
  const client = await cluster.connect()
  const { table } = await simulation.settle(readTable(client, 'rows', {}))
  cluster.start(FOUNDERS)
  await scene.rest()
  const { version } = await simulation.settle(readTable(client, 'rows', {}))
  await simulation.settle(writeTable(client, 'rows', table!, version, {}))
  await simulation.runFor(35 * SHAPE.leaseMs)
  expect(workload.calls.at(-1)!.error?.code).toBe('SERVICE_HOME_AWAY')
  expect(processes.all.map(({ service }) => service!.owned.size)).toEqual([0, 0, 0, 0])
  expect(model.moves).toBe(1)
})
