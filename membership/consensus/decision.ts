/**
 * A decision: the cut that the voters of a configuration agreed on, with the quorum as proof.
 *
 * A member that missed a decision receives it from a peer and checks the quorum before applying it (rule M12).
 * Otherwise a faulty peer could lead the member into a configuration that no other member has.
 *
 * Pure.
 */
import { plainCount } from '../base/words.ts'
import { type ConsensusBallot, compareBallots, FAST_BALLOT, isFast } from '../protocol/consensus-messages.ts'
import {
  cutDigest,
  isVoter,
  memberIndex,
  type Configuration,
  type Cut,
  type CutDigest,
  type MemberId
} from '../model/configuration.ts'
import { absentVotersError } from '../model/absent-voters.ts'
import { Electorate } from '../model/voters.ts'
import { MembershipError } from '../base/errors.ts'

/** @internal */
export interface Decision {
  readonly cut: Cut
  readonly digest: CutDigest
  /** The classic ballot in which the cut was accepted, or round 0 for the fast round. */
  readonly ballot: ConsensusBallot
  /** The members that voted in the fast round or accepted in `ballot`, in the order of `configuration.members`. */
  readonly voters: readonly MemberId[]
  /** True if the fast round decided, without a coordinator. */
  readonly fast: boolean
}

/**
 * Checks that a decision is valid in `configuration`: the digest matches the cut, the cut is valid, and the voters form
 * a quorum.
 * @throws {MembershipError} MEMBERSHIP_INVALID_MESSAGE
 */
export function checkDecision(configuration: Configuration, decision: Decision): void {
  const refuse = (why: string): never => {
    throw new MembershipError(
      'MEMBERSHIP_INVALID_MESSAGE',
      `Invalid decision for epoch ${configuration.epoch}: ${why}.`
    )
  }
  const { ballot, cut, digest, fast, voters } = decision
  const electorate = Electorate.withAbsent(configuration)
  if (digest !== cutDigest(cut)) refuse('the digest does not match the cut')
  if (fast !== isFast(ballot))
    refuse(
      fast ? 'it is marked as fast but has a classic ballot' : 'it is not marked as fast but has no classic ballot'
    )
  if (fast ? compareBallots(ballot, FAST_BALLOT) !== 0 : ballot.member >= electorate.size)
    refuse('its ballot belongs to no voter')
  if (new Set(voters).size !== voters.length) refuse('a voter is listed twice')
  const entitled = fast ? Electorate.of(configuration) : electorate
  for (const voter of voters) if (entitled.indexOf(voter) < 0) refuse(`${voter} is listed as a voter but has no vote`)
  const quorum = fast ? electorate.fastQuorum : electorate.classicQuorum
  if (voters.length < quorum)
    refuse(`${plainCount(voters.length, 'voter is', 'voters are')} fewer than the quorum of ${quorum}`)
  const invalid = cutError(configuration, cut)
  if (invalid !== undefined) refuse(invalid)
}

/**
 * Returns the reason why `cut` cannot follow `configuration`, as a clause, or undefined if it can.
 *
 * A valid cut changes something, removes and updates only members, and leaves at least one voter. No joiner may share
 * an ID, address or store ID with a remaining member or with another joiner.
 */
export function cutError(configuration: Configuration, cut: Cut): string | undefined {
  if (cut.joins.length + cut.removals.length + cut.updates.length === 0) return 'its cut changes nothing'
  const removed = new Set<string>(cut.removals)
  if (removed.size !== cut.removals.length) return 'it removes a member twice'
  for (const id of cut.removals)
    if (memberIndex(configuration, id) < 0) return `it removes ${id}, which is not a member`
  const staysVoter = Electorate.of(configuration).voters.some(({ id }) => !removed.has(id))
  if (!staysVoter && !cut.joins.some(isVoter)) return 'it leaves no voter'
  const updated = new Set<string>()
  for (const { member, version } of cut.updates) {
    const record = configuration.members[memberIndex(configuration, member)]
    if (record === undefined || removed.has(member))
      return `it updates ${member}, which is not a member or is being removed`
    if (updated.has(member)) return `it updates ${member} twice`
    if (version <= record.metadataVersion)
      return `it updates ${member} to version ${version}, but that member has version ${record.metadataVersion}`
    updated.add(member)
  }
  const ids = new Set<string>(configuration.absent?.map(({ id }) => id))
  const addresses = new Set<string>()
  const stores = new Set<string>()
  for (const member of configuration.members) {
    ids.add(member.id)
    if (removed.has(member.id)) continue
    addresses.add(member.address)
    stores.add(member.storeId)
  }
  for (const { id, address, storeId } of cut.joins) {
    if (ids.has(id)) return `the id of its joiner ${id} is in use`
    if (addresses.has(address)) return `the address of its joiner ${id} is in use`
    if (stores.has(storeId)) return `the store id of its joiner ${id} is in use`
    ids.add(id)
    addresses.add(address)
    stores.add(storeId)
  }
  return absentVotersError(configuration, cut)
}
