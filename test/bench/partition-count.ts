/** The benchmarks of small clusters use the default partition count, also in other checkouts. */
export { DEFAULT_PARTITIONS as PARTITIONS } from '../../store/server/node/setup/options.ts'

/** The count that the manual recommends for more than 100 nodes. */
export const LARGE_PARTITIONS = 1024
