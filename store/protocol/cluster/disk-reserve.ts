/** The free disk space that a node keeps, which health checks also quote. Pure. */
const RESERVE_SHARE = 0.06
const RESERVE_BYTES_MIN = 32 * 2 ** 20
const RESERVE_BYTES_MAX = 2 * 2 ** 30
const RECOVERY_FACTOR = 1.25
const MARGIN_SHARE = 0.1
const MARGIN_RESERVES_MAX = 2

/** The reserve of a file system: 6 % of its size, from 32 MiB to 2 GiB, and at most half of it. */
export const reserveOf = (totalBytes: number): number =>
  Math.floor(Math.min(totalBytes / 2, RESERVE_BYTES_MAX, Math.max(RESERVE_BYTES_MIN, RESERVE_SHARE * totalBytes)))

/** The free bytes at which a nearly full node accepts new data again. */
export const recoveryOf = (reserveBytes: number): number => Math.ceil(RECOVERY_FACTOR * reserveBytes)

/**
 * The space above the reserve that new replicas leave free for writes: a tenth of the node's room, and at most twice the
 * reserve. A share of the file system would keep a small node on a crowded disk from taking any replica.
 * @param roomBytes the size that the node's files would have when the free space is down to the reserve
 */
export const marginOf = (roomBytes: number, reserveBytes: number): number =>
  Math.ceil(Math.min(MARGIN_SHARE * Math.max(0, roomBytes), MARGIN_RESERVES_MAX * reserveBytes))
