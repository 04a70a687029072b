/**
 * The record in which 0.7.0 kept the homes of a service with the option `data`, as JSON. Nothing writes it now. It is
 * stored data, so the code that reads it stays for good.
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { SERVICE_LIMITS } from './service-limits.ts'

const { list, natural, nullable, object } = wire
const { partitionsMax, idLengthMax, leaseMsMax } = SERVICE_LIMITS

const STORES_MAX = 65_536

const storeId = wire.text<StoreId>(idLengthMax)
const partition = natural(partitionsMax - 1)
const partitions = list(partition, partitionsMax)
/** By partition, an index into `stores`, or -1. */
const storeIndexes = list(wire.integer(-1, STORES_MAX), partitionsMax)

export const StoredHomes = object({
  revision: natural(),
  history: object({ clusterId: wire.text(idLengthMax), base: natural() }),
  stores: list(
    object({
      storeId,
      address: wire.text(idLengthMax),
      instance: wire.text(idLengthMax),
      epoch: natural(),
      leaseMs: natural(leaseMsMax),
      state: wire.oneOf(['active', 'outdated', 'givenUp']),
      weight: nullable(natural()),
      leftovers: partitions,
      strays: partitions
    }),
    STORES_MAX
  ),
  homes: storeIndexes,
  targets: storeIndexes,
  lost: partitions,
  moves: list(object({ id: natural(), partition, to: storeId }), partitionsMax),
  plan: nullable(object({ epoch: natural(), moves: natural() }))
})
export type StoredHomes = wire.Infer<typeof StoredHomes>

/** The key has a form that is internal in every release (internal-keys.ts). */
export const homesKey = (service: string): string => `{coterie.service.${service}}session/homes`
