/** Sets up OpenTelemetry's SDK for a process of the example. An application would export its spans to a collector. */
import { context, trace } from '@opentelemetry/api'
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks'
import { hrTimeToMilliseconds } from '@opentelemetry/core'
import { type ReadableSpan, type SpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace'

/** The parts of a span that the example prints, as plain data. */
export interface EndedSpan {
  readonly id: string
  readonly parent: string | undefined
  readonly links: readonly string[]
  readonly name: string
  readonly attributes: ReadableSpan['attributes']
  /** The messages of its recorded exceptions. */
  readonly exceptions: readonly string[]
  readonly startMs: number
  readonly durationMs: number
}

const plain = (span: ReadableSpan): EndedSpan => ({
  id: span.spanContext().spanId,
  parent: span.parentSpanContext?.spanId,
  links: span.links.map(link => link.context.spanId),
  name: span.name,
  attributes: span.attributes,
  exceptions: span.events.map(event => String(event.attributes?.['exception.message'])),
  startMs: hrTimeToMilliseconds(span.startTime),
  durationMs: hrTimeToMilliseconds(span.duration)
})

export function startSdk(onEnd: (span: EndedSpan) => void): void {
  const processor: SpanProcessor = {
    onStart: () => {},
    onEnd: span => onEnd(plain(span)),
    forceFlush: () => Promise.resolve(),
    shutdown: () => Promise.resolve()
  }
  context.setGlobalContextManager(new AsyncLocalStorageContextManager())
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [processor] }))
}
