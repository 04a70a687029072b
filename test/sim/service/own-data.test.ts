/** Services whose data is on the nodes' disks, one situation at a time. The scenario `homes` mixes them with faults. */
import { expect, test } from 'vitest'
import { type CoterieNode, createService, type Service, type ServiceData } from '../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../store/testing/index.ts'

const PARTITIONS = 16
const KEYS = Array.from({ length: 200 }, (_, index) => `key${index}`)

interface Row {
  readonly partition: number
  readonly value: string
  readonly change: number
}
type Message = { readonly put?: string }

/** Machines with a table of rows each, which outlives their processes. */
class Fleet {
  readonly world: TestWorld
  readonly disks = new Map<string, Map<string, Row>>()
  readonly nodes = new Map<string, CoterieNode>()
  readonly services = new Map<string, Service<unknown, Message, string | null>>()
  /** The partitions of the full imports that have resolved, and of the calls of `acquire` with `isLost`. */
  readonly imported: number[] = []
  readonly lost: number[] = []
  hasMarks = true
  /** Runs before each chunk is imported. */
  beforeChunk = async (_partition: number): Promise<void> => {}
  /** Runs in `acquire` with `isLost`. */
  rebuild = async (_signal: AbortSignal): Promise<void> => {}
  #changes = 0

  constructor(world: TestWorld) {
    this.world = world
  }

  async form(names: readonly string[], value = 'x'): Promise<void> {
    const nodes = await this.world.startCluster(names, { partitions: 8 })
    for (const [index, name] of names.entries()) this.nodes.set(name, nodes[index]!)
    await Promise.all(names.map(name => this.open(name)))
    await Promise.all(KEYS.map(key => this.any.call(key, { put: value })))
  }

  async start(name: string): Promise<void> {
    this.nodes.set(name, await this.world.startNode(name))
    await this.open(name)
  }

  async open(name: string): Promise<void> {
    const disk = this.disks.get(name) ?? new Map<string, Row>()
    this.disks.set(name, disk)
    const data: ServiceData<[string, string], number> = {
      export: (partition, { since = 0 }) =>
        [...disk].flatMap(([key, row]) =>
          row.partition === partition && row.change > since ? [[key, row.value]] : []
        ),
      import: async (partition, chunks, { isIncremental }) => {
        for await (const [key, value] of chunks) {
          await this.beforeChunk(partition)
          disk.set(key, { partition, value, change: ++this.#changes })
        }
        if (!isIncremental) this.imported.push(partition)
      },
      drop: partition => {
        for (const [key, row] of disk) if (row.partition === partition) disk.delete(key)
      },
      ...(this.hasMarks && { mark: () => this.#changes })
    }
    const service = await createService<unknown, Message, string | null>(this.nodes.get(name)!, {
      name: 'rows',
      partitions: PARTITIONS,
      data,
      acquire: async (partition, { isLost, signal }) => {
        if (isLost !== true) return
        this.lost.push(partition)
        await this.rebuild(signal)
      },
      call: ({ put }, { key, partition }) => {
        if (put !== undefined) disk.set(key, { partition, value: put, change: ++this.#changes })
        return disk.get(key)?.value ?? null
      }
    })
    this.services.set(name, service)
  }

  get any(): Service<unknown, Message, string | null> {
    return this.services.get('a')!
  }

  get homes(): number[] {
    return Array.from(this.services.values(), service => service.status().data!.homes).sort((a, b) => a - b)
  }

  keysAt(name: string): string[] {
    return KEYS.filter(key => this.any.ownerOf(key)?.storeId === this.nodes.get(name)!.storeId)
  }

  read(keys = KEYS): Promise<(string | null)[]> {
    return Promise.all(keys.map(key => this.any.call(key, {})))
  }

  /** Waits until no process has a plan to make, a move to finish or a partition to drop. */
  async rest(): Promise<void> {
    const isAtRest = (service: Service): boolean => {
      const { isPlanDue, rebalance, dropping } = service.status().data!
      return !isPlanDue && rebalance!.remaining === 0 && dropping === 0
    }
    do await this.world.sleep(100)
    while (![...this.services.values()].every(isAtRest))
  }

  get rows(): number {
    return [...this.disks.values()].reduce((sum, disk) => sum + disk.size, 0)
  }
}

function run(seed: number, work: (fleet: Fleet, world: TestWorld) => Promise<void>): Promise<void> {
  const world = createTestWorld(seed)
  return world.run(() => work(new Fleet(world), world))
}

test.each([true, false])('joiners whose services start seconds apart share one plan (marks: %s)', hasMarks =>
  run(1, async (fleet, world) => {
    fleet.hasMarks = hasMarks
    await fleet.form(['a', 'b', 'c', 'd'])
    expect([fleet.homes, fleet.imported]).toEqual([[4, 4, 4, 4], []])
    await Promise.all(
      ['e', 'f', 'g', 'h'].map(async (name, index) => {
        fleet.nodes.set(name, await world.startNode(name))
        await world.sleep(index * 2000)
        await fleet.open(name)
      })
    )
    await fleet.rest()
    expect(fleet.homes).toEqual([2, 2, 2, 2, 2, 2, 2, 2])
    expect(fleet.imported).toHaveLength(8)
    expect(fleet.any.status().data!.rebalance).toMatchObject({ moves: 8, remaining: 0 })
    expect([await fleet.read(), fleet.rows]).toEqual([KEYS.map(() => 'x'), KEYS.length])
  })
)

test('a restart moves nothing, and meanwhile the calls name the home that is away', () =>
  run(2, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c', 'd'])
    const [keys, { address, storeId }] = [fleet.keysAt('d'), fleet.nodes.get('d')!]
    for (const stop of [async () => world.crash('d', { power: true }), () => fleet.nodes.get('d')!.close()]) {
      await stop()
      await world.sleep(120_000)
      const error = { code: 'SERVICE_HOME_AWAY', definite: true, message: expect.stringContaining(address) as string }
      await expect(fleet.any.call(keys[0]!, {})).rejects.toMatchObject(error)
      expect(fleet.any.status().data!.away).toEqual([{ storeId, address, partitions: 4 }])
      await fleet.start('d')
      await fleet.rest()
      expect([await fleet.read(), fleet.imported]).toEqual([KEYS.map(() => 'x'), []])
    }
  }))

test('a node leaves only when its partitions are elsewhere and dropped', () =>
  run(3, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c', 'd'])
    fleet.beforeChunk = () => world.sleep(1000)
    await fleet.nodes.get('d')!.leave()
    fleet.services.delete('d')
    expect([fleet.disks.get('d')!.size, fleet.imported.length]).toEqual([0, 4])
    expect(await fleet.read()).toEqual(KEYS.map(() => 'x'))
  }))

test('with marks, a partition is served during a move that takes many deadlines', () =>
  run(4, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c'], 'x'.repeat(500_000))
    await fleet.nodes.get('a')!.configure({ kind: 'transferRate', bytesPerSecond: 256 * 1024 })
    await fleet.start('d')
    const [startedAt, written] = [world.now, new Map<string, string>()]
    let [isDone, longestMs] = [false, 0]
    void fleet.rest().then(() => (isDone = true))
    for (let index = 0; !isDone; index++) {
      const [key, sentAt] = [KEYS[index % KEYS.length]!, world.now]
      written.set(key, (await fleet.any.call(key, { put: `${index}` }))!)
      longestMs = Math.max(longestMs, world.now - sentAt)
      await world.sleep(500)
    }
    expect(longestMs).toBeLessThan(5000)
    const sent = Math.max(...Array.from(fleet.services.values(), service => service.status().data!.bytesSent))
    expect(sent).toBeGreaterThan(4_000_000)
    expect(sent / ((world.now - startedAt) / 1000)).toBeLessThanOrEqual(256 * 1024)
    expect(await fleet.read([...written.keys()])).toEqual([...written.values()])
  }))

test('an announcement and a pause each hold the moves back', () =>
  run(5, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c'])
    const node = fleet.nodes.get('a')!
    await node.configure({ kind: 'announce', nodes: 5, timeoutMs: 3_600_000 })
    await fleet.start('d')
    await world.sleep(30_000)
    await node.configure({ kind: 'pauseRebalance' })
    await fleet.start('e')
    await world.sleep(30_000)
    expect([fleet.imported, fleet.any.status().data!.rebalance!.remaining]).toEqual([[], 6])
    await node.configure({ kind: 'resumeRebalance' })
    await fleet.rest()
    expect([fleet.imported.length, fleet.homes]).toEqual([6, [3, 3, 3, 3, 4]])
  }))

test('a home that is given up loses its partitions, and keeps its data until it is given up again', () =>
  run(6, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c', 'd'])
    const [keys, { address, storeId }] = [fleet.keysAt('d'), fleet.nodes.get('d')!]
    await expect(fleet.any.giveUp(address)).rejects.toMatchObject({ code: 'STORE_CHANGE_REFUSED' })
    await expect(fleet.any.giveUp('nowhere:1')).rejects.toMatchObject({ code: 'STORE_CHANGE_REFUSED' })
    world.crash('d')
    await world.sleep(5000)
    expect(await fleet.any.giveUp(address)).toEqual({ storeId, address, partitions: 4, outcome: 'given-up' })
    expect([await fleet.read(keys), fleet.lost.length]).toEqual([keys.map(() => null), 4])
    await fleet.start('d')
    await world.sleep(60_000)
    expect(fleet.any.status().data!.returned).toEqual([{ storeId, address, partitions: 4 }])
    expect([fleet.disks.get('d')!.size, fleet.imported]).toEqual([keys.length, []])
    expect(await fleet.any.giveUp(storeId)).toMatchObject({ partitions: 4, outcome: 'dropping' })
    await world.sleep(5000)
    await fleet.rest()
    expect([fleet.homes, fleet.lost.length]).toEqual([[4, 4, 4, 4], 4])
    expect(await fleet.read()).toEqual(KEYS.map(key => (keys.includes(key) ? null : 'x')))
  }))

test('a partition stays lost if acquire returns because its signal was aborted', () =>
  run(9, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c', 'd'])
    const keys = fleet.keysAt('d')
    fleet.rebuild = signal => new Promise(resolve => signal.addEventListener('abort', () => resolve()))
    world.crash('d')
    fleet.services.delete('d')
    await world.sleep(5000)
    await fleet.any.giveUp(fleet.nodes.get('d')!.address)
    await world.sleep(5000)
    const lost = new Set(fleet.lost.splice(0))
    await Promise.all(Array.from(fleet.services.values(), service => service.close()))
    fleet.rebuild = async () => {}
    await Promise.all(['a', 'b', 'c'].map(name => fleet.open(name)))
    await fleet.read(keys)
    expect([lost.size, new Set(fleet.lost)]).toEqual([4, lost])
  }))

test('a failing import is reported and retried, and leaves nothing behind', () =>
  run(7, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c'])
    let chunks = 0
    fleet.beforeChunk = async () => {
      if (++chunks % 3 === 0) throw new Error('the disk is full')
    }
    await fleet.start('d')
    await world.sleep(20_000)
    expect(fleet.any.status().data!.error).toMatch(/could not move to d:\d+: import failed: the disk is full/)
    expect(await fleet.read()).toEqual(KEYS.map(() => 'x'))
    fleet.beforeChunk = async () => {}
    await fleet.rest()
    expect([fleet.homes, fleet.rows, fleet.any.status().data!.error]).toEqual([[4, 4, 4, 4], KEYS.length, undefined])
  }))

test('an export that is not iterable is named as the cause', () =>
  run(9, async (fleet, world) => {
    const nodes = await world.startCluster(['a', 'b', 'c'], { partitions: 8 })
    const options = { name: 'odd', data: { export: () => ({}) as never, import() {}, drop() {} }, call: () => null }
    const first = await createService(nodes[0]!, options)
    await first.call('key', null)
    await createService(nodes[1]!, options)
    await fleet.world.sleep(15_000)
    expect(first.status().data).toMatchObject({ homes: 64, error: expect.stringMatching(/must return an iterable/) })
  }))

test('a pause of a second does not interrupt a home', () =>
  run(10, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c', 'd'])
    const service = fleet.services.get('d')!
    for (let pauses = 0; pauses < 5; pauses++) {
      await world.sleep(5000 + 1000 * world.random())
      world.pause('d')
      await world.sleep(1000)
      expect(service.owned.size).toBe(4)
      world.resume('d')
    }
  }))

test('a node does not leave with the data of a service that it has closed', () =>
  run(11, async fleet => {
    await fleet.form(['a', 'b', 'c', 'd'])
    await fleet.services.get('d')!.close()
    await expect(fleet.nodes.get('d')!.leave()).rejects.toThrow(/'rows' cannot move its partitions: it is closed/)
    await fleet.open('d')
    await fleet.nodes.get('d')!.leave()
    expect([fleet.disks.get('d')!.size, await fleet.read()]).toEqual([0, KEYS.map(() => 'x')])
  }))

test('a joiner that dies before its first partition is named, and can be given up', () =>
  run(12, async (fleet, world) => {
    await fleet.form(['a', 'b', 'c'])
    fleet.beforeChunk = () => world.sleep(5000)
    await fleet.start('d')
    const { storeId, address } = fleet.nodes.get('d')!
    await world.sleep(5000)
    world.crash('d')
    fleet.services.delete('d')
    await world.sleep(10_000)
    expect(fleet.any.status().data!.away).toEqual([{ storeId, address, partitions: 0 }])
    await fleet.any.giveUp(address)
    await fleet.rest()
    expect([fleet.homes, fleet.lost, await fleet.read()]).toEqual([[5, 5, 6], [], KEYS.map(() => 'x')])
  }))

test('options that do not fit the data are refused', () =>
  run(8, async fleet => {
    await fleet.form(['a', 'b', 'c'])
    const node = fleet.nodes.get('a')!
    const data = { export: () => [], import() {}, drop() {} }
    const refuses = (options: object, message: RegExp): Promise<void> =>
      expect(createService(node, { name: 'rows', partitions: PARTITIONS, data, ...options })).rejects.toMatchObject({
        code: 'STORE_INVALID_OPTIONS',
        message: expect.stringMatching(message) as string
      })
    await fleet.any.close()
    await refuses({ data: { ...data, drop: undefined } }, /export, import and drop/)
    await refuses({ data: { ...data, mark: 1 } }, /mark must be a function/)
    await refuses({ data: undefined, acquire() {} }, /with the option data/)
    for (const service of fleet.services.values()) await service.close()
    await refuses({ partitions: 2 * PARTITIONS }, /has 16 partitions, not 32/)
  }))
