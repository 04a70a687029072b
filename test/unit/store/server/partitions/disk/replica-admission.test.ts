/** Which new replicas a node has room for (rule S31). test/sim/store/failures/margin.test.ts has whole clusters. */
import { expect, test } from 'vitest'
import {
  type Candidate,
  KEEP_MS,
  ReplicaAdmission
} from '../../../../../../store/server/partitions/disk/replica-admission.ts'
import { marginOf } from '../../../../../../store/protocol/cluster/disk-reserve.ts'

const [MIB, GIB] = [2 ** 20, 2 ** 30]
const MARGIN = 1000
const CHUNK = 10

/** A node whose headroom falls with each chunk. Its complete replicas have `replicaBytes` each. */
class Receiver {
  /** The size of each partial copy. */
  readonly partials = new Map<number, number>()
  readonly withoutSlot = new Set<number>()
  readonly admission = new ReplicaAdmission({
    candidate: partition => (this.withoutSlot.has(partition) ? undefined : this.#candidate(partition)),
    discard: partition => {
      this.spareBytes += this.partials.get(partition)!
      this.partials.delete(partition)
    }
  })
  spareBytes: number
  readonly #replicaBytes: number

  constructor(spareBytes: number, replicaBytes: number) {
    this.spareBytes = spareBytes
    this.#replicaBytes = replicaBytes
    this.measure(0)
  }

  get room(): { headroomBytes: number; marginBytes: number } {
    return { headroomBytes: MARGIN + this.spareBytes, marginBytes: MARGIN }
  }

  #candidate(partition: number): Candidate {
    return { isStored: false, isPartial: this.partials.has(partition) }
  }

  receive(partition: number, done = false): boolean {
    const kind = this.partials.has(partition) ? 'later' : done ? 'only' : 'first'
    if (!this.admission.admits(partition, this.#candidate(partition), { kind, bytes: CHUNK }, this.room)) return false
    if (!done) this.partials.set(partition, (this.partials.get(partition) ?? 0) + CHUNK)
    this.spareBytes -= CHUNK
    return true
  }

  /** Returns the refused partitions. */
  measure(now: number): number[] {
    const liveBytes = [...this.partials.values()].reduce((sum, bytes) => sum + bytes, this.#replicaBytes)
    this.admission.measured(now, this.room, { liveBytes, replicas: 1 })
    return this.admission.refused
  }
}

test('the margin is a tenth of the room, and at most twice the reserve', () => {
  expect([-MIB, 50 * MIB, 10 * GIB, 1000 * GIB].map(room => marginOf(room, 2 * GIB))).toEqual([
    0,
    5 * MIB,
    GIB,
    4 * GIB
  ])
})

test('a copy starts only if it fits beside those under way, and as soon as it does', () => {
  const node = new Receiver(250, 100)
  expect([0, 1, 2, 3].map(partition => node.receive(partition))).toEqual([true, true, false, false])
  expect(node.admission.refused, 'only a measurement refuses').toEqual([])
  expect(node.measure(1000)).toEqual([2, 3])
  expect(node.admission.shortageOf([3, 2], node.room)).toEqual({ partitions: [2, 3], missingBytes: 150 })
  expect(node.receive(4, true), 'a replica that is known to be small').toBe(true)
  node.spareBytes += 60
  expect(node.measure(2000)).toEqual([3])
  expect([node.receive(2), node.receive(3)]).toEqual([true, false])
  node.withoutSlot.add(3)
  expect(node.measure(3000)).toEqual([])
})

test('a partial copy continues if room appears soon', () => {
  const node = new Receiver(200, 0)
  while (node.receive(0));
  expect([node.measure(0), node.measure(KEEP_MS - 1)]).toEqual([[0], [0]])
  node.spareBytes += CHUNK
  expect([node.measure(KEEP_MS), node.receive(0), node.partials.get(0)]).toEqual([[], true, 190])
})

test('a partial copy that stays refused is deleted, and starts again only with more room than it had', () => {
  const node = new Receiver(200, 0)
  while (node.receive(0));
  node.measure(0)
  node.measure(KEEP_MS)
  expect([node.partials.size, node.spareBytes, node.measure(2 * KEEP_MS)]).toEqual([0, 200, [0]])
  node.spareBytes += node.admission.shortageOf([0], node.room).missingBytes
  expect([node.measure(3 * KEEP_MS), node.receive(0)]).toEqual([[], true])
})

test('a partial copy is deleted if other writes use up the room, although no chunk arrives', () => {
  const node = new Receiver(200, 0)
  node.receive(0)
  node.spareBytes = -MARGIN
  expect([node.measure(0), node.measure(KEEP_MS), node.partials.size]).toEqual([[0], [0], 0])
})

test.each([
  { isStored: false, kind: 'only', bytes: 10, headroomMin: 1030 },
  { isStored: true, kind: 'only', bytes: 10, headroomMin: 280 },
  { isStored: true, kind: 'update', bytes: 100, headroomMin: 550 },
  { isStored: true, kind: 'update', bytes: 1, headroomMin: 19 }
] as const)(
  '$bytes bytes ($kind, stored: $isStored) need $headroomMin of headroom',
  ({ isStored, headroomMin, ...part }) => {
    const admits = (headroomBytes: number): boolean =>
      new Receiver(0, 0).admission.admits(0, { isStored, isPartial: false }, part, {
        headroomBytes,
        marginBytes: MARGIN
      })
    expect([admits(headroomMin - 1), admits(headroomMin)]).toEqual([false, true])
  }
)
