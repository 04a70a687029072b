/** Bulk loads: the messages that a batch takes, and what happens to its other partitions when one stalls. */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { Client } from '../../../../store/client/client.ts'
import type { ClientRequest } from '../../../../store/protocol/client-messages.ts'
import { bundleOf, requestsIn } from '../../../unit/store/client/fixture.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 16
const KEYS = Array.from({ length: 64 }, (_, index) => `key ${index}`)
const STALLED = partitionOf(KEYS[0]!, PARTITIONS)

/** Three nodes, and a client that has written to every partition and records its messages. */
class Loader {
  readonly cluster = new StoreCluster({ seed: 1, size: 3, partitions: PARTITIONS })
  readonly simulation = this.cluster.simulation
  readonly client: Client
  sent: { readonly isLoad: boolean; readonly requests: ClientRequest[] }[] = []
  received = 0

  constructor() {
    const { transport, clock, random, log } = this.simulation.client('loader')
    const [send, receive] = [transport.send.bind(transport), transport.receive.bind(transport)]
    transport.send = (to, channel, message, stream) => {
      this.sent.push({ isLoad: bundleOf(message).isLoad, requests: requestsIn(message) })
      send(to, channel, message, stream)
    }
    transport.receive = (channel, receiver) =>
      receive(channel, (message, remote) => {
        this.received++
        receiver(message, remote)
      })
    this.client = new Client({ transport, clock, random, log }, { seeds: [this.cluster.addressOf(0)] })
  }

  static async start(): Promise<Loader> {
    const loader = new Loader()
    await loader.cluster.form()
    await loader.cluster.rest()
    await loader.simulation.settle(loader.load('first'))
    expect(loader.sent.some(({ isLoad }) => isLoad)).toBe(true)
    loader.sent = []
    loader.received = 0
    return loader
  }

  load(value: string, options: { readonly deadlineMs?: number } = {}): Promise<number[]> {
    return this.client.batchEntries(
      KEYS.map(key => ({ type: 'put', key, value })),
      { ...options, atomic: false }
    )
  }

  /** Makes the leader of one partition keep its writes, and returns a function that passes them on. */
  stall(): () => void {
    const leader = [...this.cluster.nodes.values()].map(node => node.replicas.get(STALLED)!).find(one => one.isLeading)!
    const apply = leader.apply.bind(leader)
    const kept: Parameters<typeof apply>[1][] = []
    leader.apply = (now, input) => (input.kind === 'write' && kept.push(input) > 0 ? [] : apply(now, input))
    return () => {
      leader.apply = (now, input) => [...kept.splice(0), input].flatMap(one => [...apply(now, one)])
      void this.client.get(KEYS[0]!)
    }
  }

  get writes(): number {
    return this.sent.flatMap(({ requests }) => requests).filter(({ kind }) => kind === 'write').length
  }

  /** For each key, the versions at which it got this value. */
  versionsOf(value: string): number[][] {
    return KEYS.map(key =>
      this.cluster.oracle
        .keyHistory(partitionOf(key, PARTITIONS), key)
        .flatMap(write => (write.value === value ? write.seq : []))
    )
  }
}

test('a batch takes one request and one response per node', async () => {
  const loader = await Loader.start()
  // Together, the values for a node are too large for a bundle.
  const value = 'v'.repeat(8000)
  const versions = await loader.simulation.settle(loader.load(value))
  expect(loader.sent.map(({ isLoad }) => isLoad)).toEqual([true, true, true])
  expect(loader.received).toBe(3)
  expect(loader.versionsOf(value)).toEqual(versions.map(version => [version]))
})

test.each([300, 5000])('only the stalled partition fails at a deadline of %i ms', async deadlineMs => {
  const loader = await Loader.start()
  loader.stall()
  await expect(loader.simulation.settle(loader.load('second', { deadlineMs }))).rejects.toMatchObject({
    code: 'STORE_DEADLINE_EXCEEDED',
    definite: false,
    message: expect.stringMatching(/^1 of the batch's 16 partitions failed/)
  })
  expect(loader.writes).toBe(PARTITIONS)
  expect(loader.versionsOf('second').map(({ length }) => length)).toEqual(
    KEYS.map(key => (partitionOf(key, PARTITIONS) === STALLED ? 0 : 1))
  )
})

test('a batch succeeds without resending anything once its stalled partition continues', async () => {
  const loader = await Loader.start()
  const resume = loader.stall()
  const loading = loader.load('second')
  await loader.simulation.runFor(3000)
  resume()
  const versions = await loader.simulation.settle(loading)
  expect(loader.writes).toBe(PARTITIONS)
  expect(loader.versionsOf('second')).toEqual(versions.map(version => [version]))
})
