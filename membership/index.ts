/** `coterie/membership`: strongly consistent cluster membership. Start with {@link Membership}. */
// Since TypeScript 6, a new project has no Node.js types unless a package references them.
/// <reference types="node" preserve="true" />
export { Membership, type LeaveOptions, type MembershipEvents } from './membership.ts'
export { type MembershipComponents } from './components.ts'
export { LAN, PRESETS, TEST, WAN, type MembershipOptions, type MembershipTuning } from './model/options.ts'
export { type MembershipStatus } from './protocol/effects.ts'
export {
  formatMetrics,
  type FormatMetricsOptions,
  type MembershipCounters,
  type MembershipGauges,
  type MembershipMetrics
} from './metrics.ts'
export { formatExplanation, type Explanation, type TallyExplanation, type ViewChange } from './protocol/view-change.ts'
export {
  foundingConfiguration,
  isVoter,
  memberIndex,
  nextConfiguration,
  roleOf,
  type ClusterId,
  type Configuration,
  type ConfigurationId,
  type Cut,
  type FencedStore,
  type Member,
  type MemberId,
  type Metadata,
  type Role,
  type Settings,
  type StoreId,
  type Update
} from './model/configuration.ts'
export { type Fold } from './model/fold.ts'
export { MembershipError, TransportError, type MembershipErrorCode, type TransportErrorCode } from './base/errors.ts'
export {
  CHANNELS,
  type Address,
  type CancelTimer,
  type Channel,
  type Clock,
  type Database,
  type Environment,
  type LinkEvent,
  type Log,
  type Random,
  type Remote,
  type AnyDatabase,
  type StorageFactory,
  type Transport
} from './environment/environment.ts'
export { createJsonLog, createSystemClock, createSystemRandom, silentLog } from './environment/system.ts'
export { createWebSocketTransport, type WebSocketTransport } from './transport/websocket/transport.ts'
export { type WebSocketTransportOptions } from './transport/websocket/options.ts'
export { type TransportTraffic } from './transport/websocket/traffic.ts'
export { type TlsSource, type TransportTls } from './transport/tls/options.ts'
export type { AnonymousAccess, Principal } from './environment/principal.ts'
export { type AccessOptions } from './transport/access/options.ts'
export { createSecret, type SecretSource } from './transport/access/secrets.ts'
export { type TokenSource } from './transport/access/tokens.ts'
export { type TlsFiles, tlsFromFiles } from './transport/tls/files.ts'
export { decodeMessage, encodeMessage } from './transport/framing/message-codec.ts'
export { createMemoryHub, type MemoryHub, type MemoryTransport } from './transport/memory.ts'
export { type Detector, type DetectorFactory, type LinkEvidence } from './detection/detector.ts'
export { WindowedPing, windowedPing } from './detection/windowed-ping.ts'
export { PhiAccrual, phiAccrual, type PhiAccrualOptions } from './detection/phi-accrual.ts'
export { StandIn, type StandInComponents, type StandInOptions } from './detection/stand-in/stand-in.ts'
export {
  UnicastBroadcaster,
  unicastToAll,
  type Broadcaster,
  type BroadcasterFactory,
  type BroadcastMessage
} from './dissemination/broadcaster.ts'
export { gossip, GossipBroadcaster } from './dissemination/gossip.ts'
export { View } from './model/view.ts'
export { fastQuorum, majorityOf as classicQuorum } from './model/voters.ts'
