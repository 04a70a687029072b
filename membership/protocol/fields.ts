/**
 * The schemas of the values that membership's messages and records are built from, and their size limits.
 *
 * Members, cuts and configurations are also stored on disk, hashed and passed to users, so their field names are fixed.
 * Bitmaps and ballots are validated by the consensus layer, which alone knows the number of voters.
 *
 * Pure.
 */
import { MembershipError } from '../base/errors.ts'
import * as wire from '../base/schema.ts'
import { isAddress } from '../environment/address.ts'
import type { Address } from '../environment/environment.ts'
import { countBits, type Bitmap } from '../model/bitmap.ts'
import {
  type ClusterId,
  compareMembers,
  compareUpdates,
  type Configuration,
  type ConfigurationId,
  type Cut,
  hasTooManyTags,
  isVoter,
  type Member,
  type MemberId,
  type Metadata,
  type Settings,
  type StoreId,
  type Update
} from '../model/configuration.ts'
import { ABANDONED_MAX } from '../model/recovery.ts'

/** Maximum number of members in a configuration. */
export const MEMBERS_MAX = 100_000
/** Maximum number of reports in an `alerts` message. A sender with more sends several messages. */
export const REPORTS_MAX = 4096
/** Maximum number of proposals in a `votes` message. */
export const PROPOSALS_MAX = 64
/** Maximum number of decisions in a `decisions` message. */
export const DECISIONS_MAX = 128
/** Maximum number of other processes that a message lists while the cluster restarts. */
export const RETURNED_MAX = 64
const SETTINGS_MAX = 64

const { custom, fail, integer, list, natural, object, refine, text } = wire

export const invalidMessage = (problem: string): MembershipError =>
  new MembershipError('MEMBERSHIP_INVALID_MESSAGE', `invalid membership message: ${problem}`)

/** An ID of 1 to 64 characters. */
export const id = <Id extends string>(): wire.Schema<Id> => text<Id>(64, 1)

export const memberId = id<MemberId>()
export const configurationId = id<ConfigurationId>()
export const clusterName = text(128)

export const address = custom<Address>('host:port', (value, name) =>
  isAddress(value) ? value : fail(`${name} must be host:port`)
)

export const bitmap: wire.Schema<Bitmap> = refine(
  wire.bytes(Math.ceil(MEMBERS_MAX / 8)),
  bits => countBits(bits) > 0,
  'a bitmap is empty'
)

export const settings = custom<Settings>('settings', (value, name) => {
  const entries = Object.entries(wire.record(value, name))
  if (entries.length > SETTINGS_MAX) return fail(`${name} has too many entries`)
  const isScalar = (item: unknown): boolean => Number.isFinite(item) || (typeof item === 'string' && item.length <= 512)
  return entries.every(([key, item]) => key.length <= 128 && isScalar(item))
    ? (Object.fromEntries(entries) as Settings)
    : fail(`${name} may hold only finite numbers and strings of up to 512 characters, under keys of up to 128`)
})

const metadata: wire.Schema<Metadata> = object({
  zone: text(128),
  weight: natural(1000),
  tags: refine(
    wire.dictionary(text(128), text(512)),
    tags => !hasTooManyTags(Object.keys(tags)),
    'a member has too many tags'
  )
})

export const member: wire.Schema<Member> = object({
  id: memberId,
  address,
  storeId: id<StoreId>(),
  incarnation: natural(),
  metadata,
  metadataVersion: natural(),
  role: wire.optional(wire.oneOf(['agent']))
})

/** Members join with version 0 of their metadata, so an update has a higher version. */
export const update: wire.Schema<Update> = object({ member: memberId, version: integer(1), metadata })

const sorted = <Item>(item: wire.Schema<Item>, compare: (a: Item, b: Item) => number): wire.Schema<readonly Item[]> =>
  refine(
    list(item, MEMBERS_MAX),
    items => items.every((item, index) => index === 0 || compare(items[index - 1]!, item) < 0),
    'a list must be strictly ascending'
  )

const memberIds = sorted(memberId, (a, b) => (a < b ? -1 : 1))

/** A cut in the form that `normalizeCut` returns. */
export const cut: wire.Schema<Cut> = refine(
  object({
    joins: sorted(member, compareMembers),
    removals: memberIds,
    updates: sorted(update, compareUpdates),
    absent: wire.optional(memberIds)
  }),
  ({ joins, removals, updates }) => joins.length + removals.length + updates.length > 0,
  'a cut is empty'
)

const stores = list(object({ storeId: id<StoreId>(), address }), ABANDONED_MAX)

export const configuration: wire.Schema<Configuration> = object({
  clusterId: id<ClusterId>(),
  clusterName,
  settings,
  epoch: integer(1),
  id: configurationId,
  members: refine(sorted(member, compareMembers), members => members.some(isVoter), 'a configuration has no voters'),
  absent: wire.optional(sorted(member, compareMembers)),
  recovery: wire.optional(object({ epoch: integer(1), fenced: stores, silent: wire.optional(stores) }))
})

/** @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE */
export const validateConfiguration = wire.codec(configuration, invalidMessage).decode
