/**
 * The size limits of the client protocol. They are not options, because clients and nodes must agree on them.
 *
 * Pure.
 */
export const WIRE_LIMITS = Object.freeze({
  /** Maximum bytes of a key. A storage engine may lower this limit for its cluster. */
  keyBytesMax: 4096,
  /** Maximum bytes of a value. */
  valueBytesMax: 8 * 1024 * 1024,
  /** Maximum number of operations in one write to a partition. */
  operationsPerWriteMax: 100_000,
  /** Maximum bytes of their keys and values. The entry of a larger write might not fit into a message to a follower. */
  writeBytesMax: 16 * 1024 * 1024,
  /** Maximum number of keys in one read from a partition. */
  keysPerReadMax: 100_000,
  /** Maximum number of requests that one `check` or `cancel` message lists. */
  listedRequestsMax: 4096,
  /**
   * A response to a read ends once its values reach this many bytes. It has at least one value, and the client requests
   * the rest.
   */
  readBytesMax: 8 * 1024 * 1024,
  /** Maximum number of keys that one page of a scan advances by. */
  scanItemsMax: 10_000,
  /** Maximum interval between the heartbeats of a watch stream. */
  watchWaitMsMax: 60_000,
  /** Maximum TTL of a value: ten years. */
  ttlMsMax: 3650 * 24 * 3600 * 1000,
  /** Maximum number of characters in the name of a command. */
  commandNameMax: 128,
  /** Maximum bytes of a command's input. */
  commandInputBytesMax: 8 * 1024 * 1024,
  /** Maximum number of keys that a command reads and writes. */
  commandKeysMax: 10_000,
  /** Maximum bytes of keys and values that a command writes. */
  commandWriteBytesMax: 16 * 1024 * 1024,
  /** Maximum number of jobs that a command adds. */
  commandJobsMax: 1000,
  /** Maximum bytes of their records and checks, which must fit into one part of a transaction. */
  commandJobBytesMax: 5 * 1024 * 1024,
  /** Maximum bytes of a command's result, which the log stores for retries. */
  commandOutcomeBytesMax: 64 * 1024,
  /** Maximum bytes of the input of a query. */
  queryInputBytesMax: 8 * 1024 * 1024,
  /** Maximum bytes of one node's result of a query. */
  queryResultBytesMax: 1024 * 1024,
  /** The same for a declared index, with room for the largest value. */
  declaredResultBytesMax: 16 * 1024 * 1024,
  /** Maximum number of writes and checks in an atomic batch or a transaction. */
  transactionStepsMax: 20_000,
  /**
   * Maximum bytes of their keys and values. The home partition has the largest part, so every other part, which is
   * stored as one value while it is prepared, stays below `valueBytesMax`.
   */
  transactionBytesMax: 12 * 1024 * 1024,
  /** Maximum time for which a transaction reserves its keys before it runs again. */
  reservationMsMax: 10_000,
  /** Maximum number of addresses that a request lists as unreachable. */
  relayAddressesMax: 16,
  /** The number of slow stores that a view request lists. */
  slowStoresMax: 1024,
  /** Maximum time that a node waits for the response to a relayed request. */
  relayWaitMsMax: 120_000,
  /** Maximum bytes of a response. This is the size of the largest message. */
  answerBytesMax: 32 * 1024 * 1024,
  /** Maximum number of characters in a string, such as an ID or an error message. */
  textMax: 4096
})

/** The shards of a queue, and hence the most that a message can name. */
export const QUEUE_SHARDS = 16

/** Maximum number of requests or responses in a bundle. */
export const BUNDLE_REQUESTS_MAX = 1024
/** A bundle of level 6 has at most as many operations as one write, since each takes far more memory than its three numbers. */
export const BUNDLE_NUMBERS_MAX: number = 5 * BUNDLE_REQUESTS_MAX + 3 * WIRE_LIMITS.operationsPerWriteMax

/**
 * Maximum memory of the decoded messages of one frame from a client, as the transport estimates it. The largest write
 * takes 64 MiB, and the small requests that can share its last frame take up to 19 MiB.
 */
export const CLIENT_HEAP_BYTES_MAX = 84 * 1024 * 1024
