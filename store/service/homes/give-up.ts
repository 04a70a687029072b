/** An operator's decision to give up a home of a service with data, or the old data of one that has returned (rule T15). */
import type { Address } from '../../../membership/environment/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { AnyClient } from '../../client/client.ts'
import { INTERNALS } from '../../client/internals.ts'
import type { ClusterView } from '../../protocol/client-messages.ts'
import { discardStrays, giveUp, type HomeRecord, type HomeTable, partitionsAt } from './table.ts'
import { isConflict, readTable, writeTable } from './table-store.ts'

/** The result of `service.giveUp()`. */
export interface GivenUpHome {
  readonly storeId: StoreId
  /** The address at which the store last ran the service. */
  readonly address: Address
  /** The number of partitions that will start empty, or that the store will drop. */
  readonly partitions: number
  /** `given-up` for a store that is away. `dropping` for one that was given up earlier, and has returned. */
  readonly outcome: 'given-up' | 'dropping'
}

/** Moves change the table all the time, but each conflict means that another write has succeeded. */
const CONFLICTS_MAX = 100

function refuse(message: string): never {
  throw new StoreError('STORE_CHANGE_REFUSED', message)
}

/**
 * @param store a store ID or an address
 * @throws {StoreError} STORE_CHANGE_REFUSED; the errors of `Client.put`
 */
export async function giveUpHome(client: AnyClient, service: string, store: string): Promise<GivenUpHome> {
  for (let conflicts = 0; ; conflicts++) {
    const { table, version, home } = await prepare(client, service, store)
    const changed = (home.outcome === 'dropping' ? discardStrays : giveUp)(table, home.storeId)
    try {
      if (changed !== table) await writeTable(client, service, changed, version, {})
      return home
    } catch (error) {
      if (!isConflict(error) || conflicts === CONFLICTS_MAX) throw error
    }
  }
}

/** Returns what `giveUpHome` would do now, and changes nothing. */
export const previewGiveUp = async (client: AnyClient, service: string, store: string): Promise<GivenUpHome> =>
  (await prepare(client, service, store)).home

async function prepare(
  client: AnyClient,
  service: string,
  store: string
): Promise<{ readonly table: HomeTable; readonly version: number; readonly home: GivenUpHome }> {
  const { table = refuse(`there is no service '${service}' with data`), version } = await readTable(client, service, {})
  const view = client[INTERNALS]().runner.router.view!
  const record = findRecord(table, service, store, view)
  const { storeId, address, strays } = record
  const outcome = decide(record, view)
  const partitions = outcome === 'dropping' ? strays.length : partitionsAt(table, storeId).length
  return { table, version, home: { storeId, address, partitions, outcome } }
}

function findRecord(table: HomeTable, service: string, store: string, view: ClusterView): HomeRecord {
  const matches = table.stores.filter(({ storeId, address }) => storeId === store || address === store)
  const describe = ({ storeId }: HomeRecord): string =>
    `${storeId} (${view.addresses[storeId] === undefined ? 'missing' : 'a member'})`
  if (matches.length > 1)
    refuse(`several stores have had the address ${store}: give one of ${matches.map(describe).join(', ')}`)
  return matches[0] ?? refuse(`${store} has no data of the service '${service}'`)
}

function decide({ storeId, address, state, epoch, strays }: HomeRecord, view: ClusterView): GivenUpHome['outcome'] {
  if (state !== 'active') return 'given-up'
  // A view from before the store's latest claim does not show that it is away.
  if (view.addresses[storeId] === undefined && view.epoch >= epoch) return 'given-up'
  if (strays.length > 0) return 'dropping'
  return refuse(`${address} is a member: drain it, or stop it before you give it up`)
}
