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
  'test/sim/membership/{partial-partitions,relayed-joins,restart,scarce-cpu,search,tree,two-of-three,update}',
  'test/sim/service/{cuts,flow-control,handover,idle,kept-states,large-states,member-service,ownership,service}',
  'test/sim/store/costs/{idle-syncs,quiet-clients,request-costs,transaction-trips}',
  'test/sim/store/data/{atomic-reads,batches,blocks,counters,deletions,large-reads,large-values,list-append,overdue,restore*}',
  'test/sim/store/data/{expired-conditions,scans,snapshots,transactions,write-order}',
  'test/sim/store/failures/{clocks,job-delays,unrelated-failure}',
  'test/sim/store/failures/{blackout,deposed,disks,downtime,failover,file-snapshots,force,group-cuts,links}',
  'test/sim/store/failures/{lost-quorum,power,restart,restarts,scrub,split-merge,strangers,tunnel,two-of-three}',
  'test/sim/store/liveness/{restore,thin-links}',
  'test/sim/store/liveness/{fitness,hot-partition,liveness,local-pauses,nearby,overload,slow-disk,steady-leaders}',
  'test/sim/store/operations/planned-changes',
  'test/sim/store/operations/{close-warning,drain,health,leave-check,leave-on-stop,left-reports,move-counts,operators}',
  'test/sim/store/primitives/once-per-clocks',
  'test/sim/store/primitives/{job-replacement,schedules}',
  'test/sim/store/primitives/{broken-workers,locks,many-workers,queue-races,queues,waiting-clients,watches}',
  'test/sim/store/rebalance/{few-partitions,join-cost,move-pace,move-progress,replica-count}',
  'test/sim/store/rebalance/{small-records,space,staggered-joins,throttle,waste,write-waits}',
  'test/sim/store/upgrade/{level-floor,upgrade}',
  'test/sim/store/{determinism,seeds}',
  'test/unit/membership/{consensus/absent-voters,consensus/consensus-safety,detection/detector-conformance}',
  'test/unit/membership/{dissemination/broadcaster-conformance,transport/websocket/socket-switch}',
  'test/unit/ring/{fold-balance,ownership}',
  'test/unit/store/backup/{backup,restore}',
  'test/unit/store/cli/base/logs',
  'test/unit/store/client/calls/write-order',
  'test/unit/store/client/queue/{attempts,faults,outages,queue,removal}',
  'test/unit/store/client/ranges/scan',
  'test/unit/store/client/requests/option-types',
  'test/unit/store/client/snapshot/snapshot',
  'test/unit/store/client/sessions/ephemeral-keys',
  'test/unit/store/client/writes/fenced-writes',
  'test/unit/store/client/abstract-level',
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
  'test/unit/store/large-values',
  'test/{bad-input,examples,page,process}/**/*'
].map(pattern => `${pattern}.test.ts`)

/**
 * The test files that only `npm run test:extended` runs, and CI does not. `extended.ts` does the same for single tests.
 *
 * A file belongs here if it is slow, no mutant names it, and a test in CI covers its subject. So do the tests of the
 * benchmark programs, and those with a real release, which needs the git history and minutes to build.
 */
export const EXTENDED_FILES = [
  'test/page/{faults,play}',
  'test/process/bench/{bench,bench-large,cost}',
  'test/process/cluster/{declared-indexes,force,founding,job-clocks,join,leave,leave-on-stop,restart,tunnel,update}',
  'test/process/embedding/{handover-memory,member-service,own-detector,worker}',
  'test/process/model/model-unguarded',
  'test/process/operations/{backup,ctrl-c,import-memory}',
  'test/process/storage/{aging,damaged-directory,directory-watch,full-disk,killed-writer,quadstore-kills,scrub}',
  'test/process/upgrade/{released-procedures,released-rollback,released-upgrade}',
  'test/sim/membership/{random-histories,restart-traffic}',
  'test/sim/store/failures/{gap,rare-branches,relay}',
  'test/sim/store/liveness/slow-link',
  'test/sim/store/primitives/worker-values',
  'test/sim/store/rebalance/{grace,growth,restart-moves}',
  'test/sim/store/upgrade/{released-levels,upgrade-power}',
  'test/unit/bench/membership-bench',
  'test/unit/store/backup/under-faults',
  'test/unit/store/cli/planned-changes',
  'test/unit/store/client/{named-level,quadstore,queue/costs,routing/lockout-cluster}',
  'test/unit/store/large-transactions'
].map(pattern => `${pattern}.test.ts`)
