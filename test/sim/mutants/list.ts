/** All mutants. */
import { ABSENT_VOTER_MUTANTS } from './absent-voters.ts'
import { ACCESS_MUTANTS } from './access.ts'
import { BACKUP_MUTANTS } from './backup.ts'
import { BLOCK_MUTANTS } from './blocks.ts'
import { CLIENT_MUTANTS } from './client.ts'
import { COPY_MUTANTS } from './copies.ts'
import { DISPUTE_MUTANTS } from './disputes.ts'
import { DISTANCE_MUTANTS } from './distance.ts'
import { DOWNTIME_MUTANTS } from './downtime.ts'
import { FITNESS_MUTANTS } from './fitness.ts'
import { FORECAST_MUTANTS } from './forecasts.ts'
import { GROUP_CUT_MUTANTS } from './group-cuts.ts'
import { INDEX_TOOL_MUTANTS } from './index-tools.ts'
import { DECLARED_CLUSTER_MUTANTS } from './declared-cluster.ts'
import { DECLARED_STORE_MUTANTS } from './declared-store.ts'
import { INDEX_MUTANTS } from './indexes.ts'
import { JOIN_MUTANTS } from './join.ts'
import { LINK_MUTANTS } from './links.ts'
import { MARGIN_MUTANTS } from './margin.ts'
import { MEMBERSHIP_MUTANTS } from './membership.ts'
import type { Mutant } from './mutant.ts'
import { MOVE_MUTANTS } from './moves.ts'
import { NODE_MUTANTS } from './node.ts'
import { ORDER_MUTANTS } from './order.ts'
import { OVERDUE_MUTANTS } from './overdue.ts'
import { OVERLOAD_MUTANTS } from './overload.ts'
import { OWNERSHIP_MUTANTS } from './ownership.ts'
import { PARTITION_COUNT_MUTANTS } from './partition-count.ts'
import { PAST_WRITER_MUTANTS } from './past-writers.ts'
import { HOLD_MUTANTS } from './holds.ts'
import { IDLE_MUTANTS } from './idle.ts'
import { PAUSE_MUTANTS } from './pauses.ts'
import { QUEUE_MUTANTS } from './queues.ts'
import { RECORD_MUTANTS } from './records.ts'
import { RECOVERY_MUTANTS } from './recovery.ts'
import { REPLICATION_MUTANTS } from './replication.ts'
import { SCAN_MUTANTS } from './scans.ts'
import { SCRUB_MUTANTS } from './scrub.ts'
import { SERVICE_MUTANTS } from './service.ts'
import { SICK_STORE_MUTANTS } from './sick-stores.ts'
import { SLOW_REQUEST_MUTANTS } from './slow-requests.ts'
import { SNAPSHOT_MUTANTS } from './snapshots.ts'
import { STORAGE_MUTANTS } from './storage.ts'
import { TRANSACTION_MUTANTS } from './transactions.ts'
import { TRANSPORT_MUTANTS } from './transport.ts'
import { UPGRADE_MUTANTS } from './upgrades.ts'
import { WATCH_MUTANTS } from './watches.ts'
import { COUNTER_MUTANTS } from './counters.ts'
import { WRITE_ORDER_MUTANTS } from './write-order.ts'

export const MUTANTS: readonly Mutant[] = [
  ...ABSENT_VOTER_MUTANTS,
  ...DISPUTE_MUTANTS,
  ...ACCESS_MUTANTS,
  ...BACKUP_MUTANTS,
  ...BLOCK_MUTANTS,
  ...CLIENT_MUTANTS,
  ...COPY_MUTANTS,
  ...DISTANCE_MUTANTS,
  ...FITNESS_MUTANTS,
  ...FORECAST_MUTANTS,
  ...GROUP_CUT_MUTANTS,
  ...JOIN_MUTANTS,
  ...LINK_MUTANTS,
  ...MARGIN_MUTANTS,
  ...MEMBERSHIP_MUTANTS,
  ...MOVE_MUTANTS,
  ...NODE_MUTANTS,
  ...ORDER_MUTANTS,
  ...OVERDUE_MUTANTS,
  ...OVERLOAD_MUTANTS,
  ...OWNERSHIP_MUTANTS,
  ...PARTITION_COUNT_MUTANTS,
  ...PAST_WRITER_MUTANTS,
  ...DOWNTIME_MUTANTS,
  ...INDEX_MUTANTS,
  ...DECLARED_STORE_MUTANTS,
  ...DECLARED_CLUSTER_MUTANTS,
  ...INDEX_TOOL_MUTANTS,
  ...HOLD_MUTANTS,
  ...IDLE_MUTANTS,
  ...PAUSE_MUTANTS,
  ...QUEUE_MUTANTS,
  ...RECORD_MUTANTS,
  ...RECOVERY_MUTANTS,
  ...REPLICATION_MUTANTS,
  ...SCAN_MUTANTS,
  ...SCRUB_MUTANTS,
  ...SERVICE_MUTANTS,
  ...SICK_STORE_MUTANTS,
  ...SLOW_REQUEST_MUTANTS,
  ...SNAPSHOT_MUTANTS,
  ...STORAGE_MUTANTS,
  ...TRANSACTION_MUTANTS,
  ...TRANSPORT_MUTANTS,
  ...UPGRADE_MUTANTS,
  ...COUNTER_MUTANTS,
  ...WRITE_ORDER_MUTANTS,
  ...WATCH_MUTANTS
]
