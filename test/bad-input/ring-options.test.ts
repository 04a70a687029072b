/**
 * Invalid input to the ring. Each mistake throws a RingError whose code identifies the options, the configuration or
 * the encoded state as the cause.
 *
 * Mutations caught: an undefined option overrides its default; stores without a zone all share one zone; a key passed
 * as a partition has no replicas; a misspelt change is ignored.
 */
import { describe, expect, test } from 'vitest'
import {
  type ChoosingOptions,
  choosingPlacement,
  emptyTable,
  foldPlacement,
  partitionOf,
  placementFold,
  plan,
  PLACEMENT_DEFAULTS,
  type Roster,
  routingKey,
  Sharder,
  tokenRing,
  whatIf
} from '../../ring/index.ts'
import { identify, strategyOf } from '../../ring/strategy-trial.ts'
import { refusal } from './nodes.ts'

const member = (storeId: unknown, fields: object = {}, metadata: object = {}): object => ({
  storeId,
  incarnation: 1,
  metadata: { zone: '', weight: 1, ...metadata },
  ...fields
})
const rosterOf = (epoch: number, members: unknown): Roster => ({ epoch, members }) as Roster
const first = rosterOf(
  1,
  ['a', 'b', 'c'].map(name => member(name))
)
const placement = foldPlacement.first(first, { partitions: 16, replicas: 2 })
const parts = { self: 'a' as never, acquire: () => {}, release: () => {} }
const wrong = (value: unknown): never => value as never

test.each<[string, () => unknown, RegExp]>([
  ['a number as a key', () => partitionOf(wrong(5), 16), /^key must be a string or bytes, not 5/],
  ['a list as a key', () => routingKey(wrong([1, 2])), /^key must be a string or bytes, not a list/],
  [
    'a number of partitions that is a string',
    () => partitionOf('a', wrong('16')),
    /^partitions must be a power of two from 1 to 65536, not '16'/
  ],
  [
    'a misspelt option',
    () => foldPlacement.first(first, wrong({ replica: 2 })),
    /^unknown option 'replica' \(did you mean 'replicas'\?\)/
  ],
  [
    'options of null',
    () => tokenRing.first(first, wrong(null)),
    /^options must be an object with partitions, replicas, not null/
  ],
  ['a number as options', () => placementFold(foldPlacement, wrong(16)), /^options must be an object/],
  [
    'the name of a strategy',
    () => placementFold(wrong('fold')),
    /^strategy must be a strategy, such as foldPlacement .*, not 'fold'/
  ],
  ['a strategy of undefined', () => identify(wrong(undefined)), /^the placement must be a strategy/],
  [
    'a configuration as the placement before',
    () => foldPlacement.next(wrong(first), first),
    /^the placement must have been computed by a coterie\/ring strategy/
  ],
  ['to encode nothing', () => tokenRing.encode(wrong(undefined)), /^the placement must be an object, not undefined/],
  ['the strategy of undefined', () => strategyOf(wrong(null)), /^the placement must be an object, not null/],
  ['a table without an end', () => emptyTable('x', 1, Infinity, 1), /^partitions must be a power of two/],
  [
    'the seats of a key',
    () => placement.seats(wrong('user:1')),
    /^partition must be a partition number, as returned by partitionOf, not 'user:1'/
  ],
  ['the seats before the first partition', () => placement.seats(wrong(-1)), /^partition .* not -1/],
  ['the former holders of half a partition', () => placement.formerHolders(wrong(0.5)), /^partition .* not 0.5/],
  ['a plan from nothing', () => plan(wrong(undefined), placement), /^before must be a placement, not undefined/],
  [
    'a plan to a configuration',
    () => plan(placement, wrong(first)),
    /^after must be a placement, not an object without seats/
  ],
  [
    'what if, without a change',
    () => whatIf(placement, wrong(undefined)),
    /^changes must be an object with join, remove, drain, weights, replicas, not null/
  ],
  [
    'a misspelt change',
    () => whatIf(placement, wrong({ removed: ['a'] })),
    /^unknown change 'removed' \(did you mean 'remove'\?\)/
  ],
  ['one store instead of a list', () => whatIf(placement, { remove: wrong('a') }), /^remove must be a list, not 'a'/],
  [
    'weights that are not a map',
    () => whatIf(placement, { weights: wrong({ a: 2 }) }),
    /^weights must be a Map from stores to their weights/
  ],
  [
    'bytes that are not a number',
    () => whatIf(placement, {}, { partitionBytes: () => wrong(undefined) }),
    /^partitionBytes must be a number of at least 0, not undefined/
  ],
  [
    'a sharder of undefined',
    () => new Sharder(wrong(undefined)),
    /^components must be an object with self, acquire and release, not undefined/
  ],
  [
    'a sharder that cannot release',
    () => new Sharder(wrong({ self: 'a', acquire: () => {} })),
    /^components .* not an object without release/
  ],
  ['a sharder without self', () => new Sharder({ ...parts, self: wrong(undefined) }), /^self must be a string/],
  ['a sharder with a misspelt option', () => new Sharder(parts, wrong({ partition: 8 })), /did you mean 'partitions'/],
  [
    'a sharder with the name of a strategy',
    () => new Sharder(parts, { strategy: wrong('fold') }),
    /^strategy must be a strategy/
  ],
  [
    'a sharder restored from undefined',
    () => {
      new Sharder(parts).restore(wrong(undefined))
    },
    /^placement must be a placement, not undefined/
  ],
  [
    'a choosing placement of undefined',
    () => choosingPlacement(wrong(undefined)),
    /^options must be an object, not undefined/
  ],
  [
    'a choosing placement with a misspelt option',
    () => choosingPlacement(wrong({ name: 'x', choose: () => [], verison: 2 })),
    /did you mean 'version'/
  ],
  [
    'a choosing placement with a name for the rest',
    () => choosingPlacement({ name: 'x', choose: () => [], usual: wrong('fold') }),
    /^usual must be a strategy/
  ],
  [
    'a choosing placement with an invalid failed callback',
    () => choosingPlacement({ name: 'x', choose: () => [], failed: wrong('log') }),
    /^failed must be a function/
  ]
])('%s is refused with RING_INVALID_OPTIONS', async (_name, call, message) => {
  expect(await refusal(call)).toMatchObject({
    code: 'RING_INVALID_OPTIONS',
    message: expect.stringMatching(message) as unknown
  })
})

describe.each([foldPlacement, tokenRing])('$name', strategy => {
  test.each<[string, unknown, RegExp]>([
    ['no configuration', undefined, /^the configuration must be an object, not undefined/],
    ['invalid members', rosterOf(1, { a: 1 }), /^the members of a configuration must be a list/],
    ['a member that is a name', rosterOf(1, ['a']), /^a member must be an object, not 'a'/],
    [
      'a member without metadata',
      rosterOf(1, [{ storeId: 'a', incarnation: 1 }]),
      /^the metadata of a member must be an object, not undefined/
    ],
    ['a member whose store is a number', rosterOf(1, [member(7)]), /^the store id of a member must be a string, not 7/],
    [
      'a member without a zone',
      rosterOf(1, [member('a', {}, { zone: undefined })]),
      /^store a has the zone undefined, which is not a string; use '' for no zone/
    ]
  ])('%s is refused with RING_INVALID_CONFIGURATION', async (_name, roster, message) => {
    const refused = { code: 'RING_INVALID_CONFIGURATION', message: expect.stringMatching(message) as unknown }
    expect(await refusal(() => strategy.first(wrong(roster)))).toMatchObject(refused)
  })

  test.each([
    ['nothing', undefined],
    ['a string', 'x'],
    ['a list', [1, 2]]
  ])('%s is not a valid encoded state', async (_name, bytes) => {
    expect(await refusal(() => strategy.decode(wrong(bytes)))).toMatchObject({
      code: 'RING_INVALID_STATE',
      message: expect.stringContaining('must be bytes') as unknown
    })
  })
})

test('a custom placement may have fields that resemble options', () => {
  expect(choosingPlacement({ name: 'x', names: ['a'], choose: () => undefined } as ChoosingOptions).name).toBe('x')
})

test('treats undefined as the default', () => {
  const { partitions, replicas } = foldPlacement.first(first, wrong({ partitions: undefined, replicas: undefined }))
  expect({ partitions, replicas }).toEqual(PLACEMENT_DEFAULTS)
  const sharder = new Sharder(parts, wrong({ partitions: 16, replicas: undefined, strategy: undefined }))
  sharder.apply(first)
  expect(sharder.placement).toMatchObject({ partitions: 16, replicas: 1 })
})

test('a fold without the option partitions keeps the count of an existing placement', async () => {
  const stored = foldPlacement.encode(foldPlacement.first(first, { partitions: 1024 }))
  expect(placementFold(foldPlacement).decode(stored).partitions).toBe(1024)
  expect(await refusal(() => placementFold(foldPlacement, { partitions: 256 }).decode(stored))).toMatchObject({
    code: 'RING_INVALID_STATE'
  })
})
