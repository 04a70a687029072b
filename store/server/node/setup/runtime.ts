/** Checks that this release of Node.js can run a node. */
import { StoreError } from '../../../base/errors.ts'

/**
 * Earlier releases mishandle the abstract sockets of which a node's locks are made (socket-lock.ts), and would report a
 * new directory as locked or invalid. A test compares this version with `engines` in package.json.
 */
const OLDEST = Object.freeze({ major: 20, minor: 8 })

/** @throws {StoreError} STORE_NOT_SUPPORTED, with the field `needsNewerRuntime` */
export function checkRuntime(version: string = process.versions.node): void {
  const [major = 0, minor = 0] = version.split('.').map(Number)
  if (major > OLDEST.major || (major === OLDEST.major && minor >= OLDEST.minor)) return
  const message = `a node needs Node.js ${OLDEST.major}.${OLDEST.minor} or later, but this is ${version}`
  throw Object.assign(new StoreError('STORE_NOT_SUPPORTED', message), { needsNewerRuntime: true })
}
