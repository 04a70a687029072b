/**
 * One process's part in deciding who owns each partition of a service: takes what the store and the membership say, and returns what to do.
 *
 * Invariant: two processes never act as the owner of a partition at the same moment, whatever their clocks say. It rests on rules O1 to O6, whose
 * argument is in docs/service.md. In short: an owner acts only under leases, and its successor only after these, or after the last owner has written
 * that it stopped.
 *
 * Who should own what follows from the members and their weights (assignment.ts). Nothing but balance depends on that.
 *
 * Pure.
 */
import type { StoreId } from '../../membership/model/configuration.ts'
import { assign, type Participant } from './assignment.ts'
import type { CoreEffect, CoreInput, OwnershipCore } from './core.ts'
import { isValid, type Lease, leaseFrom, leasesEnd, type Moment } from './lease.ts'
import { type FreeRecord, isFormer, type OwnedRecord, type Seen, type SessionRecord, type SessionSeen, type WriteResult } from './record.ts'
import { type LeaseRequest, type WitnessEffect, Witnesses } from './witnesses.ts'

/** A member of the cluster, whether or not the service runs there. */
export interface ServiceMember extends Participant {
  /** Higher with each run of its process, and each time that it joined again. */
  readonly incarnation: number
}

export type OwnershipInput =
  | CoreInput
  /** The members of the cluster changed. */
  | { readonly kind: 'members', readonly members: readonly ServiceMember[] }
  /** Somebody says that a record has changed, or many. */
  | { readonly kind: 'changed', readonly partition?: number }
  /** The session of this process is written. */
  | { readonly kind: 'registered', readonly session: string, readonly version: number }
  /** Another process wants a lease of this one as its witness. */
  | { readonly kind: 'lease-asked', readonly from: StoreId, readonly request: LeaseRequest }
  | { readonly kind: 'lease-granted', readonly session: string, readonly witness: string, readonly asked: Moment }
  | { readonly kind: 'witnesses-listed', readonly session: string, readonly result: WriteResult }
  /** `result` is a version of the session's record that does not list this process. */
  | { readonly kind: 'struck', readonly storeId: StoreId, readonly session: string, readonly result: number | 'unknown' }
  /** What a linearizable read gave, and when it was asked for. `sessions` are those of the stores asked for; undefined if they were not read. */
  | {
    readonly kind: 'read'
    readonly asked: Moment
    readonly records: readonly (readonly [partition: number, seen: Seen])[]
    readonly sessions: ReadonlyMap<StoreId, SessionSeen> | undefined
  }
  /** `state` is what the last owner left for this one, if the record was free. */
  | {
    readonly kind: 'claimed'
    readonly partition: number
    readonly asked: Moment
    readonly result: WriteResult
    readonly state: Uint8Array | undefined
  }
  | { readonly kind: 'freed', readonly partition: number, readonly result: WriteResult }

export type OwnershipEffect =
  | CoreEffect
  /** Read these records, or all of them and the sessions of `stores`. */
  | { readonly kind: 'read', readonly partitions: readonly number[] }
  | { readonly kind: 'read', readonly partitions: 'all', readonly stores: readonly StoreId[] }
  /** Begin a new session. */
  | { readonly kind: 'register' }
  | WitnessEffect
  /** Answer a request for a lease. */
  | { readonly kind: 'grant', readonly to: StoreId, readonly session: string, readonly witness: string, readonly asked: Moment }
  /** Write this record if the present one still has the version `record.over`; and take the state that was left, if there is one. */
  | { readonly kind: 'claim', readonly partition: number, readonly record: OwnedRecord, readonly hasState: boolean }
  /** Write this record if the present one still has the version `token`; and `state` beside it. */
  | { readonly kind: 'free', readonly partition: number, readonly token: number, readonly record: FreeRecord, readonly state: Uint8Array | undefined }
  /** Tell this store that it can have the partition. */
  | { readonly kind: 'tell', readonly partition: number, readonly to: StoreId }

export interface OwnershipOptions {
  readonly self: StoreId
  readonly partitions: number
  readonly leaseMs: number
}

/** The claim of a partition is written, or its result is not known. */
interface Claiming {
  readonly phase: 'claiming'
  readonly session: string
  readonly over: number
  /** When all leases are over that the replaced record stands for, counted from when the claim is confirmed; 0 if it said that nobody acts. */
  readonly waitMs: number
  readonly from: StoreId | undefined
  readonly hasState: boolean
  state: Uint8Array | undefined
  /** Set once the result was not known: reads asked for from then on tell. */
  doubtfulSince: number | undefined
}

/** The record names this process. It does not act yet. */
interface Waiting {
  readonly phase: 'waiting'
  readonly token: number
  /** Others may act until then. */
  readonly until: number
  lease: Lease
  readonly from: StoreId | undefined
  readonly state: Uint8Array | undefined
}

/** The user's code acts. */
interface Acting {
  readonly phase: 'acting'
  readonly token: number
  lease: Lease
  /** True once the user's code has begun, and until it is told to end. */
  serving: boolean
  /** The lease ended, or the record names another owner. It never acts again under this token. */
  stopped: boolean
  releasing: boolean
}

/** The user's code has ended. The record does not say so yet. */
interface Freeing {
  readonly phase: 'freeing'
  readonly token: number
  readonly state: Uint8Array | undefined
  readonly next: StoreId | undefined
  /** When to write it, or to write it again; Infinity while that is under way. */
  dueAt: number
}

type Seat = Claiming | Waiting | Acting | Freeing

/** A lease is renewed when this part of it has passed. Three further attempts fit into the rest. */
const RENEW_FRACTION = 1 / 4
/** All records are read again after this many leases, in case nobody told of a change. */
const REFRESH_LEASES = 2
/** The shortest pause between two reads of all records, as a part of a lease. */
const REFRESH_PAUSE_FRACTION = 1 / 64
/** The leases of witnesses are shorter than those of the store, since nobody has to be elected before they are renewed. */
const WITNESS_FRACTION = 1 / 2
/** How long to wait for the witnesses of a process that was removed, as a part of a lease. */
const PATIENCE_FRACTION = 3 / 4

/** What is known of a record. It may be out of date. */
interface Known {
  readonly seen: Seen
  /** When this version was first seen, and last. */
  readonly firstMs: number
  readonly lastMs: number
}

export class Ownership implements OwnershipCore<OwnershipInput, OwnershipEffect> {
  readonly #options: OwnershipOptions
  /** What this process does about partitions. Those that do not concern it are missing. */
  readonly #seats = new Map<number, Seat>()
  readonly #records: (Known | undefined)[]
  #members: readonly ServiceMember[] = []
  /** The sessions of members, and of others that own something. */
  #sessions: ReadonlyMap<StoreId, SessionSeen> = new Map()
  /** When the sessions were last read. */
  #sessionsMs = -Infinity
  /** The session of this process; undefined while it begins one. */
  #witnesses: Witnesses | undefined
  #registeredAt = -Infinity
  /** When to ask for a new session again. */
  #registerAt = -Infinity
  /** Since when the owners of partitions are missing, by their sessions. */
  readonly #missing = new Map<string, number>()
  /** When to review who should own what, though nothing changed. */
  #reviewAt = Infinity
  #wishes: readonly (StoreId | undefined)[]
  /** True if something changed on which the wishes depend. */
  #stale = false
  #renewedAt = -Infinity
  #refreshedAt = -Infinity
  /** Since when something may have changed that a read of all records would show; undefined if nothing has. */
  #outdatedSince: number | undefined = -Infinity
  #closing = false
  #effects: OwnershipEffect[] = []

  constructor (options: OwnershipOptions) {
    this.#options = options
    this.#records = new Array<undefined>(options.partitions).fill(undefined)
    this.#wishes = new Array<undefined>(options.partitions).fill(undefined)
  }

  owns (at: Moment, partition: number): boolean {
    const seat = this.#seats.get(partition)
    return seat?.phase === 'acting' && !seat.stopped && isValid(seat.lease, at) && this.#isCovered(at)
  }

  #isCovered (at: Moment): boolean {
    return this.#witnesses?.covers(at) === true
  }

  serves (at: Moment, partition: number): boolean {
    const seat = this.#seats.get(partition)
    return seat?.phase === 'acting' && seat.serving && this.owns(at, partition)
  }

  expects (partition: number): boolean {
    const seat = this.#seats.get(partition)
    return seat !== undefined && !(seat.phase === 'acting' && seat.stopped)
  }

  ownerOf (partition: number): StoreId | undefined {
    const record = this.#records[partition]?.seen.record
    return record === undefined ? undefined : record.kind === 'owned' ? record.owner : record.next ?? undefined
  }

  /** When the next lease ends under which something acts here. */
  get nextAtMs (): number {
    let end = Infinity
    for (const seat of this.#seats.values()) if (seat.phase === 'acting' && !seat.stopped) end = Math.min(end, seat.lease.until)
    return end === Infinity ? end : Math.min(end, this.#witnesses?.coveredUntil ?? Infinity)
  }

  apply (at: Moment, input: OwnershipInput): OwnershipEffect[] {
    switch (input.kind) {
      case 'tick': break
      case 'members':
        this.#members = input.members
        this.#stale = true
        this.#outdatedSince = at.now
        this.#endFormerSession()
        break
      case 'changed':
        if (input.partition === undefined) this.#outdatedSince = at.now
        else this.#effects.push({ kind: 'read', partitions: [input.partition] })
        break
      case 'registered': this.#registered(at.now, input); break
      case 'lease-asked': this.#leaseAsked(at.now, input); break
      case 'lease-granted': this.#witnesses?.granted(input.session, input.witness, input.asked); break
      case 'witnesses-listed':
        if (this.#witnesses?.session === input.session && this.#witnesses.listed(input.result, at.now)) this.#outdatedSince = at.now
        break
      case 'struck': this.#witnesses?.struck(at.now, input.storeId, input.session, input.result); break
      case 'read': this.#read(at, input); break
      case 'claimed': this.#claimed(at, input); break
      case 'freed': this.#freed(at, input); break
      case 'acquired': {
        const seat = this.#seats.get(input.partition)
        if (seat?.phase === 'acting' && !seat.releasing) seat.serving = true
        break
      }
      case 'released': this.#released(input.partition, input.state); break
      case 'close':
        this.#closing = this.#stale = true
        // Others wait for the end of all leases after this, as this process does now.
        for (const [partition, { phase }] of this.#seats) if (phase === 'waiting' || phase === 'claiming') this.#seats.delete(partition)
    }
    this.#advance(at)
    if (this.#stale || at.now >= this.#reviewAt) this.#review(at.now)
    this.#renewSession(at)
    this.#ask(at)
    if (this.#closing && this.#seats.size === 0) this.#effects.push({ kind: 'closed' })
    const effects = this.#effects
    this.#effects = []
    return effects
  }

  // What the store says

  /** Takes note of a record, unless a later one is known. */
  #learn (partition: number, seen: Seen, askedAt: number, now: number): void {
    const known = this.#records[partition]
    // Versions rise, but a deleted record has none: that is news only if the question is younger than what is known.
    if (known !== undefined && (seen.version === 0 ? askedAt < known.lastMs : seen.version < known.seen.version)) return
    const isNew = known?.seen.version !== seen.version
    if (isNew) this.#stale = true
    this.#records[partition] = { seen, firstMs: isNew ? now : known.firstMs, lastMs: now }
  }

  #read (at: Moment, { asked, records, sessions }: OwnershipInput & { kind: 'read' }): void {
    if (sessions !== undefined) {
      this.#sessions = sessions
      this.#sessionsMs = at.now
      this.#stale = true
      this.#compareSession(sessions.get(this.#options.self), asked)
      if (this.#outdatedSince !== undefined && asked.now >= this.#outdatedSince) this.#outdatedSince = undefined
    }
    for (const [partition, seen] of records) {
      this.#learn(partition, seen, asked.now, at.now)
      this.#compare(at, partition, seen, asked)
    }
  }

  /** What a read means for the part that this process has in a partition. */
  #compare (at: Moment, partition: number, seen: Seen, asked: Moment): void {
    const seat = this.#seats.get(partition)
    if (seat === undefined) return
    if (seat.phase === 'claiming') {
      if (seat.doubtfulSince !== undefined && asked.now >= seat.doubtfulSince) this.#settleClaim(at, partition, seat, seen, asked)
      return
    }
    if (seen.version === seat.token) {
      // Rule O1: the record was this process's own at some time after it asked.
      if (seat.phase !== 'freeing') this.#renew(seat, asked)
    } else if (this.#records[partition]!.seen.version !== seat.token) {
      this.#lose(partition, seat)
    }
  }

  #renew (seat: Waiting | Acting, asked: Moment): void {
    const lease = leaseFrom(asked, this.#options.leaseMs)
    if (lease.until > seat.lease.until) seat.lease = lease
  }

  /** The record names another owner, or is gone. */
  #lose (partition: number, seat: Waiting | Acting | Freeing): void {
    this.#stale = true
    if (seat.phase === 'acting') this.#stop(partition, seat)
    else this.#seats.delete(partition)
  }

  /** A read tells what became of a claim whose result was not known. */
  #settleClaim (at: Moment, partition: number, claim: Claiming, { version, record }: Seen, asked: Moment): void {
    const { self } = this.#options
    if (record?.kind === 'owned' && record.owner === self && record.session === claim.session && record.over === claim.over) {
      this.#hold(at, partition, claim, version, asked)
    } else if (version === claim.over) {
      // The claim may still arrive. So may a second one, and only one of them takes effect.
      claim.doubtfulSince = undefined
      this.#effects.push({ kind: 'claim', partition, record: this.#ownRecord(claim), hasState: claim.hasState && claim.state === undefined })
    } else {
      this.#seats.delete(partition)
      this.#stale = true
    }
  }

  #claimed (at: Moment, { partition, asked, result, state }: OwnershipInput & { kind: 'claimed' }): void {
    const claim = this.#seats.get(partition)
    if (claim?.phase !== 'claiming' || claim.doubtfulSince !== undefined) return
    claim.state ??= state
    if (typeof result !== 'number') {
      claim.doubtfulSince = at.now
      this.#effects.push({ kind: 'read', partitions: [partition] })
      return
    }
    this.#learn(partition, { version: result, record: this.#ownRecord(claim) }, asked.now, at.now)
    this.#hold(at, partition, claim, result, asked)
  }

  /** The record names this process. Rule O2: it waits until nobody else can act, from now on, when the store has confirmed that. */
  #hold (at: Moment, partition: number, { session, waitMs, from, state }: Claiming, token: number, asked: Moment): void {
    const until = waitMs === 0 ? at.now : leasesEnd(at.now, waitMs)
    this.#seats.set(partition, { phase: 'waiting', token, until, lease: leaseFrom(asked, this.#options.leaseMs), from, state })
    if (this.#records[partition]?.seen.version === token && this.#witnesses?.session === session) return
    this.#seats.delete(partition)
    this.#stale = true
  }

  #freed (at: Moment, { partition, result }: OwnershipInput & { kind: 'freed' }): void {
    const seat = this.#seats.get(partition)
    if (seat?.phase !== 'freeing') return
    if (result === 'unknown') {
      seat.dueAt = at.now + this.#options.leaseMs * RENEW_FRACTION
      return
    }
    this.#seats.delete(partition)
    this.#stale = true
    // An earlier attempt may have succeeded, or somebody else is the owner by now.
    if (result === 'conflict') this.#effects.push({ kind: 'read', partitions: [partition] })
    else this.#learn(partition, { version: result, record: this.#freeRecord(seat) }, at.now, at.now)
    if (seat.next !== undefined && seat.next !== this.#options.self) this.#effects.push({ kind: 'tell', partition, to: seat.next })
  }

  #released (partition: number, state: Uint8Array | undefined): void {
    const seat = this.#seats.get(partition)
    if (seat?.phase !== 'acting') return
    this.#stale = true
    if (this.#records[partition]!.seen.version === seat.token) {
      this.#seats.set(partition, { phase: 'freeing', token: seat.token, state, next: this.#wishes[partition], dueAt: -Infinity })
    } else this.#seats.delete(partition)
  }

  /** A later owner waits for this one, and for those that this one waits for. */
  #ownRecord ({ session, over, waitMs }: Claiming): OwnedRecord {
    const { self, leaseMs } = this.#options
    return { kind: 'owned', owner: self, session, leaseMs: Math.max(leaseMs, waitMs), over }
  }

  #freeRecord ({ next, state }: Freeing): FreeRecord {
    return { kind: 'free', from: this.#options.self, next: next ?? null, state: state !== undefined }
  }

  // The session of this process

  #registered (now: number, { session, version }: OwnershipInput & { kind: 'registered' }): void {
    const { self, leaseMs } = this.#options
    this.#witnesses = new Witnesses(session, version, Math.floor(leaseMs * WITNESS_FRACTION))
    this.#registeredAt = this.#outdatedSince = now
    this.#registerAt = Infinity
    this.#sessions = new Map([...this.#sessions, [self, { version, record: { id: session, witnesses: null } }]])
    this.#stale = true
  }

  #compareSession (seen: SessionSeen | undefined, asked: Moment): void {
    if (this.#witnesses === undefined || asked.now < this.#registeredAt) return
    const result = this.#witnesses.compare(seen ?? { version: 0, record: undefined }, asked)
    if (result !== 'over') {
      if (result !== undefined) this.#effects.push(result)
      return
    }
    this.#endSession()
  }

  /** Others count on it that this process does nothing more under its session. It begins another one. */
  #endSession (): void {
    this.#witnesses = undefined
    this.#registerAt = -Infinity
    for (const [partition, { phase }] of this.#seats) if (phase === 'waiting') this.#seats.delete(partition)
  }

  /** This process was removed, and is a member again: to the others its session is one of the past. */
  #endFormerSession (): void {
    const own = this.#members.find(({ storeId }) => storeId === this.#options.self)
    if (own !== undefined && this.#witnesses !== undefined && isFormer(this.#witnesses.session, own.incarnation)) this.#endSession()
  }

  /** Whether the service runs at a member, as far as this process knows. */
  #runsAt ({ storeId, incarnation }: ServiceMember): boolean {
    const record = this.#sessions.get(storeId)?.record
    return isAlive(record) && !isFormer(record.id, incarnation)
  }

  #renewSession (at: Moment): void {
    const { self, leaseMs } = this.#options
    if (this.#witnesses === undefined) {
      if (at.now < this.#registerAt || this.#closing) return
      this.#registerAt = at.now + leaseMs
      this.#effects.push({ kind: 'register' })
      return
    }
    const members = new Set(this.#members.map(({ storeId }) => storeId))
    const others = new Map(this.#members.flatMap(member =>
      member.storeId !== self && this.#runsAt(member) ? [[member.storeId, this.#sessions.get(member.storeId)!.record!.id]] : []))
    this.#effects.push(...this.#witnesses.advance(at, self, members, others))
  }

  /** Only members get leases: with others it would never be certain that their last one is over. */
  #leaseAsked (now: number, { from, request }: OwnershipInput & { kind: 'lease-asked' }): void {
    if (this.#witnesses === undefined || !this.#members.some(({ storeId }) => storeId === from)) return
    const { session, asked } = request
    if (this.#witnesses.grants(now, from, request)) this.#effects.push({ kind: 'grant', to: from, session, witness: this.#witnesses.session, asked })
  }

  // What time does

  #advance (at: Moment): void {
    const isCovered = this.#isCovered(at)
    for (const [partition, seat] of this.#seats) {
      if (seat.phase === 'acting' && !seat.stopped && !(isCovered && isValid(seat.lease, at))) this.#stop(partition, seat)
      if (seat.phase === 'waiting' && at.now >= seat.until) this.#begin(at, partition, seat)
      if (seat.phase === 'freeing' && at.now >= seat.dueAt) this.#free(partition, seat)
    }
  }

  #stop (partition: number, seat: Acting): void {
    if (seat.stopped) return
    seat.stopped = true
    this.#effects.push({ kind: 'stop', partition })
    this.#release(partition, seat)
  }

  #release (partition: number, seat: Acting): void {
    if (seat.releasing) return
    seat.releasing = true
    seat.serving = false
    this.#effects.push({ kind: 'release', partition, to: this.#wishes[partition] })
  }

  #begin (at: Moment, partition: number, { token, lease, from, state }: Waiting): void {
    if (!isValid(lease, at) || !this.#isCovered(at)) return
    const { self } = this.#options
    const wish = this.#wishes[partition]
    if (wish !== undefined && wish !== self) {
      // Somebody else should have it by now, and nobody acts: it is passed on as it came.
      const seat: Freeing = { phase: 'freeing', token, state, next: wish, dueAt: Infinity }
      this.#seats.set(partition, seat)
      this.#free(partition, seat)
      return
    }
    this.#seats.set(partition, { phase: 'acting', token, lease, serving: false, stopped: false, releasing: false })
    this.#effects.push({ kind: 'acquire', partition, token, from, state })
  }

  #free (partition: number, seat: Freeing): void {
    seat.dueAt = Infinity
    this.#effects.push({ kind: 'free', partition, token: seat.token, record: this.#freeRecord(seat), state: seat.state })
  }

  /** Asks the store for what is due: to renew leases, to settle claims, and to hear of what nobody told. */
  #ask ({ now }: Moment): void {
    const { self, leaseMs } = this.#options
    // What is outdated is asked for at once, and again if there is no answer.
    const repeated = this.#outdatedSince !== undefined && this.#refreshedAt >= this.#outdatedSince
    const leases = this.#outdatedSince === undefined ? REFRESH_LEASES : repeated ? RENEW_FRACTION : REFRESH_PAUSE_FRACTION
    if (!this.#closing && this.#members.length > 0 && now - this.#refreshedAt >= leaseMs * leases) {
      this.#refreshedAt = this.#renewedAt = now
      const owners = this.#records.flatMap(known => known?.seen.record?.kind === 'owned' ? [known.seen.record.owner] : [])
      this.#effects.push({ kind: 'read', partitions: 'all', stores: [...new Set([self, ...this.#members.map(({ storeId }) => storeId), ...owners])] })
    }
    if (now - this.#renewedAt < leaseMs * RENEW_FRACTION) return
    this.#renewedAt = now
    const needsRead = (seat: Seat): boolean =>
      seat.phase === 'waiting' || (seat.phase === 'acting' && !seat.stopped) || (seat.phase === 'claiming' && seat.doubtfulSince !== undefined)
    const partitions = [...this.#seats].flatMap(([partition, seat]) => needsRead(seat) ? [partition] : [])
    if (partitions.length > 0) this.#effects.push({ kind: 'read', partitions })
  }

  // Who should own what

  /** The owner that a record names, if it takes part. */
  #liveOwner ({ record }: Seen, live: ReadonlySet<StoreId>): StoreId | undefined {
    if (record === undefined) return undefined
    const named = record.kind === 'free' ? record.next ?? undefined : this.#sessions.get(record.owner)?.record?.id === record.session ? record.owner : undefined
    return named !== undefined && live.has(named) ? named : undefined
  }

  #review (now: number): void {
    // Without all records nobody can say what is fair.
    if (!this.#records.every(known => known !== undefined)) return
    const { self } = this.#options
    const participants = this.#members.filter(member => this.#runsAt(member) && !(this.#closing && member.storeId === self))
    const live = new Set(participants.map(({ storeId }) => storeId))
    const owners = this.#records.map(known => this.#liveOwner(known!.seen, live))
    this.#stale = false
    this.#reviewAt = Infinity
    const missing = new Map(this.#missing)
    this.#missing.clear()
    this.#wishes = assign(owners, participants)
    for (const [partition, wish] of this.#wishes.entries()) {
      const seat = this.#seats.get(partition)
      if (seat === undefined) {
        if (wish === self && this.#witnesses !== undefined) this.#claim(now, partition, owners[partition], this.#witnesses.session, missing)
      } else if (seat.phase === 'acting' && (this.#closing || (wish !== undefined && wish !== self))) this.#release(partition, seat)
    }
  }

  /** @param missing since when the owners of partitions are missing, by their sessions, as of the last review */
  #claim (now: number, partition: number, owner: StoreId | undefined, session: string, missing: ReadonlyMap<string, number>): void {
    const { self, leaseMs } = this.#options
    const { seen: { version, record }, firstMs } = this.#records[partition]!
    // A live owner has to release the partition first.
    if (record?.kind === 'owned' && owner !== undefined && owner !== self) return
    if (record?.kind === 'owned' && firstMs > this.#sessionsMs) {
      // It may have begun its session after the sessions were read.
      this.#outdatedSince ??= now
      return
    }
    const isFree = record?.kind === 'free'
    const last = record?.kind === 'owned' ? this.#sessions.get(record.owner)?.record : undefined
    const hasEnded = last !== undefined && last.id === (record as OwnedRecord).session && last.witnesses?.length === 0
    if (last !== undefined && !hasEnded && this.#mayEnd(now, last, record as OwnedRecord, missing)) return
    // Rule O3. Without a record anybody may act: it may have been deleted.
    let waitMs = isFree ? 0 : Math.max(leaseMs, record?.leaseMs ?? 0)
    // Rule O6. Those before the last owner may have acted until a lease after its record was written.
    if (hasEnded) waitMs = Math.max(0, leasesEnd(firstMs, waitMs) - now)
    const from = isFree ? record.from : record?.owner
    const hasState = isFree && record.state
    const claim: Claiming = { phase: 'claiming', session, over: version, waitMs, from, hasState, state: undefined, doubtfulSince: undefined }
    this.#seats.set(partition, claim)
    this.#effects.push({ kind: 'claim', partition, record: this.#ownRecord(claim), hasState })
  }

  /** Whether witnesses of an owner that is missing may soon say that its session is over. That is sooner than the end of its lease. */
  #mayEnd (now: number, { id, witnesses }: SessionRecord, { session }: OwnedRecord, missing: ReadonlyMap<string, number>): boolean {
    if (id !== session || witnesses === null) return false
    const present = new Set(this.#members.map(({ storeId }) => this.#sessions.get(storeId)?.record?.id))
    if (!witnesses.every(witness => present.has(witness))) return false
    const since = missing.get(id) ?? now
    this.#missing.set(id, since)
    const untilMs = since + this.#options.leaseMs * PATIENCE_FRACTION
    if (now >= untilMs) return false
    this.#reviewAt = Math.min(this.#reviewAt, untilMs)
    return true
  }
}

const isAlive = (record: SessionRecord | undefined): record is SessionRecord => record !== undefined && record.witnesses?.length !== 0
