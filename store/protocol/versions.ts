/**
 * The versions of all wire protocols and stored formats.
 *
 * A wire version must be equal on both sides. A stored format outlives the release that wrote it, so raising its
 * version requires a migration, or a reader for the old version. Placement strategies are plugins, and each states its
 * own `version`.
 */
import { WIRE_VERSIONS } from '../../membership/base/index.ts'

export const FORMAT_VERSIONS = Object.freeze({
  /** `connection` also covers the messages between replicas and between service instances. */
  ...WIRE_VERSIONS,
  /** Wire: stated in a client's `view` request (client-messages.ts). */
  client: 6,
  /** Stored, and sent in views and snapshots: the encoded agreed state (agreed-state.ts). */
  agreedState: 2,
  /** Stored: the layout of a data directory (../storage/layout.ts). */
  layout: 4,
  /** The oldest layout that is still migrated when a directory is opened. */
  layoutOldest: 2,
  /** Stored by applications: the cursor of a watch (../client/watch/cursor.ts). */
  watchCursor: 3,
  /** The oldest cursor that can still be read. */
  watchCursorOldest: 1
})
