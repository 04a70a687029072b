/**
 * What the table of homes means for callers and operators.
 *
 * Pure.
 */
import { StoreError } from '../../base/errors.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import type { ServiceDataStatus, ServiceHome } from '../../protocol/service-status.ts'
import { type Nodes, presentStores } from './plan.ts'
import { type HomeRecord, type HomeTable, partitionsAt, recordOf } from './table.ts'

/** The partitions of a store that was given up only wait for their next home. */
const isAway = ({ storeId, state }: HomeRecord, { instances }: Nodes): boolean =>
  state === 'outdated' || (state === 'active' && !instances.has(storeId))

/** The error for a call to a partition whose home is away; undefined for any other partition. */
export function absenceOf(table: HomeTable, nodes: Nodes, service: string, partition: number): StoreError | undefined {
  const record = recordOf(table, table.homes[partition])
  if (record === undefined || !isAway(record, nodes)) return undefined
  const { address, storeId, state } = record
  const problem =
    state === 'outdated'
      ? 'according to a record that a restore or a recovery has left outdated. Give that store up to start the partition empty'
      : 'which does not run the service now. Start it again, or give it up to start the partition empty'
  return new StoreError(
    'SERVICE_HOME_AWAY',
    `partition ${partition} of the service '${service}' is at ${address} (store ${storeId}), ${problem}`
  )
}

export function tableStatus(
  table: HomeTable,
  nodes: Nodes,
  self: StoreId
): Pick<ServiceDataStatus, 'revision' | 'homes' | 'away' | 'returned' | 'rebalance' | 'dropping' | 'blocked'> {
  const { revision, stores, homes, targets, plan } = table
  const describe = ({ storeId, address }: HomeRecord, partitions: number): ServiceHome => ({
    storeId,
    address,
    partitions
  })
  const away = new Set<StoreId | undefined>(
    stores.filter(record => isAway(record, nodes)).map(({ storeId }) => storeId)
  )
  const remaining = [...homes.keys()].filter(partition => homes[partition] !== targets[partition])
  const stalled = remaining.filter(partition => away.has(homes[partition]) || away.has(targets[partition]))
  const own = partitionsAt(table, self).length
  const isStuck =
    own > 0 && nodes.weights.get(self) === 0 && presentStores(table, nodes).every(({ weight }) => weight === 0)
  return {
    revision,
    homes: own,
    away: stores
      .filter(({ storeId }) => away.has(storeId) && (homes.includes(storeId) || targets.includes(storeId)))
      .map(record => describe(record, partitionsAt(table, record.storeId).length)),
    returned: stores
      .filter(({ storeId, strays }) => nodes.instances.has(storeId) && strays.length > 0)
      .map(record => describe(record, record.strays.length)),
    ...(plan && { rebalance: { ...plan, remaining: remaining.length, stalled: stalled.length } }),
    dropping: recordOf(table, self)?.leftovers.length ?? 0,
    ...(isStuck && { blocked: 'no other node can take its partitions' })
  }
}
