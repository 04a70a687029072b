/**
 * A few seeds of the scenario with wrong wall clocks, and cases that it rarely reaches.
 * `npm run soak -- --scenario clocks` runs more seeds.
 */
import { expect, onTestFinished, test, vi } from 'vitest'
import { PartitionCalls } from '../../../../store/server/node/calls/partition-calls.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { TrueState } from '../oracles/true-state.ts'
import { type ClockScenarioResult, runClockScenario } from '../scenarios/clock-scenario.ts'

const HOUR_MS = 3_600_000

test('every key expires on time, however the wall clocks are set', async () => {
  const results: ClockScenarioResult[] = []
  // Seed 11 has an outage between a prepare and its finish, for a put that keeps a longer TTL.
  for (const seed of ifExtended(seedsToRun(20), [4, 7, 11])) results.push(await runClockScenario(seed))
  if (!HAS_USUAL_SEEDS) return
  const reached = results.flatMap(({ faults }) => Object.keys(faults).filter(name => faults[name]! > 0))
  expect(reached).toEqual(expect.arrayContaining(['join', 'SIGTERM', 'outage with reboots']))
  expect(
    results.some(({ expiredPuts }) => expiredPuts > 0),
    'a TTL ended between a prepare and its finish'
  ).toBe(true)
})

test('a lease that has outlasted an outage also outlasts a suspend', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 1, replicas: 1, partitions: 1 })
  const { simulation } = cluster
  const holder = await cluster.connect()
  await simulation.settle(holder.put('key', '', { ttlMs: 10 * HOUR_MS }))
  await simulation.settle(holder.lock('lock', { ttlMs: HOUR_MS }))
  simulation.host(cluster.clientHosts[0]!).crash()
  cluster.crash(0)
  await simulation.runFor(2 * HOUR_MS)
  cluster.start(0)
  await simulation.runFor(5000)
  cluster.host(0).suspend()
  await simulation.runFor(2 * HOUR_MS)
  cluster.host(0).resume()
  await simulation.runFor(5000)
  const other = await cluster.connect()
  await expect(simulation.settle(other.lock('lock', { waitMs: 0 }))).rejects.toMatchObject({
    code: 'STORE_DEADLINE_EXCEEDED'
  })
})

test('the first requests after a suspend count it', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 1, replicas: 1, partitions: 1 })
  const { simulation } = cluster
  const db = await cluster.connect()
  await simulation.settle(db.put('key', 'old', { ttlMs: HOUR_MS }))
  await simulation.runFor(5000)
  for (const host of simulation.hosts) host.suspend()
  await simulation.runFor(2 * HOUR_MS)
  for (const host of simulation.hosts) host.resume()
  await simulation.settle(db.put('key', 'new', { ttlMs: HOUR_MS, keepTtl: true }))
  await simulation.runFor(5000)
  expect(await simulation.settle(db.get('key'))).toBe('new')
})

test.each(['runs', 'is paused'])("a transaction's TTLs run while its finish is delayed and its node %s", async how => {
  const cluster = new StoreCluster({ seed: 1, size: 1, replicas: 1, partitions: 4 })
  const { simulation } = cluster
  const truth = new TrueState(cluster)
  simulation.addInvariant(() => truth.update())
  await cluster.form()
  const db = await cluster.connect()
  const keys = Array.from({ length: 12 }, (_, number) => `key ${number}`)
  const { call } = PartitionCalls.prototype
  const calls = vi.spyOn(PartitionCalls.prototype, 'call')
  onTestFinished(() => calls.mockRestore())
  calls.mockImplementation(function (this: PartitionCalls, partition, message, then) {
    // No partition has this number, so the home sends the finish again.
    call.call(this, message.kind === 'finish' ? 4 : partition, message, then)
  })
  const batch = db.batch(keys.map(key => ({ type: 'put', key, value: '', ttlMs: 10_000 })))
  await simulation.run({ until: () => truth.decisions > 0, everyMs: 0 })
  if (how === 'is paused') cluster.host(0).pause()
  await simulation.runFor(5000)
  calls.mockRestore()
  if (how === 'is paused') cluster.host(0).resume()
  await simulation.settle(batch)
  await simulation.runFor(6000)
  expect(await simulation.settle(db.getMany(keys))).toEqual(keys.map(() => undefined))
})
