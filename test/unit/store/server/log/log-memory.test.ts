/**
 * The memory budget of the logs: what is counted, what is evicted first, and that eviction does not change behaviour.
 *
 * Mutations caught: entries are evicted before they are on disk; the newest are evicted first; evicted entries or
 * closed logs still count; ages accumulate forever; a retry of an evicted write is logged again; a write with the same
 * fingerprint counts as a retry; old values are never dropped; startup loads whole logs
 * into memory.
 */
import { describe, expect } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { ArchivedLog } from '../../../../../store/server/log/archived-log.ts'
import { ReplicaData } from '../../../../../store/server/log/replica-data.ts'
import type { Ballot } from '../../../../../store/protocol/records/log-position.ts'
import { compareBallots, type Entry, entryBytes, heapBytes } from '../../../../../store/server/log/entries.ts'
import { clientHash } from '../../../../../store/server/log/fingerprint.ts'
import { LogMemory } from '../../../../../store/server/log/log-memory.ts'
import { memoryDefaults, withMemoryDefaults } from '../../../../../store/server/node/setup/machine-memory.ts'
import { ballot, id, of, put, type ReplicaNet } from '../replication/replica-harness.ts'
import { createNet, test } from '../replication/routes.ts'

const KIB = 1024
const OPTIONS = { logEntriesMax: 1000, logBytesMax: 2 ** 30 }

const write = (seq: number, value = 'value', own: Ballot = ballot(1, 0, 'A')): Entry => ({
  seq,
  ballot: own,
  body: {
    kind: 'write',
    id: { client: `client ${seq % 3}`, number: seq, base: seq - 1 },
    operations: [put(`key ${seq}`, value)]
  }
})

/** Appends entries, and durably applies them. */
function logged(data: ReplicaData, count: number, value = 'value'): void {
  for (let left = count; left > 0; left--) data.log.append(write(data.log.last + 1, value))
  data.advanceCommit(data.log.last)
  data.takeUnappliedWrites()
  data.markApplied(data.applying)
}

/** A group whose stores evict every entry that is on disk. */
function formed(options = {}, logMemoryBytesMax = 0): ReplicaNet {
  const net = createNet('ABC', options)
  net.logMemoryBytesMax = logMemoryBytesMax
  net.view(1, 'ABC', 'ABC')
  net.settle()
  return net
}

test('the latest entries keep a quarter of a budget that the index alone exceeds', () => {
  const logMemory = new LogMemory(32 * KIB)
  const data = new ReplicaData(1, 0, 0, [], { ...OPTIONS, logEntriesMax: 8192, logMemory })
  for (let count = 0; count < 10_000; count++) {
    logged(data, 1)
    data.compact()
    logMemory.evict()
  }
  const { compactedIndex, archivedIndex } = data.log
  expect(logMemory.indexBytes).toBe(8 * (archivedIndex - compactedIndex))
  expect(logMemory.bytes - logMemory.indexBytes).toBeGreaterThan(4 * KIB)
  expect(logMemory.bytes - logMemory.indexBytes).toBeLessThanOrEqual(8 * KIB)
  data.close()
  expect([logMemory.bytes, logMemory.indexBytes]).toEqual([0, 0])
})

test('the archive matches its entries after any number of additions and removals', () => {
  for (let seed = 1; seed <= 30; seed++) {
    const random = new SeededRandom(seed)
    const archive = new ArchivedLog(10, 0)
    let model: Entry[] = []
    for (let step = 0; step < 300; step++) {
      if (random.chance(0.8)) {
        const entry = write(archive.last + 1, 'v'.repeat(random.below(50)), ballot(1 + Math.floor(step / 40), 0, 'A'))
        archive.add(entry)
        model.push(entry)
      } else if (model.length > 0) {
        const gone = model.splice(0, 1 + random.below(model.length))
        expect(archive.bytesBetween(archive.compactedIndex, gone.at(-1)!.seq)).toBe(
          gone.reduce((sum, entry) => sum + entryBytes(entry), 0)
        )
        archive.drop(gone.at(-1)!.seq)
      }
      archive.invariants()
      expect(archive.last - archive.compactedIndex).toBe(model.length)
      if (model.length === 0) continue
      const entry = random.pick(model)
      expect(compareBallots(archive.ballotAt(entry.seq)!, entry.ballot)).toBe(0)
      expect(archive.bytesBetween(entry.seq - 1, entry.seq)).toBe(entryBytes(entry))
      expect(entry.body.kind === 'write' && archive.findCandidate(entry.body.id, 0)).toBe(entry.seq)
      expect(archive.findCandidate({ client: 'client 0', number: 1_000_000 + step, base: 0 }, 0)).toBeUndefined()
    }
    model = []
  }
})

describe('the budget of a node', () => {
  test('is enforced by evicting the oldest entries first, across all logs', () => {
    const memory = new LogMemory(200 * KIB)
    const copies = Array.from(
      { length: 8 },
      (_, number) => new ReplicaData(number, 0, 0, [], { ...OPTIONS, logMemory: memory })
    )
    for (const data of copies) {
      logged(data, 100)
      memory.evict()
      expect(memory.bytes).toBeLessThanOrEqual(memory.bytesMax)
    }
    expect(copies.map(data => data.log.last)).toEqual(copies.map(() => 100))
    expect(copies.slice(0, 5).map(data => data.log.archivedIndex)).toEqual([100, 100, 100, 100, 100])
    expect(copies.at(-1)!.log.archivedIndex).toBe(0)
  })

  test('does not count entries that were evicted, truncated, compacted or closed', () => {
    const memory = new LogMemory(Infinity)
    const data = new ReplicaData(1, 0, 0, [], { logEntriesMax: 20, logBytesMax: 1000, logMemory: memory })
    const held = (): number => {
      let sum = 8 * (data.log.archivedIndex - data.log.compactedIndex)
      for (let seq = data.log.archivedIndex + 1; seq <= data.log.last; seq++) sum += heapBytes(data.log.entry(seq)!)
      return sum
    }
    const random = new SeededRandom(7)
    for (let round = 0; round < 200; round++) {
      logged(data, random.below(6), 'v'.repeat(random.below(100)))
      data.log.append(write(data.log.last + 1))
      data.truncate(data.log.last)
      if (random.chance(0.3)) data.evict(data.log.compactedIndex + random.below(30))
      data.compact()
      data.invariants()
      expect(memory.bytes).toBe(held())
    }
    data.close()
    expect(memory.bytes).toBe(0)
  })

  test('needs constant bookkeeping even if short logs never use it up', () => {
    const memory = new LogMemory(100 * KIB)
    const copies = Array.from(
      { length: 4 },
      (_, number) => new ReplicaData(number, 0, 0, [], { logEntriesMax: 8, logBytesMax: KIB, logMemory: memory })
    )
    for (let round = 0; round < 2000; round++) {
      for (const data of copies) {
        logged(data, 1)
        data.compact()
      }
      memory.evict()
      expect(memory.bytes).toBeLessThan(memory.bytesMax)
      expect(memory.markCount).toBeLessThanOrEqual(4 * 66)
    }
  })

  test('evicts entries only once they are on disk', () => {
    const memory = new LogMemory(0)
    const data = new ReplicaData(1, 0, 0, [], { ...OPTIONS, logMemory: memory })
    for (let seq = 1; seq <= 10; seq++) data.log.append(write(seq))
    data.advanceCommit(10)
    data.takeUnappliedWrites()
    memory.evict(true)
    expect([data.log.archivedIndex, data.log.entry(1)?.seq]).toEqual([0, 1])
    data.markApplied(10)
    memory.evict(true)
    expect([data.log.archivedIndex, data.log.entry(10), data.log.last]).toEqual([10, undefined, 10])
  })

  test("evicts a receiver's entries only once they are on disk", () => {
    const memory = new LogMemory(0)
    const data = new ReplicaData(1, 0, 0, [], { ...OPTIONS, logMemory: memory })
    data.log.append(write(1))
    data.markInstalled(1)
    const durable = data.beginInstall()
    memory.evict(true)
    expect(data.log.archivedIndex).toBe(0)
    durable()
    memory.evict(true)
    expect(data.log.archivedIndex).toBe(1)
  })

  test("defaults to a fraction of V8's heap and the machine's memory", () => {
    const large = memoryDefaults({ heapBytes: 4096 * KIB * KIB, machineBytes: 2 ** 35 })
    expect(large).toEqual({
      logMemoryBytesMax: 16 * KIB * KIB,
      bytesInFlightMax: 64 * KIB * KIB,
      answerBytesMax: 256 * KIB * KIB
    })
    const small = { heapBytes: 160 * KIB * KIB, machineBytes: 512 * KIB * KIB }
    expect(memoryDefaults(small)).toEqual({
      logMemoryBytesMax: 16 * KIB * KIB,
      bytesInFlightMax: 40 * KIB * KIB,
      answerBytesMax: 64 * KIB * KIB
    })
    const given = { directory: 'here', bytesInFlightMax: 5, replication: { logMemoryBytesMax: 7, tickMs: 3 } }
    expect(withMemoryDefaults(given, small)).toEqual({ ...given, answerBytesMax: 64 * KIB * KIB })
  })
})

describe('with every stored entry evicted', () => {
  test('a late retry gets its response from the disk, and is not applied again (S9)', () => {
    const net = formed({ logEntriesMax: 50 })
    const operation = net.operation(1)
    net.write('A', 'x', 'first', operation)
    net.settle()
    for (let i = 0; i < 10; i++) {
      net.write('A', 'x', `${i}`)
      net.settle()
      net.pass(100)
    }
    const { data } = net.replica('A')
    expect(data!.log.archivedIndex).toBeGreaterThan(8)
    const { last } = data!.log
    const again = net.write('A', 'x', 'first', operation)
    net.settle()
    expect([net.answer(again), data!.log.last, net.data('A').x]).toEqual(['written 2', last, '9'])
  })

  test('a write whose fingerprint merely collides is applied, and a write without a collision does not wait for the disk', () => {
    const net = formed({ logEntriesMax: 50 })
    // The fingerprint hashes the client id and the number, so another client can collide with it.
    const hash = (client: string): number => Math.imul(0x811c9dc5 ^ clientHash(client), 0x01000193)
    net.write('A', 'x', 'first', { client: 'one', number: 5, base: 1 })
    net.settle()
    net.pass(300)
    const alike = { client: 'other', number: (hash('one') ^ hash('other') ^ 5) >>> 0, base: 1 }
    expect(net.replica('A').data!.log.findArchivedCandidate(alike)).toBe(2)
    const waits = net.write('A', 'x', 'second', alike)
    const goesOn = net.write('A', 'y', 'third', { client: 'third', number: 1, base: 1 })
    expect(net.replica('A').data!.log.last).toBe(3)
    net.settle()
    expect([net.answer(goesOn), net.answer(waits)]).toEqual(['written 3', 'written 4'])
  })

  test('a returning member catches up from the log, without a full transfer', () => {
    const net = formed({ logEntriesMax: 50 })
    net.crash('C')
    for (let i = 0; i < 20; i++) {
      net.write('A', `k${i}`, `${i}`)
      net.settle()
      net.pass(100)
    }
    expect(net.replica('A').data!.log.archivedIndex).toBeGreaterThan(15)
    net.sent.length = 0
    net.restart('C')
    net.view(2, 'ABC', 'ABC')
    net.settle()
    net.pass(2000)
    expect(net.data('C')).toEqual(net.data('A'))
    expect(net.sent.filter(of('chunk delta'))).toEqual([])
  })

  test('the values of old entries are given up, so that the rest keeps the limit of the log', () => {
    const net = formed({ logEntriesMax: 100, logBytesMax: 8000 })
    for (let i = 0; i < 40; i++) {
      net.write('A', `k${i}`, 'v'.repeat(200))
      net.settle()
      net.pass(100)
    }
    for (const name of 'ABC') {
      const log = net.storedLog(name)
      expect(log).toHaveLength(net.replica(name).data!.log.last)
      const values = log.filter(({ body }) => body.kind === 'write' && body.operations !== null)
      const bytes = values.reduce((sum, entry) => sum + entryBytes(entry), 0)
      // The limit is enforced once it is exceeded by an eighth, and no more values are dropped than necessary.
      expect(bytes).toBeLessThanOrEqual(8000 * 1.125)
      expect(bytes).toBeGreaterThan(8000 - entryBytes(values[0]!))
    }
    expect(net.faults).toEqual([])
    expect(id('A')).toBe(net.replica('A').self)
  })
})
