/**
 * The budget for queued responses: per connection, per node, and the share that is reserved for small responses.
 *
 * Mutations caught: no limit per connection; no limit per node; no reserve for small responses; an oversized response
 * is never accepted; sent bytes still count; idle connections are not forgotten.
 */
import { describe, expect, test } from 'vitest'
import {
  responseBytes,
  ResponseBudget,
  type Recipient
} from '../../../../../../store/server/node/calls/response-budget.ts'

const LONG = 100_000
const SHORT = 1000

/** A client that drains its queue when the test tells it to. */
class Client implements Recipient {
  readonly connectionId: number
  #queued = 0
  measured = 0

  constructor(connectionId: number) {
    this.connectionId = connectionId
  }

  queuedBytes(): number {
    this.measured++
    return this.#queued
  }

  /** Requests a response of this size. */
  ask(room: ResponseBudget, bytes: number): boolean {
    if (!room.fits(this, bytes)) return false
    room.add(this, bytes)
    this.#queued += bytes
    return true
  }

  takes(bytes: number): void {
    this.#queued -= bytes
  }
}

describe.each([
  ['a connection', (): ResponseBudget => new ResponseBudget(100 * LONG, 8 * LONG), (): number => 1],
  ['a node', (): ResponseBudget => new ResponseBudget(8 * LONG, 100 * LONG), (index: number): number => index]
])('reservations within the limit of %s', (_, create, connectionOf) => {
  /** Reserves all that can be reserved, and fills the rest of the budget with large and then small responses. */
  function fill(room: ResponseBudget) {
    const first = new Client(1)
    const tries = [1, 2, 3, 4, 5, 6].map(index => room.reserve(new Client(connectionOf(index)), LONG))
    const asked = (bytes: number): number => Array.from({ length: 200 }).filter(() => first.ask(room, bytes)).length
    return { first, reserved: tries.filter(one => one !== undefined), large: asked(LONG), asked }
  }

  test('take at most half, and leave the rest to first attempts and small responses', () => {
    const { reserved, large, asked } = fill(create())
    expect([reserved.length, large, asked(SHORT)]).toEqual([4, 3, 100])
  })

  test('keep their room when other responses have used up the rest', () => {
    const room = create()
    const { first, reserved, asked } = fill(room)
    asked(SHORT)
    expect(room.fits(first, LONG, room.release(reserved[0]))).toBe(true)
  })

  test('admit a response that has grown a little, but not one of any size', () => {
    const room = create()
    const { first, reserved } = fill(room)
    const releasedBytes = room.release(reserved[0])
    expect([LONG + SHORT, 2 * LONG].map(bytes => room.fits(first, bytes, releasedBytes))).toEqual([true, false])
  })

  test('are released only once', () => {
    const room = create()
    const reservation = room.reserve(new Client(1), LONG)
    expect([room.release(reservation), room.release(reservation)]).toEqual([LONG, 0])
    expect(fill(room).reserved).toHaveLength(4)
  })
})

describe('the response budget', () => {
  test("lets large responses use seven eighths of a connection's limit, and small responses all of it", () => {
    const room = new ResponseBudget(100 * LONG, 8 * LONG)
    const client = new Client(1)
    for (let answer = 1; answer <= 7; answer++) expect(client.ask(room, LONG)).toBe(true)
    expect(client.ask(room, LONG)).toBe(false)
    for (let answer = 1; answer <= 100; answer++) expect(client.ask(room, SHORT)).toBe(true)
    expect(client.ask(room, SHORT)).toBe(false)
    expect(new Client(2).ask(room, LONG), 'of another connection').toBe(true)
    client.takes(101 * SHORT + LONG)
    expect(client.ask(room, LONG)).toBe(true)
  })

  test("counts a response against the node's limit until it has been sent", () => {
    const room = new ResponseBudget(8 * LONG, 5 * LONG)
    const [a, b, c] = [new Client(1), new Client(2), new Client(3)]
    for (let answer = 1; answer <= 4; answer++) expect(a.ask(room, LONG)).toBe(true)
    for (let answer = 1; answer <= 3; answer++) expect(b.ask(room, LONG)).toBe(true)
    expect(c.ask(room, LONG)).toBe(false)
    expect(c.ask(room, SHORT)).toBe(true)
    b.takes(LONG)
    expect(c.ask(room, LONG - SHORT)).toBe(true)
    expect(c.ask(room, LONG)).toBe(false)
  })

  test('accepts a response above the limit when nothing is queued', () => {
    const room = new ResponseBudget(SHORT, SHORT)
    const [a, b] = [new Client(1), new Client(2)]
    expect(a.ask(room, LONG)).toBe(true)
    expect(a.ask(room, 1)).toBe(false)
    expect(b.ask(room, 1)).toBe(false)
    a.takes(LONG)
    expect(b.ask(room, LONG)).toBe(true)
  })

  test('does not poll connections while far below the limit, and forgets idle connections', () => {
    const room = new ResponseBudget(10 ** 9)
    const clients = Array.from({ length: 3000 }, (_, id) => new Client(id))
    for (const client of clients) {
      expect(client.ask(room, SHORT)).toBe(true)
      client.takes(SHORT)
    }
    // Once for its own request, and once when a thousand other connections arrived.
    expect(Math.max(...clients.map(({ measured }) => measured))).toBeLessThanOrEqual(2)
  })
})

test('counts the keys and values of a response, but not write acknowledgements or errors', () => {
  const [key, value] = [new Uint8Array(10), new Uint8Array(1000)]
  expect(responseBytes({ kind: 'values', values: [value, null], versions: [1, 0], seq: 1 })).toBeGreaterThanOrEqual(
    1000
  )
  expect(
    responseBytes({
      kind: 'page',
      page: { logIndexes: [1], count: 1, bytes: Buffer.concat([key, value]), lengths: [10, 1000], next: null }
    })
  ).toBeGreaterThanOrEqual(1010)
  expect(responseBytes({ kind: 'written', seq: 1 })).toBe(0)
  expect(responseBytes({ kind: 'error', code: 'NOT_READY', message: 'x'.repeat(1000), definite: true, epoch: 1 })).toBe(
    0
  )
})
