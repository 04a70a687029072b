/** Writes records to a cluster or to `level`. */
import type { Client } from '../../../store/index.ts'

export const putsOf = (keys: readonly string[], value: string): { type: 'put'; key: string; value: string }[] =>
  keys.map(key => ({ type: 'put', key, value }))

/** Keeps batches of any value size below the limits. */
export async function load(db: Pick<Client, 'batch'>, keys: readonly string[], value: string): Promise<void> {
  const step = Math.min(2000, Math.ceil(2e6 / value.length))
  for (let from = 0; from < keys.length; from += step)
    await db.batch(putsOf(keys.slice(from, from + step), value), { atomic: false })
}
