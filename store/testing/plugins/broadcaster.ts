/**
 * The conformance suite for `Broadcaster` plugins.
 *
 * Rapid (ATC '18), section 4.3, allows alerts and votes to be gossiped or sent directly to each member, and rule M11
 * bounds the cost. A broadcaster may spread messages in any way that stays within `framesMax`.
 */
import {
  createBitmap,
  type Cut,
  cutDigest,
  type CutDigest,
  normalizeCut,
  setBit,
  type View
} from '../../../membership/model/index.ts'
import type { BroadcasterFactory, BroadcastMessage } from '../../../membership/index.ts'
import { type ConsensusMessage, type Report, reportBy } from '../../../membership/internal.ts'
import { SeededRandom } from '../../../membership/environment/index.ts'
import { makeMember } from './members.ts'
import { BroadcastNetwork, factsOf, type LinkModel } from './broadcaster-network.ts'
import { type Filled, plainCount, withDefaults } from '../../../membership/base/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { type Check, runChecks } from './check.ts'
import { expect } from './expect.ts'
import { heapBytes } from './heap.ts'
import { Supervisor } from './supervisor.ts'

/** Options for `checkBroadcaster`. */
export interface BroadcasterExpectations {
  /**
   * Returns the most frames that the network may carry before every member has received one message from each of
   * `origins` members that broadcast at the same time. A message to ten members counts as ten frames.
   * @default the larger of one frame from each origin to each member, and four frames from each member to each
   * neighbour
   */
  readonly framesMax?: ((members: number, origins: number, ringCount: number) => number) | undefined
  /**
   * The cluster sizes to test.
   * @default [2, 3, 12, 30]
   */
  readonly sizes?: readonly number[] | undefined
  /**
   * How many random seeds each randomized rule runs with.
   * @default 1
   */
  readonly seeds?: number | undefined
}

interface BroadcasterSetting extends Filled<BroadcasterExpectations> {
  readonly factory: BroadcasterFactory
}

const SIZES = Object.freeze([2, 3, 12, 30])
/** A cluster size at which gossip needs fewer frames than unicast. */
const LARGE_SIZE = 50
/** Larger clusters run with only the first seed. */
const SMALL_SIZE_MAX = 30
const LOSS = 0.3
/** How often an origin may repeat its messages under 30% loss. */
const REPETITIONS_MAX = 20
/** Messages of each kind in each half of the flood test: more than a broadcaster should remember. */
const FLOOD = 70_000
const FLOOD_GROWTH_BYTES_MAX = 4_000_000
/** A member can fetch a missing cut on request. Every other fact must arrive unprompted. */
const CUTS = /^cut /

const joiners = Array.from({ length: 4 }, (_, index) => makeMember(`joiner-${index}`))

type Headless<Message> = Message extends ConsensusMessage ? Omit<Message, 'configurationId' | 'epoch'> : never

function consensus({ sender, position }: View, message: Headless<ConsensusMessage>): BroadcastMessage {
  const { configurationId, epoch } = position
  return { kind: 'consensus', sender, position, message: { ...message, configurationId, epoch } as ConsensusMessage }
}

function bit(view: View, index: number): Uint8Array {
  const bitmap = createBitmap(view.size)
  setBit(bitmap, index)
  return bitmap
}

const cutOf = (index: number): Cut => normalizeCut([makeMember(`of-cut-${index}`)], [])

function vote(view: View, index: number, cut: Cut): BroadcastMessage {
  return consensus(view, { kind: 'votes', proposals: [{ digest: cutDigest(cut), cut, bitmap: bit(view, index) }] })
}

function accepted(view: View, index: number, round: number): BroadcastMessage {
  return consensus(view, {
    kind: 'accepted',
    ballot: { round, member: 0 },
    digest: cutDigest(cutOf(0)),
    bitmap: bit(view, index)
  })
}

function prepare(view: View, index: number): BroadcastMessage {
  return consensus(view, { kind: 'prepare', ballot: { round: 1, member: index } })
}

/** Returns alerts that a member could send: about its first subject, and about joiners. */
function alerts(view: View): BroadcastMessage[] {
  const about = [...view.subjects.slice(0, 1).map(subject => ({ subject })), ...joiners.map(joiner => ({ joiner }))]
  const reports = about
    .map(subject => reportBy(view.self.id, view.overlay, subject, 0))
    .filter((report): report is Report => report !== undefined)
  return reports.length === 0 ? [] : [{ kind: 'alerts', sender: view.sender, position: view.position, reports }]
}

/** Returns the messages that a member broadcasts during a view change. */
function viewChangeMessages(view: View, index: number): BroadcastMessage[] {
  return [...alerts(view), vote(view, index, cutOf(index % 2)), accepted(view, index, 1)]
}

function broadcastFrom(network: BroadcastNetwork, origins: Iterable<number>, what = viewChangeMessages): void {
  for (const origin of origins)
    for (const message of what(network.views[origin]!, origin)) network.originate(origin, message)
}

function expectAllDelivered(network: BroadcastNetwork, ignored?: RegExp): void {
  for (const index of network.views.keys())
    expect(network.missing(index, ignored), `facts missing at member ${index} of ${network.size}`).toEqual([])
  expect(network.fabricated, 'facts that no member originated').toEqual([])
}

/** Repeats the broadcasts, as real origins do, until every member knows every fact. */
function repeatUntilDelivered(network: BroadcastNetwork, origins: readonly number[]): void {
  for (let repetition = 0; repetition < REPETITIONS_MAX; repetition++) {
    broadcastFrom(network, origins)
    network.run()
    if (network.known.every((_, index) => network.missing(index, CUTS).length === 0)) break
  }
  expectAllDelivered(network, CUTS)
}

const lossy =
  (random: SeededRandom): LinkModel =>
  () =>
    random.next() < LOSS ? [] : [1]

export const BROADCASTER_CHECKS: readonly Check<BroadcasterSetting>[] = [
  {
    name: 'delivers a broadcast from any member to all members, including its cuts',
    run: ({ factory, sizes }) => {
      for (const size of sizes) {
        for (const origin of new Set([0, 1, Math.floor(size / 2), size - 1])) {
          const network = new BroadcastNetwork(factory, size)
          broadcastFrom(network, [origin], (view, index) => [...viewChangeMessages(view, index), prepare(view, index)])
          network.run()
          expectAllDelivered(network)
        }
      }
    }
  },
  {
    name: 'delivers simultaneous broadcasts from all members, including their cuts',
    run: ({ factory, sizes }) => {
      for (const size of sizes) {
        const network = new BroadcastNetwork(factory, size)
        broadcastFrom(network, network.views.keys())
        network.run()
        expectAllDelivered(network)
      }
    }
  },
  {
    name: 'delivers 100 different proposals from 100 members, in valid messages',
    run: ({ factory }) => {
      const network = new BroadcastNetwork(factory, 100)
      broadcastFrom(network, network.views.keys(), (view, index) => [vote(view, index, cutOf(index))])
      network.run()
      expectAllDelivered(network)
    }
  },
  {
    name: 'delivers everything under 30% message loss if the origins repeat their broadcasts',
    run: ({ factory, sizes, seeds }) => {
      for (let seed = 0; seed < seeds; seed++) {
        for (const size of seed === 0 ? sizes : sizes.filter(size => size <= SMALL_SIZE_MAX)) {
          for (const origins of [[seed % size], [...Array(size).keys()]]) {
            const network = new BroadcastNetwork(factory, size)
            network.link = lossy(new SeededRandom(seed))
            repeatUntilDelivered(network, origins)
          }
        }
      }
    }
  },
  {
    name: 'delivers a repeated broadcast whose first attempt was lost entirely',
    run: ({ factory, sizes }) => {
      for (const size of sizes) {
        const network = new BroadcastNetwork(factory, size)
        network.link = () => []
        broadcastFrom(network, [0])
        network.run()
        network.link = () => [1]
        repeatUntilDelivered(network, [0])
      }
    }
  },
  {
    name: 'catches up an isolated member when the origins repeat their broadcasts',
    run: ({ factory, sizes }) => {
      for (const size of sizes) {
        const network = new BroadcastNetwork(factory, size)
        network.link = (from, to) => (from === 0 || to === 0 ? [] : [1])
        broadcastFrom(network, network.views.keys())
        network.run()
        expect(network.missing(0)).notToEqual([])
        network.link = () => [1]
        repeatUntilDelivered(network, [...network.views.keys()])
      }
    }
  },
  {
    name: 'tolerates duplicated and reordered messages',
    run: ({ factory, sizes, seeds }) => {
      for (let seed = 0; seed < seeds; seed++) {
        for (const size of seed === 0 ? sizes : sizes.filter(size => size <= SMALL_SIZE_MAX)) {
          const random = new SeededRandom(seed)
          const network = new BroadcastNetwork(factory, size)
          network.link = () => [random.next() * 100, random.next() * 300]
          repeatUntilDelivered(network, [...network.views.keys()])
        }
      }
    }
  },
  {
    name: 'does not forward a message that it has already seen',
    run: ({ factory }) => {
      const network = new BroadcastNetwork(factory, 30)
      broadcastFrom(network, network.views.keys(), (view, index) => [
        ...viewChangeMessages(view, index),
        prepare(view, index)
      ])
      network.run()
      const sent = network.sent.length
      network.repeatDeliveries()
      network.run()
      expect(network.sent.length - sent, 'messages sent in response to duplicates').toBe(0)
    }
  },
  {
    name: 'flush() sends all pending messages immediately, and nothing else',
    run: ({ factory, sizes }) => {
      for (const size of sizes) {
        const network = new BroadcastNetwork(factory, size)
        broadcastFrom(network, [0])
        network.flush(0)
        const sent = new Set(network.sent.flatMap(({ message }) => factsOf(message)))
        expect(
          [...network.originated].filter(fact => !sent.has(fact)),
          'facts still pending after flush()'
        ).toEqual([])
        expect(network.broadcasters[0]!.nextAtMs).toBe(Infinity)
        const before = network.sent.length
        network.flush(0)
        expect(network.sent.length - before, 'messages sent by flush() with nothing pending').toBe(0)
        network.run()
        expectAllDelivered(network)
      }
    }
  },
  {
    name: 'nextAtMs is the time of the next work: advance() does nothing before it, and something at it',
    run: ({ factory, seeds }) => {
      for (let seed = 0; seed < seeds; seed++) {
        const random = new SeededRandom(seed)
        const network = new BroadcastNetwork(factory, 30)
        for (let step = 0; step < 100; step++) {
          const origin = Math.floor(random.next() * network.size)
          const message = viewChangeMessages(network.views[origin]!, origin)[Math.floor(random.next() * 3)]
          if (message !== undefined) network.originate(origin, message)
          network.run(network.now + random.next() * 40)
        }
        network.run()
        for (const { nextAtMs } of network.broadcasters) expect(nextAtMs).toBe(Infinity)
      }
    }
  },
  {
    name: 'never sends to itself, to a non-member, twice to one receiver, or as the wrong sender',
    run: ({ factory, sizes }) => {
      // The network itself rejects such sends, so it is enough to broadcast every kind of message.
      for (const size of sizes) {
        const network = new BroadcastNetwork(factory, size)
        broadcastFrom(network, network.views.keys(), (view, index) => [
          ...viewChangeMessages(view, index),
          prepare(view, index)
        ])
        network.run()
        expect(
          network.sent.every(
            ({ from, message }) => message.sender.id === network.views[from]!.self.id || message.kind === 'consensus'
          )
        ).toBe(true)
      }
    }
  },
  {
    name: 'ignores bitmaps that have the wrong size or bits for non-members',
    run: ({ factory }) => {
      for (const size of [12, 30, 100]) {
        const network = new BroadcastNetwork(factory, size)
        const digest = cutDigest(cutOf(0))
        const length = Math.ceil(size / 8)
        const wrong = [
          new Uint8Array(length - 1).fill(1),
          new Uint8Array(length + 1).fill(1),
          new Uint8Array(length).fill(255)
        ]
        for (const bitmap of wrong) {
          for (const message of [
            consensus(network.views[1]!, { kind: 'votes', proposals: [{ digest, bitmap }] }),
            consensus(network.views[1]!, { kind: 'accepted', digest, bitmap, ballot: { round: 1, member: 0 } })
          ])
            network.relay(0, network.views[1]!.self.id, message)
        }
        network.run()
        broadcastFrom(network, [0])
        network.run()
        expectAllDelivered(network)
      }
    }
  },
  {
    name: 'does not mutate messages that it has sent or received',
    run: ({ factory }) => {
      for (const size of [3, 30]) {
        const network = new BroadcastNetwork(factory, size)
        network.freeze()
        for (let round = 0; round < 3; round++) {
          broadcastFrom(network, network.views.keys())
          network.run(network.now + 30)
        }
        network.run()
        network.verifyFrozen()
      }
    }
  },
  {
    name: 'sends at most framesMax frames, whether one member broadcasts or all do',
    run: ({ factory, framesMax, sizes }) => {
      for (const size of new Set([...sizes, LARGE_SIZE])) {
        for (const origins of [1, size]) {
          const network = new BroadcastNetwork(factory, size)
          broadcastFrom(network, Array(origins).keys(), (view, index) => [vote(view, index, cutOf(0))])
          network.run()
          expectAllDelivered(network)
          expect(network.frames, `frames, ${plainCount(origins, 'origin')}, ${plainCount(size, 'member')}`).toBeAtMost(
            framesMax(size, origins, network.tuning.ringCount)
          )
        }
      }
    }
  },
  {
    name: 'uses bounded memory and sends a bounded number of messages under a flood',
    run: ({ factory }) => {
      const network = new BroadcastNetwork(factory, 12)
      const [view, other] = [network.views[0]!, network.views[1]!]
      let frames = 0
      const broadcaster = factory(view, network.tuning, () => {
        frames++
      })
      let now = 0
      const flood = (from: number): void => {
        for (let index = from; index < from + FLOOD; index++) {
          const digest = `made up ${index}` as CutDigest
          const ballot = { round: index + 1, member: 1 }
          const reports: Report[] = [{ status: 'remove', attempt: index, subject: view.subjects[0]!, observers: 1 }]
          broadcaster.relay(now, other.self.id, {
            kind: 'alerts',
            sender: other.sender,
            position: other.position,
            reports
          })
          const messages: Headless<ConsensusMessage>[] = [
            { kind: 'votes', proposals: [{ digest, bitmap: bit(view, 1) }] },
            { kind: 'accepted', digest, ballot, bitmap: bit(view, 1) },
            { kind: 'prepare', ballot }
          ]
          for (const message of messages) broadcaster.relay(now, other.self.id, consensus(other, message))
          broadcaster.advance(++now)
        }
      }
      flood(0)
      const [before, sent] = [heapBytes(), frames]
      flood(FLOOD)
      expect(heapBytes() - before, 'heap growth in bytes during the second half of the flood').toBeLessThan(
        FLOOD_GROWTH_BYTES_MAX
      )
      expect(frames - sent, 'messages sent during the second half of the flood').toBeLessThan(FLOOD)
    }
  }
]

const framesMax: BroadcasterSetting['framesMax'] = (members, origins, ringCount) =>
  Math.max(origins * (members - 1), 4 * members * Math.min(ringCount, members - 1))

/**
 * Validates the expectations and fills in defaults.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function broadcasterSetting(
  factory: BroadcasterFactory,
  expectations: BroadcasterExpectations = {}
): BroadcasterSetting {
  const { callable, integer, list, names } = optionChecks
  names(expectations, ['framesMax', 'sizes', 'seeds'], 'expectation')
  const setting = withDefaults({ factory, framesMax, sizes: SIZES, seeds: 1 }, expectations)
  callable(setting.framesMax, 'framesMax', 'returns a number of messages')
  list(setting.sizes, 'sizes', Infinity, size =>
    integer(size, 'a number of members in sizes', 1, Number.MAX_SAFE_INTEGER)
  )
  integer(setting.seeds, 'seeds', 1, Number.MAX_SAFE_INTEGER)
  return setting
}

/**
 * Runs the conformance suite for a broadcaster plugin. The suite uses virtual time and takes a few seconds.
 * @param factory the function that you would pass to `startNode` as the `broadcaster` plugin
 * @throws {ConformanceError} listing every rule that the broadcaster violates
 * @throws {StoreError} STORE_INVALID_OPTIONS if `expectations` is invalid
 */
export async function checkBroadcaster(
  factory: BroadcasterFactory,
  expectations?: BroadcasterExpectations
): Promise<void> {
  const supervisor = new Supervisor()
  const setting = broadcasterSetting(supervisor.watchFactory(factory), expectations)
  await runChecks('broadcaster', BROADCASTER_CHECKS, setting, supervisor)
}
