/**
 * The counters and gauges of a membership, and their Prometheus text format.
 *
 * Pure.
 */
import type { Counters } from './protocol/counters.ts'
import { optionChecks } from './base/option-validation.ts'
import type { TransportTraffic } from './transport/websocket/traffic.ts'

/** Counters that start at 0 and never decrease, even when the process rejoins. */
export type MembershipCounters = {
  readonly [Name in keyof Counters]: Counters[Name] extends number ? number : Readonly<Counters[Name]>
}

/** Current values. Each is 0 until there is something to count. */
export interface MembershipGauges {
  /** The epoch of the current configuration. */
  readonly epoch: number
  /** The number of members in the current configuration. */
  readonly members: number
  /** The number of members that vote. */
  readonly voters: number
  /** 1 while this process is a member, isolated or not. */
  readonly isMember: number
  /** 1 while a majority of the voters is unreachable. */
  readonly isIsolated: number
  /** The number of members that this process monitors. */
  readonly edges: number
  /** The number of monitored members whose latest probes or connections failed. */
  readonly edgesFailing: number
  /** The number of monitored members that their detector has declared faulty. */
  readonly edgesFaulty: number
  /** The number of open connections, including client connections. */
  readonly linksOpen: number
}

/** The result of {@link Membership.metrics}. */
export interface MembershipMetrics {
  /** Totals since the membership was created. */
  readonly counters: MembershipCounters
  /** Current values. */
  readonly gauges: MembershipGauges
}

/** Options of {@link formatMetrics}. */
export interface FormatMetricsOptions {
  /**
   * Labels to add to every sample, such as the name of the process.
   * @default {}
   */
  readonly labels?: Readonly<Record<string, string>> | undefined
  /**
   * The transport's `traffic`, to include it as the `coterie_transport_*` metrics.
   * @default none
   */
  readonly traffic?: TransportTraffic | undefined
}

/** Copies the numbers into frozen objects. */
export function frozenMetrics(counters: Counters, gauges: MembershipGauges): MembershipMetrics {
  const copies = Object.entries({ ...counters }).map(([name, value]) => [
    name,
    typeof value === 'number' ? value : Object.freeze({ ...value })
  ])
  return Object.freeze({
    counters: Object.freeze(Object.fromEntries(copies) as MembershipCounters),
    gauges: Object.freeze({ ...gauges })
  })
}

/** The maximum length of a label value, in characters. */
const LABEL_LENGTH_MAX = 65_536

/** The label name of each labelled counter. */
const LABELS: Readonly<
  Record<keyof { [Name in keyof Counters as Counters[Name] extends number ? never : Name]: Name }, string>
> = {
  viewChanges: 'way',
  alertsMade: 'status',
  alertsHeard: 'status',
  joinsRefused: 'reason',
  messagesSent: 'kind',
  messagesReceived: 'kind',
  links: 'event'
}

/** The Prometheus HELP text of each metric. */
const HELP: Readonly<Record<keyof MembershipCounters | keyof MembershipGauges, string>> = Object.freeze({
  viewChanges: 'Number of view changes at this process, by how it learned of them.',
  membersJoined: 'Number of members that joined in view changes that this process saw.',
  membersRemoved: 'Number of members that were removed or left in view changes that this process saw.',
  membersUpdated: 'Number of members whose metadata changed in view changes that this process saw.',
  alertsMade: 'Number of alerts created by this process, by status. Retransmissions are not counted.',
  alertsHeard: 'Number of distinct alerts seen by this process, including its own, by status.',
  reportsRedundant: 'Number of received reports that contained nothing new.',
  alertsReinforced: 'Number of removals that this process reported to reinforce an unstable tally.',
  alertsImplicit: 'Number of implicit alerts, counted for observers that were removed in the same view change.',
  removalsPromoted: 'Number of removals promoted to stable after staying between the watermarks for too long.',
  removalsLapsed: 'Number of removals that expired because too few observers reported them. A broken link causes this.',
  joinsVoided: 'Number of joins that had to be reported again because not all observers could reach the joiner.',
  proposals: 'Number of view changes that this process proposed.',
  votesCast: 'Number of votes that this process cast.',
  votesHeard: 'Number of distinct votes that this process counted before decisions, including its own.',
  ballotsBegun:
    'Number of recovery ballots that this process started because the fast round could not succeed or took too long.',
  ballotsWon: 'Number of decisions that were made in recovery ballots of this process.',
  joinRequests: 'Number of join requests that this process received.',
  joinsRefused: 'Number of refusals that this process sent to joiners, by reason.',
  removals: 'Number of times that the cluster removed this process although it had not asked to leave.',
  rejoins: 'Number of times that this process started to rejoin.',
  isolations: 'Number of times that a majority of the voters became unreachable.',
  probesSent: 'Number of probes that this process sent to the members that it observes.',
  probesAnswered: 'Number of probes that were answered before the next one to the same member.',
  probesMissed: 'Number of probes that were not answered before the next one to the same member.',
  probesLate:
    'Number of answered probes that took 150 ms more than twice as long as the previous one to the same member.',
  edgesFailed: 'Number of times that a failure detector of this process declared a member faulty.',
  catchUps: 'Number of times that this process learned of a newer configuration and fetched it.',
  messagesStale: 'Number of ignored messages that belonged to another configuration.',
  messagesSent: 'Number of membership messages sent, by kind. A message to several members counts once for each.',
  messagesReceived: 'Number of membership messages received, by kind.',
  messagesRefused: 'Number of received messages that were invalid.',
  links: 'Number of connection events, by kind: opened, closed, refused or unreachable.',
  recordsWritten: 'Number of membership records written to the disk.',
  lateMs: 'Time in seconds by which timers of this process ran late, usually because its event loop was blocked.',
  epoch: 'Epoch of the current configuration.',
  members: 'Number of members in the current configuration.',
  voters: 'Number of voters in the current configuration.',
  isMember: '1 while this process is a member, otherwise 0.',
  isIsolated: '1 while this process cannot reach a majority of the voters, otherwise 0.',
  edges: 'Number of members that this process observes.',
  edgesFailing: 'Number of observed members whose latest probes or connections failed.',
  edgesFaulty: 'Number of observed members that their failure detector has declared faulty.',
  linksOpen: 'Number of open connections to and from this process, including those of clients.'
})

const TRAFFIC_HELP = Object.freeze({
  messages: 'Number of messages on all connections of this process, by direction.',
  frames: 'Number of WebSocket frames on all connections of this process, by direction.',
  bytes: 'Number of bytes in WebSocket frames on all connections of this process, by direction.'
})

type Labels = Readonly<Record<string, string>>
type Sample = readonly [labels: Labels, value: number]

const snakeCase = (name: string): string => name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`)
const quoted = (text: string): string =>
  text.replace(/[\\"\n]/g, character => (character === '\n' ? '\\n' : `\\${character}`))

/**
 * Formats metrics in the Prometheus text format, as in `coterie_membership_view_changes_total{way="fast"} 3`. Times are
 * converted to seconds. Serve the result as `text/plain; version=0.0.4`.
 * @throws {MembershipError} `MEMBERSHIP_INVALID_OPTIONS` if a label or argument is invalid.
 */
export function formatMetrics(metrics: MembershipMetrics, options: FormatMetricsOptions = {}): string {
  const { fail, record, text } = optionChecks
  const { counters, gauges } = record(metrics, 'metrics') as unknown as MembershipMetrics
  record(counters, 'metrics.counters')
  record(gauges, 'metrics.gauges')
  optionChecks.names(options, ['labels', 'traffic'])
  const { labels = {}, traffic } = options
  for (const [name, value] of Object.entries(record(labels, 'labels'))) {
    if (!/^[a-zA-Z_]\w*$/.test(name))
      fail(
        `A label name must consist of letters, digits and underscores, and not start with a digit: got ${JSON.stringify(name)}.`
      )
    text(value, `labels.${name}`, LABEL_LENGTH_MAX)
  }
  if (traffic !== undefined)
    for (const way of ['sent', 'received'] as const) record(record(traffic, 'traffic')[way], `traffic.${way}`)
  const lines: string[] = []
  const write = (name: string, help: string, type: 'counter' | 'gauge', samples: readonly Sample[]): void => {
    lines.push(`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`)
    for (const [own, value] of samples) {
      const all = Object.entries({ ...labels, ...own }).map(([label, text]) => `${label}="${quoted(text)}"`)
      lines.push(`${name}${all.length === 0 ? '' : `{${all.join()}}`} ${value}`)
    }
  }
  const split = (values: Readonly<Record<string, number>>, label: string): Sample[] => {
    return Object.entries(values).map(([key, value]) => [{ [label]: key }, value])
  }
  for (const [key, value] of Object.entries(counters)) {
    const help = HELP[key as keyof MembershipCounters]
    const isTime = key.endsWith('Ms')
    const name = `coterie_membership_${isTime ? `${snakeCase(key.slice(0, -2))}_seconds` : snakeCase(key)}_total`
    if (typeof value !== 'number') write(name, help, 'counter', split(value, LABELS[key as keyof typeof LABELS]))
    else write(name, help, 'counter', [[{}, isTime ? value / 1000 : value]])
  }
  for (const [key, value] of Object.entries(gauges)) {
    write(`coterie_membership_${snakeCase(key)}`, HELP[key as keyof MembershipGauges], 'gauge', [[{}, value as number]])
  }
  for (const unit of traffic === undefined ? [] : (['messages', 'frames', 'bytes'] as const)) {
    write(
      `coterie_transport_${unit}_total`,
      TRAFFIC_HELP[unit],
      'counter',
      split({ sent: traffic!.sent[unit], received: traffic!.received[unit] }, 'direction')
    )
  }
  return `${lines.join('\n')}\n`
}
