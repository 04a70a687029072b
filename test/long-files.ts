/**
 * The test files that `npm run test:long` runs. `npm test` runs all that neither list names, so no test runs twice.
 *
 * A file belongs here if it starts a cluster of processes or takes more than about eight seconds. The manual's checks
 * and one simulation of the whole store are exceptions, because most changes can break them.
 */
export const LONG_FILES = [
  'test/{bad-input,examples,page,process}/**/*',
  'test/docs/{reference,runbook,samples}',
  'test/sim/membership/{bootstrap,centralized,confirm,ensemble,foreign-cluster,joins,loss,membership,metrics,outage}',
  'test/sim/membership/{partial-partitions,random-histories,relayed-joins,restart*,scarce-cpu,search,tree,two-of-three,update}',
  'test/sim/indexes/*',
  'test/sim/service/{cuts,flow-control,handover,idle,member-service,ownership,service}',
  'test/sim/store/{batches,blackout,blocks,close-warning,deletions,deposed,determinism,disks,drain,few-partitions}',
  'test/sim/store/{broken-workers,failover,fitness,hot-partition,local-pauses}',
  'test/sim/store/{file-snapshots,force,gap,grace,growth,health,join-cost,large-values,leave-check,leave-on-stop}',
  'test/sim/store/{group-cuts,idle-syncs,left-reports,tunnel}',
  'test/sim/store/{links,list-append,liveness,locks,lost-quorum,move-pace,move-progress,nearby,operators,overload}',
  'test/sim/store/{planned-changes,power,queue-races,queues,relay,replica-count,restart,restart-moves,restore,scans}',
  'test/sim/store/{scrub,seeds,slow-disk,small-records,snapshots,space,staggered-joins,steady-leaders,strangers}',
  'test/sim/store/{quiet-clients,thin-links,throttle,transactions,upgrade*,watches,write-order,write-waits}',
  'test/sim/store/{large-reads,many-workers,overdue,transaction-trips,two-of-three,waiting-clients,worker-values}',
  'test/sim/store/{atomic-reads,downtime,level-floor,request-costs,restarts,split-merge,unrelated-failure}',
  'test/unit/membership/{consensus/absent-voters,consensus/consensus-safety,detection/detector-conformance}',
  'test/unit/membership/{dissemination/broadcaster-conformance,transport/websocket/migrations}',
  'test/unit/ring/{fold-balance,ownership}',
  'test/unit/store/{access/cluster,access/rotation,backup/backup,backup/restore,backup/under-faults,cli/logs}',
  'test/unit/store/{cli/planned-changes,large-transactions,large-values,testing/cluster,testing/plugins/storage}',
  'test/unit/store/client/{abstract-level,named-level,quadstore,queue/attempts,queue/costs,queue/faults,queue/outages}',
  'test/unit/store/client/{queue/queue,queue/removal,ranges/scan,routing/lockout-cluster,snapshot/snapshot}',
  'test/unit/store/client/{writes/ephemeral-keys,writes/fenced-writes,writes/write-order}',
  'test/unit/store/replication/{any-message,message-limits,transfer/unsynced-entries}',
  'test/unit/store/storage/{database/checkpoints,directory/migration,engine-crashes,leveldb/level-directory}',
  'test/unit/store/storage/reads/page-reader'
].map(pattern => `${pattern}.test.ts`)

/**
 * The tests of the benchmark programs and of the model test, and those with a real release, which needs the git history
 * and minutes to build. Only `npm run test:extended` runs them, and CI does not.
 */
export const EXTENDED_FILES = [
  'test/process/{bench,bench-large,model-unguarded,released-rollback,released-upgrade}',
  'test/sim/store/released-levels',
  'test/unit/bench/membership-bench'
].map(pattern => `${pattern}.test.ts`)
