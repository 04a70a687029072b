/**
 * Runs the ownership protocol (ownership-protocol.ts) on a membership. It feeds the protocol view changes, messages and
 * ticks, performs its effects, and announces the instance in the member's tags.
 *
 * Owns the protocol's timer, the confirmer, and the state store.
 */
import { ForwardClock, type Moment, plainCount } from '../../membership/base/index.ts'
import { type Address, inMicrotask, IoTimer, RENEWAL_STREAM } from '../../membership/environment/index.ts'
import type { Membership, ViewChange } from '../../membership/index.ts'
import type { ConfigurationId, MemberId, StoreId } from '../../membership/model/index.ts'
import { optionChecks } from '../base/validation.ts'
import { StoreError } from '../base/errors.ts'
import type { ServiceLink } from '../server/node/services/service-link.ts'
import type { ServicePort } from '../server/node/services/service-router.ts'
import { MemberTags } from '../server/node/setup/member-tags.ts'
import type { OwnershipMessage } from '../protocol/service/ownership-messages.ts'
import { featureRefusal, LARGE_STATE_LEVEL } from '../protocol/cluster/levels.ts'
import { hasMark, INSTANCE_MARK, pinTagOf, pinTagValue } from '../protocol/service/pins.ts'
import { isSliced } from '../protocol/service/state-format.ts'
import { computeAssignment, instanceId, instancesOf, type ServiceAnnouncement, tagValue } from './assignment.ts'
import { Confirmer } from './confirmer.ts'
import type { ResolvedServiceOptions } from './options.ts'
import type { Delivery } from './outbox.ts'
import type { Ownership, OwnershipTraffic } from './ownership.ts'
import type { KeptStates } from './kept-states.ts'
import type { StateStore } from './state-store.ts'
import {
  hasPieces,
  type LoadResult,
  type StateLoss,
  OwnershipProtocol,
  type OwnershipEffect,
  type OwnershipInput
} from './ownership-protocol.ts'

/** The members of a `Membership` that a service uses. */
export type ServiceMembership = Pick<
  // eslint-disable-next-line @typescript-eslint/no-explicit-any -- its state may be anything
  Membership<any>,
  'environment' | 'configuration' | 'self' | 'status' | 'update' | 'confirm' | 'on' | 'off'
>

/** The effects that start and stop the user's code. */
export type UserCodeEffect = OwnershipEffect & { readonly kind: 'acquire' | 'stop' | 'release' }

export interface OwnershipDriverComponents {
  readonly membership: ServiceMembership
  readonly port: ServicePort
  /** The name of the tag that announces the service. */
  readonly tag: string
  /** Undefined if the service does not run on a node. */
  readonly states: StateStore | undefined
  /** Returns the `epochOffset` of the cluster's latest restore, or 0. */
  readonly epochOffset: () => number
  /** Returns the service's entry in the agreed state, if it has one. */
  readonly agreedOwners?: (() => readonly StoreId[] | undefined) | undefined
  readonly storesAside: () => readonly StoreId[]
  /** Returns the cluster's level. Undefined if the service does not run on a node. */
  readonly level: (() => number) | undefined
  readonly kept: () => Pick<KeptStates, 'keep' | 'lose' | 'oust' | 'hasGivenUp'>
  readonly runUserCode: (effect: UserCodeEffect) => void
  /** Called when the owners have changed or a lease has been renewed. */
  readonly ownershipChanged: () => void
  readonly memberLeft: (address: Address) => void
  /** Called when the membership has closed or halted. */
  readonly membershipEnded: () => void
}

/** The length of the random string that identifies an instance in its tag. */
const INSTANCE_LENGTH = 8
/** The minimum timer delay. Without it, a tick that is due in less than a rounding error would fire in a busy loop. */
const WAKE_DELAY_MS_MIN = 0.1
/** A closing instance waits up to this many leases for the cluster to agree, and for the store to respond. */
const CLOSE_LEASES = 5

const LOSS_REASONS: Readonly<Record<StateLoss | 'unsaved' | 'superseded' | 'ended', string>> = Object.freeze({
  'owner-lost': 'their last owner crashed, was removed from the cluster or stopped responding',
  'successor-lost':
    'their next owner crashed, was removed from the cluster or stopped responding before it acknowledged them',
  unsaved: 'no process can take them over, and they could not be saved in a store',
  superseded: 'another process took the partitions over while this one was cut off',
  ended: 'the service stopped in this process before it could hand them over'
})

const LARGE_STATE = 'a state of over 4 MiB or a million values'

const needsNewRelease = (): StoreError =>
  new StoreError('STORE_UPGRADE_REQUIRED', `${LARGE_STATE} needs release 0.9.0 in every process of the service`)

const describeInterruption = (service: string): string =>
  `the service '${service}' was interrupted: this process hung, or could not renew its lease`

export class OwnershipDriver implements Ownership {
  readonly #components: OwnershipDriverComponents
  readonly #options: ResolvedServiceOptions<unknown>
  readonly #protocol: OwnershipProtocol
  readonly #tags: MemberTags
  readonly #announcement: ServiceAnnouncement
  readonly #wallClock = new ForwardClock()
  #configurationId: ConfigurationId | undefined
  #addresses = new Map<StoreId, Address>()
  #members = new Set<MemberId>()
  #instances = new Map<StoreId, string>()
  #instance = ''
  /** The way back to the sender of the relayed message that is being handled. */
  #relayedFrom: ServiceLink | undefined
  /** What this instance says in its tag of pins. */
  #pinned: readonly number[] = []
  #isSending = false
  #isRunning = false
  #hasEnded = false
  readonly #confirmer: Confirmer
  /** After a pause, a lease that has been granted meanwhile is read before the tick finds the old one expired. */
  readonly #timer: IoTimer
  /** Checks of the conditions that `start` and `close` are waiting for. */
  readonly #waits = new Set<() => void>()
  /** Lost states that have not been logged yet. Losses with the same reason share one log line. */
  readonly #losses = new Map<keyof typeof LOSS_REASONS, { readonly partitions: number[]; readonly error: unknown }>()
  readonly #onView = ({ previous, gap }: ViewChange<unknown>): void => {
    this.#changeView(previous?.id === this.#configurationId && !gap)
  }
  readonly #onStatus = (): void => {
    const { status } = this.#components.membership
    if (status === 'closed' || status === 'halted') this.#components.membershipEnded()
    else this.#checkWaits()
  }

  constructor(components: OwnershipDriverComponents, options: ResolvedServiceOptions<unknown>) {
    const { partitions, leaseMs } = options
    this.#components = components
    this.#options = options
    this.#protocol = new OwnershipProtocol(leaseMs)
    this.#timer = new IoTimer(components.port.clock, () => this.#apply({ kind: 'tick' }))
    const { membership, port } = components
    this.#confirmer = new Confirmer(
      { membership, port, moment: () => this.#moment, apply: input => this.#apply(input) },
      options
    )
    this.#tags = MemberTags.of(components.membership)
    this.#announcement = {
      partitions,
      leaseMs,
      instance: components.port.random.id().slice(0, INSTANCE_LENGTH) + INSTANCE_MARK,
      hasData: false,
      isClosing: false
    }
  }

  get self(): StoreId {
    return this.#components.membership.self.storeId
  }

  get member(): MemberId {
    return this.#components.membership.self.id
  }

  get instance(): string {
    return this.#instance
  }

  get #moment(): Moment {
    const { clock } = this.#components.port
    const now = clock.now()
    return { now, wall: this.#wallClock.read(now, clock.wallNow(), clock.now()) }
  }

  owns(partition: number): boolean {
    return this.#isRunning && this.#protocol.owns(this.#moment, partition)
  }
  expects(partition: number): boolean {
    return this.#isRunning && this.#protocol.expects(partition)
  }
  get involved(): ReadonlySet<number> {
    return this.#isRunning ? this.#protocol.involved : new Set()
  }
  get isLastResort(): boolean {
    return this.#isRunning && this.#protocol.isLastResort
  }
  ownerOf(partition: number): StoreId | undefined {
    return this.#protocol.ownerOf(partition)
  }
  addressOf(storeId: StoreId): Address | undefined {
    return this.#addresses.get(storeId)
  }
  instanceOn(storeId: StoreId): string | undefined {
    return this.#instances.get(storeId)
  }
  isMember(member: MemberId): boolean {
    return this.#members.has(member)
  }

  // States that cannot leave

  setKept(partition: number, isKept: boolean): void {
    this.#apply({ kind: 'kept', partition, isKept })
  }

  isOusted(partition: number): boolean {
    return this.#protocol.isOusted(partition)
  }

  pin(partitions: readonly number[]): void {
    if (this.#isRunning) this.#announceHoldings(partitions, this.#isSending)
  }

  #announceHoldings(pinned: readonly number[], isSending: boolean): void {
    this.#pinned = pinned
    this.#isSending = isSending
    this.#tags.setLater(pinTagOf(this.#components.tag), pinTagValue(this.#instance, pinned, isSending))
  }

  largeStateRefusal(): StoreError | undefined {
    const { level } = this.#components
    if (level === undefined) return this.#instances.values().every(hasMark) ? undefined : needsNewRelease()
    const refusal = featureRefusal({ level: level() }, LARGE_STATE_LEVEL, LARGE_STATE)
    return refusal === undefined ? undefined : new StoreError(refusal.code, refusal.message)
  }

  // Starting and stopping

  /**
   * Resolves when the cluster has agreed on this instance's tag, or when the service has stopped. If it throws, call
   * `close`.
   * @throws {StoreError} STORE_INVALID_OPTIONS, STORE_DEADLINE_EXCEEDED; the errors of `Client.get`
   * @throws {MembershipError} the errors of `Membership.update`
   */
  async start(deadlineMs: number): Promise<void> {
    const { membership, tag, states } = this.#components
    this.#checkOthers()
    // This also waits until the client is open. A running service would make the cluster refuse its restore (rule B12).
    if (instancesOf(membership.configuration, tag).length === 0) await states?.checkPartitions(deadlineMs)
    if (this.#hasEnded) return
    this.#isRunning = true
    membership.on('view-change', this.#onView)
    membership.on('status', this.#onStatus)
    this.#changeView(false)
    const value = tagValue(this.#announcement)
    const agreed = this.#waitUntil(() => membership.self.metadata.tags[tag] === value, deadlineMs)
    if (!(await Promise.race([agreed, this.#tags.set(tag, value).then(() => agreed)])) && this.#isRunning) {
      const message = `the cluster did not agree in time that the service '${this.#options.name}' runs here`
      throw new StoreError('STORE_DEADLINE_EXCEEDED', message, { definite: false })
    }
    // Check again: another process may have started at the same time.
    this.#checkOthers()
  }

  /** @throws {StoreError} STORE_INVALID_OPTIONS if another member runs the service with other partitions */
  #checkOthers(): void {
    const { name } = this.#options
    const { partitions } = this.#announcement
    const {
      membership: { configuration, self },
      tag
    } = this.#components
    // Skip this member, whose tag may be left over from an earlier attempt.
    const others = instancesOf(configuration, tag).filter(({ member }) => member !== self.id)
    const other = others.find(instance => instance.partitions !== partitions)
    if (other === undefined) return
    optionChecks.fail(
      `the service '${name}' has ${plainCount(other.partitions, 'partition')}, not ${partitions}: ` +
        `${other.address} runs with ${plainCount(other.partitions, 'partition')}. Use the same number in all of its ` +
        `processes, or give this service another name`
    )
  }

  /**
   * Releases all partitions. Resolves when their states have been handed over or saved, or when the cluster is
   * unreachable.
   * @param leases how long to wait for the cluster to agree
   * @returns false if a state is kept. The instance is then open again.
   */
  async close(leases = CLOSE_LEASES): Promise<boolean> {
    if (!this.#isRunning) return true
    const { membership, tag, states } = this.#components
    const { leaseMs, release } = this.#options
    const value = tagValue({ ...this.#announcement, isClosing: true })
    const isCutOff = (): boolean => membership.status !== 'member'
    const isAgreed = (): boolean => membership.self.metadata.tags[tag] === value
    states?.setTimeLimit(leaseMs * CLOSE_LEASES)
    this.#tags.setLater(tag, value)
    // Wait for one lease even if this process is cut off, so that a short outage does not lose the states.
    if (release !== undefined && this.#protocol.held.length > 0) await this.#waitUntil(isAgreed, leaseMs)
    await this.#waitUntil(() => isAgreed() || isCutOff(), leaseMs * leases)
    if (!isAgreed()) return true
    await this.#waitUntil(() => this.#protocol.isIdle || this.#protocol.isKeeping)
    if (this.#isRunning && this.#protocol.isKeeping) {
      const open = tagValue(this.#announcement)
      states?.setTimeLimit(undefined)
      this.#tags.setLater(tag, open)
      await this.#waitUntil(() => membership.self.metadata.tags[tag] === open, leaseMs * leases)
      return !this.#isRunning
    }
    this.#tags.setLater(tag, undefined)
    // If the whole service is shutting down, the other instances need a majority of the nodes to save their states, so
    // this node must stay up until they are done.
    const isNeeded = (): boolean => {
      const instances = instancesOf(membership.configuration, tag)
      return states !== undefined && instances.length > 0 && instances.every(({ isClosing }) => isClosing)
    }
    await this.#waitUntil(
      () => isCutOff() || (membership.self.metadata.tags[tag] === undefined && !isNeeded()),
      leaseMs * leases
    )
    return true
  }

  /** Stops immediately. Unless `close` has finished, the other instances see this as a crash. */
  end(): void {
    const { membership, tag, states } = this.#components
    if (this.#isRunning) {
      for (const partition of this.#protocol.held) this.#reportLoss(partition, 'ended')
      this.#tags.setLater(tag, undefined)
      this.#announceHoldings([], false)
    }
    this.#isRunning = false
    this.#timer.cancel()
    this.#hasEnded = true
    this.#confirmer.stop()
    states?.close()
    membership.off('view-change', this.#onView)
    membership.off('status', this.#onStatus)
    this.#checkWaits()
  }

  /**
   * Waits until `holds` returns true, the time limit passes or the service stops. Resolves with the final value of
   * `holds`.
   */
  async #waitUntil(holds: () => boolean, limitMs?: number): Promise<boolean> {
    return await new Promise(resolve => {
      const finish = (): void => {
        cancel?.()
        this.#waits.delete(check)
        resolve(holds())
      }
      const check = (): void => {
        if (!this.#isRunning || holds()) finish()
      }
      const cancel = limitMs === undefined ? undefined : this.#components.port.clock.setTimer(limitMs, finish)
      this.#waits.add(check)
      check()
    })
  }

  #checkWaits(): void {
    for (const check of this.#waits) check()
  }

  // Running the protocol

  released(partition: number, state: Uint8Array | undefined): void {
    this.#apply({ kind: 'released', partition, state })
  }

  receive(traffic: OwnershipTraffic, link: ServiceLink): void {
    if (traffic.kind === 'confirmResponse') return this.#confirmer.onResponse(traffic, link.address)
    const { message } = traffic
    if (message.kind === 'statePiece' || message.kind === 'pieceAck') this.#components.port.progressed()
    this.#relayedFrom = link.relay === undefined ? undefined : link
    try {
      this.#apply({ kind: 'message', from: link.address, message })
    } finally {
      this.#relayedFrom = undefined
    }
    // After the process was paused, an expired lease can be renewed before any tick has noticed the expiry. Calls that
    // started to wait in between have to be woken.
    if (message.kind === 'leaseGrant') this.#components.ownershipChanged()
  }

  #changeView(follows: boolean): void {
    const {
      membership: { configuration, self },
      tag,
      storesAside,
      agreedOwners,
      memberLeft,
      ownershipChanged
    } = this.#components
    const [before, instancesBefore, instanceBefore] = [this.#addresses, this.#instances, this.#instance]
    this.#configurationId = configuration.id
    this.#addresses = new Map(configuration.members.map(({ storeId, address }) => [storeId, address]))
    const present = new Set(this.#addresses.values())
    for (const address of before.values()) if (!present.has(address)) memberLeft(address)
    const { partitions } = this.#announcement
    const assignment = computeAssignment(configuration, tag, partitions, storesAside(), agreedOwners?.())
    this.#members = new Set(configuration.members.map(({ id }) => id))
    this.#instances = new Map(Array.from(assignment.instances.values(), ({ storeId, id }) => [storeId, id]))
    this.#instance = instanceId(self.id, this.#announcement.instance)
    const hasRejoined = this.#instance !== instanceBefore
    // Rule T14: nobody waits for an instance that was removed or set aside, which a gap may hide.
    const isOusted =
      (hasRejoined || !follows || !assignment.members.has(self.id)) &&
      [...instancesBefore.keys(), ...this.#instances.keys()].some(storeId => storeId !== self.storeId)
    this.#apply({
      kind: 'view',
      assignment,
      self: { id: this.#instance, storeId: self.storeId },
      follows,
      isOusted,
      epochOffset: this.#components.epochOffset()
    })
    if (isOusted) this.#components.kept().oust()
    if (hasRejoined) this.pin(this.#pinned)
    for (const partition of assignment.pinned) {
      if (assignment.owners[partition]?.id !== this.#instance)
        this.#components.kept().lose(partition, 'another process took the partition over')
    }
    ownershipChanged()
  }

  #apply(input: OwnershipInput): void {
    if (!this.#isRunning) return
    const effects = this.#protocol.apply(this.#moment, input)
    const partitions = effects.flatMap(effect => (effect.kind === 'stop' ? [effect.partition] : []))
    if (partitions.length > 0) this.#components.port.log.warn({ partitions }, describeInterruption(this.#options.name))
    for (const effect of effects) this.#runEffect(effect)
    if (this.#isRunning && this.#protocol.isSendingPieces !== this.#isSending)
      this.#announceHoldings(this.#pinned, !this.#isSending)
    this.#setTimer()
    this.#checkWaits()
  }

  /** Moves the timer only if the next tick is due sooner. A tick that fires early is harmless. */
  #setTimer(): void {
    const soonestMs = this.#components.port.clock.now() + WAKE_DELAY_MS_MIN
    if (this.#isRunning) this.#timer.fireBy(Math.max(soonestMs, this.#protocol.nextAtMs))
  }

  #runEffect(effect: OwnershipEffect): void {
    switch (effect.kind) {
      case 'confirm':
        this.#confirmer.request()
        return
      case 'send':
        this.#send(effect.to, effect.message, effect)
        return
      case 'load':
        void this.#load(effect)
        return
      case 'discard':
        void this.#take(effect)
        return
      case 'save':
        void this.#save(effect)
        return
      case 'lost':
        this.#reportLoss(effect.partition, effect.loss)
        return
      default:
        this.#components.runUserCode(effect)
    }
  }

  #send(to: Address, message: OwnershipMessage, { behind, isOverdue, isUrgent }: Delivery = {}): void {
    const { port } = this.#components
    const { routes } = port
    const sent = { service: this.#options.name, kind: 'ownership', message } as const
    const hasState = message.kind === 'statePiece' || (message.kind === 'handover' && message.state !== null)
    const partition = hasState ? message.partition : behind
    // A process of an earlier release may have joined since the state was encoded.
    if (hasState && !hasMark(message.to) && (message.kind === 'statePiece' || isSliced(message.state!)))
      return this.#keepUnsent(message, needsNewRelease())
    // Each partition has its own stream, so that a large state delays nothing else.
    const stream = partition === undefined ? RENEWAL_STREAM : partition + 1
    // Rule T10. Regular renewals show by themselves whether their path works.
    if (isOverdue === true || (message.kind !== 'leaseRequest' && message.kind !== 'leaseGrant')) routes?.doubt(to)
    if (isUrgent === true) routes?.sendAround(to, sent)
    // The sender of a relayed message has found the direct path broken, which this node may not know yet.
    const back = partition === undefined && this.#relayedFrom?.address === to ? this.#relayedFrom : undefined
    const link = back ?? routes?.linkTo(to) ?? port.directLink(to)
    // Probes would pile up behind a state that is still being sent.
    if (partition !== undefined && port.isBusy(link.relay ?? to, stream)) return
    try {
      link.send(sent, stream)
    } catch (error) {
      if (!(error instanceof RangeError) || !hasState) throw error
      this.#keepUnsent(
        message,
        new StoreError('STORE_INVALID_VALUE', `the state cannot be sent: ${error.message}`, { cause: error })
      )
    }
  }

  #keepUnsent({ partition, epoch }: { readonly partition: number; readonly epoch: number }, error: StoreError): void {
    // The remaining effects of the current step come first.
    inMicrotask(() => {
      const state = this.#protocol.outgoingState(partition, epoch)
      if (state !== undefined) this.#keep(partition, state, error)
    })
  }

  #keep(partition: number, state: Uint8Array, error: StoreError): void {
    if (!this.#isRunning) return
    if (this.#protocol.isOusted(partition, state)) this.#reportLoss(partition, 'superseded', error)
    else this.#components.kept().keep(partition, { content: state, error })
    this.#apply({ kind: 'unsent', partition, state })
  }

  // Saved states

  async #load(effect: OwnershipEffect & { kind: 'load' }): Promise<void> {
    const { partition, firstEpoch } = effect
    this.#apply({ kind: 'loaded', partition, firstEpoch, found: await this.#take(effect) })
  }

  async #take({ partition, firstEpoch }: OwnershipEffect & { kind: 'load' | 'discard' }): Promise<LoadResult> {
    const { states, port } = this.#components
    try {
      return (await states?.take(partition, firstEpoch)) ?? 'none'
    } catch (error) {
      if (this.#isRunning)
        port.log.error(
          { partition, error },
          `the service '${this.#options.name}' could not read the saved state of a partition`
        )
      return 'failed'
    }
  }

  async #save(effect: OwnershipEffect & { kind: 'save' }): Promise<void> {
    const { partition, firstEpoch, state } = effect
    const { states, kept } = this.#components
    const isLast = this.ownerOf(partition) === undefined
    const saving = states?.save(partition, firstEpoch, effect) ?? Promise.resolve(undefined)
    const { isSaved, error } = await saving.then(
      isSaved => ({ isSaved, error: undefined }),
      (error: unknown) => ({ isSaved: undefined, error })
    )
    if (isSaved === undefined && state !== undefined) {
      // A node that has to stop only logs the loss of a small state, because the whole cluster may be stopping.
      const staysOpen = (isLast && !kept().hasGivenUp) || this.#protocol.isSavingPieces || this.#protocol.isKeeping
      if (error instanceof StoreError && staysOpen) {
        states!.withdraw(partition, firstEpoch)
        return this.#keep(partition, state, error)
      }
      // Rule T15. Without a store, the state has to come back to this instance before it can go to another.
      if (hasPieces(state) && this.ownerOf(partition) !== undefined)
        return this.#keep(partition, state, new StoreError('PARTITION_UNAVAILABLE', 'its next owner was lost'))
    }
    if (isSaved !== true && state !== undefined && this.#isRunning)
      this.#reportLoss(partition, isSaved === false ? 'superseded' : 'unsaved', error)
    this.#apply({ kind: 'saved', partition, firstEpoch })
  }

  #reportLoss(partition: number, loss: keyof typeof LOSS_REASONS, error?: unknown): void {
    const { name, release } = this.#options
    // A service without `release` has no states.
    if (release === undefined) return
    const known = this.#losses.get(loss)
    if (known !== undefined) {
      known.partitions.push(partition)
      return
    }
    const fields = { partitions: [partition], error }
    this.#losses.set(loss, fields)
    inMicrotask(() => {
      this.#losses.delete(loss)
      const certainty = loss === 'successor-lost' ? 'may have lost' : 'lost'
      this.#components.port.log.warn(
        fields,
        `the service '${name}' ${certainty} the states of partitions: ${LOSS_REASONS[loss]}`
      )
    })
  }
}
