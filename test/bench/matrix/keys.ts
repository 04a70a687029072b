/** The shapes of keys. Pure. */
import { createHash } from 'node:crypto'

const sequential = (index: number): string => String(index).padStart(8, '0')

const SHAPES = {
  sequential,
  uuid: (index: number): string =>
    createHash('md5')
      .update(String(index))
      .digest('hex')
      .replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-'),
  long: (index: number): string => 'tenant/region/project/bucket/'.repeat(7) + sequential(index)
}

export type KeyShape = keyof typeof SHAPES
export const KEY_SHAPES = Object.keys(SHAPES) as KeyShape[]

/** Returns keys in the order in which an application would create them. */
export const keysOf = (shape: KeyShape, prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => prefix + SHAPES[shape](index))
