/**
 * The channels of `node:diagnostics_channel` on which clients publish their work, and the types of their contexts.
 *
 * A context has names, but no key, value or result, because tracing tools send what they get to other systems.
 *
 * Owns the channels, which belong to the whole thread.
 */
import { tracingChannel, type TracingChannel } from 'node:diagnostics_channel'
import { warningOf } from '../../../membership/base/index.ts'
import { withMoreFrames } from '../../base/caller-stack.ts'
import { isTraceContext, QUEUE_LIMITS } from '../../protocol/queue/queue-records.ts'

/** What the contexts of all tracing channels have. Every event of one trace gets the same object. */
export interface Trace {
  /** The method that was called, such as `get`, `queue.add` or `iterator.next`. */
  readonly operation: string
  /** The name of the queue, index, command or lock, or the prefix of the sublevel. */
  readonly name?: string | undefined
  /** What the call has thrown, from the event `error` on. Its message may quote a key. */
  readonly error?: unknown
}

/**
 * The context of the channel `coterie:operation`, which has every call that no other channel has.
 *
 * The writes of a transaction are only buffered, and have no trace. Neither have an iterator's `next` that needs no
 * request, and the calls that run until they are stopped: `work`, `oncePer` and a watch's `next`. `queue.jobs` has one
 * for each page.
 */
export interface OperationTrace extends Trace {
  /**
   * Set it in the event `start` of `queue.add` or `tx.enqueue`, and every attempt of the job has it in its
   * {@link JobTrace}. It has 1 to 128 printable ASCII characters, such as a W3C `traceparent`. Anything else is left
   * out, with a warning. A job has none below cluster level 7, or if a command or a schedule has added it.
   */
  traceContext?: string | undefined
}

/** The context of the channel `coterie:transaction`. A trace covers all runs of the function, and the commit. */
export interface TransactionTrace extends Trace {
  /** How often the function has been called so far. Each conflict adds a run. */
  readonly runs: number
}

/** The context of the channel `coterie:query`, for both kinds of index. `index.iterate` has a trace for each page. */
export type QueryTrace = Trace

/** The context of the channel `coterie:job`: one attempt of a queue's job (`work`), or one run of `oncePer`. */
export interface JobTrace extends Trace {
  /** The ID of a queue's job. */
  readonly id?: string
  /** The number of its attempt. */
  readonly attempt?: number
  /** The `traceContext` of the call that has added the job's value. */
  readonly traceContext?: string | undefined
}

export const OPERATIONS: TracingChannel<OperationTrace> = tracingChannel('coterie:operation')
export const QUERIES: TracingChannel<QueryTrace> = tracingChannel('coterie:query')
export const JOBS: TracingChannel<JobTrace> = tracingChannel('coterie:job')
const TRANSACTIONS: TracingChannel<TransactionTrace> = tracingChannel('coterie:transaction')

/**
 * Calls `body` at once, as one trace if the channel has subscribers.
 * @param body gets the context as the subscribers of `start` have left it
 */
export function traced<Context extends Trace, Result>(
  channel: TracingChannel<Context>,
  context: NoInfer<Context>,
  body: (context: Context) => Promise<Result>
): Promise<Result> {
  return channel.hasSubscribers ? publish(channel, context, body) : body(context)
}

/** It awaits nothing, because its frames would pass for those of the caller (../../base/caller-stack.ts). */
function publish<Context extends Trace, Result>(
  channel: TracingChannel<Context>,
  context: Context,
  body: (context: Context) => Promise<Result>
): Promise<Result> {
  // The arguments have not been checked yet, and a caller may have passed a value in place of the name.
  if (typeof context.name !== 'string') Reflect.deleteProperty(context, 'name')
  let result!: Result
  const call = (): Promise<void> => {
    try {
      // Node.js would put a result into the context.
      return body(context).then(value => void (result = value))
    } catch (error) {
      // After a throw, Node.js would publish no `asyncEnd`, which is where subscribers end their spans.
      return Promise.reject(error)
    }
  }
  return withMoreFrames(() => channel.tracePromise(call, context)).then(() => result)
}

/** Like `traced`. `transact` must run the transaction with the function that it gets, which counts the runs. */
export function tracedTransaction<Tx, Outcome, Result>(
  operation: string,
  body: (tx: Tx) => Outcome,
  transact: (body: (tx: Tx) => Outcome) => Promise<Result>
): Promise<Result> {
  if (!TRANSACTIONS.hasSubscribers) return transact(body)
  const context = { operation, runs: 0 }
  const counted = (tx: Tx): Outcome => {
    context.runs++
    return body(tx)
  }
  // The transaction rejects anything but a function.
  return publish(TRANSACTIONS, context, () => transact(typeof body === 'function' ? counted : body))
}

const warnOfTraceContext = warningOf("a subscriber of 'coterie:operation'")

/** Returns what a subscriber wants a new job to carry. Its mistake must not keep the job from being added. */
export function traceContextOf({ traceContext }: OperationTrace): string | undefined {
  if (traceContext === undefined || isTraceContext(traceContext)) return traceContext
  warnOfTraceContext(`traceContext must have 1 to ${QUEUE_LIMITS.traceContextLengthMax} printable ASCII characters`)
  return undefined
}
