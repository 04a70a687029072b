/**
 * The versions of all wire protocols and stored formats.
 *
 * None of these numbers rises in an ordinary release, because nodes of different releases share a cluster, and a node
 * may be rolled back on its directory. New messages and records are introduced by a cluster level instead (levels.ts).
 * Placement strategies are plugins, and each states its own `version`.
 */
import { WIRE_VERSIONS } from '../../../membership/base/index.ts'

export const FORMAT_VERSIONS = Object.freeze({
  /** `connection` also covers the messages between replicas and between service instances. */
  ...WIRE_VERSIONS,
  /** Wire: stated in a client's `view` request (client-messages.ts). */
  client: 6,
  /** Stored, and sent in views and configuration snapshots: the encoded agreed state (agreed-state.ts). */
  agreedState: 2,
  /** Stored: the layout of a data directory (../../server/storage/base/layout.ts). */
  layout: 5,
  /** The oldest layout that is still migrated when a directory is opened. */
  layoutOldest: 2,
  /** Stored by operators: the files of a backup (../../backup/manifest.ts). */
  backup: 1,
  /** Stored by applications: the cursor of a watch (../../client/watch/cursor.ts). */
  watchCursor: 3,
  /** The oldest cursor that can still be read. */
  watchCursorOldest: 1
})
