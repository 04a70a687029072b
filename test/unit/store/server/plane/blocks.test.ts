/** How a node collects the runs of its partitions into blocks, and how it distributes the runs of a received block. */
import { describe, expect } from 'vitest'
import { BLOCK_BYTES, NOT_LOGGED } from '../../../../../store/server/log/entry-block.ts'
import type { PartitionLog } from '../../../../../store/server/log/log.ts'
import { BlockReceiver } from '../../../../../store/server/plane/block-receiver.ts'
import { BlockSender } from '../../../../../store/server/plane/block-sender.ts'
import { appendOfRun } from '../../../../../store/server/peers/block-messages.ts'
import type { Replica } from '../../../../../store/server/replication/replica.ts'
import type { BlockAck, PendingRun } from '../../../../../store/server/plane/blocks.ts'
import { blockOf, LEADER, logOf, received, type Run, runOf, runsOf, writeOf } from '../log/blocks.ts'
import { ballot, id } from '../replication/replica-harness.ts'
import { createNet, test } from '../replication/routes.ts'

const partitionsOf = (block: Uint8Array): string => String(runsOf(block).map(({ partition }) => partition))

/** Records events, and holds blocks until the test makes them durable. */
class Node {
  readonly #events: string[] = []
  readonly #callbacks: (() => void)[] = []

  record(event: string): void {
    this.#events.push(event)
  }

  persist(description: string, done: () => void): void {
    this.record(`persist ${description}`)
    this.#callbacks.push(done)
  }

  /** Returns the events since the last call. */
  take(): string[] {
    return this.#events.splice(0)
  }

  /** Makes the oldest block durable. */
  sync(): void {
    this.#callbacks.shift()!()
  }
}

describe('BlockSender', () => {
  class Sending extends Node {
    /** The large messages in flight, as `peer partition`. */
    readonly large = new Set<string>()
    /** The numbers of the blocks that were sent. */
    readonly numbers: number[] = []
    /** What the runs of a partition need after an ack. @default 'nothing' */
    readonly needs = new Map<number, ReturnType<PendingRun['acknowledged']>>()
    readonly inputs: unknown[] = []
    readonly written: number[] = []
    readonly sender: BlockSender

    constructor(nonce = 1000) {
      super()
      this.sender = new BlockSender({
        self: LEADER,
        nonce,
        send: (to, message) => {
          this.numbers.push(message.number)
          this.record(`send ${partitionsOf(message.block)} to ${to}${message.incarnation}`)
        },
        hasLargeInFlight: (to, partition) => this.large.has(`${to} ${partition}`),
        written: partition => this.written.push(partition),
        stalled: partition => this.record(`touch ${partition}`),
        persist: (block, _, done) => this.persist(partitionsOf(block), done),
        now: () => 1000,
        advance: partition => this.inputs.push(`advance ${partition}`),
        asAppended: (from, run, ack) =>
          this.inputs.push(`ack of ${from}${ack.incarnation} for ${run.partition} up to ${run.last}`)
      })
    }

    /** Adds a run for some peers, and returns those that need an append. */
    add(fields: Partial<Run>, peers: string, incarnation = 1): string[] {
      const run = runOf(fields)
      const { partition } = run
      const followers = [...peers].map(peer => ({ store: id(peer), incarnation }))
      const pending: PendingRun = {
        ...run,
        logged: () => {
          this.record(`logged ${partition} up to ${run.last}`)
          return this.needs.has(partition)
        },
        stalled: () => this.record(`unsettle ${partition}`),
        acknowledged: (_, follower) => {
          this.record(`${followers.find(own => own === follower)?.store} has ${partition} up to ${run.last}`)
          return this.needs.get(partition) ?? 'nothing'
        }
      }
      this.sender.addRun(pending, run.dataId, logOf(run) as PartitionLog)
      return followers.filter(follower => !this.sender.sendRun(follower)).map(({ store }) => store)
    }

    /** Closes a block with a run of each partition, for B. Returns its number. */
    send(...partitions: number[]): number {
      for (const partition of partitions) this.add({ partition }, 'B')
      this.sender.close()
      this.take()
      return this.numbers.at(-1)!
    }

    ack(from: string, number: number, fields: Partial<BlockAck> = {}): string[] {
      const ack = { kind: 'ack', number, incarnation: 1, lease: 7, unsynced: false, declined: [], ...fields } as const
      this.sender.acknowledged(id(from), ack)
      return this.take()
    }
  }

  test('logs one block, sends each peer only its runs, and reports the runs once they are durable', () => {
    const node = new Sending()
    node.add({ partition: 4 }, 'BC')
    node.add({ partition: 5, first: 7 }, 'BD')
    node.add({ partition: 6 }, 'BC')
    expect(node.take()).toEqual([])
    node.sender.close()
    expect(node.take()).toEqual(['send 4,5,6 to B1', 'send 4,6 to C1', 'send 5 to D1', 'persist 4,5,6'])
    node.add({ partition: 7 }, 'D')
    node.sender.close()
    node.sender.close()
    expect(node.take()).toEqual(['send 7 to D1', 'persist 7'])
    node.sync()
    expect(node.take()).toEqual(['logged 4 up to 2', 'logged 5 up to 7', 'logged 6 up to 2'])
  })

  test('starts another block when one is full', () => {
    const node = new Sending()
    const bodies = [writeOf('x', 'v'.repeat(BLOCK_BYTES / 2))]
    for (const partition of [0, 1, 2]) node.add({ partition, bodies }, 'B')
    node.sender.close()
    expect(node.take()).toEqual(['send 0,1 to B1', 'persist 0,1', 'send 2 to B1', 'persist 2'])
  })

  test('sends no run that would overtake a large message of its partition', () => {
    const node = new Sending()
    node.large.add('B 1')
    expect([0, 1, 2].map(partition => node.add({ partition }, 'BC'))).toEqual([[], ['B'], []])
    node.sender.close()
    expect(node.take()).toEqual(['send 0,2 to B1', 'send 0,1,2 to C1', 'persist 0,1,2'])
  })

  test('sends no run under another incarnation than its leader knows', () => {
    const node = new Sending()
    expect([node.add({ partition: 0 }, 'B', 2), node.add({ partition: 1 }, 'B', 1)]).toEqual([[], ['B']])
    node.sender.close()
    expect(node.take()).toEqual(['send 0 to B2', 'persist 0,1'])
  })

  test("hands a peer's ack to the runs that it was sent", () => {
    const node = new Sending()
    node.add({ partition: 4 }, 'B')
    node.add({ partition: 5, first: 7 }, 'BC')
    node.sender.close()
    node.take()
    const [toB, toC] = node.numbers as [number, number]
    expect(node.ack('C', toC)).toEqual(['C has 5 up to 7'])
    expect(node.ack('B', toB)).toEqual(['B has 4 up to 2', 'B has 5 up to 7'])
    expect([node.inputs, node.written]).toEqual([[], [4, 5]])
  })

  test('gives a replica only the input that its run asks for', () => {
    const node = new Sending()
    node.needs.set(1, 'advance').set(2, 'message')
    node.ack('B', node.send(0, 1, 2), { incarnation: 3, unsynced: true })
    expect(node.inputs.splice(0)).toEqual(['advance 1', 'ack of B3 for 2 up to 2'])
    node.sync()
    expect(node.inputs).toEqual(['advance 1', 'advance 2'])
  })

  test('takes acks in any order, and each only once', () => {
    const node = new Sending()
    const [first, second] = [node.send(0), node.send(1)]
    expect([second, second, first, first].map(number => node.ack('B', number))).toEqual([
      ['B has 1 up to 2'],
      [],
      ['B has 0 up to 2'],
      []
    ])
  })

  test('ignores an ack from another peer, or for a block that it has not sent', () => {
    const node = new Sending()
    const number = node.send(0)
    expect([node.ack('C', number), node.ack('B', number + 1)]).toEqual([[], []])
    expect(node.ack('B', number)).toEqual(['B has 0 up to 2'])
  })

  test('ignores an ack for an earlier process', () => {
    const [earlier, node] = [new Sending(1000), new Sending(2 ** 48)]
    const number = node.send(0)
    expect([node.ack('B', earlier.send(0)), node.ack('B', number)]).toEqual([[], ['B has 0 up to 2']])
  })

  test("skips the declined runs, by their positions in the peer's block, and wakes their leaders", () => {
    const node = new Sending()
    node.add({ partition: 9 }, '')
    expect(node.ack('B', node.send(0, 1, 2, 3), { declined: [0, 2, 7] })).toEqual([
      'unsettle 0',
      'touch 0',
      'B has 1 up to 2',
      'unsettle 2',
      'touch 2',
      'B has 3 up to 2'
    ])
  })

  test('asks for ticks, and wakes the leaders of runs that have had no ack for a whole tick, once', () => {
    const node = new Sending()
    expect(node.sender.needsTick).toBe(false)
    node.ack('B', node.send(0))
    node.send(1, 2)
    expect(node.sender.needsTick).toBe(true)
    node.sender.tick(10)
    expect([node.take(), node.sender.needsTick]).toEqual([[], true])
    node.sender.tick(1)
    node.sender.tick(1)
    expect([node.take(), node.sender.needsTick]).toEqual([['unsettle 1', 'touch 1', 'unsettle 2', 'touch 2'], false])
  })

  test('forgets a block that has had no ack for 100 ticks', () => {
    const node = new Sending()
    const [first, second] = [node.send(0), node.send(1)]
    for (let tick = 0; tick < 99; tick++) node.sender.tick(1)
    expect(node.ack('B', first)).toContain('B has 0 up to 2')
    node.sender.tick(1)
    expect(node.ack('B', second)).toEqual([])
  })
})

describe('BlockReceiver', () => {
  /** A follower of A whose log holds A's no-op. */
  function follower(): Replica {
    const net = createNet('ABC')
    net.view(1, 'ABC', 'ABC')
    net.pass(500)
    return net.replica('B')
  }

  class Receiving extends Node {
    readonly replicas = [follower(), follower(), follower()]
    isAdmitting = true
    lease = 7
    readonly acks: unknown[] = []
    readonly written: number[] = []
    readonly #receiver = new BlockReceiver({
      send: (to, ack) => {
        this.acks.push(ack)
        this.record(`ack to ${to} without [${String(ack.declined)}]`)
      },
      written: partition => this.written.push(partition),
      ackFor: () => ({ incarnation: 4, lease: this.lease, unsynced: true }),
      persist: (block, _, done) => {
        const runs = runsOf(block).map(({ partition, dataId }) =>
          dataId === NOT_LOGGED ? '-' : `${partition}/${dataId}`
        )
        this.persist(String(runs), done)
      },
      now: () => 1000,
      lane: partition => this.replicas[partition]?.followerLane,
      open: (now, partition, run) => this.replicas[partition]!.openFor(now, run),
      admits: () => this.isAdmitting,
      asAppend: (from, message) => {
        const [{ partition }, { prev, incarnation }] = [message.block.cursor, appendOfRun(message)]
        return () => this.record(`append ${partition} after ${prev.seq} from ${from} for ${incarnation}`)
      },
      apply: partition => this.record(`apply ${partition}`),
      failed: (partition, error) => this.record(`${partition} failed: ${String(error)}`)
    })

    /** Receives runs that carry the leader's data ID, 9. */
    receive(...runs: Partial<Run>[]): string[] {
      const block = received(blockOf(...runs.map(fields => runOf({ dataId: 9, ...fields }))))
      this.#receiver.receive(LEADER, { kind: 'block', number: 55, block, incarnation: 3 })
      return this.take()
    }
  }

  test('logs the runs under its own data IDs, and acks them once the block is durable', () => {
    const node = new Receiving()
    expect(node.receive({ partition: 2 }, { partition: 0 })).toEqual(['persist 2/1,0/1'])
    node.sync()
    expect(node.take()).toEqual(['ack to A without []'])
    expect(node.written, 'they will get a tick').toEqual([2, 0])
  })

  test('names the block in its ack, and the lease at the time of the append', () => {
    const node = new Receiving()
    node.receive({})
    node.lease++
    node.sync()
    expect(node.acks).toEqual([{ kind: 'ack', number: 55, incarnation: 4, lease: 7, unsynced: true, declined: [] }])
  })

  test('neither logs nor acks a run that needs an append, and takes the other runs', () => {
    const node = new Receiving()
    expect(node.receive({ partition: 0, first: 5 }, { partition: 1 }, { partition: 7 })).toEqual([
      'persist -,1/1,-',
      'append 0 after 4 from A for 3',
      'append 7 after 1 from A for 3'
    ])
    node.sync()
    expect(node.take()).toEqual(['ack to A without [0,2]'])
    expect(node.written).toEqual([1])
  })

  test('hands the block to the disk before an append that follows a run of the same partition', () => {
    const node = new Receiving()
    expect(node.receive({}, { first: 3, ballot: ballot(1, 1, 'A') })).toEqual([
      'persist 0/1,-',
      'append 0 after 2 from A for 3'
    ])
  })

  test('logs nothing of a block that the node does not admit, and says so at once', () => {
    const node = new Receiving()
    node.isAdmitting = false
    expect(node.receive({})).toEqual(['ack to A without [0]', 'append 0 after 1 from A for 3'])
    expect(node.replicas[0]!.data!.log.last).toBe(1)
  })

  test('has a replica apply the entries that its runs have committed', () => {
    const node = new Receiving()
    const events = node.receive({ bodies: [...'wxyz'].map(key => writeOf(key)) }, { first: 6 })
    expect(events, 'it follows the block').toEqual(['persist 0/1,0/1', 'apply 0'])
  })

  test('stops at a replica that throws, and logs nothing', () => {
    const node = new Receiving()
    node.replicas[1]!.openFor = () => {
      throw new Error('broken')
    }
    expect(node.receive({ partition: 0 }, { partition: 1 })).toEqual(['1 failed: Error: broken'])
  })
})
