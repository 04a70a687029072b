/**
 * A node's answer to a query of a declared index, for its share of the partitions. It travels as JSON. The values
 * of a page follow after a line break, as they are stored, so a node neither parses nor escapes them.
 *
 * Pure.
 */
import { asBuffer } from '../../../membership/base/index.ts'
import type { Bytes, Cell } from './order.ts'

export interface PartEntry {
  readonly place: Bytes
  readonly key: string
  /** The stored value, which is valid JSON. */
  readonly text: string
}

export interface FindPart {
  readonly examined: number
  /** In the order of the query. */
  readonly entries: readonly PartEntry[]
  /**
   * The entries are complete only up to and including this place, which is after the query's `after`. Absent if they are
   * complete. A part may have an edge and no entries.
   */
  readonly edge?: Bytes | undefined
}

/** The sums are strings, because JSON has no Infinity. */
export type PartGroup = readonly [cells: readonly Cell[], count: number, sums: readonly string[]]

export interface AggregatePart {
  readonly groups: readonly PartGroup[]
}

export interface StatusPart {
  readonly keys: number
  readonly invalid: number
  /** The first invalid keys, in their order. */
  readonly examples: readonly (readonly [key: Bytes, reason: string])[]
}

type FindHead = Omit<FindPart, 'entries'> & { readonly entries: readonly (readonly [Bytes, string, number])[] }

export function encodeFindPart({ examined, entries, edge }: FindPart): string {
  const head: FindHead = { examined, edge, entries: entries.map(({ place, key, text }) => [place, key, text.length]) }
  return `${JSON.stringify(head)}\n${entries.map(({ text }) => text).join('')}`
}

export function decodeFindPart(bytes: Uint8Array): FindPart {
  const all = asBuffer(bytes).toString()
  let end = all.indexOf('\n') + 1
  const head = JSON.parse(all.slice(0, end)) as FindHead
  const entries = head.entries.map(([place, key, length]) => ({ place, key, text: all.slice(end, (end += length)) }))
  return { ...head, entries }
}

export const encodePart = (part: AggregatePart | StatusPart): string => JSON.stringify(part)

export const decodePart = <Part>(bytes: Uint8Array): Part => JSON.parse(asBuffer(bytes).toString()) as Part
