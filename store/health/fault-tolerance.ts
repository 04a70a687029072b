/**
 * Computes which failures a cluster survives: how many nodes, and whether any one machine or zone. Status, the
 * dashboard, the metrics, `coterie plan` and the node's log all use this result.
 *
 * A failure is survived if every replica group and the voters keep a majority. Each group is examined by itself, so the
 * cost is linear in the number of replicas.
 *
 * Pure.
 */
import { count, number } from '../../membership/base/index.ts'
import { type Configuration, isVoter, majorityOf, type StoreId } from '../../membership/model/index.ts'
import type { PartitionIndex, Placement } from '../../ring/index.ts'

/** What can fail at once while every partition and the voters keep a majority. */
export interface FaultTolerance {
  /** The number of nodes that can fail, whichever they are. */
  readonly nodes: number
  /**
   * Whether any one machine can fail. Nodes that advertise the same host share a machine. Absent if all nodes share
   * one.
   */
  readonly machine?: boolean
  /**
   * Whether any one zone can fail. A node without a zone is its own zone. Absent if no node has a zone, or if all nodes
   * share both one zone and one machine.
   */
  readonly zone?: boolean
  /** The same in words, such as `any 1 node can fail, but not a whole machine`. */
  readonly summary: string
}

/** The members of a cluster, in the form of a `ClusterView`. */
export interface Members {
  /** The address of each member, by store ID. */
  readonly addresses: Readonly<Record<string, string>>
  /** The members that do not vote. @default none */
  readonly agents?: readonly StoreId[] | undefined
}

export interface Layout extends Members {
  readonly placement: Pick<Placement, 'partitions' | 'replicas' | 'seats' | 'zoneOf'>
}

/** Stores that need a majority. Only those in `complete` count toward it. */
export interface Group {
  readonly members: readonly StoreId[]
  readonly complete: readonly StoreId[]
}

export interface LayoutWarning {
  readonly message: string
  readonly next: string
}

type DomainKind = 'machine' | 'zone'
/** The name of each member's machine or zone. */
type Domains = ReadonlyMap<StoreId, string>

/** The fewest replicas, machines or zones of which one can be lost. */
const SPREAD_MIN = 3
const LOCAL_MACHINE = 'localhost'
/** `127.0.0.1` and `::1`. Other loopback addresses are separate machines, as they are when a test simulates several. */
const LOCAL_HOSTS: ReadonlySet<string> = new Set(['127.0.0.1', '[::1]'])

/** The host of an address, in one spelling for all ways to write it. Names are not resolved. */
export function machineOf(address: string): string {
  const url = `ws://${address.replace(/%.*\]/, ']')}`
  const written = URL.canParse(url) ? new URL(url).hostname : address.replace(/:\d+$/, '').toLowerCase()
  const host = written
    .replace(/\.$/, '')
    .replace(/^\[::ffff:(\w+):(\w+)\]$/, (_, ...words: string[]) =>
      [0, 1].flatMap(at => [parseInt(words[at]!, 16) >> 8, parseInt(words[at]!, 16) & 0xff]).join('.')
    )
  return LOCAL_HOSTS.has(host) ? LOCAL_MACHINE : host
}

export const membersOf = ({ members }: Configuration): Members => ({
  addresses: Object.fromEntries(members.map(({ storeId, address }) => [storeId, address])),
  agents: members.filter(member => !isVoter(member)).map(({ storeId }) => storeId)
})

/**
 * The placement counts as well as the current groups, because a handover can take effect at any moment.
 * @param current the groups that hold the partitions now
 * @param works false for a member that is down
 */
export function faultTolerance(
  layout: Layout,
  current: readonly Group[] = [],
  works: (store: StoreId) => boolean = () => true
): FaultTolerance {
  const { voters, partitions } = groupsOf(layout, works)
  const groups = [voters, ...partitions, ...current]
  const spare = groups.reduce((least, group) => Math.min(least, spareOf(group)), Infinity)
  const survives = (domains: Domains | undefined): boolean | undefined =>
    domains && spare > 0 && groups.every(group => fatalDomains(group, domains).length === 0)
  const domains = domainsOf(layout)
  const [nodes, machine, zone] = [Math.max(0, spare), survives(domains.machine), survives(domains.zone)]
  return {
    nodes,
    ...(machine === undefined ? {} : { machine }),
    ...(zone === undefined ? {} : { zone }),
    summary: describe(nodes, { machine, zone }, countOf(domains.zone) === 1)
  }
}

/**
 * Explains why a cluster on several machines or zones cannot survive the loss of one even when all its members work.
 * Undefined if it can, or if it has too few members for its replicas, which is a problem of its own.
 */
export function layoutWarning(layout: Layout): LayoutWarning | undefined {
  const { voters, partitions } = groupsOf(layout, () => true)
  if (partitions.some(({ complete }) => complete.length < layout.placement.replicas)) return undefined
  const all = domainsOf(layout)
  // A zone usually contains whole machines, so its remedy is also theirs. A single zone keeps no replicas apart.
  const kinds: DomainKind[] = countOf(all.zone) === 1 ? ['machine', 'zone'] : ['zone', 'machine']
  for (const kind of kinds) {
    const domains = all[kind]
    if (domains === undefined) continue
    const fatalToVoters = fatalDomains(voters, domains)
    const losses = new Map(fatalToVoters.map(name => [name, 0]))
    for (const group of partitions)
      for (const name of fatalDomains(group, domains)) losses.set(name, (losses.get(name) ?? 0) + 1)
    if (losses.size === 0) continue
    const [name, lost] = [...losses].sort(([a, first], [b, second]) => second - first || (a < b ? -1 : 1))[0]!
    const victims = [
      ...(lost > 0 ? [`${number(lost)} of ${count(partitions.length, 'partition')}`] : []),
      ...(fatalToVoters.includes(name) ? ['the voters'] : [])
    ]
    return {
      message: `The cluster cannot survive the loss of one ${kind}: without ${name}, ${victims.join(' and ')} would have no majority`,
      next: remedy(kind, countOf(domains), layout.placement.replicas, lost > 0)
    }
  }
  return undefined
}

/**
 * Predicts the fault tolerance once a change is complete. New nodes are assumed to vote, and to have a machine each,
 * unless the cluster runs on `localhost`.
 * @param kept the current groups that would not be replaced
 * @param works false for a member that is down, or would be
 */
export function toleranceAfter(
  before: Layout,
  after: Placement,
  kept: readonly Group[],
  works: (store: StoreId) => boolean
): { readonly faultTolerance: FaultTolerance; readonly warning: LayoutWarning | undefined } {
  const isLocal = Object.values(before.addresses).every(address => machineOf(address) === LOCAL_MACHINE)
  const addresses = Object.fromEntries(
    after.stores.map(store => [store, before.addresses[store] ?? `${isLocal ? LOCAL_MACHINE : store}:1`])
  )
  const layout = { addresses, agents: before.agents, placement: after }
  const { voters } = groupsOf(before, works)
  const stuck = spareOf(voters) < 0 ? [voters, ...kept] : kept
  const runs = (store: StoreId): boolean => works(store) || !Object.hasOwn(before.addresses, store)
  return { faultTolerance: faultTolerance(layout, stuck, runs), warning: layoutWarning(layout) }
}

function groupsOf(
  { addresses, agents, placement }: Layout,
  works: (store: StoreId) => boolean
): { readonly voters: Group; readonly partitions: readonly Group[] } {
  const stores = Object.keys(addresses) as StoreId[]
  const [working, nonVoters] = [new Set(stores.filter(works)), new Set(agents)]
  const groupOf = (members: readonly StoreId[]): Group => ({
    members,
    complete: members.filter(store => working.has(store))
  })
  return {
    voters: groupOf(stores.filter(store => !nonVoters.has(store))),
    partitions: Array.from({ length: placement.partitions }, (_, index) =>
      groupOf(placement.seats(index as PartitionIndex))
    )
  }
}

/**
 * Leaves out a kind that tells nothing about the cluster. A single zone does tell something if the hosts differ: they
 * may be containers, and the zone their machine.
 */
function domainsOf({ addresses, placement }: Layout): Readonly<Record<DomainKind, Domains | undefined>> {
  const members = Object.entries(addresses) as [StoreId, string][]
  const machine = new Map(members.map(([store, address]) => [store, machineOf(address)]))
  const zone = new Map(members.map(([store, address]) => [store, placement.zoneOf(store) || `the node ${address}`]))
  const [hasMachines, hasZone] = [countOf(machine) > 1, members.some(([store]) => placement.zoneOf(store) !== '')]
  return {
    machine: hasMachines ? machine : undefined,
    zone: hasZone && (hasMachines || countOf(zone) > 1) ? zone : undefined
  }
}

const countOf = (domains: Domains | undefined): number => new Set(domains?.values()).size

/** The number of stores that a group can lose. Negative if it has no majority. */
const spareOf = ({ members, complete }: Group): number => complete.length - majorityOf(members.length)

/** The domains that hold more of a group's stores than it can lose. */
function fatalDomains(group: Group, domains: Domains): string[] {
  const spare = spareOf(group)
  const held = new Map<string, number>()
  const fatal: string[] = []
  for (const store of group.complete) {
    const name = domains.get(store)!
    const earlier = held.get(name) ?? 0
    if (earlier === spare) fatal.push(name)
    held.set(name, earlier + 1)
  }
  return fatal
}

function describe(
  nodes: number,
  survives: Readonly<Record<DomainKind, boolean | undefined>>,
  isOneZone: boolean
): string {
  if (nodes === 0) return 'none; it is not safe to lose a node'
  const kinds = (verdict: boolean): DomainKind[] =>
    (['machine', 'zone'] as const).filter(kind => survives[kind] === verdict)
  // The zone that cannot fail may be the machine of several containers.
  const safe = survives.zone === false ? '' : kinds(true).join(' or ')
  const unsafe = kinds(false).join(' or ')
  const shared = survives.machine === undefined ? 'machine' : isOneZone ? 'zone' : ''
  return (
    `any ${count(nodes, 'node')}${safe && `, or any one ${safe},`} can fail${unsafe && `, but not a whole ${unsafe}`}` +
    (shared && `; all nodes share one ${shared}`)
  )
}

/** @param losesPartitions false if only the voters would lose their majority */
function remedy(kind: DomainKind, domains: number, replicas: number, losesPartitions: boolean): string {
  const zonePerMachine = 'start each node with --zone set to the name of its machine or rack'
  const steps: string[] = []
  if (domains === 1)
    steps.push('spread the nodes over three zones, or omit --zone if each node has a machine of its own')
  else if (domains < SPREAD_MIN)
    steps.push(
      kind === 'zone'
        ? 'add nodes in a third zone with --zone, until no zone has half of the voters'
        : `add nodes on a third machine, and ${zonePerMachine}`
    )
  else if (!losesPartitions)
    steps.push(`add voters elsewhere, or restart some with --role agent, until no ${kind} has half of the voters`)
  else if (kind === 'machine') steps.push(`${zonePerMachine}, which keeps the replicas of a partition apart`)
  else if (replicas >= SPREAD_MIN)
    steps.push('add nodes in other zones with --zone, until no zone holds half of the replicas of a partition')
  if (losesPartitions && replicas < SPREAD_MIN) steps.push(`run coterie replicas ${SPREAD_MIN}`)
  return steps.join('; then ')
}
