/**
 * A plugin that throws, rejects or hangs is reported by its suite. An error that escaped instead would fail the run of
 * this file.
 */
import { inspect } from 'node:util'
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { MemoryLevel } from 'memory-level'
import { describe, expect, test } from 'vitest'
import type { Database, Remote, Transport } from '../../../../../membership/environment/index.ts'
import { type Broadcaster, type DetectorFactory, phiAccrual } from '../../../../../membership/index.ts'
import { createMemoryHub } from '../../../../../membership/transport/memory.ts'
import { foldPlacement } from '../../../../../ring/index.ts'
import { checkBroadcaster, checkDetector, checkPlacement } from '../../../../../store/testing/index.ts'
import { BroadcastNetwork } from '../../../../../store/testing/plugins/broadcaster-network.ts'
import { problemsOf } from '../../../../../store/testing/plugins/check.ts'
import { STORAGE_CHECKS, storageSetting } from '../../../../../store/testing/plugins/storage.ts'
import { Supervisor } from '../../../../../store/testing/plugins/supervisor.ts'
import { TRANSPORT_CHECKS, type TransportKit } from '../../../../../store/testing/plugins/transport.ts'

const FAULT = new Error('the plugin is broken')
const FOUND = expect.arrayContaining([expect.objectContaining({ found: expect.stringContaining(FAULT.message) })])
const rejecting = (): Promise<never> => Promise.reject(FAULT)
const throwing = (): never => {
  throw FAULT
}

describe('the storage suite', () => {
  const selfTest = STORAGE_CHECKS.slice(0, 1)
  const storageWith = (hooks: object) => (): Database => Object.assign(new MemoryLevel(), hooks) as Database

  test('reports a batch that is rejected while the suite reads', async () => {
    const { _batch: batch } = MemoryLevel.prototype as unknown as { _batch(...given: unknown[]): Promise<void> }
    const storage = storageWith({
      _batch(operations: unknown[], options: object) {
        return operations.length === 100 ? rejecting() : batch.call(this, operations, options)
      }
    })
    expect(await problemsOf(selfTest, storageSetting(storage))).toEqual(FOUND)
  })

  test.each(['_batch', '_clear', '_get', '_getMany'])('reports an engine whose %s rejects', async hook => {
    expect(await problemsOf(selfTest, storageSetting(storageWith({ [hook]: rejecting })))).toEqual(FOUND)
  })

  test('reports the first error, even if closing fails too', async () => {
    const storage = storageWith({ _batch: rejecting, _close: () => Promise.reject(new Error('busy')) })
    expect(await problemsOf(selfTest, storageSetting(storage))).toEqual(FOUND)
  })

  test('reports a call that never settles, closes the database, and runs no more rules', async () => {
    let [expire, closes] = [(): void => {}, 0]
    const supervisor = new Supervisor({ setTimer: (_, callback) => ((expire = callback), () => {}) })
    const storage = storageWith({ clear: () => new Promise(() => expire()), close: () => closes++ })
    expect(await problemsOf(STORAGE_CHECKS, storageSetting(storage), supervisor)).toEqual([
      { rule: STORAGE_CHECKS[0]!.name, found: expect.stringContaining('did not finish within 30 s') as string }
    ])
    expect(closes).toBe(1)
  })
})

describe('the transport suite', () => {
  function kitWith(methods: (transport: Transport) => object): TransportKit {
    const hub = createMemoryHub()
    let port = 1000
    const changed = (transport: Transport): Transport => Object.assign(transport, methods(transport))
    return {
      create: (address = `memory:${port++}`) => changed(hub.transport(address)),
      createClient: () => changed(hub.transport()),
      freeAddress: () => `memory:${port++}`,
      until: async condition => {
        for (let turn = 0; turn < 100 && !condition(); turn++) await new Promise(resolve => setImmediate(resolve))
      }
    }
  }
  const rules = (name: RegExp): typeof TRANSPORT_CHECKS => TRANSPORT_CHECKS.filter(check => name.test(check.name))

  test.each([
    ['close', /when the peer dies/],
    ['close', /just before its sender closes/],
    ['send', /every kind of value/],
    ['connect', /exactly one link/]
  ])('reports a transport whose %s rejects, in the rule %s', async (method, rule) => {
    const kit = kitWith(() => ({ [method]: rejecting }))
    expect(await problemsOf(rules(rule), kit)).toEqual(FOUND)
  })

  test.each([/uses one connection/, /replies to a client/, /delivers to itself/, /just before its sender closes/])(
    'reports a reply that throws inside a receiver, in the rule %s',
    async rule => {
      const kit = kitWith(transport => {
        const receive = transport.receive.bind(transport)
        return {
          receive: (...[channel, receiver]: Parameters<Transport['receive']>) =>
            receive(channel, (message, { address, connectionId }) =>
              receiver(message, { address, connectionId, reply: throwing } as unknown as Remote)
            )
        }
      })
      expect(await problemsOf(rules(rule), kit)).toEqual(FOUND)
    }
  )
})

describe('the suites of synchronous plugins', () => {
  const expectations = { silenceVerdictMs: 10_000, firstContactVerdictMs: 20_000, seeds: 1 }
  const idle = { nextAtMs: Infinity, originate() {}, relay() {}, advance() {}, flush() {} }

  test('report a factory or a method that rejects', async () => {
    const detector: DetectorFactory = (...given) => Object.assign(phiAccrual()(...given), { link: rejecting })
    for (const check of [
      () => checkDetector(rejecting as never, expectations),
      () => checkDetector(detector, expectations),
      () => checkBroadcaster(rejecting as never),
      () => checkBroadcaster(() => ({ ...idle, originate: rejecting as never, relay: throwing }), { sizes: [2] }),
      () => checkPlacement(Object.freeze({ ...foldPlacement, first: rejecting as never }))
    ])
      await expect(check()).rejects.toMatchObject({ code: 'PART_BREAKS_RULES', problems: FOUND })
  })

  test('report a thrown value that cannot be converted to a string', async () => {
    const first = (): never => {
      throw Object.create(null)
    }
    const error = await checkPlacement({ ...foldPlacement, first }).catch((thrown: unknown) => thrown)
    expect(error).toMatchObject({ name: 'ConformanceError', code: 'PART_BREAKS_RULES' })
    for (const text of [String(error), inspect(error)]) expect(text).toMatch(/^ConformanceError: /)
  })

  test('report a broadcaster that never becomes idle, or has no nextAtMs', () => {
    const restless = (): Broadcaster => {
      const broadcaster = { ...idle, nextAtMs: 1 }
      return Object.assign(broadcaster, { advance: (now: number) => void (broadcaster.nextAtMs = now + 1) })
    }
    expect(() => new BroadcastNetwork(restless, 2).run()).toThrow('work was still scheduled')
    expect(() => new BroadcastNetwork(() => ({ ...idle, nextAtMs: undefined as never }), 2)).toThrow('not a number')
  })
})

test("errors in a plugin's own callbacks and promises fail the rule, and not the process", async () => {
  const program = `
    import { problemsOf } from './dist/store/testing/plugins/check.js'
    const problems = await problemsOf([
      { name: 'a', run: () => process.nextTick(() => { throw new Error('thrown') }) },
      { name: 'b', run: () => void Promise.reject(new Error('rejected')) },
      { name: 'c', run: () => {} }
    ])
    console.log(JSON.stringify([problems, process.listenerCount('uncaughtException')]))`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program])
  const problems = [
    { rule: 'a', found: 'thrown' },
    { rule: 'b', found: 'rejected' }
  ]
  expect(JSON.parse(stdout)).toEqual([problems, 0])
})
