/** Reports how a node is protected. */
import type { Transport } from '../../../membership/environment/index.ts'
import { accessOf } from './gate.ts'
import type { AccessStatus } from '../../protocol/cluster/status-parts.ts'

/** Returns undefined for a transport without access control. */
export function accessStatus(transport: Transport): AccessStatus | undefined {
  const access = accessOf(transport)
  if (access === undefined) return undefined
  const { settings, refusals, revoked } = access.authenticator
  return {
    exposed: access.isExposed,
    secretIds: settings.keyring?.secrets.map(({ id }) => id) ?? [],
    rotating: access.isRotating(),
    nodeCertificates: settings.nodeCertificateName !== undefined,
    anonymous: settings.anonymous,
    anonymousConnections: access.anonymousConnections(),
    refusals: refusals.count,
    revoked
  }
}
