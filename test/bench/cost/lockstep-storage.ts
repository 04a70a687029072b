/** Wraps a storage function, so that LevelDB's asynchronous calls are requests of the lockstep, and counts its keys. */
import type { StorageFactory } from '../../../membership/environment/index.ts'
import type { Lockstep } from './lockstep.ts'
import type { Tally } from './tally.ts'

/** The methods that use the thread pool. Those with an underscore are the hooks of abstract-level. */
const ASYNCHRONOUS = Object.freeze({
  database: '_open _close _get _getMany _has _hasMany _put _del _batch _clear compactRange approximateSize'.split(' '),
  batch: ['_write'],
  iterator: ['_next', '_nextv', '_close']
})

type Method = (...values: unknown[]) => unknown

export function lockstepStorage(storage: StorageFactory, lockstep: Lockstep, tally: Tally): StorageFactory {
  const defer = <Target>(target: Target, names: readonly string[]): Target => {
    for (const name of names)
      replace(target, name, (original, values) => lockstep.request(() => original(...values) as Promise<unknown>))
    return target
  }
  /** A call has one key, or a list of them as its first argument. */
  const countKeys = <Target>(target: Target, names: readonly string[], count: keyof Tally): Target => {
    for (const name of names)
      replace(target, name, (original, values) => {
        tally[count] += Array.isArray(values[0]) ? values[0].length : 1
        return original(...values)
      })
    return target
  }
  return directory => {
    const database = defer(storage(directory), ASYNCHRONOUS.database)
    countKeys(database, ['_get', '_getSync', '_getMany', '_has', '_hasMany'], 'levelReads')
    countKeys(database, ['_put', '_del', '_batch'], 'levelWrites')
    replace(database, '_iterator', (original, values) => defer(original(...values), ASYNCHRONOUS.iterator))
    replace(database, '_chainedBatch', original =>
      countKeys(defer(original(), ASYNCHRONOUS.batch), ['_put', '_del'], 'levelWrites')
    )
    return database
  }
}

function replace(target: unknown, name: string, call: (original: Method, values: unknown[]) => unknown): void {
  const methods = target as Record<string, Method>
  const original = methods[name]!.bind(target)
  methods[name] = (...values) => call(original, values)
}
