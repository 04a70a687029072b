/** Reports how a node is protected. */
import type { AnonymousAccess, Transport } from '../../membership/environment/index.ts'
import { accessOf } from './gate.ts'

/** How a node is protected: the field `access` of its status. It contains no secret. */
export interface AccessStatus {
  /** True if the node listens beyond loopback and grants everything to any peer that can reach it. */
  readonly exposed: boolean
  /** The public fingerprints of the node's secrets, in the order of its secret file; empty if it has no secret. */
  readonly secretIds: readonly string[]
  /** True from a change of the secrets until the node has proved them on its open connections to other nodes. */
  readonly rotating: boolean
  /** True if the node tells the certificates of nodes from those of clients. */
  readonly nodeCertificates: boolean
  /** What a peer without credentials may do. */
  readonly anonymous: AnonymousAccess
  /** The open connections to nodes and clients that have proved no credentials. HTTP is not counted. */
  readonly anonymousConnections: number
  /** The connections and requests that were refused since the node started. */
  readonly refusals: number
  /** The names of the revoked tokens. */
  readonly revoked: readonly string[]
}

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
