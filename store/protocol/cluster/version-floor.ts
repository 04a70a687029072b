/**
 * Bounds the versions that a cluster can have issued since a backup or a file-system snapshot was taken. A restored
 * cluster starts above that bound, so that fencing tokens do not fall and an old `ifVersion` never matches a new value.
 *
 * Pure.
 */

/**
 * The assumed maximum of log entries per second in one partition, averaged over the age of the backup or file-system
 * snapshot.
 */
export const VERSIONS_PER_SECOND = 65_536
