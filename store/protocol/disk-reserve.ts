/** The free disk space that a node keeps, which health checks also quote. Pure. */
const RESERVE_SHARE = 0.06
const RESERVE_BYTES_MIN = 32 * 2 ** 20
const RESERVE_BYTES_MAX = 2 * 2 ** 30
const RECOVERY_FACTOR = 1.25

/** The reserve of a file system: 6 % of its size, from 32 MiB to 2 GiB, and at most half of it. */
export const reserveOf = (totalBytes: number): number =>
  Math.floor(Math.min(totalBytes / 2, RESERVE_BYTES_MAX, Math.max(RESERVE_BYTES_MIN, RESERVE_SHARE * totalBytes)))

/** The free bytes at which a nearly full node accepts new data again. */
export const recoveryOf = (reserveBytes: number): number => Math.ceil(RECOVERY_FACTOR * reserveBytes)
