/**
 * Builds a placement strategy from a function that chooses each partition's stores.
 *
 * The wrapper upholds the other obligations of a strategy: departed stores keep their replicas until they are replaced
 * (rule R2), every partition gets as many stores as possible, and the state has a canonical encoding.
 *
 * Pure, apart from the `failed` callback.
 */
import { abandonIfPromise, compareText, messageOf, unawaited } from '../membership/base/index.ts'
import type { Metadata, StoreId } from '../membership/model/index.ts'
import { beginStep, emptyTable, finishStep } from './step.ts'
import { checkStrategy, misspelledNameProblem, optionChecks } from './validation.ts'
import { RingError } from './errors.ts'
import { foldPlacement } from './fold-placement.ts'
import type { PartitionIndex } from './partition.ts'
import { completeOptions, type PlacementOptions, type PlacementStrategy, type Roster } from './placement.ts'
import { isActive } from './stores.ts'
import type { TableData } from './table-data.ts'
import { decodeTable, encodeTable } from './table-codec.ts'
import { dataOf, PlacementTable } from './table.ts'

/** A store that can hold partitions, because it is present and has a positive weight. */
export interface AvailableStore extends Readonly<Metadata> {
  /** The store's ID. */
  readonly storeId: StoreId
}

/** The information that {@link ChoosingOptions.choose} receives. */
export interface Choice {
  /** The available stores, sorted by store ID. */
  readonly stores: readonly AvailableStore[]
  /** The stores that the fallback strategy would assign, preferred leader first. */
  readonly usual: readonly StoreId[]
  /** The number of partitions. */
  readonly partitions: number
  /** The number of replicas of each partition. */
  readonly replicas: number
}

/** Options of {@link choosingPlacement}. */
export interface ChoosingOptions {
  /** The strategy's name: 1 to 50 letters, digits, dots, hyphens or underscores. It must be the same on every node. */
  readonly name: string
  /**
   * Increase this whenever `choose` changes its result for the same input.
   * @default 1
   */
  readonly version?: number | undefined
  /**
   * Returns a partition's stores, preferred leader first. Unavailable stores and stores beyond `replicas` are ignored.
   * If it returns too few, or undefined, the rest come from `choice.usual`. It must be deterministic, because every
   * process calls it independently.
   */
  choose(partition: PartitionIndex, choice: Choice): readonly StoreId[] | undefined
  /**
   * The fallback strategy, which places the replicas that `choose` leaves open.
   * @default foldPlacement
   */
  readonly usual?: PlacementStrategy<PlacementTable> | undefined
  /**
   * Called at most once per configuration if `choose` throws. The partition then gets the fallback stores, because
   * otherwise one bug would crash every node on every start.
   * @default process.emitWarning
   */
  readonly failed?: ((error: Error) => void) | undefined
}

const NAME = /^[\w.-]{1,50}$/
const warn = (error: Error): void => {
  process.emitWarning(error)
}

const NAMES = Object.freeze([
  'name',
  'version',
  'choose',
  'usual',
  'failed'
] as const satisfies readonly (keyof ChoosingOptions)[])

function checkOptions(options: ChoosingOptions): void {
  const { callable, fail, record } = optionChecks
  record(options, 'options')
  // Only likely typos are rejected, because the object may have extra fields for `choose` to use.
  const misspelt = misspelledNameProblem(options, NAMES)
  if (misspelt !== undefined) fail(misspelt)
  const { name, version = 1, choose, usual, failed } = options
  if (typeof name !== 'string' || !NAME.test(name))
    fail('name must be 1 to 50 letters, digits, dots, hyphens or underscores')
  if (name === foldPlacement.name || name === 'token-ring') fail(`the name ${name} is reserved for a built-in strategy`)
  if (!Number.isInteger(version) || version < 0 || version > 0xffff_ffff)
    fail('version must be an integer from 0 to 4294967295')
  callable(choose, 'choose', 'returns the stores of a partition')
  if (usual !== undefined) checkStrategy(usual, 'usual')
  if (failed !== undefined) callable(failed, 'failed', 'receives the errors thrown by choose')
}

/**
 * Creates a placement strategy from a function that chooses each partition's stores, for example by their tags. Chosen
 * stores take priority over balance and zones.
 * @throws {RingError} `RING_INVALID_OPTIONS`
 */
export function choosingPlacement(options: ChoosingOptions): PlacementStrategy<PlacementTable> {
  checkOptions(options)
  const { name, version = 1, usual = foldPlacement } = options
  const failed = unawaited(`the function 'failed' of the placement ${name}`, options.failed ?? warn)

  function advance(previous: TableData, base: PlacementTable, configuration: Roster): PlacementTable {
    const step = beginStep(previous, configuration)
    const { draft, records } = step
    const { partitions, replicas } = draft
    const storeIndexes = new Map(
      records.flatMap((record, storeIndex) => (isActive(record) ? [[record.store, storeIndex] as const] : []))
    )
    const stores = Object.freeze(
      configuration.members
        .filter(({ storeId }) => storeIndexes.has(storeId))
        .map(
          ({ storeId, metadata: { zone, weight, tags = {} } }): AvailableStore =>
            Object.freeze({ storeId, zone, weight, tags })
        )
        .sort((a, b) => compareText(a.storeId, b.storeId))
    )
    let hasFailed = false
    const chosen = (partition: PartitionIndex): readonly StoreId[] => {
      try {
        const wanted: unknown =
          options.choose(partition, { stores, usual: base.seats(partition), partitions, replicas }) ?? []
        if (abandonIfPromise(wanted)) throw new TypeError('choose must return an array, not a promise')
        if (!Array.isArray(wanted)) throw new TypeError('choose did not return an array')
        return wanted as StoreId[]
      } catch (cause) {
        if (hasFailed) return []
        hasFailed = true
        const what = `the placement ${name} could not choose stores for partition ${partition} in epoch ${step.epoch}, so the fallback strategy placed it`
        failed(new RingError('RING_CALLBACK_FAILED', `${what}: ${messageOf(cause)}`, { cause }))
        return []
      }
    }
    for (let index = 0; index < partitions; index++) {
      const partition = index as PartitionIndex
      for (const store of [...chosen(partition), ...base.seats(partition)]) {
        const storeIndex = storeIndexes.get(store)
        if (
          storeIndex !== undefined &&
          draft.held[partition]! < draft.shares.replicas &&
          !draft.holds(partition, storeIndex)
        )
          draft.add(partition, storeIndex)
      }
    }
    return finishStep(step, (partition, row) => {
      row.set(draft.row(partition))
    })
  }

  return Object.freeze({
    name,
    version,
    first(configuration: Roster, given?: PlacementOptions): PlacementTable {
      const { partitions, replicas } = completeOptions(given)
      return advance(emptyTable(name, version, partitions, replicas), usual.first(configuration, given), configuration)
    },
    next(previous: PlacementTable, configuration: Roster): PlacementTable {
      return advance(dataOf(previous), usual.next(previous, configuration), configuration)
    },
    encode: (state: PlacementTable): Uint8Array => encodeTable(dataOf(state)),
    decode: (bytes: Uint8Array): PlacementTable => new PlacementTable(decodeTable(bytes, name, version))
  })
}
