/**
 * The limits of declared indexes. They are not options, because clients and nodes must agree on them.
 *
 * Pure.
 */
export const INDEX_LIMITS = Object.freeze({
  /** Maximum number of `fields`. */
  fieldsMax: 32,
  /** Maximum bytes of the path of a field. */
  pathBytesMax: 256,
  /** Maximum number of elements of `by`. */
  byMax: 16,
  /** Maximum number of fields in one element of `by`. */
  byFieldsMax: 4,
  /** Maximum number of fields in `search`. */
  searchFieldsMax: 8,
  /** Maximum bytes of a string in one of the `fields`. */
  stringBytesMax: 1024,
  /** Maximum number of elements of an array in one of the `fields`, and of a list in `where`. */
  elementsMax: 1000,
  /** Maximum `limit` of a page. */
  pageEntriesMax: 1000,
  /** A node's part of a page ends once it has this many bytes, and the client requests the rest. */
  partBytesMax: 1024 * 1024,
  /** Maximum number of groups of an aggregation. */
  groupsMax: 10_000,
  /** Maximum bytes of the values that they are formed by. */
  groupsBytesMax: 10 * 1024 * 1024,
  /** The number of distinct words of a search that count. */
  searchWordsMax: 32,
  /** The number of invalid keys that a status names. */
  examplesMax: 100
})
