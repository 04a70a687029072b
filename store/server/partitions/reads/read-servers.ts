/**
 * Connects the host to the parts of a node that read many partitions at once: the scan server, the snapshot server and
 * the leader verifier. It routes the responses of replicas and peers to the part that waits for them.
 *
 * Owns the three parts, and the verifier's reads in flight.
 */
import { type Environment, inMicrotask } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { ReplicaResponse, Ticket } from '../../replication/protocol/effects.ts'
import type { LeaseMessage } from '../../replication/protocol/lease-messages.ts'
import type { Replica } from '../../replication/replica.ts'
import type { ReplicaInput } from '../../replication/state/inputs.ts'
import type { Leases } from '../../replication/state/leases.ts'
import type { StorageEngine } from '../../storage/engine.ts'
import { LeaderVerifier } from './leader-verifier.ts'
import { ScanServer } from './scan-server.ts'
import { SharedVerifier } from './shared-verifier.ts'
import { SnapshotServer } from './snapshot-server.ts'

/** The verifier's read of a partition has this ticket plus the partition. No client request gets that far. */
const VERIFIER_TICKETS = 2 ** 52

export interface ReadServersComponents {
  readonly environment: Pick<Environment, 'clock' | 'random'>
  readonly engine: Pick<StorageEngine, 'reader' | 'pins'>
  readonly self: StoreId
  readonly leases: Leases
  readonly replicas: ReadonlyMap<number, Replica>
  readonly replica: (partition: number) => Replica | undefined
  readonly apply: (partition: number, input: ReplicaInput) => void
  /** Gives a replica a tick. */
  readonly resume: (partition: number) => void
  /** The monotonic time. The call also sets the clocks of the leases. */
  readonly now: () => number
  readonly sendLease: (to: StoreId, message: LeaseMessage) => void
  /** Sends a lease request to a peer at the end of the turn. */
  readonly requestLease: (peer: StoreId) => void
  /** Calls `done` once everything that the replicas have handed to the disk would survive a power loss. */
  readonly sync: (done: () => void) => void
  /** Runs disk work, and runs it again after a transient error. Any other error stops the node. */
  readonly runOnDisk: (work: () => Promise<void>) => void
  readonly respond: (ticket: Ticket, partition: number, response: ReplicaResponse) => void
  /** The number of responses that the host has sent. */
  readonly responseCount: () => number
  /** Called when the read of a page starts or resumes on the event loop. */
  readonly working: (partition: number | 'several') => void
}

export class ReadServers {
  /** Serves the pages of scans. */
  readonly scans: ScanServer
  /** Stops and pins partitions for snapshots, and serves reads from the pins. */
  readonly snapshots: SnapshotServer
  /** Verifies for snapshots, watches and progress checks that this node leads a partition. */
  readonly verifier: LeaderVerifier
  /** The same for the subscriptions of watches, which arrive in crowds and can wait for each other. */
  readonly sharedVerifier: SharedVerifier
  /** The verifier's reads in flight, by ticket. */
  readonly #verifierReads = new Map<Ticket, (succeeded: boolean) => void>()

  constructor(components: ReadServersComponents) {
    const { environment, engine, leases, apply, sendLease } = components
    const { clock, random } = environment
    this.verifier = new LeaderVerifier({
      ...components,
      clock,
      nextRequest: () => leases.nextRequest(),
      sendProbe: (to, request) => sendLease(to, { kind: 'probe', request }),
      read: (partition, done) => {
        const ticket = VERIFIER_TICKETS + partition
        this.#verifierReads.set(ticket, done)
        apply(partition, { kind: 'read', ticket, keys: [] })
      }
    })
    this.sharedVerifier = new SharedVerifier(clock, this.verifier)
    this.scans = new ScanServer({
      ...components,
      clock,
      probe: (partition, ticket, overdue) => apply(partition, { kind: 'read', ticket, keys: [], overdue }),
      readPage: (scan, source) => {
        const onStep = (): void => components.working(scan.partitions.length === 1 ? scan.partitions[0]! : 'several')
        onStep()
        return engine.reader.pages.read(scan, { ...source, isCurrent: true, onStep })
      }
    })
    this.snapshots = new SnapshotServer({ ...components, clock, random, pins: engine.pins, verifier: this.verifier })
  }

  /** Takes a replica's response if a scan or the verifier made the request. Returns false for any other response. */
  takeResponse(ticket: Ticket, partition: number, response: ReplicaResponse): boolean {
    if (ticket < VERIFIER_TICKETS) return this.scans.probed(ticket, partition, response)
    this.#verifierReadDone(ticket, response)
    return true
  }

  #verifierReadDone(ticket: Ticket, response: ReplicaResponse): void {
    const done = this.#verifierReads.get(ticket)!
    this.#verifierReads.delete(ticket)
    // The verifier may start another read, which must not interleave with the remaining effects of this input.
    inMicrotask(() => {
      done(response.kind === 'values')
    })
  }

  /** Handles a peer's lease message. The leases must have received a grant first. */
  onLease(from: StoreId, message: LeaseMessage): void {
    if (message.kind === 'probeResponse') this.verifier.probed(from, message.request, message.lease)
    else if (message.kind === 'grant') this.scans.leaseGranted(message.request)
  }

  stop(): void {
    this.verifier.stop()
    this.sharedVerifier.stop()
    this.scans.stop()
    this.snapshots.stop()
  }
}
