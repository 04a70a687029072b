/**
 * Finds out whether another process of the same store runs at an address (rule M20). It uses the ordinary probe, to
 * which every release responds in every state.
 *
 * Pure: messages go to the mailbox.
 */
import type { Address } from '../environment/environment.ts'
import type { Configuration, Member } from '../model/configuration.ts'
import { NOWHERE } from '../model/position.ts'
import type { Mailbox } from '../protocol/effects.ts'
import type { ProbeReply } from '../protocol/messages.ts'

/** The first sequence numbers of the two guards, above those of all other probes. */
export const COPY_GUARD_SEQUENCE: number = 2 ** 31
export const SUCCESSOR_GUARD_SEQUENCE: number = 2 ** 32

/** How many probes a guard sends per probe timeout. */
export const PROBES_PER_TIMEOUT = 2

/** Probes whichever process has an address. `to` is the prober's own ID, so no failure detector counts the response. */
export function probeAddress(out: Mailbox, { id, address }: Member, target: Address, sequence: number): void {
  out.send(target, { kind: 'probe', sender: { id, address }, position: NOWHERE, to: id, sequence })
}

/** True if the response comes from another process of the newcomer's store. Other clusters may reuse a store ID. */
export function isFromTwin(reply: ProbeReply, newcomer: Member, { clusterId, clusterName }: Configuration): boolean {
  const { member, position } = reply
  const isSameCluster = reply.clusterName === clusterName && (position.epoch === 0 || position.clusterId === clusterId)
  return isSameCluster && member.storeId === newcomer.storeId && member.id !== newcomer.id
}
