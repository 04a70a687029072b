/** The node's end of a watch stream, played by a test against a `Fixture`. */
import { packEntry } from '../../../../../store/protocol/packed-changes.ts'
import type { WatchBatch, WatchOpen } from '../../../../../store/protocol/watch-messages.ts'
import type { Fixture, SentWatch } from '../fixture.ts'

/** The keys and values of each entry, by log index. Null is a deletion. */
export type Entries = Readonly<Record<number, Readonly<Record<string, string | null>>>>

export const packEntries = (entries: Entries): Buffer =>
  Buffer.concat(
    Object.entries(entries).map(([seq, changes]) =>
      packEntry(
        Number(seq),
        false,
        Object.entries(changes).map(([key, value]) => ({
          key: Buffer.from(key),
          value: value === null ? null : Buffer.from(value)
        }))
      )
    )
  )

export class ScriptedStream {
  readonly to: string
  readonly open: WatchOpen
  /** The position that the client has for each partition of `open`. */
  readonly positions: Map<number, number>
  nextNumber = 0
  readonly #fixture: Fixture

  constructor(fixture: Fixture, { to, message }: SentWatch) {
    this.#fixture = fixture
    this.to = to
    this.open = message as WatchOpen
    this.positions = new Map(this.open.partitions.map((partition, index) => [partition, this.open.positions[index]!]))
  }

  /** Returns the streams that the client has opened since the last call. */
  static async opened(fixture: Fixture): Promise<ScriptedStream[]> {
    await fixture.turn()
    const { watchMessages } = fixture.transport
    fixture.transport.watchMessages = watchMessages.filter(({ message }) => message.kind !== 'watchOpen')
    return watchMessages.filter(({ message }) => message.kind === 'watchOpen').map(sent => new this(fixture, sent))
  }

  /** Returns the only new stream, after accepting its partitions. */
  static async accepted(fixture: Fixture, commit = 3): Promise<ScriptedStream> {
    const streams = await this.opened(fixture)
    if (streams.length !== 1) throw new Error(`expected one new stream, found ${streams.length}`)
    streams[0]!.accept(commit)
    return streams[0]!
  }

  get partition(): number {
    return this.open.partitions[0]!
  }

  get #messages(): SentWatch['message'][] {
    const all = this.#fixture.transport.watchMessages.map(({ message }) => message)
    return all.filter(({ stream }) => stream === this.open.stream)
  }

  get credit(): number {
    return Math.max(this.open.credit, ...this.#messages.map(message => ('credit' in message ? message.credit : 0)))
  }

  get isClosed(): boolean {
    return this.#messages.some(({ kind }) => kind === 'watchClose')
  }

  send(fields: Partial<WatchBatch> = {}): void {
    const empty = { segments: [], entries: new Uint8Array(0), released: [] }
    this.#fixture.transport.deliver({
      kind: 'watchBatch',
      stream: this.open.stream,
      number: this.nextNumber++,
      ...empty,
      ...fields
    })
  }

  /** Confirms every partition. Those from now on start at `commit`. */
  accept(commit: number): void {
    const segments = [...this.positions].flatMap(([partition, after]) => {
      this.positions.set(partition, after < 0 ? commit : after)
      return [partition, after, after < 0 ? commit : after, 0]
    })
    this.send({ segments })
  }

  /** Sends one span, which ends at its last entry unless `upTo` is given. */
  push(entries: Entries, { partition = this.partition, upTo = Number(Object.keys(entries).at(-1)) } = {}): void {
    const bytes = packEntries(entries)
    this.send({ segments: [partition, this.positions.get(partition)!, upTo, bytes.length], entries: bytes })
    this.positions.set(partition, upTo)
  }
}
