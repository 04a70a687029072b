/** Builds members and configurations for the broadcaster suite and for membership's tests. */
import { createHash } from 'node:crypto'
import {
  type ClusterId,
  compareMembers,
  type Configuration,
  type ConfigurationId,
  foundingConfiguration,
  type Member,
  type MemberId,
  type StoreId
} from '../../../membership/model/index.ts'

/** Builds a member. Its ID is a hash of its name, so that its sort order and ring positions look random. */
export function makeMember(name: string, change: Partial<Member> = {}): Member {
  const id = createHash('sha256').update(name).digest('hex').slice(0, 32)
  return {
    id: id as MemberId,
    address: `${name}:7000`,
    storeId: `store-${id}` as StoreId,
    incarnation: 1,
    metadata: { zone: '', weight: 1, tags: {} },
    metadataVersion: 0,
    ...change
  }
}

/** Builds a configuration of `size` members at an epoch above 1. Different tags give different members and IDs. */
export function makeConfiguration(size: number, tag = 'member'): Configuration {
  const members = Array.from({ length: size }, (_, i) => makeMember(`${tag}-${i}`)).sort(compareMembers)
  const founding = foundingConfiguration('cluster' as ClusterId, 'test', {}, members[0]!)
  const id = createHash('sha256').update(`${tag}/${size}`).digest('hex').slice(0, 32)
  return { ...founding, epoch: 7, id: id as ConfigurationId, members }
}
