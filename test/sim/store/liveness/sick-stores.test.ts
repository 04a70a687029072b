/** A store that has been useless for minutes is set aside, and no other store is (rule S32). All times are virtual. */
import { describe, expect, test } from 'vitest'
import type { Client, CoterieNode, NodeOptions } from '../../../../store/index.ts'
import { createService } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'

const KEYS = Array.from({ length: 32 }, (_, index) => `key ${index}`)
const MINUTE = 60_000
/** A simulated write then takes three minutes, so a disk works again soon after its repair. */
const HUNG = 120_000

class Ward {
  readonly world: TestWorld
  readonly nodes = new Map<string, CoterieNode>()
  readonly names: readonly string[]
  /** Each change of the stores that are aside, as their names. */
  readonly history: string[] = []
  readonly warnings: string[] = []
  readonly #options: Partial<NodeOptions>
  readonly #nameOf = new Map<string, string>()
  #epoch = 0
  client!: Client

  private constructor(seed: number, size: number, options: Partial<NodeOptions>) {
    this.world = createTestWorld(seed)
    this.names = Array.from({ length: size }, (_, index) => `n${index}`)
    this.#options = options
  }

  static run(
    seed: number,
    size: number,
    options: Partial<NodeOptions>,
    work: (ward: Ward) => Promise<void>
  ): Promise<void> {
    const ward = new Ward(seed, size, options)
    return ward.world.run(async () => {
      await Promise.all(ward.names.map((name, index) => ward.start(name, index === 0 ? { expect: size } : {})))
      ward.client = await ward.world.connect()
      await ward.node.waitFor('balanced')
      expect(await ward.failedPuts()).toBe(0)
      await work(ward)
    }, 120 * MINUTE)
  }

  get node(): CoterieNode {
    return this.nodes.get('n0')!
  }

  get aside(): string {
    return this.history.at(-1) ?? ''
  }

  get slots(): string[] {
    const { placement } = this.node.membership.state
    return [...this.nodes.values()].map(({ storeId }) => placement!.partitionsOf(storeId).join())
  }

  async start(name: string, options: Partial<NodeOptions> = {}): Promise<void> {
    const ignore = (): void => {}
    const log = {
      debug: ignore,
      info: ignore,
      error: ignore,
      warn: (_: object, text: string) => void this.warnings.push(text)
    }
    const node = await this.world.startNode(name, { ...this.#options, ...options }, { log })
    this.nodes.set(name, node)
    this.#nameOf.set(node.storeId, name)
    node.on('view-change', ({ configuration: { epoch }, state }) => {
      const aside = (state.controls.aside ?? []).map(store => this.#nameOf.get(store)).join()
      if (epoch > this.#epoch && aside !== this.aside) this.history.push(aside)
      this.#epoch = Math.max(epoch, this.#epoch)
    })
  }

  async restart(names: readonly string[], how: 'crash' | 'close', downMs: number): Promise<void> {
    for (const name of names) {
      if (how === 'crash') this.world.crash(name)
      else await this.nodes.get(name)!.close()
    }
    await this.world.sleep(downMs)
    await Promise.all(names.map(name => this.start(name)))
  }

  async failedPuts(): Promise<number> {
    const results = await Promise.allSettled(KEYS.map(key => this.client.put(key, 'x'.repeat(100))))
    return results.filter(({ status }) => status === 'rejected').length
  }

  /** Writes now and then, for `ms` or until the condition holds. */
  async work(ms: number, isDone = (): boolean => false): Promise<void> {
    for (const end = this.world.now + ms; this.world.now < end && !isDone(); await this.world.sleep(10_000))
      await this.failedPuts()
  }

  async until(aside: string, limitMs: number): Promise<void> {
    await this.work(limitMs, () => this.aside === aside)
    expect(this.aside).toBe(aside)
  }

  async expectCause(kind: 'setAside' | 'takenBack', address: string): Promise<void> {
    await this.node.waitFor('balanced')
    expect(this.node.status().rebalances.findLast(({ causes }) => causes !== undefined)!.causes).toEqual({
      [kind]: [address]
    })
  }
}

describe('a store whose disk hangs', () => {
  test.each(seedsToRun(1))('is replaced after minutes, and gets its slots back when it is well (seed %i)', seed =>
    Ward.run(seed, 5, {}, async ward => {
      const { world, slots } = ward
      world.disk('n4').slowness = HUNG
      await ward.work(2 * MINUTE)
      expect(ward.history).toEqual([])
      await ward.until('n4', MINUTE)
      await ward.expectCause('setAside', 'n4:7000')
      expect(ward.warnings.join()).toContain('n4:7000 has acknowledged no writes for minutes: setting it aside')

      world.crash('n3')
      await world.sleep(5000)
      expect(await ward.failedPuts()).toBe(0)
      await ward.start('n3')
      await ward.work(4 * MINUTE)
      expect(ward.history).toEqual(['n4'])

      world.disk('n4').slowness = 1
      await ward.until('', 8 * MINUTE)
      await ward.expectCause('takenBack', 'n4:7000')
      expect(ward.slots).toEqual(slots)
    })
  )

  test('is replaced while rebalancing is paused, when it has fallen out of short logs', () =>
    Ward.run(
      2,
      4,
      { replication: { logEntriesMax: 8, logBytesMax: 600, logDiskBytes: 1000, batchEntriesMax: 4 } },
      async ward => {
        await ward.node.configure({ kind: 'pauseRebalance' })
        ward.world.disk('n3').slowness = 1e9
        for (let round = 0; round < 20; round++) await ward.failedPuts()
        await ward.until('n3', 3 * MINUTE)
        await ward.node.waitFor('balanced')
        await expect(ward.node.drain()).rejects.toMatchObject({ code: 'STORE_TOO_FEW_STORES' })
      }
    ))

  test('stays aside while the other nodes restart', () =>
    Ward.run(3, 4, {}, async ward => {
      ward.world.disk('n3').slowness = 1e9
      await ward.until('n3', 3 * MINUTE)
      for (const name of ['n0', 'n1', 'n2']) {
        await ward.node.waitFor('balanced')
        await ward.restart([name], 'close', 1000)
      }
      await ward.work(3 * MINUTE)
      expect(ward.history).toEqual(['n3'])
      expect(await ward.failedPuts()).toBe(0)
    }))

  test('gives up its service partitions, although it cannot learn that it is set aside', () =>
    Ward.run(10, 4, {}, async ward => {
      const options = { name: 'echo', partitions: 16, acquire: () => 0, release: () => 0, call: (text: string) => text }
      const services = await Promise.all(ward.names.map(name => createService(ward.nodes.get(name)!, options)))
      const expectOwner = async (isOwner: boolean): Promise<void> => {
        expect(await Promise.all(KEYS.map(key => services[0]!.call(key, key)))).toEqual(KEYS)
        expect(KEYS.some(key => services[3]!.owns(key))).toBe(isOwner)
      }
      await expectOwner(true)
      ward.world.disk('n3').slowness = 1e9
      await ward.node.configure({ kind: 'setAside', store: ward.nodes.get('n3')!.storeId })
      // Its last lease expires meanwhile.
      await ward.world.sleep(5000)
      await expectOwner(false)
    }))

  test('is not set aside beside another one', () =>
    Ward.run(4, 5, {}, async ward => {
      ward.world.disk('n4').slowness = 1e9
      await ward.until('n4', 3 * MINUTE)
      await ward.node.waitFor('balanced')
      ward.world.disk('n3').slowness = 1e9
      await ward.work(3 * MINUTE)
      expect(ward.history).toEqual(['n4'])
      expect(ward.warnings.join()).toContain('cannot be set aside: another store is set aside')
    }))

  test('keeps its slots while repairs are held, and then for two grace periods', () =>
    Ward.run(5, 4, { replication: { rereplicateAfterMs: 2 * MINUTE } }, async ward => {
      const until = ward.world.environment('n0').clock.wallNow() + 5 * MINUTE
      await ward.node.configure({ kind: 'holdRepairs', until: Math.floor(until), durationMs: 5 * MINUTE })
      ward.world.disk('n3').slowness = 1e9
      await ward.work(8.5 * MINUTE)
      expect(ward.history).toEqual([])
      await ward.until('n3', 1.5 * MINUTE)
    }))
})

test('a store in a crash loop is set aside, and for longer after a relapse', () =>
  Ward.run(6, 4, {}, async ward => {
    const loop = async (): Promise<void> => {
      for (let crashes = 0; crashes < 10; crashes++) {
        await ward.restart(['n3'], 'crash', 15_000)
        await ward.work(1)
      }
    }
    await loop()
    expect(ward.history).toEqual(['n3'])
    await ward.until('', 2.5 * MINUTE)
    await loop()
    await ward.work(7 * MINUTE)
    expect(ward.history).toEqual(['n3', '', 'n3'])
    await ward.until('', 1.5 * MINUTE)
  }))

describe('no store is set aside', () => {
  test.each([
    ['a node that is deployed again and again', ['n3'], 'close', 30_000, 5000],
    ['a node that crashes now and then', ['n3'], 'crash', 20_000, 45_000],
    ['nodes that keep crashing together', ['n2', 'n3'], 'crash', 20_000, 5000]
  ] as const)('for %s', (_, names, how, downMs, upMs) =>
    Ward.run(7, 5, {}, async ward => {
      for (let round = 0; round < 8; round++) {
        await ward.restart(names, how, downMs)
        await ward.world.sleep(upMs)
      }
      expect(ward.history).toEqual([])
    })
  )

  test('for one long absence', () =>
    Ward.run(8, 4, {}, async ward => {
      ward.world.crash('n3')
      // A slow node makes the others take samples.
      ward.world.disk('n2').slowness = 500
      await ward.work(3 * MINUTE)
      expect(ward.history).toEqual([])
    }))

  test('for being slow', () =>
    Ward.run(9, 4, {}, async ward => {
      ward.world.disk('n3').slowness = 1000
      await ward.work(4 * MINUTE)
      expect(ward.nodes.get('n3')!.status().slow?.state).toBe('slow')
      expect(ward.history).toEqual([])
    }))
})
