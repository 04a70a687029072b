/** The owners of services in the agreed state (rule T1). */
import * as fc from 'fast-check'
import { Packr } from 'msgpackr/pack'
import { describe, expect, test } from 'vitest'
import {
  type ClusterId,
  foundingConfiguration,
  type Member,
  type MemberId,
  nextConfiguration,
  normalizeCut,
  type StoreId
} from '../../../../../membership/model/configuration.ts'
import { foldPlacement, tokenRing } from '../../../../../ring/index.ts'
import { createAgreedStateFold, decodeAgreedState } from '../../../../../store/protocol/agreed-state.ts'
import { levelTags } from '../../../../../store/protocol/cluster/levels.ts'
import {
  decodeServiceOwners,
  encodeServiceOwners,
  nextServiceOwners,
  type ServiceOwners
} from '../../../../../store/protocol/service/service-owners.ts'
import { NODE_SERVICE_TAGS } from '../../../../../store/protocol/service/service-tags.ts'
import { computeAssignment } from '../../../../../store/service/assignment.ts'

const TAG = `${NODE_SERVICE_TAGS}x`
const range = (length: number, first = 0): number[] => Array.from({ length }, (_, index) => first + index)

const member = (index: number, tags: Record<string, string>, weight = 1): Member => ({
  id: `m${index}` as MemberId,
  address: `10.0.0.${index}:7000`,
  storeId: `s${index}` as StoreId,
  incarnation: 1,
  metadataVersion: 0,
  metadata: { zone: '', weight, tags }
})
const running = (index: number, partitions: number, weight = 1, suffix = ''): Member =>
  member(index, { [TAG]: `${partitions} 2000 a${suffix}` }, weight)

/** The owners of the service x, as its instances see them. */
function ownersOf(
  services: ServiceOwners | undefined,
  members: readonly Member[],
  partitions: number,
  aside: readonly StoreId[] = []
): (StoreId | undefined)[] {
  const { owners } = computeAssignment({ epoch: 1, members }, TAG, partitions, aside, services?.get('x'))
  return owners.map(owner => owner?.storeId)
}

describe.each([
  [64, 3],
  [64, 10],
  [64, 100],
  [1024, 10],
  [1024, 100]
])('with %i partitions on %i nodes', (partitions, size) => {
  const kinds = ['join', 'crash', 'close', 'drain', 'aside'] as const
  const steps = fc.array(fc.tuple(fc.constantFrom(...kinds), fc.integer({ min: 1, max: 20 }), fc.nat()), {
    minLength: 10
  })

  test('a join moves partitions only to the joiners, and a departure moves only those of the departed', async () => {
    await fc.assert(
      fc.property(steps, steps => {
        let open = range(size)
        let nextIndex = size
        const idle: Member[] = []
        const aside: StoreId[] = []
        const members = (): Member[] => [...open.map(index => running(index, partitions)), ...idle]
        let services = nextServiceOwners(undefined, { members: members() }, aside)
        let before = ownersOf(services, members(), partitions)
        for (const [kind, count, offset] of steps) {
          const changed =
            kind === 'join'
              ? range(count, nextIndex)
              : range(Math.min(count, open.length - 1), offset).map(index => open[index % open.length]!)
          const stores = changed.map(index => `s${index}` as StoreId)
          nextIndex += count
          open = kind === 'join' ? [...open, ...changed] : open.filter(index => !changed.includes(index))
          if (kind === 'aside') aside.push(...stores)
          if (kind !== 'join' && kind !== 'crash') {
            const [weight, suffix] = [kind === 'drain' ? 0 : 1, kind === 'close' ? ' closing' : '']
            idle.push(...changed.map(index => running(index, partitions, weight, suffix)))
          }
          services = nextServiceOwners(services, { members: members() }, aside)
          const after = ownersOf(services, members(), partitions, aside)
          const needed = (kind === 'join' ? after : before).filter(owner => stores.includes(owner!))
          expect(after.filter((owner, partition) => owner !== before[partition])).toHaveLength(needed.length)
          const counts = open.map(index => after.filter(owner => owner === `s${index}`).length)
          expect(counts.reduce((sum, count) => sum + count)).toBe(partitions)
          expect(Math.max(...counts) - Math.min(...counts)).toBeLessThanOrEqual(1)
          before = after
        }
      }),
      { seed: 1, numRuns: 5 }
    )
  })
})

test('with any tags, an entry starts from the hash, names only open instances, and survives encoding', async () => {
  const value = fc.oneof(
    fc.string(),
    fc
      .tuple(fc.constantFrom(0, 3, 8, 8, 8, 16, 2048, 9999), fc.constantFrom('', '', ' closing', ' data', ' other'))
      .map(([partitions, suffix]) => `${partitions} 2000 a${suffix}`)
  )
  const name = fc.constantFrom('x', 'x', '', '__proto__', 'a b', 'n'.repeat(65)).map(name => NODE_SERVICE_TAGS + name)
  const view = fc.record({
    members: fc
      .array(fc.tuple(fc.dictionary(name, value), fc.nat(3)), { maxLength: 6 })
      .map(list => list.map(([tags, weight], index) => member(index, tags, weight))),
    aside: fc.subarray(['s0', 's1'] as StoreId[])
  })
  await fc.assert(
    fc.property(fc.array(view), views => {
      let services: ServiceOwners | undefined
      for (const { members, aside } of views) {
        const previous = services
        services = nextServiceOwners(previous, { members }, aside)
        expect(nextServiceOwners(services, { members }, aside)).toEqual(services)
        for (const partitions of [8, 16]) {
          const [folded, hashed] = [services, undefined].map(entries => ownersOf(entries, members, partitions, aside))
          if (previous?.get('x')?.length !== partitions) expect(folded).toEqual(hashed)
          expect(folded!.map(owner => owner === undefined)).toEqual(hashed!.map(owner => owner === undefined))
        }
        if (services === undefined) continue
        for (const [name, { length }] of services) expect(`${name} ${length}`).toMatch(/^(x|__proto__) (8|16)$/)
        expect(decodeServiceOwners(encodeServiceOwners(services))).toEqual(services)
      }
    }),
    { seed: 1, numRuns: 200 }
  )
})

test('a service with data, or with only closing instances, has no entry', () => {
  const before = nextServiceOwners(undefined, { members: [running(0, 8)] }, [])
  for (const suffix of [' data', ' data closing', ' closing'])
    expect(nextServiceOwners(before, { members: [running(0, 8, 1, suffix)] }, [])).toBeUndefined()
})

test.each([
  [1024, 64],
  [1, 1024]
])('services of %i partitions get %i entries, and a later service displaces none', (partitions, entries) => {
  const announcing = (numbers: readonly number[]): { members: Member[] } => ({
    members: [member(0, Object.fromEntries(numbers.map(n => [`${NODE_SERVICE_TAGS}${n}`, `${partitions} 2000 a`])))]
  })
  const full = nextServiceOwners(undefined, announcing(range(entries, 1)), [])!
  expect(full.size).toBe(entries)
  expect([...nextServiceOwners(undefined, announcing(range(entries, 1).reverse()), [])!]).toEqual([...full])
  expect(nextServiceOwners(full, announcing(range(entries + 1)), [])).toEqual(full)
  expect(nextServiceOwners(full, announcing(range(entries)), [])!.has('0')).toBe(true)
})

describe.each([foldPlacement, tokenRing])('the agreed state with the placement $name', strategy => {
  const packr = new Packr({ useRecords: false })
  const encoded = (level: number, tags: Record<string, string>): Uint8Array => {
    const node = (index: number): Member => member(index, { ...levelTags({ min: 1, max: level }, level), ...tags })
    const settings = { partitions: 4, replicas: 1, expect: 1 }
    const founding = foundingConfiguration('c' as ClusterId, 'test', settings, node(0))
    const fold = createAgreedStateFold(strategy)
    const received = fold.decode(fold.encode(fold.initial(founding)))
    return fold.encode(fold.next(received, nextConfiguration(founding, normalizeCut([node(1)], []))))
  }
  const service = { [TAG]: '4 2000 a' }

  test('is unchanged by services below level 5', () => {
    expect(encoded(4, service)).toEqual(encoded(4, {}))
  })

  test('appends the owners to the fields that earlier clients read', () => {
    const [plain, fields] = [{}, service].map(tags => packr.unpack(encoded(5, tags)) as unknown[])
    expect(fields!.slice(0, plain!.length)).toEqual(plain)
    expect(decodeAgreedState(encoded(5, {})).services).toBeUndefined()
    expect(decodeAgreedState(encoded(5, service)).services).toEqual(new Map([['x', ['s0', 's0', 's1', 's1']]]))
    for (const malformed of [null, 1, [[], [['x', [0]]]], [['s0'], [[1, [0]]]]])
      expect(() => decodeAgreedState(packr.pack([...fields!.slice(0, -1), malformed]))).toThrow('is invalid')
  })
})
