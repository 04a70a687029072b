/** The names of indexes. Pure. */
import { wire } from '../../../membership/base/index.ts'
import { WIRE_LIMITS } from '../records/wire-limits.ts'

/** The name is also that of a directory, and a label of metrics. */
export const isIndexName = (name: unknown): name is string =>
  typeof name === 'string' && /^[a-z][a-z\d_-]{0,63}$/i.test(name)
export const INDEX_NAME_RULE = "a letter, followed by up to 63 letters, digits, '-' or '_'"

export const indexName = wire.refine(wire.text(WIRE_LIMITS.textMax), isIndexName, 'the name of an index is invalid')
