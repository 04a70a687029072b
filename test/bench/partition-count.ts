/** The partition count of the benchmarks on small clusters, also in other checkouts: the one that users are advised. */
export { RECOMMENDED_PARTITIONS as PARTITIONS } from '../../store/admin/partition-advice.ts'
