/**
 * Validates the arguments of transport methods. A bad argument would otherwise fail later and far from its cause, when
 * a message arrives or a connection opens.
 *
 * Pure.
 */
import { describeValue } from '../base/validation.ts'
import { CHANNELS } from './environment.ts'
import { optionChecks } from '../base/option-validation.ts'

/** The highest channel number. The number of channels is a power of two, so this also serves as a bit mask. */
const CHANNEL_MAX = Math.max(...Object.values(CHANNELS))

/** @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS */
export function checkChannel(channel: unknown): void {
  // A fast path, because this runs for every message.
  if (typeof channel === 'number' && (channel & CHANNEL_MAX) === channel) return
  optionChecks.fail(
    `channel must be one of CHANNELS, an integer from 0 to ${CHANNEL_MAX}, not ${describeValue(channel)}`
  )
}

/** @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS */
export function checkReceiver(channel: unknown, receiver: unknown): void {
  checkChannel(channel)
  optionChecks.callable(receiver, 'receiver', 'receives each message and its sender')
}

/** @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS */
export function checkLinkListener(listener: unknown): void {
  optionChecks.callable(listener, 'listener', 'receives each link event')
}

/** @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS */
export function checkTargets(to: unknown): void {
  if (!Array.isArray(to)) optionChecks.fail(`to must be a list of addresses, not ${describeValue(to)}`)
}
