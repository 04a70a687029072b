/**
 * The groups of an aggregation. A node adds its records, and the client adds the nodes' groups, under the same limits.
 *
 * Pure.
 */
import { compareText } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { INDEX_LIMITS } from './limits.ts'
import { type Bytes, type Cell, encodeCell } from './order.ts'

export interface Group {
  readonly cells: readonly Cell[]
  count: number
  readonly sums: number[]
}

const placeOf = (cells: readonly Cell[]): Bytes => cells.map(cell => encodeCell(cell)).join('')

export class Groups {
  readonly #sumCount: number
  readonly #groups = new Map<Cell | undefined, Group>()
  #bytes = 0

  constructor(sumCount: number) {
    this.#sumCount = sumCount
  }

  get size(): number {
    return this.#groups.size
  }

  /** The size of the values that the groups are formed by. */
  get bytes(): number {
    return this.#bytes
  }

  /**
   * Returns the group with these values, and creates it if necessary.
   * @throws {StoreError} QUERY_FAILED beyond the limits
   */
  of(cells: readonly Cell[]): Group {
    const key = cells.length <= 1 ? cells[0] : placeOf(cells)
    const known = this.#groups.get(key)
    if (known !== undefined) return known
    const { groupsMax, groupsBytesMax } = INDEX_LIMITS
    this.#bytes += typeof key === 'string' ? key.length : 0
    if (this.#groups.size === groupsMax) refuse(`more than ${groupsMax} groups`)
    if (this.#bytes > groupsBytesMax) refuse(`groups whose values take more than ${groupsBytesMax} bytes`)
    const group = { cells: [...cells], count: 0, sums: new Array<number>(this.#sumCount).fill(0) }
    this.#groups.set(key, group)
    return group
  }

  values(): Group[] {
    return [...this.#groups.values()]
  }

  /** Ordered by their values. */
  sorted(): Group[] {
    const placed = this.values().map(group => ({ place: placeOf(group.cells), group }))
    return placed.sort((a, b) => compareText(a.place, b.place)).map(({ group }) => group)
  }
}

function refuse(excess: string): never {
  const message = `the aggregation has ${excess}: narrow it with where, or group by fewer fields`
  throw new StoreError('QUERY_FAILED', message, { definite: true })
}
