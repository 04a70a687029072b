/**
 * Checks every page of a scan that a simulated client receives against the committed history. For each partition that a
 * page covers:
 *
 * - its log index is at least that of the last write that was committed when the request was sent (rule S7);
 * - its items are exactly the partition's keys at that index, within the part of the range that the page covers.
 *
 * Owns the requests that have no response yet.
 */
import type { Transport } from '../../../../membership/environment/index.ts'
import { decodeRequest, decodeResponse } from '../../../../store/protocol/client-codec.ts'
import { isEphemeral } from '../../../../store/protocol/records/ephemeral-records.ts'
import { isInternalKey, isListedKey } from '../../../../store/protocol/records/internal-keys.ts'
import { isWithin, upTo } from '../../../../store/protocol/records/key-range.ts'
import { NOT_COVERED, type Page, type ScanSpec } from '../../../../store/protocol/scan-messages.ts'
import { unpackPage } from '../../../unit/store/server/storage/reads/page-harness.ts'
import { hex } from './committed-history.ts'
import type { StoreOracle } from './oracle.ts'

interface SentScan {
  readonly scan: ScanSpec
  /** For each requested partition, the last write that was committed. */
  readonly lastWrites: readonly number[]
  /** The oracle's count of lost entries. If it changes, the history was rewritten and the page cannot be checked. */
  readonly lost: number
}

/** @param content as `contentOfValue` returns it */
function isListedBy({ only, returns }: ScanSpec, key: Uint8Array, content: string): boolean {
  if (only === 'records') return isListedKey(key)
  if (isInternalKey(key)) return false
  return only !== 'lasting' || returns !== 'entries' || !isEphemeral(Number(content.split(' until ')[1] ?? 0))
}

export class PageOracle {
  readonly #oracle: StoreOracle
  readonly #fail: (error: Error) => void
  /** The number of scan requests, of pages that were checked, and of those that left out a requested partition. */
  readonly counts = { requests: 0, pages: 0, partial: 0 }

  constructor(oracle: StoreOracle, fail: (error: Error) => void) {
    this.#oracle = oracle
    this.#fail = fail
  }

  /** Wraps the transport of a client. */
  observe(transport: Transport): Transport {
    const sent = new Map<number, SentScan>()
    const send: Transport['send'] = (to, channel, message, stream) => {
      const request = (message as { kind?: unknown }).kind === 'scan' ? decodeRequest(message) : undefined
      if (request?.kind === 'scan') {
        const { scan } = request
        const lastWrites = scan.partitions.map(partition => this.#oracle.history(partition).lastWrite)
        sent.set(request.request, { scan, lastWrites, lost: this.#oracle.lost })
        this.counts.requests++
      }
      transport.send(to, channel, message, stream)
    }
    const receive: Transport['receive'] = (channel, receiver) => {
      transport.receive(channel, (message, from) => {
        const response = (message as { kind?: unknown }).kind === 'page' ? decodeResponse(message) : undefined
        const request = response === undefined ? undefined : sent.get(response.request)
        if (response?.kind === 'page' && request?.lost === this.#oracle.lost) {
          sent.delete(response.request)
          const problem = this.#problemOf(request, response.page)
          if (problem !== undefined) this.#fail(new Error(problem))
        }
        receiver(message, from)
      })
    }
    return new Proxy(transport, {
      get(target, name) {
        if (name === 'send') return send
        if (name === 'receive') return receive
        const value: unknown = Reflect.get(target, name, target)
        return typeof value === 'function' ? (value.bind(target) as unknown) : value
      }
    })
  }

  #problemOf({ scan, lastWrites }: SentScan, page: Page): string | undefined {
    this.counts.pages++
    if (page.logIndexes.includes(NOT_COVERED)) this.counts.partial++
    const range = upTo(scan, scan.reverse, page.next)
    const expected: string[] = []
    for (const [position, partition] of scan.partitions.entries()) {
      const logIndex = page.logIndexes[position]!
      if (logIndex === NOT_COVERED) continue
      if (logIndex < lastWrites[position]!)
        return `a page shows partition ${partition} at ${logIndex}, but ${lastWrites[position]} was committed before the request`
      for (const [name, content] of this.#oracle.history(partition).replay(logIndex)) {
        const key = Buffer.from(name, 'hex')
        if (!isWithin(key, range) || !isListedBy(scan, key, content)) continue
        expected.push(scan.returns === 'entries' ? `${name} ${content.split(' ')[1]}` : name)
      }
    }
    if (page.count !== expected.length)
      return `a page counts ${page.count} keys, but the history has ${expected.length}`
    if (scan.returns === 'count') return undefined
    const found = unpackPage(page, scan.returns).map(item => item.map(hex).join(' '))
    const wrong = expected.find(item => !found.includes(item))
    return wrong === undefined ? undefined : `a page at ${page.logIndexes.join()} lacks the item ${wrong.slice(0, 100)}`
  }
}
