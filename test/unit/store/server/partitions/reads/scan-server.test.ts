/**
 * How node A confirms its leadership for a scan, and how it queues scans. The replicas are real, and
 * the test delivers the lease messages and finishes the disk reads.
 */
import { describe, expect } from 'vitest'
import { nextTurn } from '../../../../../../membership/environment/system.ts'
import type { StoreId } from '../../../../../../membership/model/index.ts'
import {
  CONFIRM_WAIT_MS,
  PAGES_AT_ONCE_MAX,
  SCANS_MAX,
  ScanServer
} from '../../../../../../store/server/partitions/reads/scan-server.ts'
import type { TransactionStep, TwoPhaseMessage } from '../../../../../../store/protocol/client-messages.ts'
import { STUCK_MS } from '../../../../../../store/server/replication/leader/guards/locks.ts'
import { EVERYTHING } from '../../../../../../store/protocol/records/key-range.ts'
import type { PageResult } from '../../../../../../store/protocol/scan-messages.ts'
import type { ReplicaResponse } from '../../../../../../store/server/replication/protocol/effects.ts'
import type { LeaseMessage } from '../../../../../../store/server/replication/protocol/lease-messages.ts'
import type { PageSource } from '../../../../../../store/server/storage/reads/page-reader.ts'
import { ManualClock } from '../../../client/fixture.ts'
import { bytes, id, of, put, type ReplicaNet } from '../../replication/replica-harness.ts'
import { createNet, test } from '../../replication/routes.ts'

const [A, B] = [id('A'), id('B')]

class Node {
  readonly net: ReplicaNet
  readonly clock = new ManualClock()
  readonly server: ScanServer
  /** Lease requests that have not been delivered. */
  readonly leaseRequests: { readonly to: StoreId; readonly message: LeaseMessage }[] = []
  /** Disk reads that have not finished. */
  readonly reads: { readonly source: PageSource; readonly finish: (found?: Partial<PageResult>) => void }[] = []
  probeCount = 0
  /** By the ticket of the read in `net`. */
  readonly #probes = new Map<number, { readonly partition: number; readonly ticket: number }>()
  readonly #responses = new Map<number, ReplicaResponse>()
  #tickets = 0

  /** Partitions 0 and 1 share one replica group, which A leads. A has no replica of partition 2. */
  constructor(leaseMs: number) {
    const net = (this.net = createNet('ABC', {}, { leaseMs, leaseDriftPercent: 5, leaseReadsMin: 1000 }))
    net.view(1, 'ABC', 'ABC')
    net.settle()
    const leases = net.leases.get('A')!
    this.server = new ScanServer({
      clock: this.clock,
      now: () => net.now,
      leases,
      replica: partition => (partition < 2 ? net.replica('A') : undefined),
      requestLease: to => {
        if (to !== A && !this.leaseRequests.some(request => request.to === to))
          this.leaseRequests.push({ to, message: leases.request(net.now, to) })
      },
      probe: (partition, ticket) => {
        this.probeCount++
        this.#probes.set(net.read('A', 'any'), { partition, ticket })
      },
      resume: () => net.input('A', { kind: 'tick' }),
      readPage: (_scan, source) =>
        new Promise(resolve => {
          this.reads.push({
            source,
            finish: found => resolve({ count: 0, bytes: new Uint8Array(0), lengths: [], next: null, ...found })
          })
        }),
      runOnDisk: work => void work(),
      respond: (ticket, _anchor, response) => {
        expect(this.#responses.has(ticket)).toBe(false)
        this.#responses.set(ticket, response)
      }
    })
  }

  scan(): number {
    const spec = { ...EVERYTHING, reverse: false, returns: 'keys', limit: 10, bytesMax: 1000 } as const
    this.server.request(++this.#tickets, 0, { ...spec, partitions: [0, 1, 2] })
    return this.#tickets
  }

  /** Has B respond to its lease request, and drops the request to C. Returns a function that delivers the grant. */
  grant(): () => void {
    const { net } = this
    const { message } = this.leaseRequests.splice(0).find(({ to }) => to === B)!
    const grant = net.leases.get('B')!.receive(net.now, A, message)!
    return () => {
      net.leases.get('A')!.receive(net.now, B, grant)
      this.server.leaseGranted(grant.request)
    }
  }

  /** Delivers the replicas' messages, and the responses to probes. */
  settle(): void {
    this.net.settle()
    for (const [read, { partition, ticket }] of [...this.#probes]) {
      const response = this.net.answers.get(read)
      if (response !== undefined && this.#probes.delete(read))
        expect(this.server.probed(ticket, partition, response)).toBe(true)
    }
  }

  /** Finishes the disk reads. Returns the partitions that a scan's page covers, an error code, or 'pending'. */
  async outcome(ticket: number): Promise<number[] | string> {
    for (const { finish } of this.reads.splice(0)) finish()
    await nextTurn()
    const response = this.#responses.get(ticket)
    if (response?.kind === 'page') return [0, 1, 2].filter(partition => response.page.logIndexes[partition]! >= 0)
    return response?.kind === 'error' ? response.code : 'pending'
  }

  /** B and C promise a higher ballot to B. A hears nothing of it. */
  depose(): void {
    const ballot = { epoch: 1, attempt: 1, store: B }
    for (const name of 'BC')
      this.net.input(name, { kind: 'message', from: B, message: { kind: 'prepare', generation: 0, ballot } })
  }
}

describe('confirming the leadership', () => {
  test.each([0, 1000])('one response from a peer confirms all partitions, with leaseMs %i', async leaseMs => {
    const node = new Node(leaseMs)
    const scan = node.scan()
    expect(await node.outcome(scan)).toBe('pending')
    node.grant()()
    expect(await node.outcome(scan)).toEqual([0, 1])
    expect(node.probeCount).toBe(0)
  })

  test('sends nothing while the lease from an earlier scan is valid', async () => {
    const node = new Node(1000)
    node.scan()
    node.grant()()
    expect(await node.outcome(node.scan())).toEqual([0, 1])
    expect(node.leaseRequests).toEqual([])
    node.net.now += 1000
    expect(await node.outcome(node.scan())).toBe('pending')
  })

  test('ignores a response to a request that was sent before the scan arrived', async () => {
    const node = new Node(0)
    const first = node.scan()
    const deliver = node.grant()
    const second = node.scan()
    deliver()
    // A response from C to the later request makes the node look at the scan again.
    node.server.leaseGranted(node.leaseRequests.at(-1)!.message.request)
    expect([await node.outcome(first), await node.outcome(second)]).toEqual([[0, 1], 'pending'])
  })

  test('probes the partitions if the peer has a new lease number, and then needs no more probes', async () => {
    const node = new Node(0)
    node.net.leases.get('B')!.revoke(A)
    const first = node.scan()
    node.grant()()
    expect(await node.outcome(first)).toBe('pending')
    node.settle()
    expect(await node.outcome(first)).toEqual([0, 1])
    const second = node.scan()
    node.grant()()
    expect(await node.outcome(second)).toEqual([0, 1])
    expect(node.probeCount).toBe(2)
  })

  test('redirects the scan if the peers have promised the partition to another leader', async () => {
    const node = new Node(1000)
    node.depose()
    const scan = node.scan()
    node.grant()()
    expect(node.reads).toEqual([])
    node.settle()
    expect(await node.outcome(scan)).toBe('NOT_LEADER')
  })

  test('serves only the anchor if the lease requests are lost, and nothing without a quorum', async () => {
    const node = new Node(1000)
    node.net.lost = of('*', 'A')
    const scan = node.scan()
    await node.clock.advance(CONFIRM_WAIT_MS)
    node.settle()
    expect(await node.outcome(scan)).toBe('pending')
    node.net.lost = () => false
    node.net.pass(300)
    node.settle()
    expect(await node.outcome(scan)).toEqual([0])
  })
})

test('a page includes committed changes that are not applied yet, and no uncommitted ones', () => {
  const node = new Node(0)
  node.net.batch('A', { a: '1', b: null })
  node.net.settle()
  node.net.lost = of('append', 'A')
  node.net.batch('A', { c: 'never' })
  node.scan()
  node.grant()()
  const { changes } = node.reads[0]!.source.unapplied[0]!
  expect(changes.map(({ key, value }) => `${Buffer.from(key).toString()}=${value?.length}`)).toEqual([
    'a=1',
    'b=undefined'
  ])
})

describe('the queue', () => {
  /** A node that is reading as many pages as it may. */
  function busy(): Node {
    const node = new Node(1000)
    node.scan()
    node.grant()()
    while (node.reads.length < PAGES_AT_ONCE_MAX) node.scan()
    return node
  }

  test('limits the pages that are read at once, and the scans that wait', async () => {
    const node = busy()
    const scans = Array.from({ length: SCANS_MAX + 1 }, () => node.scan())
    expect(node.reads).toHaveLength(PAGES_AT_ONCE_MAX)
    expect(await node.outcome(scans.at(-1)!)).toBe('STORE_OVERLOADED')
    expect(node.reads).toHaveLength(PAGES_AT_ONCE_MAX)
    expect(await node.outcome(scans[0]!)).toEqual([0, 1])
  })

  test('drops a scan whose client has given up, without reading its page', async () => {
    const node = busy()
    const scan = node.scan()
    node.server.cancel(scan)
    expect(await node.outcome(scan)).toBe('STORE_ABORTED')
    expect(node.reads).toEqual([])
  })

  test('refuses a scan whose anchor lost its leader while it was queued', async () => {
    const node = busy()
    const scan = node.scan()
    node.depose()
    node.net.batch('A', { a: 'refused' })
    node.settle()
    expect(await node.outcome(scan)).toBe('NOT_READY')
  })
})

describe('locks of transactions (X3)', () => {
  let tickets = 1000

  function send({ net }: Node, message: TwoPhaseMessage): number {
    net.input('A', { kind: 'twoPhase', ticket: ++tickets, message })
    net.settle()
    return tickets
  }

  const prepare = (node: Node, attempt: string, step: TransactionStep = put(attempt, 'new')): number =>
    send(node, { kind: 'prepare', attempt, home: 5, age: 1, steps: [step], alone: true })

  const finish = (node: Node, attempt: string, seq: number): number => send(node, { kind: 'finish', attempt, seq })

  function leased(): Node {
    const node = new Node(1000)
    node.scan()
    node.grant()()
    return node
  }

  test('a page waits for a write lock that was taken while the scan was queued', async () => {
    const node = leased()
    for (let index = 1; index < PAGES_AT_ONCE_MAX; index++) node.scan()
    const scan = node.scan()
    prepare(node, 'first')
    expect([await node.outcome(scan), await node.outcome(scan)]).toEqual(['pending', 'pending'])
    finish(node, 'first', 2)
    await nextTurn()
    expect(await node.outcome(scan)).toEqual([0, 1])
  })

  test('a page does not wait for a lock on a key that was only checked', async () => {
    const node = leased()
    prepare(node, 'first', { kind: 'check', key: bytes('key'), ifVersion: 0 })
    expect(await node.outcome(node.scan())).toEqual([0, 1])
  })

  test('a waiting scan keeps new locks out until it has taken its page', async () => {
    const node = leased()
    prepare(node, 'first')
    const scan = node.scan()
    const second = prepare(node, 'second')
    finish(node, 'first', 2)
    expect(node.net.answer(second)).toBe('waits')
    await nextTurn()
    node.net.settle()
    expect([await node.outcome(scan), node.net.answer(second)]).toEqual([[0, 1], 'done'])
  })

  test('a scan gives up on a stuck lock, and lets other transactions continue', async () => {
    const node = leased()
    prepare(node, 'first')
    const scan = node.scan()
    const second = prepare(node, 'second')
    node.net.pass(STUCK_MS)
    await node.clock.advance(STUCK_MS)
    node.net.settle()
    expect([await node.outcome(scan), node.net.answer(second)]).toEqual(['NOT_READY', 'done'])
    expect(await node.outcome(node.scan())).toBe('NOT_READY')
  })
})

describe('a page that finds overdue values', () => {
  async function removing(partition: number): Promise<[Node, number]> {
    const node = new Node(0)
    const scan = node.scan()
    node.grant()()
    node.reads.shift()!.finish({ overdue: [{ partition, key: bytes('x') }] })
    await nextTurn()
    return [node, scan]
  }

  test('waits for the removal at its anchor, however long that takes', async () => {
    const [node, scan] = await removing(0)
    await node.clock.advance(2 * STUCK_MS)
    expect(await node.outcome(scan)).toBe('pending')
    node.settle()
    await nextTurn()
    expect(await node.outcome(scan)).toEqual([0, 1])
  })

  test('leaves out another partition whose removal is stuck', async () => {
    const [node, scan] = await removing(1)
    await node.clock.advance(STUCK_MS)
    expect(await node.outcome(scan)).toEqual([0])
    node.settle()
  })

  test('fails if the leader of its anchor is deposed', async () => {
    const [node, scan] = await removing(0)
    node.depose()
    node.settle()
    expect(await node.outcome(scan)).toBe('NOT_LEADER')
  })
})
