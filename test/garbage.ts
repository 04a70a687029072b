import { setImmediate as nextTurn } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

/** Collects garbage, and counts the objects that are left. A `WeakRef` keeps its target until the turn ends. */
export async function countSurvivors(references: readonly WeakRef<object>[]): Promise<number> {
  for (let round = 0; round < 3; round++) {
    await nextTurn()
    collect()
  }
  return references.filter(reference => reference.deref() !== undefined).length
}
