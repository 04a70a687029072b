/** Builds a copy of the package that breaks rule S39 as releases 0.2.0 to 0.7.0 did. The model test must notice. */
import { buildSeparateModules } from '../../separate-modules.ts'
import { mutantsOf } from '../../sim/mutants/mutant.ts'
import { writeMutated } from '../../sim/mutants/sandbox.ts'

const edit = mutantsOf('unguarded')
const S39 = { rule: 'S39', test: 'test/process/model/model-unguarded.test.ts' }
const GUARD = { ...S39, file: 'store/server/storage/leveldb/snapshot-guard.ts' }
const PINS = { ...S39, file: 'store/server/storage/reads/pins.ts' }

/** A pin still reads from the undo log. Its engine snapshot is never read: being open is enough to do harm. */
export const UNGUARDED = Object.freeze([
  edit('the guard does nothing', GUARD, 'Object.assign(database, { [GUARDED]: true })', 'return database'),
  edit(
    'a pin holds an engine snapshot',
    PINS,
    'const view = this.#undo.open()',
    `const { database } = this.#components
     const snapshot = database.supports.explicitSnapshots ? database.snapshot() : undefined
     const undone = this.#undo.open()
     const view = { ...undone, close: () => Promise.all([undone.close(), snapshot?.close()]) }`
  )
])

/** Creates the package in `directory`. Call it in the root of the repository, after a build. */
export function buildUnguarded(directory: string): void {
  buildSeparateModules(directory)
  for (const mutant of UNGUARDED) writeMutated(directory, mutant)
}
