/** Repeats a forced recovery of 0.7.0, which could leave out an absent voter. Its configuration may still be stored. */
import { vi } from 'vitest'
import type { StoreId } from '../../../../membership/model/index.ts'
import { type ForcePlan, planForce, type StoreNode } from '../../../../store/index.ts'

/** Plans as if there were no absent voters, and hides them from the node's check of its next order. */
export function planWithoutAbsentVoters(node: StoreNode, lost: StoreId): ForcePlan {
  const survey = node.survey()
  const { absent: _, ...awaitsQuorum } = survey.awaitsQuorum!
  const stored = node.membership.stored!
  const configuration = { ...stored.configuration, absent: [] }
  const recover = node.membership.recover.bind(node.membership)
  const hiding = vi.spyOn(node.membership, 'stored', 'get').mockReturnValue({ ...stored, configuration })
  vi.spyOn(node.membership, 'recover').mockImplementation((order, stateOf) => {
    hiding.mockRestore()
    return recover(order, stateOf)
  })
  return planForce([{ ...survey, awaitsQuorum }], [lost])
}
