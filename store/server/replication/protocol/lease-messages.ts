/**
 * The messages with which nodes grant each other leases (../state/leases.ts).
 *
 * Pure.
 */
import { wire } from '../../../../membership/base/index.ts'

/** Maximum duration of a lease, in milliseconds. */
export const LEASE_MS_MAX = 60_000

/**
 * The `request` of a probe that invites its receiver to a round of stamps (../../partitions/stamp-rounds.ts). No other
 * request has this number.
 */
export const STAMP_INVITATION = 0

export const LeaseMessage = wire.union({
  /** Holder to granter: requests a lease. `request` is a fresh number, so a grant to an earlier process is ignored. */
  ask: wire.object({ request: wire.natural() }),
  /** Granter to holder: the lease numbered `lease` lasts `ms` milliseconds from now. */
  grant: wire.object({ request: wire.natural(), lease: wire.natural(), ms: wire.natural(LEASE_MS_MAX) }),
  /** Requests the granter's current lease number, but no lease (../../partitions/reads/leader-verifier.ts). */
  probe: wire.object({ request: wire.natural() }),
  probeResponse: wire.object({ request: wire.natural(), lease: wire.natural() })
})
export type LeaseMessage = wire.Infer<typeof LeaseMessage>
