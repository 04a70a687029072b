/** The schemas that are sent or stored as a whole, by their names in the fixtures. */
import type { wire } from '../../../membership/base/index.ts'
import { ConsensusRecord } from '../../../membership/protocol/consensus-messages.ts'
import { configuration } from '../../../membership/protocol/fields.ts'
import { FoundingRecord } from '../../../membership/protocol/founding-messages.ts'
import { DecisionRecord, MembershipMessage } from '../../../membership/protocol/messages.ts'
import { AccessFrame } from '../../../membership/transport/access/handshake.ts'
import { Envelope } from '../../../store/server/peers/channel.ts'
import { StoredMarks } from '../../../store/server/peers/write-marks.ts'
import { ClientRequest, NodeResponse } from '../../../store/protocol/client-messages.ts'
import { Controls } from '../../../store/protocol/cluster/cluster-change.ts'
import { BundleOptions } from '../../../store/protocol/packed-requests.ts'
import { OwnershipMessage } from '../../../store/protocol/service/ownership-messages.ts'
import { StoredHomes } from '../../../store/protocol/service/home-record.ts'
import { QueueCount } from '../../../store/protocol/queue/queue-count.ts'
import { ServiceMessage } from '../../../store/protocol/service/service-messages.ts'
import { WatchRequest, WatchResponse } from '../../../store/protocol/watch-messages.ts'
import { GroupMessage } from '../../../store/server/replication/protocol/messages.ts'

export const SCHEMAS: Readonly<Record<string, wire.Schema<unknown>>> = {
  membership: MembershipMessage,
  request: ClientRequest,
  'bundle options': BundleOptions,
  response: NodeResponse,
  'watch request': WatchRequest,
  'watch response': WatchResponse,
  service: ServiceMessage,
  homes: StoredHomes,
  envelope: Envelope,
  replica: GroupMessage,
  authentication: AccessFrame,
  ownership: OwnershipMessage,
  configuration,
  controls: Controls,
  'queue count': QueueCount,
  'stored acceptor': ConsensusRecord,
  'stored bootstrap vote': FoundingRecord,
  'stored decision': DecisionRecord,
  'stored marks': StoredMarks
}
