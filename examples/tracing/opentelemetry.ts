/**
 * Turns Coterie's tracing channels into OpenTelemetry spans. Copy this file into your application, and call
 * `traceCoterie()` once in each process, after you have set up OpenTelemetry's SDK.
 *
 * A call's span is a child of the span that is active where it is made. Each attempt of a job begins a trace of its
 * own, with a link to the call that added the job, because a job can outlive that request by days.
 */
import {
  type Attributes,
  context,
  defaultTextMapGetter,
  defaultTextMapSetter,
  type Link,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace
} from '@opentelemetry/api'
import { W3CTraceContextPropagator } from '@opentelemetry/core'
import {
  type JobTrace,
  type OperationTrace,
  type QueryTrace,
  RetryLaterError,
  StoreError,
  type Trace,
  type TransactionTrace
} from 'coterie/client'
import { tracingChannel } from 'node:diagnostics_channel'
import { inspect } from 'node:util'

const tracer = trace.getTracer('coterie')
const propagator = new W3CTraceContextPropagator()

export function traceCoterie(): void {
  subscribe<OperationTrace>('coterie:operation', call =>
    call.operation === 'queue.add' || call.operation === 'tx.enqueue' ? startAdd(call) : startCall(call)
  )
  subscribe<QueryTrace>('coterie:query', startCall)
  subscribe<TransactionTrace>('coterie:transaction', startCall, ({ runs }) => ({ 'coterie.transaction.runs': runs }))
  subscribe<JobTrace>('coterie:job', startJob)
}

/** @param outcomeOf returns the attributes that are known only at the end */
function subscribe<Call extends Trace>(
  channel: string,
  startSpan: (call: Call) => Span,
  outcomeOf: (call: Call) => Attributes = () => ({})
): void {
  const open = new WeakMap<Call, { readonly span: Span; readonly scope: { dispose(): void } }>()
  // A call that was already running when this subscribed has no entry.
  tracingChannel<Call>(channel).subscribe({
    start(call) {
      const span = startSpan(call)
      const parent = channel === 'coterie:job' ? ROOT_CONTEXT : context.active()
      open.set(call, { span, scope: context.attach(trace.setSpan(parent, span)) })
    },
    // The synchronous part of the call is over. What it has started keeps the span, and the caller gets its own back.
    end: call => open.get(call)?.scope.dispose(),
    error(call) {
      const span = open.get(call)?.span
      if (span !== undefined) recordError(span, call.error)
    },
    asyncEnd: call => open.get(call)?.span.setAttributes(outcomeOf(call)).end()
  })
}

/** The name stays out of the span's name, because that of a lock or a sublevel may contain an ID. */
function startCall({ operation, name }: Trace): Span {
  return tracer.startSpan(operation, {
    kind: SpanKind.CLIENT,
    attributes: { 'db.system.name': 'coterie', 'db.operation.name': operation, 'db.collection.name': name }
  })
}

function startAdd(call: OperationTrace): Span {
  const span = tracer.startSpan(`send ${call.name}`, {
    kind: SpanKind.PRODUCER,
    attributes: messaging('send', call.name)
  })
  const headers: { traceparent?: string } = {}
  propagator.inject(trace.setSpan(ROOT_CONTEXT, span), headers, defaultTextMapSetter)
  call.traceContext = headers.traceparent
  return span
}

function startJob({ name, id, attempt, traceContext }: JobTrace): Span {
  const attributes = { ...messaging('process', name), 'messaging.message.id': id, 'coterie.job.attempt': attempt }
  const options = { kind: SpanKind.CONSUMER, attributes, links: linksTo(traceContext) }
  return tracer.startSpan(`process ${name}`, options, ROOT_CONTEXT)
}

function linksTo(traceparent: string | undefined): Link[] {
  const origin = trace.getSpanContext(propagator.extract(ROOT_CONTEXT, { traceparent }, defaultTextMapGetter))
  return origin === undefined ? [] : [{ context: origin }]
}

const messaging = (type: 'send' | 'process', queue: string | undefined): Attributes => ({
  'messaging.system': 'coterie',
  'messaging.operation.name': type,
  'messaging.operation.type': type,
  'messaging.destination.name': queue
})

function recordError(span: Span, thrown: unknown): void {
  // The handler has only postponed its job.
  if (thrown instanceof RetryLaterError) return
  const error = thrown instanceof Error ? thrown : new Error(inspect(thrown))
  span.setStatus({ code: SpanStatusCode.ERROR })
  span.setAttribute('error.type', 'code' in error && typeof error.code === 'string' ? error.code : error.name)
  // Coterie's messages may quote a key, which can be a secret such as a session ID. The code says what went wrong.
  if (!(error instanceof StoreError)) span.recordException(error)
}
