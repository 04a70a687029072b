/** Checks that this release of Node.js can run a node or a client. */
import { StoreError } from './errors.ts'

/**
 * npm only warns about `engines`, and an earlier release would fail later, at the first use of a feature that it lacks.
 * 26.0 lacks `frsize`, without which a node cannot measure its disk. A test compares this version with package.json.
 */
const OLDEST = Object.freeze({ major: 26, minor: 1 })

/** @throws {StoreError} STORE_NOT_SUPPORTED, with the field `needsNewerRuntime` */
export function checkRuntime(version: string = process.versions.node): void {
  const [major = 0, minor = 0] = version.split('.').map(Number)
  if (major > OLDEST.major || (major === OLDEST.major && minor >= OLDEST.minor)) return
  const message = `Coterie needs Node.js ${OLDEST.major}.${OLDEST.minor} or later, but this is ${version}`
  throw Object.assign(new StoreError('STORE_NOT_SUPPORTED', message), { needsNewerRuntime: true })
}
