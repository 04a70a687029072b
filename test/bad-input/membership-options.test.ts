/**
 * Invalid plugins, options and calls for membership. Each fails before anything starts, with an error code and a
 * message that names the mistake.
 *
 * Mutations caught: a detector is validated only when another member joins; settings that are not an object are
 * ignored.
 */
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import {
  classicQuorum,
  type ClusterId,
  createMemoryHub,
  createSystemClock,
  createSystemRandom,
  fastQuorum,
  formatExplanation,
  formatMetrics,
  foundingConfiguration,
  GossipBroadcaster,
  type Member,
  type MemberId,
  Membership,
  type MembershipComponents,
  type MembershipOptions,
  nextConfiguration,
  phiAccrual,
  silentLog,
  StandIn,
  type StoreId,
  type Transport,
  UnicastBroadcaster,
  View,
  WindowedPing
} from '../../membership/index.ts'
import { Consensus } from '../../membership/consensus/consensus.ts'
import { CutDetector } from '../../membership/cut-detection/cut-detector.ts'
import { normalizeCut } from '../../membership/model/configuration.ts'
import { Overlay } from '../../membership/model/overlay.ts'
import { refusal } from './nodes.ts'

const FOUNDER: MembershipOptions = { clusterName: 'shop', found: true, preset: 'test' }
const system = { clock: createSystemClock(), random: createSystemRandom(), log: silentLog }

let transport: Transport
let membership: Membership

const make = (components: object = {}, options: object = {}): Membership =>
  new Membership({ environment: { ...system, transport }, ...components } as MembershipComponents<undefined>, {
    ...FOUNDER,
    ...options
  })

beforeEach(async () => {
  transport = createMemoryHub().transport('a:1')
  await transport.start()
  membership = make()
})

afterEach(async () => {
  await membership.close()
  await transport.close()
})

const refused = (message: RegExp): object => ({
  code: 'MEMBERSHIP_INVALID_OPTIONS',
  message: expect.stringMatching(message) as unknown
})

test.each<[string, () => unknown, RegExp]>([
  [
    'no components',
    () => new Membership(undefined as never, FOUNDER),
    /^components must be an object with environment, .*, not null/
  ],
  ['no environment', () => new Membership({} as never, FOUNDER), /^environment must be an object, not undefined/],
  [
    'an environment without a transport',
    () => make({ environment: system }),
    /^environment.transport must be a transport/
  ],
  ['a time as the clock', () => make({ environment: { clock: 5, transport } }), /^environment.clock must be a clock/],
  [
    'a null clock',
    () => make({ environment: { ...system, clock: null, transport } }),
    /^environment.clock must be a clock/
  ],
  [
    'a log that cannot warn',
    () => make({ environment: { ...system, log: { info: () => {} }, transport } }),
    /^environment.log must be a log, .* not an object without debug, warn, error/
  ],
  [
    'an address as the transport',
    () => make({ environment: { ...system, transport: 'a:1' } }),
    /^environment.transport must be a transport, .*, not 'a:1'/
  ],
  [
    'a lookup that is not a function',
    () => make({ environment: { ...system, transport, lookup: {} } }),
    /^environment.lookup must be a function/
  ],
  [
    'a directory as the storage',
    () => make({ storage: '/data' }),
    /^storage must be an abstract-level database, not '\/data'/
  ],
  [
    'a fold without its methods',
    () => make({ fold: { initial: () => 0 } }),
    /^fold must be a fold, not an object without next, encode, decode/
  ],
  [
    'the name of a detector',
    () => make({ detector: 'phi' }),
    /^detector must be a function that creates a failure detector/
  ],
  ['an invalid broadcaster', () => make({ broadcaster: {} }), /^broadcaster must be a function/],
  [
    'a function that returns a detector factory',
    () => make({ detector: () => phiAccrual() }),
    /^the component detector did not return a detector: the result lacks poll/
  ],
  [
    'an async broadcaster factory',
    () => make({ broadcaster: async () => {} }),
    /^the component broadcaster must return the broadcaster itself, not a promise/
  ],
  ['a number as the next incarnation', () => make({ nextIncarnation: 2 }), /^nextIncarnation must be a function/],
  ['settings that are a string', () => make({}, { settings: 'a=b' }), /^settings must be an object, not 'a=b'/],
  [
    'founding settings that are a list',
    () => make({}, { foundingSettings: [] }),
    /^foundingSettings must be an object, not a list/
  ],
  [
    'tags that are a list',
    () => make({}, { metadata: { tags: ['a'] } }),
    /^metadata.tags must be an object, not a list/
  ],
  ['an incarnation that is not exact', () => make({}, { incarnation: 2 ** 60 }), /^incarnation/],
  [
    'a detector with an option of null',
    () => phiAccrual(null as never),
    /^phiAccrual must be an object with threshold/
  ],
  [
    'a stand-in with a time as its clock',
    () => new StandIn({ clock: 5 } as never, { host: '127.0.0.1' }),
    /^clock must be a clock/
  ],
  ['a stand-in without options', () => new StandIn(system, undefined as never), /^options must be an object with host/],
  ['a quorum of half a member', () => fastQuorum(2.5), /^count must be an integer/],
  ['a majority of undefined', () => classicQuorum(undefined as never), /^count must be an integer .*, not undefined/],
  ['metrics of undefined', () => formatMetrics(undefined as never), /^metrics must be an object, not undefined/],
  [
    'an undefined explanation',
    () => formatExplanation(undefined as never),
    /^explanation must be an object, not undefined/
  ]
])('%s is refused', async (_name, call, message) => {
  expect(await refusal(call)).toMatchObject(refused(message))
})

describe('a protocol building block', () => {
  const member: Member = {
    id: 'm' as MemberId,
    address: 'a:1',
    storeId: 's' as StoreId,
    incarnation: 1,
    metadata: { zone: '', weight: 1, tags: {} },
    metadataVersion: 0
  }
  const configuration = foundingConfiguration('c' as ClusterId, 'shop', {}, member)
  const view = new View(configuration, member, 10)
  const wrong = (value: unknown): never => value as never

  test.each<[string, () => unknown, RegExp]>([
    [
      'a view of undefined',
      () => new View(wrong(undefined), member, 10),
      /^configuration must be an object, not undefined/
    ],
    ['a view without its own member', () => new View(configuration, wrong(undefined), 10), /^self must be an object/],
    ['an overlay of members alone', () => new Overlay(wrong([member])), /^configuration must be an object, not a list/],
    [
      'a cluster of a name',
      () => foundingConfiguration('c' as ClusterId, 'shop', {}, wrong('m')),
      /^a member must be an object, not 'm'/
    ],
    [
      'a cluster without settings',
      () => foundingConfiguration('c' as ClusterId, 'shop', wrong(null), member),
      /^settings must be an object, not null/
    ],
    [
      'a cut of undefined',
      () => nextConfiguration(configuration, wrong(undefined)),
      /^cut must be an object, not undefined/
    ],
    ['one removal instead of a list', () => normalizeCut([], wrong('m')), /^removals must be a list, not 'm'/],
    [
      'a cut detector without an overlay',
      () => new CutDetector(configuration, wrong(undefined)),
      /^overlay must be the Overlay of the configuration/
    ],
    ['consensus of undefined', () => new Consensus(wrong(undefined)), /^components must be an object/],
    ['a detector without tuning', () => new WindowedPing(0, wrong(undefined)), /^tuning must be an object/],
    [
      'a broadcaster that cannot send',
      () => new UnicastBroadcaster(view, wrong(undefined)),
      /^send must be a function/
    ],
    ['gossip about nothing', () => new GossipBroadcaster(wrong(undefined), 50, () => {}), /^view must be a View/]
  ])('%s is refused', async (_name, call, message) => {
    expect(await refusal(call)).toMatchObject(refused(message))
  })

  test('treats undefined as the default', () => {
    expect(new CutDetector(configuration, view.overlay, { batchWindowMs: undefined } as object)).toBeInstanceOf(
      CutDetector
    )
    expect(new Consensus({ configuration, self: member.id }, { retransmitMs: undefined } as object).isOpen).toBe(true)
  })
})

describe('a call on a member', () => {
  test.each<[string, () => unknown, RegExp]>([
    [
      'update without anything',
      () => membership.update(undefined as never),
      /^metadata must be an object, not undefined/
    ],
    ['update with a list', () => membership.update([] as never), /^metadata must be an object, not a list/],
    [
      'update with a time as its signal',
      () => membership.update({}, { signal: 5 as never }),
      /^signal must be an AbortSignal, not 5/
    ],
    [
      'confirm with a controller as its signal',
      () => membership.confirm({ signal: new AbortController() as never }),
      /^signal must be an AbortSignal, not an object/
    ],
    [
      'changes with the signal alone',
      () => membership.changes('now' as never),
      /^options must be an object with signal, not 'now'/
    ],
    ['changes with a string as its signal', () => membership.changes({ signal: 'now' as never }), /^signal/],
    [
      'leave with a deadline that is invalid',
      () => membership.leave({ deadlineMs: Number.NaN }),
      /^deadlineMs must be a number of at least 0, not NaN/
    ],
    ['leave with a string as its signal', () => membership.leave({ signal: 'now' as never }), /^signal/],
    [
      'metrics with a label that is a number',
      () => formatMetrics(membership.metrics(), { labels: { node: 1 as never } }),
      /^labels.node must be a string/
    ],
    [
      'metrics with traffic of undefined',
      () => formatMetrics(membership.metrics(), { traffic: {} as never }),
      /^traffic.sent must be an object/
    ]
  ])('%s is refused, and changes nothing', async (_name, call, message) => {
    await membership.start()
    expect(await refusal(call)).toMatchObject(refused(message))
    expect(membership.status).toBe('member')
    await membership.update({ zone: 'b' })
  })

  test('start rejects an invalid signal and can be retried', async () => {
    expect(await refusal(() => membership.start({} as never))).toMatchObject(refused(/^signal must be an AbortSignal/))
    await membership.start()
  })
})

test('treats null plugins and signals as the default', async () => {
  const member = make({ storage: null, detector: null, broadcaster: null, fold: null, nextIncarnation: null })
  await member.start(null as never)
  expect(member.configuration.members).toHaveLength(1)
  await member.close()
})
