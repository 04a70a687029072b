/** `coterie members` and `coterie ring`: print the cluster's members and the placement of its partitions. */
import { partitionOf, type Placement } from '../../../ring/index.ts'
import { type AgreedState, decodeAgreedState } from '../../protocol/agreed-state.ts'
import type { ClusterView } from '../../protocol/client-messages.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { count, plainCount } from '../../../membership/base/index.ts'
import { type Arguments, CLIENT_OPTIONS, type CliCommand, EXIT, type Terminal } from '../base/command.ts'
import { fetchView, parseTarget } from '../cluster/connection.ts'
import { table } from '../base/table.ts'
import { jsonLine } from '../base/text.ts'

async function fetchCluster(given: Arguments, terminal: Terminal): Promise<{ view: ClusterView; state: AgreedState }> {
  const view = await fetchView(parseTarget(given, terminal))
  return { view, state: decodeAgreedState(view.state) }
}

export const membersCommand: CliCommand = {
  name: 'members',
  usage: '',
  summary: 'list the nodes in the cluster',
  positionals: [0, 0],
  options: CLIENT_OPTIONS,
  async run(given, terminal) {
    const {
      view,
      state: { placement }
    } = await fetchCluster(given, terminal)
    const members = Object.entries(view.addresses)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([id, address]) => {
        const storeId = id as StoreId
        return {
          storeId,
          address,
          role: view.agents?.includes(storeId) === true ? 'agent' : 'voter',
          // These fields come from the placement, which does not exist until the expected nodes have joined.
          ...(placement === undefined
            ? {}
            : {
                zone: placement.zoneOf(storeId),
                weight: placement.weightOf(storeId),
                incarnation: placement.incarnationOf(storeId)
              })
        }
      })
    const { clusterId, clusterName, epoch, configurationId } = view
    if (given.flag('json')) {
      terminal.out(jsonLine({ clusterId, clusterName, epoch, configurationId, members }))
      return EXIT.ok
    }
    terminal.out(
      `cluster ${clusterName} (${clusterId}), epoch ${epoch}, configuration ${configurationId}, ${count(members.length, 'member')}, ${count(members.filter(({ role }) => role === 'voter').length, 'voter')}`
    )
    const rows = members.map(({ storeId, address, role, zone = '', weight = '', incarnation = '' }) => [
      storeId,
      address,
      zone,
      String(weight),
      String(incarnation),
      role
    ])
    for (const line of table(['store ID', 'address', 'zone', 'weight', 'incarnation', 'role'], rows)) terminal.out(line)
    return EXIT.ok
  }
}

interface StoreLoad {
  readonly storeId: StoreId
  readonly address: string | undefined
  seats: number
  first: number
}

/**
 * Counts the replicas assigned to each store. Former members that still have replicas are listed without an address.
 */
function loads(placement: Placement, view: ClusterView): StoreLoad[] {
  const stores = new Map<StoreId, StoreLoad>()
  const load = (storeId: StoreId): StoreLoad => {
    const known = stores.get(storeId)
    if (known !== undefined) return known
    const fresh = { storeId, address: view.addresses[storeId], seats: 0, first: 0 }
    stores.set(storeId, fresh)
    return fresh
  }
  for (const storeId of placement.stores) load(storeId)
  for (let index = 0; index < placement.partitions; index++) {
    placement.seats(index as Parameters<Placement['seats']>[0]).forEach((storeId, slot) => {
      load(storeId).seats++
      if (slot === 0) load(storeId).first++
    })
  }
  return [...stores.values()].sort((a, b) => (a.storeId < b.storeId ? -1 : 1))
}

function violationCounts(placement: Placement): Record<string, number> {
  const counts: Record<string, number> = { zone: 0, replicas: 0, departed: 0 }
  for (const { kind } of placement.violations) counts[kind] = (counts[kind] ?? 0) + 1
  return counts
}

interface KeyLocation {
  readonly key: string
  readonly partition: number
  readonly stores: readonly { storeId: StoreId; address: string | null }[]
}

function locateKey(key: string, placement: Placement, view: ClusterView): KeyLocation {
  const partition = partitionOf(Buffer.from(key), placement.partitions)
  return {
    key,
    partition,
    stores: placement.seats(partition).map(storeId => ({ storeId, address: view.addresses[storeId] ?? null }))
  }
}

export const ringCommand: CliCommand = {
  name: 'ring',
  usage: '[key ...]',
  summary: 'show how data is spread over the nodes, or which nodes hold the given keys',
  positionals: [0, 1000],
  options: CLIENT_OPTIONS,
  async run(given, terminal) {
    const {
      view,
      state: { placement, genesisEpoch, expect }
    } = await fetchCluster(given, terminal)
    if (placement === undefined) {
      const members = Object.keys(view.addresses).length
      if (given.flag('json')) terminal.out(jsonLine({ epoch: view.epoch, members, expect, placement: null }))
      else
        terminal.out(
          `no partitions are assigned yet: ${members} of ${expect} nodes ${members === 1 ? 'has' : 'have'} joined`
        )
      return EXIT.ok
    }
    const { partitions, replicas, digest } = placement
    const keys = given.positionals.map(key => locateKey(key, placement, view))
    const violations = violationCounts(placement)
    const stores = loads(placement, view)
    if (given.flag('json')) {
      terminal.out(
        jsonLine({ epoch: view.epoch, genesisEpoch, partitions, replicas, digest, violations, stores, keys })
      )
      return EXIT.ok
    }
    if (keys.length > 0) {
      const rows = keys.flatMap(({ key, partition, stores: holders }) =>
        holders.map(({ storeId, address }, index) => [
          key,
          String(partition),
          index === 0 ? 'preferred leader' : 'replica',
          storeId,
          address ?? 'missing'
        ])
      )
      for (const line of table(['key', 'partition', 'role', 'store ID', 'address'], rows)) terminal.out(line)
      return EXIT.ok
    }
    terminal.out(
      `epoch ${view.epoch}: ${plainCount(partitions, 'partition')} with ${plainCount(replicas, 'replica')} each, ` +
        `digest ${digest}`
    )
    terminal.out(
      `partitions with reduced redundancy: ${violations.zone} with replicas in the same zone, ${violations.replicas} with too few replicas, ${violations.departed} with a replica on a missing node`
    )
    const rows = stores.map(({ storeId, address, seats, first }) => [
      storeId,
      address ?? 'missing',
      String(seats),
      String(first)
    ])
    for (const line of table(['store ID', 'address', 'replicas', 'preferred leader of'], rows)) terminal.out(line)
    return EXIT.ok
  }
}
