/** Configurations, members and views: the membership data types that the other layers import. */
export { bitIndexes, createBitmap, setBit } from './bitmap.ts'
export {
  type ClusterId,
  compareMembers,
  type Configuration,
  type ConfigurationId,
  type Cut,
  cutDigest,
  type CutDigest,
  foundingConfiguration,
  isVoter,
  type Member,
  type MemberId,
  type Metadata,
  normalizeCut,
  type StoreId
} from './configuration.ts'
export type { Fold } from './fold.ts'
export { hash32, hash64 } from './hash.ts'
export { checkMetadata, LAN, type MembershipTuning, resolveOptions } from './options.ts'
export { withVoters } from './recovery.ts'
export { View } from './view.ts'
export { majorityOf } from './voters.ts'
export type { StartMark, StartMarks } from './start-marks.ts'
