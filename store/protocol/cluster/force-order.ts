/**
 * An operator's order to abandon stores (`coterie force`). It lists the permanently lost stores. For each partition
 * that has no majority without them, it names the single store with which the partition continues.
 *
 * Rule S12. The cluster agrees on an order as part of a configuration. A member carries the order in reserved metadata
 * tags, so every process sees it in the same epoch. A node that joins later gets its result with the agreed state
 * (agreed-state.ts). An order is planned from the reports of all members of one configuration. It takes effect in the
 * very next configuration or never, because the operator has not seen any later change.
 *
 * Pure.
 */
import { isDeepStrictEqual } from 'node:util'
import { wire } from '../../../membership/base/index.ts'
import type { Configuration, Member, StoreId } from '../../../membership/model/index.ts'
import { PARTITIONS_MAX } from '../../../ring/index.ts'
import { StoreError } from '../../base/errors.ts'

/** Tag names with this prefix are reserved. */
export const RESERVED_TAGS = 'coterie.'

const PREFIX = `${RESERVED_TAGS}force.`
/** Maximum number of characters in one tag's value. Membership allows 512. */
const PART_CHARACTERS = 500
/** Maximum number of tags for one order. Membership allows 64, and the user may have some. */
const PARTS_MAX = 48
/** Maximum number of stores that one order abandons. */
const STORES_MAX = 256

/** The store with which a partition continues. */
export interface Survivor {
  /** The index of the partition. */
  readonly partition: number
  /** The store whose replica becomes the only replica. */
  readonly store: StoreId
  /** True if no replica of the partition is left, so that the store starts with an empty one. */
  readonly empty: boolean
}

/** The configuration with which the survivors continue, if the cluster has no quorum that could agree on an order. */
export interface QuorumRecovery {
  /** The ID of the latest configuration that any survivor knows. */
  readonly configurationId: string
  /** The epoch of the new configuration. */
  readonly epoch: number
  /** Its members. If no voter has survived, some agents are listed as voters. */
  readonly members: readonly Member[]
  /**
   * Present if the nodes were started on file-system snapshots: how many more versions each partition skips for their
   * age.
   */
  readonly skippedVersions?: number
}

/** The plan of a forced recovery: the stores to abandon, and the store with which each affected partition continues. */
export interface ForceOrder {
  /** The epoch of the configuration on which the order was planned. */
  readonly epoch: number
  /** The stores to abandon, sorted. */
  readonly abandoned: readonly StoreId[]
  /** At most one per partition, sorted by partition. */
  readonly survivors: readonly Survivor[]
  /**
   * The highest era of log indexes that any member has seen in the forced partitions. Absent in orders that earlier
   * releases stored.
   */
  readonly era?: number
  /** Present if the cluster has lost its quorum. One survivor then applies the order alone. */
  readonly recovery?: QuorumRecovery
}

/** Log indexes have 46 bits. An era is a range of 2^32 indexes. */
export const ERAS = 2 ** 14
export const ERA_NUMBERS = 2 ** 32
/** A force skips this fraction of the remaining eras: one in 64. */
const SKIP_DIVISOR = 64

/**
 * The era in which a forced partition continues. The lost stores may be ahead of everything that the members have seen,
 * and by an unknown amount if no replica is left. So the first force skips 2^40 numbers, which is 35 years at 1,000
 * writes a second, and later ones slightly fewer.
 * @param before the era of the partition's previous force; 0 for none
 */
export function eraAfter(order: ForceOrder, before: number): number {
  // A stored order must give the same result as when it was agreed on.
  if (order.era === undefined) return before + 1
  const reached = Math.max(before, order.era)
  return reached + erasSkipped(reached)
}

/** The number of eras that a force skips in a partition that has reached this era. */
export const erasSkipped = (reached: number): number => Math.max(1, Math.floor((ERAS - reached) / SKIP_DIVISOR))

function encode({ epoch, abandoned, survivors, era }: ForceOrder): string {
  const stores = [...new Set(survivors.map(({ store }) => store))]
  const indexes = new Map(stores.map((store, index) => [store, index]))
  const entries = survivors.map(
    ({ partition, store, empty }) => `${partition.toString(36)}${empty ? '!' : ':'}${indexes.get(store)!.toString(36)}`
  )
  return [epoch, abandoned.join(), stores.join(), entries.join(), ...(era === undefined ? [] : [era])].join(';')
}

/** Whether an order is short enough for the tags of a member. */
export function fitsInTags(order: ForceOrder): boolean {
  return encode(order).length <= PART_CHARACTERS * PARTS_MAX && order.abandoned.length <= STORES_MAX
}

/**
 * Adds an order to a member's tags, replacing any earlier order.
 * @throws {StoreError} STORE_FORCE_REFUSED if the order does not fit
 */
export function withOrder(tags: Readonly<Record<string, string>>, order: ForceOrder): Record<string, string> {
  if (!fitsInTags(order))
    throw new StoreError(
      'STORE_FORCE_REFUSED',
      'the order names too many partitions or stores: split it into several orders'
    )
  const kept = Object.entries(tags).filter(([name]) => !name.startsWith(PREFIX))
  const text = encode(order)
  const parts: [string, string][] = []
  for (let from = 0; from < text.length; from += PART_CHARACTERS) {
    parts.push([`${PREFIX}${String(parts.length).padStart(2, '0')}`, text.slice(from, from + PART_CHARACTERS)])
  }
  return Object.fromEntries([...kept, ...parts])
}

const NATURAL = /^[0-9a-z]{1,11}$/

/**
 * Decodes an order, or returns undefined if the text is invalid. It never throws, because all processes must get the
 * same result from any tags.
 */
function decode(text: string): ForceOrder | undefined {
  const [epoch = '', abandoned = '', stores = '', entries = '', era, ...rest] = text.split(';')
  const names = stores.split(',') as StoreId[]
  const lost = abandoned.split(',') as StoreId[]
  if (rest.length > 0 || !/^\d{1,15}$/.test(epoch) || abandoned === '' || stores === '' || entries === '')
    return undefined
  if (era !== undefined && !(/^\d{1,5}$/.test(era) && Number(era) < ERAS - 1)) return undefined
  if (new Set(lost).size !== lost.length || lost.length > STORES_MAX || names.some(store => lost.includes(store)))
    return undefined
  const survivors: Survivor[] = []
  for (const entry of entries.split(',')) {
    const separator = entry.includes('!') ? '!' : ':'
    const [partition = '', index = ''] = entry.split(separator)
    const store = NATURAL.test(index) ? names[Number.parseInt(index, 36)] : undefined
    const number = NATURAL.test(partition) ? Number.parseInt(partition, 36) : -1
    if (store === undefined || number <= (survivors.at(-1)?.partition ?? -1)) return undefined
    survivors.push({ partition: number, store, empty: separator === '!' })
  }
  return { epoch: Number(epoch), abandoned: lost, survivors, ...(era === undefined ? {} : { era: Number(era) }) }
}

/** The orders in the tags of a configuration's members, in the order of the members. */
export function ordersOf({ members }: Pick<Configuration, 'members'>): ForceOrder[] {
  const orders: ForceOrder[] = []
  for (const {
    metadata: { tags }
  } of members) {
    const names = Object.keys(tags)
      .filter(name => name.startsWith(PREFIX))
      .sort()
    if (names.length === 0) continue
    const order = decode(names.map(name => tags[name]!).join(''))
    if (order !== undefined) orders.push(order)
  }
  return orders
}

const storeId = wire.refine(wire.text<StoreId>(128), id => /^[^,;]+$/.test(id), 'a store ID of the order is invalid')

/** Maximum number of stores that an order with a `recovery` abandons. */
const RECOVERY_STORES_MAX = 1024

const quorumRecovery = wire.object({
  configurationId: wire.text(64),
  epoch: wire.natural(),
  // The node validates them with membership's schema, which clients do not load.
  members: wire.list(wire.unknown as wire.Schema<Member>, 100_000),
  skippedVersions: wire.optional(wire.natural())
})

/** The wire form of an order. */
export const ForceOrder: wire.Schema<ForceOrder> = wire.refine(
  wire.object({
    epoch: wire.natural(),
    abandoned: wire.list(storeId, RECOVERY_STORES_MAX),
    survivors: wire.list(
      wire.object({ partition: wire.natural(), store: storeId, empty: wire.boolean }),
      PARTITIONS_MAX
    ),
    era: wire.optional(wire.natural()),
    recovery: wire.optional(quorumRecovery)
  }),
  // All members must decode exactly this order from the tags.
  order => order.recovery !== undefined || isDeepStrictEqual(decode(encode(order)), order),
  'the order cannot be sent as part of a configuration'
)
