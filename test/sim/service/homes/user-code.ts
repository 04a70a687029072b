/**
 * The callbacks of the service in one process. They work on the machine's store, tell the model what they do, and
 * announce each step, so that a fault can be aimed at it.
 *
 * While `conditions.mischief` is above 0, they also throw, hang, ignore their signal and leave their input unread.
 */
import { type Clock, delay } from '../../../../membership/environment/index.ts'
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { DataServiceOptions, OwnershipContext } from '../../../../store/service/options.ts'
import { type HomesModel, type Server, versionOf } from './model.ts'

/** What a seed fixes about its service. */
export interface ServiceShape {
  readonly partitions: number
  readonly leaseMs: number
  readonly deadlineMs: number
  readonly hasMark: boolean
  readonly hasAcquire: boolean
  /** The size of each row from `FIRST_LARGE_ROW` on. */
  readonly largeRowBytes: number
}

/** What changes in the course of a run. */
export interface Conditions {
  /** The probability that a callback misbehaves at a step. */
  mischief: number
  /** The time that `export` takes for each row of a full pass. */
  rowMs: number
  /** The next callback that reaches this step hangs for three deadlines, whatever its signal says. */
  stuckAt?: string
}

interface Components {
  readonly model: HomesModel
  readonly server: Server
  readonly clock: Clock
  readonly random: SeededRandom
  readonly conditions: Conditions
  readonly reached: (step: string) => void
}

interface Chunk {
  readonly partition: number
  readonly row: number
  readonly version: number | null
  readonly payload: Uint8Array
}

/** The message is the ID of an operation, and the answer is the row's version after it. */
export type RowsOptions = DataServiceOptions<unknown, number, number | null>

export const FIRST_LARGE_ROW = 100
/** Calls are far more frequent than the steps of a move. */
const CALL_MISCHIEF = 0.1

export class UserCode {
  readonly #components: Components
  readonly #shape: ServiceShape
  /** The partitions whose `import` or `drop` is running. */
  readonly #changing = new Set<number>()

  constructor(components: Components, shape: ServiceShape) {
    this.#components = components
    this.#shape = shape
  }

  get options(): RowsOptions {
    const { partitions, leaseMs, deadlineMs, hasMark, hasAcquire } = this.#shape
    const { model, server } = this.#components
    return {
      name: 'rows',
      partitions,
      leaseMs,
      deadlineMs,
      data: {
        export: (partition, { signal, since }) => this.#export(partition, signal, since as number | undefined),
        import: (partition, chunks, { signal, isIncremental }) =>
          this.#alone(partition, () => this.#import(partition, chunks as AsyncIterable<Chunk>, signal, isIncremental)),
        drop: (partition, { signal }) => this.#alone(partition, () => this.#drop(partition, signal)),
        ...(hasMark && { mark: (partition: number) => this.#mark(partition) })
      },
      ...(hasAcquire && {
        acquire: async (partition, context) => {
          model.acquires(server, partition, context, context.isLost === true)
          await this.#stepsUnder(context.signal)('acquire')
        },
        release: (_partition, { signal }) => this.#stepsUnder(signal)('release')
      }),
      call: (id, context) => this.#call(id, context.partition, context)
    }
  }

  /** Returns the function with which one run of a callback passes its steps. Some runs ignore their signal. */
  #stepsUnder(signal: AbortSignal): (step: string) => Promise<void> {
    const { clock, random, conditions, reached } = this.#components
    const heeded = conditions.mischief > 0 && random.chance(0.4) ? undefined : signal
    return async step => {
      reached(step)
      if (step === conditions.stuckAt) {
        delete conditions.stuckAt
        return await delay(clock, 3 * this.#shape.deadlineMs)
      }
      await delay(clock, random.between(0, 3))
      if (random.chance(conditions.mischief)) {
        if (random.chance(0.5)) throw new Error(`a fault at '${step}'`)
        await delay(clock, random.between(0, 2.5 * this.#shape.deadlineMs), heeded)
      }
      heeded?.throwIfAborted()
    }
  }

  async #alone(partition: number, change: () => Promise<void>): Promise<void> {
    const { model, server } = this.#components
    if (this.#changing.has(partition))
      model.fail(`two imports or drops of partition ${partition} overlap at ${server.machine.address}`)
    this.#changing.add(partition)
    try {
      await change()
    } finally {
      this.#changing.delete(partition)
    }
  }

  #mark(partition: number): number {
    const { server, random, conditions, reached } = this.#components
    reached('mark')
    if (random.chance(conditions.mischief)) throw new Error("a fault at 'mark'")
    return server.machine.store.mark(partition)
  }

  #payloadBytes(row: number): number {
    return row < FIRST_LARGE_ROW ? row : this.#shape.largeRowBytes
  }

  /** Reads each row when its turn comes, not from a snapshot. */
  async *#export(partition: number, signal: AbortSignal, since: number | undefined): AsyncGenerator<Chunk> {
    const { model, server, clock, conditions } = this.#components
    const { store } = server.machine
    const pass = this.#stepsUnder(signal)
    const name = since === undefined ? 'export' : 'export of changes'
    if (!signal.aborted) model.exports(server.machine, partition, since !== undefined)
    await pass(`${name} starts`)
    for (const row of since === undefined ? [...store.rows(partition).keys()] : store.writtenSince(partition, since)) {
      const version = store.rows(partition).get(row) ?? null
      yield { partition, row, version, payload: new Uint8Array(this.#payloadBytes(row)).fill(version ?? 0) }
      if (since === undefined) await delay(clock, conditions.rowMs)
      if (row % 4 === 0) await pass(`${name} continues`)
    }
    await pass(`${name} ends`)
  }

  async #import(
    partition: number,
    chunks: AsyncIterable<Chunk>,
    signal: AbortSignal,
    isIncremental: boolean
  ): Promise<void> {
    const { model, server, random, conditions } = this.#components
    const { machine } = server
    const pass = this.#stepsUnder(signal)
    const name = isIncremental ? 'import of changes' : 'import'
    model.imports(machine, partition, isIncremental)
    await pass(`${name} starts`)
    for await (const chunk of random.chance(conditions.mischief / 2) ? [] : chunks) {
      const { row, version, payload } = chunk
      const isIntact = payload.length === this.#payloadBytes(row) && (payload.at(-1) ?? 0) === (row && version! % 256)
      if (chunk.partition !== partition || !isIntact) model.fail(`row ${row} of partition ${partition} is damaged`)
      if (row % 4 === 1) await pass(`${name} continues`)
      machine.store.write(partition, row, version ?? undefined)
      // A real store also makes a part of an import durable.
      if (random.chance(0.2)) machine.store.sync(partition)
      if (random.chance(conditions.mischief / 8)) break
    }
    await pass(`${name} has stopped reading`)
    machine.store.sync(partition)
    model.imported(machine, partition)
    await pass(`${name} is durable`)
  }

  async #drop(partition: number, signal: AbortSignal): Promise<void> {
    const { model, server } = this.#components
    const { machine } = server
    const pass = this.#stepsUnder(signal)
    await pass('drop starts')
    model.drops(machine, partition)
    machine.store.clear(partition)
    await pass('drop has deleted')
    machine.store.sync(partition)
    await pass('drop is durable')
  }

  /** A call that hangs ignores its signal, but ends before the service may abandon it. */
  async #call(id: number, partition: number, context: OwnershipContext): Promise<number | null> {
    const { model, server, clock, random, conditions } = this.#components
    const { store } = server.machine
    model.calls(server, partition, context)
    const hangs = random.chance(conditions.mischief * CALL_MISCHIEF)
    await delay(clock, random.between(0, hangs ? this.#shape.leaseMs : 10))
    if (!hangs) context.signal.throwIfAborted()
    model.calls(server, partition, context)
    const operation = model.run(id)
    if (operation === undefined) throw new Error('the caller has given up')
    if (operation.kind !== 'get') store.write(partition, operation.row, versionOf(operation))
    const answer = store.rows(partition).get(operation.row) ?? null
    await delay(clock, random.between(0, 5))
    store.sync(partition)
    return answer
  }
}
