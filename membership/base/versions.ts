/**
 * The version of this release, and the versions of the protocols below the store. store/protocol/cluster/versions.ts
 * extends the table with the store's own versions.
 *
 * The wire versions are final (rule U1): every release from 0.2.0 on states the same numbers, so that any two of them
 * can connect. New messages are introduced by a cluster level instead (store/protocol/cluster/levels.ts).
 */
import { REFUSAL_PHRASES } from './refusal-phrases.ts'

/** The `version` in package.json. It is repeated here because a bundled program has no package.json to read. */
export const RELEASE_VERSION = '0.9.0'

/** The oldest release whose nodes and clients work with this one's. */
export const OLDEST_RELEASE = '0.8.0'

const numbersOf = (release: string): number[] => release.split('.', 3).map(part => Number.parseInt(part))

/** True if a version is that of `OLDEST_RELEASE` or a later one. False if it is not a version. */
export function isSupportedRelease(release: string): boolean {
  const [given, oldest] = [numbersOf(release), numbersOf(OLDEST_RELEASE)]
  const differing = oldest.findIndex((number, index) => given[index] !== number)
  return differing < 0 || given[differing]! > oldest[differing]!
}

export const WIRE_VERSIONS = Object.freeze({
  /** Exchanged in the hello of every WebSocket connection. It covers all channels. */
  connection: 8,
  /** Stated by joiners and in bootstrap votes, so that mismatched processes refuse each other on any transport. */
  membership: 10,
  /** The first byte of a stand-in's datagrams. */
  standIn: 3
})

/** How to get to this release from a cluster that it cannot join. */
export const FULL_STOP_STEPS = `stop all nodes, install ${RELEASE_VERSION} ${REFUSAL_PHRASES.otherVersion}`

/**
 * Describes a peer with another connection version, as the rest of a sentence that starts with its address. All builds
 * with a lower version called themselves 0.1.0.
 */
export function describeOtherVersion(connection: number): string {
  const release = connection < WIRE_VERSIONS.connection ? 'Coterie 0.1.0' : 'an unknown release of Coterie'
  const own = `${RELEASE_VERSION} (wire version ${WIRE_VERSIONS.connection})`
  return `runs ${release} (wire version ${connection}), but this process runs ${own}`
}
