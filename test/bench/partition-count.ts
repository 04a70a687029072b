/** The benchmarks of small clusters use the recommended partition count, also in other checkouts. */
export { RECOMMENDED_PARTITIONS as PARTITIONS } from '../../store/admin/partition-advice.ts'
