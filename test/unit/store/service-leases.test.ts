/**
 * When an owner of a partition has to stop, and when the next one may begin, to the millisecond: rules O1 to O6 of store/docs/service.md.
 *
 * Mutations caught: see the mutants of `store/service/` in mutant-list.ts.
 */
import { describe, expect, test } from 'vitest'
import type { StoreId } from '../../../membership/model/configuration.ts'
import type { Moment } from '../../../store/service/lease.ts'
import { Ownership, type OwnershipEffect, type OwnershipInput } from '../../../store/service/ownership.ts'
import type { OwnedRecord, Seen, SessionRecord, SessionSeen } from '../../../store/service/record.ts'
import { type WitnessEffect, Witnesses } from '../../../store/service/witnesses.ts'

const LEASE_MS = 2000
const [SELF, OTHER] = ['b', 'a'] as StoreId[] as [StoreId, StoreId]

/** A service of one partition, in one process, which is told what the store says. */
class Process {
  readonly core: Ownership
  now = 10_000

  constructor (leaseMs = LEASE_MS) {
    this.core = new Ownership({ self: SELF, partitions: 1, leaseMs })
    this.apply({ kind: 'registered', session: 'mine', version: 1 })
    this.apply({ kind: 'members', members: [{ storeId: SELF, incarnation: 0, weight: 1 }] })
  }

  at (now = this.now): Moment { return { now, wall: 1_000_000 + now } }

  apply (input: OwnershipInput): OwnershipEffect[] { return this.core.apply(this.at(), input) }

  /** What a read gives that was sent at a time, and is answered now. */
  read (asked: number, seen: Seen, other?: SessionRecord): OwnershipEffect[] {
    const sessions = new Map<StoreId, SessionSeen>([[SELF, { version: 1, record: { id: 'mine', witnesses: null } }]])
    if (other !== undefined) sessions.set(OTHER, { version: 2, record: other })
    return this.apply({ kind: 'read', asked: this.at(asked), records: [[0, seen]], sessions })
  }

  /** When the user's code may begin, after a claim that is confirmed now. */
  beginsAfterClaim (): number {
    const claimedAt = this.now
    const isBegun = (effects: readonly OwnershipEffect[]): boolean => effects.some(({ kind }) => kind === 'acquire')
    if (isBegun(this.apply({ kind: 'claimed', partition: 0, asked: this.at(), result: 50, state: undefined }))) return 0
    while (this.now < claimedAt + 60_000) {
      this.now += 10
      if (isBegun(this.read(this.now, { version: 50, record: undefined }))) return this.now - claimedAt
    }
    throw new Error('it never begins')
  }
}

const claimOf = (effects: readonly OwnershipEffect[]): OwnedRecord | undefined => effects.find(effect => effect.kind === 'claim')?.record
const owned = (leaseMs: number): Seen => ({ version: 9, record: { kind: 'owned', owner: OTHER, session: 'theirs', leaseMs, over: 0 } })

describe('an owner', () => {
  test('acts for 95 % of a lease from when it asked, however late the answer comes', () => {
    const process = new Process()
    expect(claimOf(process.read(process.now, { version: 0, record: undefined }))).toMatchObject({ owner: SELF, session: 'mine', over: 0 })
    process.beginsAfterClaim()
    const asked = process.now + 100
    process.now += 1000
    process.read(asked, { version: 50, record: undefined })
    expect(process.core.owns(process.at(asked + LEASE_MS * 0.95 - 1), 0)).toBe(true)
    expect(process.core.owns(process.at(asked + LEASE_MS * 0.95), 0)).toBe(false)
  })

  test('stops when the wall clock says that the machine was suspended', () => {
    const process = new Process()
    process.read(process.now, { version: 0, record: undefined })
    process.beginsAfterClaim()
    const { now, wall } = process.at()
    expect(process.core.owns({ now, wall }, 0)).toBe(true)
    expect(process.core.owns({ now, wall: wall + LEASE_MS }, 0)).toBe(false)
    expect(process.core.owns({ now, wall: wall - LEASE_MS }, 0)).toBe(true)
  })
})

describe('a successor', () => {
  test('begins 105 % of the lease after the store has confirmed its claim', () => {
    const process = new Process()
    expect(claimOf(process.read(process.now, owned(LEASE_MS)))).toMatchObject({ over: 9, leaseMs: LEASE_MS })
    process.now += 300
    expect(process.beginsAfterClaim()).toBe(LEASE_MS * 1.05)
  })

  test('waits for a longer lease than its own, and says so to the one after it', () => {
    const process = new Process(500)
    expect(claimOf(process.read(process.now, owned(LEASE_MS)))).toMatchObject({ leaseMs: LEASE_MS })
    expect(process.beginsAfterClaim()).toBe(LEASE_MS * 1.05)
  })

  test('begins at once after an owner that has no witnesses left', () => {
    const process = new Process()
    process.read(process.now, owned(LEASE_MS), { id: 'theirs', witnesses: ['mine'] })
    process.now += LEASE_MS * 1.05
    expect(claimOf(process.read(process.now, owned(LEASE_MS), { id: 'theirs', witnesses: [] }))).toBeDefined()
    expect(process.beginsAfterClaim()).toBe(0)
  })

  test('waits for those before that owner, if it had only just become the owner', () => {
    const process = new Process()
    expect(claimOf(process.read(process.now, owned(LEASE_MS), { id: 'theirs', witnesses: [] }))).toBeDefined()
    expect(process.beginsAfterClaim()).toBeGreaterThanOrEqual(LEASE_MS * 1.05)
  })
})

test('while the witnesses of a process change, it needs leases that do for the old list and the new one', () => {
  const at = (now: number): Moment => ({ now, wall: now })
  const others = new Map([[OTHER, 'theirs']])
  const witnesses = new Witnesses('mine', 1, 1000)
  const advance = (now: number): WitnessEffect[] => witnesses.advance(at(now), SELF, new Set([OTHER]), others)
  advance(0)
  witnesses.granted('mine', 'theirs', at(0))
  expect(advance(200)).toContainEqual({ kind: 'list-witnesses', session: 'mine', version: 1, witnesses: ['theirs'] })
  expect(witnesses.listed(2, 210)).toBe(false)
  expect(witnesses.covers(at(949))).toBe(true)
  // The witness is silent, so that the process would do without. Until that is written, the witness may take its successors to be free to begin.
  expect(advance(800)).toContainEqual({ kind: 'list-witnesses', session: 'mine', version: 2, witnesses: null })
  expect(witnesses.covers(at(950))).toBe(false)
  witnesses.listed(3, 960)
  expect(witnesses.covers(at(960))).toBe(true)
})

test('a witness that has struck itself off grants a lease only to a process that knows of it', () => {
  const at = (now: number): Moment => ({ now, wall: now })
  const witness = new Witnesses('mine', 1, 1000)
  const grants = (now: number, version: number): boolean => witness.grants(now, OTHER, { session: 'theirs', version, asked: at(now), forMs: 1000 })
  const advanceWithoutOther = (now: number): WitnessEffect[] => witness.advance(at(now), SELF, new Set(), new Map())
  expect(grants(0, 5)).toBe(true)
  expect(advanceWithoutOther(1049)).toEqual([])
  expect(advanceWithoutOther(1050)).toEqual([{ kind: 'strike', storeId: OTHER, session: 'theirs', witness: 'mine' }])
  expect(grants(1060, 5)).toBe(false)
  witness.struck(1070, OTHER, 'theirs', 7)
  // The other process is a member again. With an earlier version it would count on a list that the store no longer has.
  expect([5, 6, 7].map(version => grants(1080, version))).toEqual([false, false, true])
})
