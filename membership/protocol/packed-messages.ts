/**
 * A compact encoding of alerts and consensus messages between members of the same configuration.
 *
 * When members crash, most network traffic consists of reports about them and votes on their removal, each sent to ten
 * neighbours. With field names and a member ID, a report takes 80 bytes. Sender and receiver have the same member list,
 * so the subject's index is enough, and a report takes five bytes. A vote omits its configuration if the message's
 * position names it, and messages.ts restores it from there.
 *
 * Pure.
 */
import { type Configuration, memberIndex } from '../model/configuration.ts'
import type { Report } from './alerts.ts'
import { type Alerts, type ConsensusEnvelope, type PackedConsensus, NUMBERS_PER_REPORT } from './messages.ts'

/** Packs removal reports into a list of numbers, and omits the configuration from consensus messages. */
export function packMessage(
  message: Alerts | ConsensusEnvelope,
  configuration: Configuration
): Alerts | PackedConsensus {
  if (message.kind === 'consensus') return packConsensus(message)
  const reports: Report[] = []
  const removals: number[] = []
  for (const report of message.reports) {
    const index = report.status === 'remove' ? memberIndex(configuration, report.subject!) : -1
    if (index < 0) reports.push(report)
    else removals.push(report.attempt, index, report.observers)
  }
  return removals.length === 0
    ? message
    : { kind: 'alerts', reports, removals, position: message.position, sender: message.sender }
}

function packConsensus(envelope: ConsensusEnvelope): PackedConsensus {
  const { position, sender, mark } = envelope
  const { configurationId, epoch, ...message } = envelope.message
  const isSame = configurationId === position.configurationId && epoch === position.epoch
  return isSame && mark === undefined ? { kind: 'consensus', message, position, sender } : envelope
}

/** Restores the packed removal reports. Skips indexes that are not in the configuration. */
export function unpackAlerts(message: Alerts, { members }: Configuration): Alerts {
  const { removals, ...rest } = message
  if (removals === undefined) return message
  const reports = [...rest.reports]
  for (let at = 0; at < removals.length; at += NUMBERS_PER_REPORT) {
    const [attempt, index, observers] = removals.slice(at, at + NUMBERS_PER_REPORT) as [number, number, number]
    const subject = members[index]
    if (subject !== undefined) reports.push({ status: 'remove', attempt, subject: subject.id, observers })
  }
  return { ...rest, reports }
}
