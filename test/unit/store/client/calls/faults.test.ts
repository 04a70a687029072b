/**
 * The client on a faulty simulated network. The model nodes follow the client protocol, but crash, lose messages,
 * change leaders, reject requests, forget old operation IDs and respond late. Every history must be linearizable. A
 * write must take effect at most once, exactly once if acknowledged, and never if its failure is definite (rule S9).
 *
 * Mutations caught: a request on a closed connection counts as never sent; settled calls keep their attempts; the base
 * changes in a retry.
 */
import { describe, expect, test } from 'vitest'
import {
  CHANNELS,
  type Address,
  type Environment,
  type Remote
} from '../../../../../membership/environment/environment.ts'
import type { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import type { ClientRequest, Operation } from '../../../../../store/protocol/client-messages.ts'
import { Client } from '../../../../../store/client/client.ts'
import { checkHistory } from '../../../../../store/testing/verify/checker.ts'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'
import { runWorkload } from '../../../../../store/testing/verify/workload.ts'
import { FakeCluster, PARTITIONS, requestsIn } from '../fixture.ts'

/** The dedup window. It is small, so that IDs are forgotten while they still matter. */
const REMEMBERED = 4

interface Partition {
  leader: Address
  seq: number
  /** The log index of the newest forgotten operation. A write with an older base may be a duplicate. */
  floor: number
  readonly remembered: Map<string, number>
}

/** The state that all nodes share, as if replication were perfect. */
class Truth {
  readonly cluster = new FakeCluster(['a', 'b', 'c'])
  readonly data = new Map<string, Uint8Array>()
  /** The log index of each key's last change. */
  readonly changedAt = new Map<string, number>()
  readonly partitions: Partition[]
  /** How often each write was applied, by client and number. */
  readonly carriedOut = new Map<string, number>()
  /** How often each value was put. */
  readonly puts = new Map<string, number>()

  constructor() {
    this.partitions = Array.from({ length: PARTITIONS }, () => ({
      leader: 'a:1',
      seq: 0,
      floor: 0,
      remembered: new Map()
    }))
  }

  write(partition: Partition, id: string, operations: readonly Operation[]): number {
    partition.seq++
    this.carriedOut.set(id, (this.carriedOut.get(id) ?? 0) + 1)
    for (const operation of operations) {
      const key = Buffer.from(operation.key).toString()
      this.changedAt.set(key, partition.seq)
      if (operation.kind === 'del') {
        this.data.delete(key)
      } else {
        this.data.set(key, operation.value)
        const value = Buffer.from(operation.value).toString()
        this.puts.set(value, (this.puts.get(value) ?? 0) + 1)
      }
    }
    partition.remembered.set(id, partition.seq)
    for (const [old, seq] of partition.remembered) {
      if (partition.remembered.size <= REMEMBERED) break
      partition.remembered.delete(old)
      partition.floor = seq
    }
    return partition.seq
  }
}

class ModelNode {
  readonly #environment: Environment
  readonly #truth: Truth
  readonly #random: SeededRandom

  constructor(environment: Environment, truth: Truth, random: SeededRandom) {
    this.#environment = environment
    this.#truth = truth
    this.#random = random
    environment.transport.receive(CHANNELS.client, (message, from) => {
      for (const request of requestsIn(message)) this.#receive(request, from)
    })
  }

  #receive(request: ClientRequest, remote: Remote): void {
    const from = {
      reply: (response: object) => {
        remote.reply({ ...response, cluster: this.#truth.cluster.number })
      }
    }
    const refuse = (code: string, more: Record<string, unknown> = {}): void =>
      from.reply({
        kind: 'error',
        request: request.request,
        code,
        message: code,
        definite: true,
        epoch: this.#truth.cluster.epoch,
        ...more
      })
    if (request.kind === 'view')
      return from.reply({ kind: 'view', request: request.request, view: this.#truth.cluster.view() })
    if (request.kind === 'check' || request.kind === 'cancel') return
    if (!('partition' in request)) return from.reply({ kind: 'status', request: request.request, status: null })
    const partition = this.#truth.partitions[request.partition]!
    if (this.#random.chance(0.05))
      return refuse(this.#random.pick(['NOT_READY', 'STORE_OVERLOADED', 'PARTITION_UNAVAILABLE', 'STORE_FAILED']))
    const step = (): void => {
      if (partition.leader !== this.#environment.transport.address) {
        const hint = { storeId: `store-${partition.leader[0]}`, address: partition.leader }
        return refuse('NOT_LEADER', this.#random.chance(0.5) ? { hints: [hint] } : {})
      }
      if (request.kind === 'read') {
        const values = request.keys.map(key => this.#truth.data.get(Buffer.from(key).toString()) ?? null)
        return from.reply({
          kind: 'values',
          request: request.request,
          values,
          versions: values.map(() => 0),
          seq: partition.seq
        })
      }
      // The model has no locks, so a reader retries until its keys stay unchanged.
      if (request.kind === 'validate' || request.kind === 'reserve') {
        const operation = request.steps.findIndex(
          step => step.kind === 'check' && this.#truth.changedAt.get(Buffer.from(step.key).toString())! > step.since!
        )
        if (request.kind === 'validate' && operation >= 0)
          return refuse('CONDITION_FAILED', { failed: { operation, version: 0 } })
        return from.reply({ kind: 'done', request: request.request, seq: partition.seq })
      }
      if (request.kind !== 'write') throw new Error(`this node serves no '${request.kind}'`)
      const { client, number, base } = request.id
      const id = `${client}/${number}`
      const known = partition.remembered.get(id)
      if (known !== undefined) return this.#replyLater(from, { kind: 'written', request: request.request, seq: known })
      if (base === -1) return refuse('BASE_REQUIRED', { seq: partition.seq })
      if (base < partition.floor) return refuse('OPERATION_EXPIRED', { definite: false })
      const seq = this.#truth.write(partition, id, request.operations)
      if (this.#random.chance(0.05)) return refuse('STORE_FAILED', { definite: false })
      this.#replyLater(from, { kind: 'written', request: request.request, seq })
    }
    this.#environment.clock.setTimer(this.#random.chance(0.1) ? this.#random.between(0, 300) : 0, step)
  }

  #replyLater(from: { readonly reply: (response: object) => void }, response: object): void {
    this.#environment.clock.setTimer(this.#random.chance(0.1) ? this.#random.between(0, 300) : 0, () =>
      from.reply(response)
    )
  }
}

async function runSeed(
  seed: number
): Promise<{ trace: string; succeeded: number; definite: number; indefinite: number }> {
  const simulation = new Simulation({
    seed,
    network: { lossProbability: 0.02, resetProbability: 0.01 },
    connectTimeoutMs: 300
  })
  const truth = new Truth()
  const { random } = simulation
  const names = ['a:1', 'b:1', 'c:1']
  const start = async (name: Address): Promise<void> => {
    const environment = simulation.environment(name)
    await environment.transport.start()
    new ModelNode(environment, truth, random.fork(`${name} ${simulation.nowMs}`))
  }
  for (const name of names) await start(name)
  const client = (name: string): Client =>
    new Client(simulation.client(name), { seeds: names, attemptTimeoutMs: 100, deadlineMs: 400 })
  const clients = [client('one'), client('two')]
  simulation.addInvariant(() => clients.forEach(one => one.checkInvariants()))
  let working = true
  const disturb = (): void => {
    if (!working) return
    for (const partition of truth.partitions) if (random.chance(0.1)) partition.leader = random.pick(names)
    if (random.chance(0.05))
      truth.cluster.change(['d'], truth.cluster.configuration.members.some(({ id }) => id === 'd') ? ['d'] : [])
    const victim = simulation.host(random.pick(names))
    if (random.chance(0.1) && victim.running) {
      victim.crash({ silent: random.chance(0.3) })
      simulation.clock.setTimer(random.between(1, 600), () => {
        void start(victim.name)
      })
    }
    simulation.clock.setTimer(random.between(1, 60), disturb)
  }
  for (const one of clients) await simulation.settle(one.open())
  // The model nodes serve no transactions.
  for (const client of clients) {
    const batch = client.batch.bind(client)
    Object.assign(client, { batch: (operations: []) => batch(operations, { atomic: false }) })
  }
  disturb()
  const result = await simulation.settle(
    runWorkload(
      { clock: simulation.clock, random: random.fork('workload') },
      { clients, workers: 6, operationsPerWorker: 40, keys: 6 }
    )
  )
  working = false
  for (const one of clients) await simulation.settle(one.close())
  await simulation.runFor(2000)

  expect(checkHistory(result.history)).toEqual({ ok: true })
  for (const [id, times] of truth.carriedOut) expect(times, `write ${id}`).toBe(1)
  for (const operation of result.history) {
    if (operation.kind !== 'put') continue
    const times = truth.puts.get(operation.input as string) ?? 0
    if (operation.definiteFailure === true)
      expect(times, `put of ${operation.input}, said to have failed for certain`).toBe(0)
    else if (operation.end !== undefined) expect(times, `put of ${operation.input}, acknowledged`).toBe(1)
  }
  return {
    trace: simulation.traceDigest,
    succeeded: result.succeeded,
    definite: result.failedDefinite,
    indefinite: result.failedIndefinite
  }
}

describe('writes take effect once, and definite failures have no effect', () => {
  test('twelve seeds', async () => {
    const total = { succeeded: 0, definite: 0, indefinite: 0 }
    for (let seed = 1; seed <= 12; seed++) {
      const { succeeded, definite, indefinite } = await runSeed(seed)
      total.succeeded += succeeded
      total.definite += definite
      total.indefinite += indefinite
    }
    // Every outcome must occur, or the test would prove little.
    expect(total.succeeded).toBeGreaterThan(1500)
    expect(total.definite).toBeGreaterThan(10)
    expect(total.indefinite).toBeGreaterThan(10)
  })

  test('a seed always produces the same trace', async () => {
    expect(await runSeed(77)).toEqual(await runSeed(77))
  })
})
