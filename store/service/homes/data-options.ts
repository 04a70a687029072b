/**
 * The option `data` of a service: the user's functions that move and drop a partition.
 *
 * Pure.
 */
import { bindContext } from '../../../membership/environment/index.ts'
import { optionChecks } from '../../base/validation.ts'

/** The last argument of the functions of `data`. */
export interface DataContext {
  /** Aborted when the work has been abandoned, or has made no progress for `deadlineMs`. */
  readonly signal: AbortSignal
}

/** The second argument of `data.export`. */
export interface ExportContext<Mark> extends DataContext {
  /** Undefined for a full export. Otherwise a result of `mark`: export what has changed since, including deletions. */
  readonly since: Mark | undefined
}

/** The third argument of `data.import`. */
export interface ImportContext extends DataContext {
  /** True if the chunks are changes to what an earlier call has imported. */
  readonly isIncremental: boolean
}

/** How the partitions of a service are read from, written to and deleted from this node's disk. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- they are whatever the user's own functions return
export interface ServiceData<Chunk = any, Mark = any> {
  /**
   * Returns the data of a partition as chunks, of any total size. A chunk can be any value that is valid as a message.
   * It must not change the data.
   */
  export(
    partition: number,
    context: ExportContext<Mark>
  ): Iterable<Chunk> | AsyncIterable<Chunk> | Promise<Iterable<Chunk> | AsyncIterable<Chunk>>
  /** Stores all chunks of an export, which arrive in order. The data must be durable when it resolves. */
  import(partition: number, chunks: AsyncIterable<Chunk>, context: ImportContext): unknown
  /**
   * Deletes whatever this node has of a partition, which may be nothing. That must be durable when it resolves. It is
   * called after the partition's new home is recorded, and after an import that was abandoned.
   */
  drop(partition: number, context: DataContext): unknown
  /**
   * Returns a value other than undefined that stands for this moment, such as the highest change number. If you provide
   * it, a partition is served while it is exported, and its calls wait only for the last changes.
   */
  mark?(partition: number, context: DataContext): Mark | Promise<Mark>
}

/**
 * Validates the option, and binds its functions to it and to the current async context.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function resolveData(data: ServiceData): ServiceData {
  optionChecks.object<ServiceData>(data, 'data', 'an object with the functions export, import and drop', [
    'export',
    'import',
    'drop'
  ])
  if (data.mark !== undefined && typeof data.mark !== 'function') optionChecks.fail('data.mark must be a function')
  return {
    export: bindContext(data.export.bind(data)),
    import: bindContext(data.import.bind(data)),
    drop: bindContext(data.drop.bind(data)),
    ...(data.mark !== undefined && { mark: bindContext(data.mark.bind(data)) })
  }
}
