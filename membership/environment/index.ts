/** The interfaces to time, randomness, network, disk and log, and their production implementations. */
export { formatAddress, type HostPort, isAddress, isLoopback, parseAddress } from './address.ts'
export {
  bindContext,
  BoundAbortController,
  boundListeners,
  captureContext,
  type InContext,
  ContextEmitter,
  withListenerContexts
} from './async-context.ts'
export { checkEnvironment } from './checks.ts'
export { delay } from './delay.ts'
export {
  type Address,
  type CancelTimer,
  type Channel,
  CHANNELS,
  type Clock,
  type Database,
  type Environment,
  type HostLookup,
  type LinkEvent,
  type Log,
  type Random,
  type Remote,
  RENEWAL_STREAM,
  type StorageFactory,
  type Transport
} from './environment.ts'
export { sharedLookup } from './host-lookups.ts'
export { ioTimeouts, IoTimer, type Pauses, setIoTimeout } from './io-timeout.ts'
export { readRecord } from './read-record.ts'
export { SeededRandom } from './seeded-random.ts'
export { areStaticSeeds, seedsProblem, SeedList, type Seeds } from './seeds.ts'
export {
  createJsonLog,
  createRealClock,
  createSystemClock,
  createSystemRandom,
  inMicrotask,
  type JsonLogOptions,
  type LogLevel,
  nextTurn,
  openDespiteFakeTimers,
  afterMicrotasks,
  silentLog
} from './system.ts'
export { latenessBeyondResolution } from './timer-resolution.ts'
export { TimerSet } from './timer-set.ts'
export { TurnEndTask } from './turn-end.ts'
export { unlessAborted } from './unless-aborted.ts'
export { LinkProgress } from './link-progress.ts'
export { LogThrottle } from './log-throttle.ts'
export { emitGuarded, guardedLog, withGuardedLog } from './user-callbacks.ts'
export type { AnonymousAccess, Principal } from './principal.ts'
export { decodeText, splitLines } from './text-file.ts'
