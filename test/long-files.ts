/**
 * The test files that `npm run test:long` runs. `npm test` runs all that neither list names, so no test runs twice.
 *
 * A file belongs here if it starts a cluster of processes or takes more than about ten seconds.
 */
export const LONG_FILES = [
  'test/{bad-input,examples,page,process}/**/*',
  'test/docs/{reference,runbook,samples}',
  'test/sim/membership/{bootstrap,centralized,confirm,joins,loss,membership,outage,random-histories,restart,tree,update}',
  'test/sim/service/{handover,member-service,ownership,service}',
  'test/sim/store/{batches,blackout,determinism,disks,drain,force,gap,grace,list-append,locks,power,relay,restart}',
  'test/sim/store/{replica-count,scans,scrub,seeds,space,strangers,transactions,upgrade*,watches}',
  'test/sim/store/{close-warning,few-partitions,growth,leave-on-stop}',
  'test/sim/store/{blocks,file-snapshots,lost-quorum,planned-changes,restart-moves,staggered-joins}',
  'test/{sim/store/snapshots,unit/store/client/snapshot/snapshot}',
  'test/sim/store/{leave-check,links,operators,queues,restore,small-records,thin-links,write-order}',
  'test/unit/store/backup/{backup,restore,under-faults}',
  'test/unit/store/client/queue/{attempts,faults}',
  'test/unit/store/cli/planned-changes',
  'test/unit/store/access/{cluster,rotation}',
  'test/unit/membership/dissemination/broadcaster-conformance',
  'test/unit/store/{client/{routing/lockout-cluster,quadstore},large-transactions,testing/cluster}',
  'test/unit/store/storage/{engine-crashes,leveldb/level-directory,directory/migration}'
].map(pattern => `${pattern}.test.ts`)

/**
 * The tests of the benchmark programs, and those with a real release, which needs the git history and minutes to
 * build. Only `npm run test:extended` runs them, and CI does not.
 */
export const EXTENDED_FILES = [
  'test/process/{bench,bench-large,released-rollback,released-upgrade}',
  'test/unit/bench/membership-bench'
].map(pattern => `${pattern}.test.ts`)
