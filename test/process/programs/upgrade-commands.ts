/** The commands of the nodes in the tests of upgrades. Any release can load this module. */
import type { CommandStore, JobOptions } from '../../../store/index.ts'

export interface Filing {
  readonly key: string
  readonly queue: string
  readonly options: JobOptions
}

/** Writes a key, and adds a job that has the key as its value. */
export async function file(store: CommandStore, { key, queue, options }: Filing): Promise<void> {
  store.put(key, 'filed')
  await store.enqueue(queue, key, options)
}
