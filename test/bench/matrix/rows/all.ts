/** All rows, in the order in which they run. Those that cover the whole store precede those that add keys to it. */
import type { Rows } from '../row.ts'
import { ADAPTER_ROWS } from './adapters.ts'
import { CLUSTER_ROWS } from './cluster.ts'
import { HTTP_ROWS } from './http.ts'
import { INDEX_ROWS } from './indexes.ts'
import { QUEUE_ROWS } from './queues.ts'
import { READ_ROWS } from './reads.ts'
import { SNAPSHOT_ROWS } from './snapshots.ts'
import { TOOL_ROWS } from './tools.ts'
import { TRANSACTION_ROWS } from './transactions.ts'
import { WATCH_ROWS } from './watches.ts'
import { WRITE_ROWS } from './writes.ts'

export const ROWS: Rows = {
  ...READ_ROWS,
  ...TOOL_ROWS,
  ...SNAPSHOT_ROWS,
  ...HTTP_ROWS,
  ...WRITE_ROWS,
  ...TRANSACTION_ROWS,
  ...WATCH_ROWS,
  ...QUEUE_ROWS,
  ...ADAPTER_ROWS,
  ...INDEX_ROWS,
  ...CLUSTER_ROWS
}
