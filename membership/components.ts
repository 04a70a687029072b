/** The components of a `Membership`: their types, validation and defaults. Pure. */
import type { DetectorFactory } from './detection/detector.ts'
import { phiAccrual } from './detection/phi-accrual.ts'
import type { BroadcasterFactory } from './dissemination/broadcaster.ts'
import { gossip } from './dissemination/gossip.ts'
import type { Filled, Optional } from './base/validation.ts'
import { bindContext } from './environment/async-context.ts'
import type { Database, Environment, Transport } from './environment/environment.ts'
import { checkEnvironment } from './environment/checks.ts'
import { optionChecks } from './base/option-validation.ts'
import { withSystemDefaults } from './environment/system.ts'
import { withGuardedLog } from './environment/user-callbacks.ts'
import { factoryChecks } from './factories.ts'
import type { Fold } from './model/fold.ts'

export type MembershipEnvironment = Pick<Environment, 'clock' | 'random' | 'transport' | 'log' | 'lookup'>

/** The dependencies of a {@link Membership}. Only `environment.transport` is required. */
export interface MembershipComponents<State> {
  /**
   * A listening `transport`, which you start and close yourself. `clock` and `random` default to the system's, and
   * `log` to no logging.
   */
  readonly environment: Pick<MembershipEnvironment, 'transport' | 'lookup'> &
    Optional<Pick<MembershipEnvironment, 'clock' | 'random' | 'log'>>
  /**
   * An `abstract-level` database or sublevel that keeps votes and the last configuration across restarts. Use it
   * together with the `storeId` and `incarnation` options. Without storage, a cluster cannot recover from losing a
   * majority.
   * @default none
   */
  readonly storage?: Database | undefined
  /**
   * Creates the failure detector for each monitored member.
   * @default phiAccrual()
   */
  readonly detector?: DetectorFactory | undefined
  /**
   * Creates the broadcaster that spreads alerts and votes.
   * @default gossip
   */
  readonly broadcaster?: BroadcasterFactory | undefined
  /**
   * Derives state, such as a placement, from the sequence of configurations.
   * @default none
   */
  readonly fold?: Fold<State> | undefined
  /**
   * Returns the incarnation with which a removed process rejoins. It must persist the number before returning it.
   * @default the previous incarnation plus 1
   */
  readonly nextIncarnation?: (() => Promise<number>) | undefined
}

const COMPONENT_NAMES: readonly (keyof MembershipComponents<unknown>)[] = Object.freeze([
  'environment',
  'storage',
  'detector',
  'broadcaster',
  'fold',
  'nextIncarnation'
])

const { checkedDetectors, checkedBroadcasters } = factoryChecks(optionChecks, 'component')

/** The components with their defaults filled in. */
type ResolvedComponents<State> = MembershipComponents<State> &
  Filled<Pick<MembershipComponents<State>, 'detector' | 'broadcaster'>> & {
    readonly environment: MembershipEnvironment
  }

/**
 * Validates the components and fills in defaults. Null counts as omitted.
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS
 */
export function resolveComponents<State>(components: MembershipComponents<State>): ResolvedComponents<State> {
  const { callable, names, object, record } = optionChecks
  names(components ?? null, COMPONENT_NAMES, 'component')
  const { storage, detector, broadcaster, fold, nextIncarnation } = components
  record(components.environment, 'environment')
  const given = withSystemDefaults(components.environment)
  checkEnvironment(given, 'environment.')
  const environment = withGuardedLog(given)
  const { transport, lookup } = environment
  object<Transport>(transport, 'environment.transport', 'a transport, such as createWebSocketTransport() returns', [
    'send',
    'sendToAll',
    'receive',
    'onLink'
  ])
  if (lookup != null) callable(lookup, 'environment.lookup', 'looks up the addresses of a host')
  if (storage != null) object<Database>(storage, 'storage', 'an abstract-level database', ['get', 'getMany', 'batch'])
  if (fold != null) object<Fold<State>>(fold, 'fold', 'a fold', ['initial', 'next', 'encode', 'decode'])
  if (nextIncarnation != null) callable(nextIncarnation, 'nextIncarnation', 'returns the next incarnation')
  if (detector != null) callable(detector, 'detector', 'creates a failure detector, such as the result of phiAccrual()')
  if (broadcaster != null) callable(broadcaster, 'broadcaster', 'creates a broadcaster, such as gossip or unicastToAll')
  return {
    environment,
    ...(storage == null ? {} : { storage }),
    ...(fold == null ? {} : { fold }),
    ...(nextIncarnation == null ? {} : { nextIncarnation: bindContext(nextIncarnation) }),
    detector: detector == null ? phiAccrual() : checkedDetectors(detector),
    broadcaster: broadcaster == null ? gossip : checkedBroadcasters(broadcaster)
  }
}
