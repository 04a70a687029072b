/** The parts of the ring that only the store uses. They are not part of `coterie/ring`. */
export { decodeOwnership, type EncodedOwnership, encodeOwnership } from './ownership-codec.ts'
export { absentOwners, initialOwnership, nextOwnership, type Ownership } from './ownership.ts'
export type { Loan } from './substitutes.ts'
