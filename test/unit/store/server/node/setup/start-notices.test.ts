/** A start that makes no progress says what it waits for, at whichever step it stops. A normal start logs nothing. */
import { expect, test } from 'vitest'
import type { Environment } from '../../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../../membership/environment/system.ts'
import { StoreNode } from '../../../../../../store/server/node/node.ts'
import type { NodeOptions } from '../../../../../../store/server/node/setup/options.ts'
import type { NodeComponents } from '../../../../../../store/server/node/setup/plugins.ts'
import { StartNotices } from '../../../../../../store/server/node/setup/start-notices.ts'
import { Simulation } from '../../../../../../store/testing/world/simulation.ts'

const HOST = '10.0.0.1:7000'
const NEVER = new Promise<never>(() => {})

/** A machine on which one of the asynchronous calls of a start never returns. */
class Machine {
  readonly simulation = new Simulation({ seed: 1 })
  readonly warnings: string[] = []
  #callsLeft = Infinity
  hasHung = false

  get environment(): Environment {
    const warn = (_fields: unknown, message: string): void => void this.warnings.push(message)
    return { ...this.simulation.environment(HOST), log: { ...silentLog, warn } }
  }

  #call<Result>(work: () => Promise<Result>): Promise<Result> {
    if (this.#callsLeft-- !== 0) return work()
    this.hasHung = true
    return NEVER
  }

  #hanging<Target extends object>(target: Target, names: readonly string[]): Target {
    const methods = target as Record<string, (...given: unknown[]) => Promise<unknown>>
    for (const name of names) {
      const method = methods[name]!.bind(target)
      methods[name] = (...given) => this.#call(() => method(...given))
    }
    return target
  }

  /** @param hangingCall the number of the call that never returns */
  node(hangingCall = Infinity, options: Partial<NodeOptions> = {}): StoreNode {
    this.#callsLeft = hangingCall
    const { environment } = this
    const step = (): Promise<undefined> => this.#call(() => Promise.resolve(undefined))
    const components: NodeComponents = {
      environment: {
        ...environment,
        transport: this.#hanging(environment.transport, ['start']),
        storage: directory => this.#hanging(environment.storage(directory), ['_open', 'read', '_put', '_batch'])
      },
      guardDirectory: async () => (await step()) ?? { check: step, mark: step },
      checkStorage: async () => (await step()) ?? { keyBytesMax: 4096 },
      lockStore: step,
      diskGauge: step
    }
    return new StoreNode(components, {
      directory: 'data',
      listen: HOST,
      found: true,
      partitions: 1,
      replicas: 1,
      ...options
    })
  }

  async runOnce(): Promise<void> {
    const node = this.node()
    await this.simulation.settle(node.start())
    await this.simulation.settle(node.close())
    this.simulation.host(HOST).crash()
  }
}

test.each(['first start', 'restart'])('a %s that hangs at any call says what it waits for', async kind => {
  const subjects = new Set<string>()
  for (let call = 0; ; call++) {
    const machine = new Machine()
    if (kind === 'restart') await machine.runOnce()
    let hasStarted = false
    void machine
      .node(call)
      .start()
      .then(() => (hasStarted = true))
    await machine.simulation.run({ untilMs: machine.simulation.nowMs + 8000, until: () => hasStarted })
    if (!machine.hasHung) break
    if (hasStarted) continue
    const notices = machine.warnings.filter(message => message.startsWith('the start is waiting for '))
    expect(notices, `call ${call}`).toHaveLength(1)
    subjects.add(notices[0]!.replace('the start is waiting for ', ''))
  }
  expect([...subjects]).toEqual(
    expect.arrayContaining([
      'the file system of data',
      'the storage engine to open data',
      'the storage engine to read data',
      'the storage engine to finish its self-test in data',
      'the storage engine to recover data',
      'the transport to listen',
      'the storage engine to access the membership records in data'
    ])
  )
})

test('a normal start logs no warning, then or later', async () => {
  const machine = new Machine()
  await machine.runOnce()
  await machine.simulation.settle(machine.node().start())
  await machine.simulation.runFor(60_000)
  expect(machine.warnings).toEqual([])
})

test('a node that waits for a forced recovery says so, until it is closed', async () => {
  const machine = new Machine()
  await machine.runOnce()
  const node = machine.node(Infinity, { restored: true })
  const refused = expect(node.start()).rejects.toMatchObject({ code: 'MEMBERSHIP_CLOSED' })
  await machine.simulation.runFor(8000)
  await machine.simulation.settle(Promise.all([node.close(), refused]))
  await machine.simulation.runFor(60_000)
  expect(machine.warnings).toEqual(['the start is waiting for a forced recovery: run coterie force --restored'])
})

test('a long step is quiet while it advances, and its notices then become rarer', async () => {
  const { environment, simulation, warnings } = new Machine()
  void new StartNotices(environment).during('the tables', NEVER, () => Math.min(simulation.nowMs, 60_000))
  await simulation.runFor(60_000)
  expect(warnings).toEqual([])
  await simulation.runFor(600_000)
  expect(warnings).toHaveLength(6)
})
