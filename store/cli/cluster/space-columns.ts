/**
 * The disk space columns shared by the tables of `coterie status` and `coterie plan`.
 *
 * Pure.
 */
import type { SpaceStatus } from '../../health/status.ts'
import { binarySize } from '../../../membership/base/index.ts'

export const SPACE_HEAD = Object.freeze(['live data', 'disk used', 'disk free'])

/** @param space null for a hypothetical or unresponsive node */
export const spaceCells = (space: SpaceStatus | null): string[] =>
  [space?.liveBytes, space?.usedBytes, space?.freeBytes].map(bytes => (bytes === undefined ? '-' : binarySize(bytes)))
