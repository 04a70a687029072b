/** The node's side of watch streams, over logs that the test fills. */
import { expect, test } from 'vitest'
import type { Remote } from '../../../../../../membership/environment/environment.ts'
import { nextTurn } from '../../../../../../membership/environment/system.ts'
import { type Entry, NO_BALLOT, ownOperation, withoutValues } from '../../../../../../store/server/log/entries.ts'
import { Dispatcher } from '../../../../../../store/server/node/watch/dispatcher.ts'
import type { FollowedShardComponents } from '../../../../../../store/server/node/watch/followed-shard.ts'
import { Publisher, type PublisherComponents, Subscriber } from '../../../../../../store/server/node/watch/publisher.ts'
import { NodeStream } from '../../../../../../store/server/node/watch/stream.ts'
import { ChangeReader } from '../../../../../../store/protocol/packed-changes.ts'
import { FROM_NOW, type WatchBatch } from '../../../../../../store/protocol/watch-messages.ts'
import { ManualClock } from '../../../client/fixture.ts'

/** Entries up to `archivedIndex` can only be read from the disk. */
class FakeReplica {
  isLeading = true
  readonly entries: Entry[] = []
  readonly data = {
    commit: 0,
    log: {
      compactedIndex: 0,
      archivedIndex: 0,
      last: 0,
      hasCompactedChangesAfter: (seq: number): boolean => seq < this.data.log.compactedIndex,
      entry: (seq: number) => (seq > this.data.log.archivedIndex ? this.entries[seq] : undefined)
    }
  }
}

class Node {
  readonly clock = new ManualClock()
  readonly replicas = [new FakeReplica(), new FakeReplica()] as const
  isCongested = false
  /** False for a leader that has been replaced without noticing. */
  isVerifiable = true
  readonly publisher: Publisher

  constructor() {
    const verifier = {
      verify: (partitions: number[], listener: (confirmed: number[], failed: number[]) => void) =>
        this.isVerifiable ? listener(partitions, []) : listener([], partitions)
    }
    const host = {
      replica: (partition: number) => this.replicas[partition],
      readLog: (
        partition: number,
        _id: number,
        { from, to }: { from: number; to: number },
        done: (entries: Entry[]) => void
      ) => {
        const entries = this.replicas[partition]!.entries.slice(from, Math.min(to, from + 2) + 1)
        void Promise.resolve(entries).then(done)
      },
      reads: { verifier, sharedVerifier: verifier }
    }
    this.publisher = new Publisher({
      clock: this.clock,
      host: host as unknown as PublisherComponents['host'],
      budget: { fits: () => !this.isCongested, add: () => {} },
      dispatcher: new Dispatcher({ environment: {} } as FollowedShardComponents),
      ended: subscriber => this.publisher.remove(subscriber)
    })
  }

  /** Appends an entry of operations such as `a=1`. A key without a value is deleted. */
  append(operations: string, partition = 0): void {
    const { entries, data } = this.replicas[partition]!
    const seq = ++data.log.last
    const changes = operations.split(' ').map(operation => {
      const [key, value] = operation.split('=').map(text => Buffer.from(text))
      return value === undefined ? ({ kind: 'del', key: key! } as const) : ({ kind: 'put', key: key!, value } as const)
    })
    entries[seq] = { seq, ballot: NO_BALLOT, body: { kind: 'write', id: ownOperation(seq), operations: changes } }
  }

  commit(operations: string, partition = 0): void {
    this.append(operations, partition)
    this.replicas[partition]!.data.commit++
    this.publisher.replicaChanged(partition)
  }

  watch(after: number, { prefix = '', credit = 1e9, partitions = [0] } = {}): Watch {
    const options = { id: 1, prefix: Buffer.from(prefix), firstPartition: 0, partitionCount: 2, progressEntries: 4 }
    const watch = new Watch(this, new NodeStream(options))
    watch.subscriber.stream.grant(credit)
    for (const partition of partitions) watch.subscriber.stream.subscribe(partition, after)
    this.publisher.add(watch.subscriber)
    this.publisher.subscribe(watch.subscriber, partitions)
    return watch
  }
}

class Watch {
  readonly subscriber: Subscriber
  readonly #node: Node
  readonly #batches: WatchBatch[] = []

  constructor(node: Node, stream: NodeStream) {
    this.#node = node
    const remote = { reply: (batch: WatchBatch) => this.#batches.push(batch) }
    this.subscriber = new Subscriber(stream, remote as unknown as Remote, undefined)
  }

  grant(credit: number): void {
    this.subscriber.stream.grant(credit)
    this.#node.publisher.serve(this.subscriber)
  }

  /** Describes what has arrived since the last call. A span of partition 0 reads `1..3 a=1 b`. */
  async received(): Promise<string[]> {
    await nextTurn()
    return this.#batches.splice(0).flatMap(({ segments, entries, released, blocked, error }) => {
      const lines: string[] = []
      for (let at = 0, start = 0; at < segments.length; at += 4) {
        const [partition, after, upTo, length] = segments.slice(at, at + 4) as [number, number, number, number]
        const words = [`${partition === 0 ? '' : `p${partition} `}${after}..${upTo}`]
        for (const reader = new ChangeReader(Buffer.from(entries), start, (start += length)); !reader.done;) {
          const { key, value } = reader.next()
          words.push(value === null ? key.toString() : `${key.toString()}=${value.toString('utf8', 0, 8)}`)
        }
        lines.push(words.join(' '))
      }
      if (blocked !== undefined) lines.push(`blocked on ${blocked.bytes}`)
      return [...lines, ...released.map(partition => `released ${partition}`), ...(error ? [error.code] : [])]
    })
  }
}

test('sends the current position or the missed changes, and then each commit', async () => {
  const node = new Node()
  node.commit('a=1')
  node.commit('a=2 b')
  const [now, resumed] = [node.watch(FROM_NOW), node.watch(1)]
  expect([await now.received(), await resumed.received()]).toEqual([['-1..2'], ['1..2 a=2 b']])
  node.commit('c=3')
  expect([await now.received(), await resumed.received()]).toEqual([['2..3 c=3'], ['2..3 c=3']])
  expect(node.clock.timers).toBe(0)
})

test('sends only keys with the prefix, and only the last operation on each', async () => {
  const node = new Node()
  node.commit('x1=0 y=1 x2=2 x1=3')
  expect(await node.watch(0, { prefix: 'x' }).received()).toEqual(['0..1 x2=2 x1=3'])
  expect(await node.watch(0, { prefix: 'z' }).received()).toEqual(['0..1'])
})

test('sends nothing that is not committed', async () => {
  const node = new Node()
  const live = node.watch(0)
  await live.received()
  node.append('a=1')
  node.commit('b=2')
  expect([await live.received(), await node.watch(0).received()]).toEqual([['0..1 a=1'], ['0..1 a=1']])
})

test('stays within its credit, and continues from the log when it gets more', async () => {
  const node = new Node()
  // Each of these entries takes 21 bytes.
  const watch = node.watch(0, { credit: 50 })
  await watch.received()
  for (const key of 'abcd') node.commit(`${key}=1`)
  expect(await watch.received()).toEqual(['0..2 a=1 b=1', 'blocked on 21'])
  node.commit('e=1')
  watch.grant(60)
  expect(await watch.received()).toEqual([])
  watch.grant(200)
  expect(await watch.received()).toEqual(['2..5 c=1 d=1 e=1'])
})

test('keeps its credit for an entry that waits, and takes turns between partitions', async () => {
  const node = new Node()
  const watch = node.watch(0, { credit: 50, partitions: [0, 1] })
  await watch.received()
  node.commit(`big=${'x'.repeat(100)}`)
  node.commit('small=1', 1)
  node.commit(`big=${'y'.repeat(100)}`)
  expect(await watch.received()).toEqual(['blocked on 122'])
  watch.grant(200)
  expect(await watch.received()).toEqual(['0..1 big=xxxxxxxx', 'p1 0..1 small=1', 'blocked on 122'])
})

test('ends a batch at about 1 MiB, and continues in the next', async () => {
  const node = new Node()
  for (const key of 'abc') node.commit(`${key}=${'x'.repeat(600_000)}`)
  const watch = node.watch(0)
  expect(await watch.received()).toEqual(['0..2 a=xxxxxxxx b=xxxxxxxx'])
  await node.clock.advance(0)
  expect(await watch.received()).toEqual(['2..3 c=xxxxxxxx'])
})

test('queues nothing on a congested connection, and sends the changes once it has room', async () => {
  const node = new Node()
  const watch = node.watch(0, { credit: 50 })
  await watch.received()
  node.isCongested = true
  node.commit('a=1')
  await node.clock.advance(100)
  node.commit('b=2')
  await node.clock.advance(100)
  expect(await watch.received()).toEqual([])
  node.isCongested = false
  await node.clock.advance(100)
  expect(await watch.received()).toEqual(['0..2 a=1 b=2'])
})

test('reads entries that have left memory from the disk', async () => {
  const node = new Node()
  for (const key of 'abcdef') node.commit(`${key}=1`)
  node.replicas[0].data.log.archivedIndex = 5
  // More streams than may read the disk at once.
  const watches = Array.from({ length: 20 }, () => node.watch(1))
  for (const watch of watches)
    expect(
      (await watch.received())
        .join(' ')
        .match(/\w(?==)/g)
        ?.join('')
    ).toBe('bcdef')
})

test('fails with WATCH_TOO_OLD if the log has dropped watched values, or any entry', async () => {
  const node = new Node()
  const [{ entries, data }] = node.replicas
  for (const key of ['x1', 'x2', 'x3', 'y']) node.commit(`${key}=1`)
  entries[2] = withoutValues(entries[2]!)
  expect(await node.watch(0, { prefix: 'x' }).received()).toEqual(['0..1 x1=1', 'WATCH_TOO_OLD'])
  expect(await node.watch(1).received()).toEqual(['WATCH_TOO_OLD'])
  expect(await node.watch(2, { prefix: 'x' }).received()).toEqual(['2..3 x3=1', '3..4'])
  expect(await node.watch(0, { prefix: 'y' }).received()).toEqual(['0..4 y=1'])
  data.log.compactedIndex = data.log.archivedIndex = 3
  expect(await node.watch(2, { prefix: 'y' }).received()).toEqual(['WATCH_TOO_OLD'])
  expect(await node.watch(3, { prefix: 'y' }).received()).toEqual(['3..4 y=1'])
})

test('rejects a position beyond the end of the log', async () => {
  expect(await new Node().watch(99).received()).toEqual(['STORE_INVALID_OPTIONS'])
})

test('reports the position of a quiet prefix before the log drops it, and with each heartbeat', async () => {
  const node = new Node()
  const watch = node.watch(0, { prefix: 'x' })
  await watch.received()
  for (let count = 0; count < 6; count++) node.commit('y=1')
  expect(await watch.received()).toEqual(['0..4'])
  watch.subscriber.stream.heartbeat()
  watch.grant(0)
  expect(await watch.received()).toEqual(['4..6'])
})

test('releases a partition when the node steps down, or cannot verify that it leads', async () => {
  const node = new Node()
  const watch = node.watch(0, { partitions: [0, 1] })
  await watch.received()
  node.replicas[0].isLeading = false
  node.publisher.replicaChanged(0)
  expect(await watch.received()).toEqual(['released 0'])
  node.isVerifiable = false
  expect(await node.watch(FROM_NOW, { partitions: [1] }).received()).toEqual(['released 1'])
  node.publisher.audit(1000)
  expect(await watch.received()).toEqual(['released 1'])
})

test('collects changes for a while after a large fan-out', async () => {
  const node = new Node()
  const watches = Array.from({ length: 100 }, () => node.watch(0))
  for (const watch of watches) await watch.received()
  await node.clock.advance(1000)
  node.commit('a=1')
  expect(await watches[0]!.received()).toEqual(['0..1 a=1'])
  node.commit('b=1')
  await nextTurn()
  node.commit('c=1')
  expect(await watches[0]!.received()).toEqual([])
  await node.clock.advance(200)
  expect(await watches[0]!.received()).toEqual(['1..3 b=1 c=1'])
})
