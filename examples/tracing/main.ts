/**
 * OpenTelemetry spans from Coterie's tracing channels (opentelemetry.ts). Two requests place the same order, and
 * another process (worker.ts) runs its jobs. At the end, this prints the traces of both processes.
 *
 * Run it: npm run example -- tracing
 */
import { trace } from '@opentelemetry/api'
import { type Client, connect, StoreError } from 'coterie'
import { fork } from 'node:child_process'
import { on } from 'node:events'
import { fileURLToPath } from 'node:url'
import { Workspace } from '../base/workspace.ts'
import { traceCoterie } from './opentelemetry.ts'
import { type EndedSpan, startSdk } from './sdk.ts'

/** One for the invoice, and two for the mail. */
const ATTEMPTS = 3
/** The extension is .ts or .js, like that of this file. */
const WORKER = fileURLToPath(new URL(`./worker${import.meta.url.slice(-3)}`, import.meta.url))
const workspace = new Workspace('tracing')
const spans: EndedSpan[] = []

async function placeOrder(db: Client, id: string): Promise<void> {
  await db.transaction(async tx => {
    const price = (await tx.get('price')) ?? '10'
    await tx.put(`order/${id}`, price, { ifAbsent: true })
    await tx.enqueue('invoices', id)
  })
  await db.queue('mail').add(id, { backoffMs: 10 })
}

/** Stands for a web framework whose instrumentation starts a span for each request. */
function serve(request: string, handle: () => Promise<void>): Promise<void> {
  return trace.getTracer('shop').startActiveSpan(request, async span => {
    try {
      await handle()
    } catch (error) {
      if (!(error instanceof StoreError && error.code === 'CONDITION_FAILED')) throw error
      span.setAttribute('http.response.status_code', 409)
    } finally {
      span.end()
    }
  })
}

function pathTo(id: string): string {
  const { name, parent } = spans.find(span => span.id === id)!
  return parent === undefined ? name : `${pathTo(parent)} > ${name}`
}

function printChildren(parent: string | undefined, indent: string): void {
  for (const { id, name, attributes, exceptions, links, durationMs } of spans.filter(span => span.parent === parent)) {
    const { 'coterie.job.attempt': attempt, 'error.type': error } = attributes
    const notes = [`${durationMs.toFixed(1)} ms`]
    if (attempt !== undefined) notes.push(`attempt ${String(attempt)}`)
    if (error !== undefined) notes.push([`failed with ${String(error)}`, ...exceptions].join(': '))
    for (const link of links) notes.push(`added by ${pathTo(link)}`)
    console.log(`${indent}${name}: ${notes.join(', ')}`)
    printChildren(id, `${indent}  `)
  }
}

async function main(): Promise<void> {
  const worker = workspace.addProcess(fork(WORKER, [workspace.directory]))
  const messages = on(worker, 'message', { close: ['exit'] })
  const nextMessage = async <Message>(): Promise<Message> => {
    const next = await messages.next()
    if (next.done === true) throw new Error('the worker has exited by itself')
    return next.value[0] as Message
  }
  await using db = await connect([await nextMessage<string>()], { deadlineMs: 60_000 })

  startSdk(span => spans.push(span))
  traceCoterie()
  await serve('POST /orders', () => placeOrder(db, '1'))
  await serve('POST /orders again', () => placeOrder(db, '1'))

  const isAttempt = ({ attributes }: EndedSpan): boolean => 'coterie.job.attempt' in attributes
  while (spans.filter(isAttempt).length < ATTEMPTS) spans.push(await nextMessage<EndedSpan>())
  spans.sort((a, b) => a.startMs - b.startMs)
  printChildren(undefined, '')
}

await workspace.run(main)
