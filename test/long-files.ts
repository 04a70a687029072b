/**
 * The test files that `npm run test:long` runs. `npm test` runs all that neither list names, so no test runs twice.
 *
 * A file belongs here if it starts a cluster of processes or takes more than about eight seconds. The manual's checks
 * and one simulation of the whole store are exceptions, because most changes can break them.
 */
export const LONG_FILES = [
  'test/docs/{reference,runbook,samples}',
  'test/sim/indexes/**/*',
  'test/sim/membership/{bootstrap,centralized,confirm,ensemble,foreign-cluster,joins,loss,membership,metrics,outage}',
  'test/sim/membership/{partial-partitions,random-histories,relayed-joins,restart*,scarce-cpu,search,tree,two-of-three,update}',
  'test/sim/service/{cuts,flow-control,handover,idle,kept-states,large-states,member-service,ownership,service}',
  'test/sim/store/costs/{idle-syncs,quiet-clients,request-costs,transaction-trips}',
  'test/sim/store/data/{atomic-reads,batches,blocks,deletions,large-reads,large-values,list-append,overdue,restore*}',
  'test/sim/store/data/{expired-conditions,scans,snapshots,transactions,write-order}',
  'test/sim/store/failures/{clocks,job-delays,unrelated-failure}',
  'test/sim/store/failures/{blackout,deposed,disks,downtime,failover,file-snapshots,force,gap,group-cuts,links}',
  'test/sim/store/failures/{lost-quorum,power,relay,restart,restarts,scrub,split-merge,strangers,tunnel,two-of-three}',
  'test/sim/store/liveness/{restore,thin-links}',
  'test/sim/store/liveness/{fitness,hot-partition,liveness,local-pauses,nearby,overload,slow-disk,steady-leaders}',
  'test/sim/store/operations/planned-changes',
  'test/sim/store/operations/{close-warning,drain,health,leave-check,leave-on-stop,left-reports,move-counts,operators}',
  'test/sim/store/primitives/{once-per-clocks,worker-values}',
  'test/sim/store/primitives/job-replacement',
  'test/sim/store/primitives/{broken-workers,locks,many-workers,queue-races,queues,waiting-clients,watches}',
  'test/sim/store/rebalance/{few-partitions,grace,growth,join-cost,move-pace,move-progress,replica-count}',
  'test/sim/store/rebalance/{restart-moves,small-records,space,staggered-joins,throttle,waste,write-waits}',
  'test/sim/store/upgrade/{level-floor,upgrade,upgrade-power}',
  'test/sim/store/{determinism,seeds}',
  'test/unit/membership/{consensus/absent-voters,consensus/consensus-safety,detection/detector-conformance}',
  'test/unit/membership/{dissemination/broadcaster-conformance,transport/websocket/socket-switch}',
  'test/unit/ring/{fold-balance,ownership}',
  'test/unit/store/backup/{backup,restore,under-faults}',
  'test/unit/store/cli/base/logs',
  'test/unit/store/cli/planned-changes',
  'test/unit/store/client/calls/write-order',
  'test/unit/store/client/queue/{attempts,costs,faults,outages,queue,removal}',
  'test/unit/store/client/ranges/scan',
  'test/unit/store/client/requests/option-types',
  'test/unit/store/client/routing/lockout-cluster',
  'test/unit/store/client/snapshot/snapshot',
  'test/unit/store/client/sessions/ephemeral-keys',
  'test/unit/store/client/writes/fenced-writes',
  'test/unit/store/client/{abstract-level,named-level,quadstore}',
  'test/unit/store/server/access/{cluster,rotation}',
  'test/unit/store/server/replication/transfer/unsynced-entries',
  'test/unit/store/server/replication/{any-message,message-limits}',
  'test/unit/store/server/storage/database/checkpoints',
  'test/unit/store/server/storage/directory/migration',
  'test/unit/store/server/storage/engine-crashes',
  'test/unit/store/server/storage/leveldb/level-directory',
  'test/unit/store/server/storage/reads/page-reader',
  'test/unit/store/testing/cluster',
  'test/unit/store/testing/plugins/storage',
  'test/unit/store/{large-transactions,large-values}',
  'test/{bad-input,examples,page,process}/**/*'
].map(pattern => `${pattern}.test.ts`)

/**
 * The tests of the benchmark programs and of the model test, and those with a real release, which needs the git history
 * and minutes to build. Only `npm run test:extended` runs them, and CI does not.
 */
export const EXTENDED_FILES = [
  'test/process/bench/{bench,bench-large}',
  'test/process/model/model-unguarded',
  'test/process/upgrade/{released-rollback,released-upgrade}',
  'test/sim/store/upgrade/released-levels',
  'test/unit/bench/membership-bench'
].map(pattern => `${pattern}.test.ts`)
