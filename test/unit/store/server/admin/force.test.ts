/**
 * Forced recovery (rule S12): the order, the choice of survivors, and the effect on the agreed state.
 *
 * Mutations caught: an order counts as applied because its stores were abandoned before; an applied order is refused;
 * the plan waits for an abandoned store; an order is applied in a later configuration, or together with a join; an
 * abandoned store is admitted; the least advanced replica survives.
 */
import { describe, expect, test } from 'vitest'
import {
  foundingConfiguration,
  nextConfiguration,
  normalizeCut,
  type ClusterId,
  type Configuration,
  type Member,
  type MemberId,
  type StoreId
} from '../../../../../membership/model/configuration.ts'
import { type AgreedState, createAgreedStateFold } from '../../../../../store/protocol/agreed-state.ts'
import type { Membership } from '../../../../../membership/index.ts'
import { applyForceOrder, planForce } from '../../../../../store/server/admin/force.ts'
import type { Survey, SurveyRow } from '../../../../../store/health/survey.ts'
import { decodeRequest } from '../../../../../store/protocol/client-codec.ts'
import { type ForceOrder, ordersOf, withOrder } from '../../../../../store/protocol/cluster/force-order.ts'
import { ERA_NUMBERS, NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import type { LogPosition } from '../../../../../store/protocol/records/log-position.ts'
import { resolveNodeOptions } from '../../../../../store/server/node/setup/options.ts'

const validateOrder = (force: unknown): ForceOrder =>
  (decodeRequest({ kind: 'force', request: 1, cluster: 1, force }) as { force: ForceOrder }).force

const SETTINGS = { partitions: 64, replicas: 3, expect: 5 }
const store = (index: number): StoreId => `store ${index}` as StoreId

const member = (index: number, run = 1): Member => ({
  id: `member ${index}/${run}` as MemberId,
  address: `10.0.0.${index + 1}:7000`,
  storeId: store(index),
  incarnation: run,
  metadata: { zone: '', weight: 1, tags: { rack: 'a' } },
  metadataVersion: 0
})

interface Chain {
  readonly configuration: Configuration
  readonly state: AgreedState
}

const fold = createAgreedStateFold()

/** Five members, two of which have since left. */
function formed(): Chain {
  const founding = foundingConfiguration('c' as ClusterId, 'test', SETTINGS, member(0))
  const chain = follow(
    { configuration: founding, state: fold.initial(founding) },
    [1, 2, 3, 4].map(index => member(index)),
    []
  )
  return follow(chain, [], [member(3).id, member(4).id])
}

type Ordered = readonly (readonly [member: number, order: ForceOrder])[]

function follow({ configuration, state }: Chain, joins: Member[], removals: MemberId[], ordered: Ordered = []): Chain {
  const updates = ordered.map(([index, order]) => {
    const { id, metadata, metadataVersion } = configuration.members.find(({ storeId }) => storeId === store(index))!
    return {
      member: id,
      version: metadataVersion + 1,
      metadata: { ...metadata, tags: withOrder(metadata.tags, order) }
    }
  })
  const next = nextConfiguration(configuration, normalizeCut(joins, removals, updates))
  return { configuration: next, state: fold.next(state, next) }
}

const order = (epoch: number): ForceOrder => ({
  epoch,
  abandoned: [store(3), store(4)],
  survivors: [
    { partition: 1, store: store(0), empty: false },
    { partition: 40, store: store(2), empty: true }
  ]
})

describe('an order', () => {
  test("is stored among a member's tags, and replaces an earlier order", () => {
    const survivors = Array.from({ length: 900 }, (_, partition) => ({
      partition,
      store: store(partition % 3),
      empty: partition % 7 === 0
    }))
    const large: ForceOrder = { ...order(7), survivors }
    const tags = withOrder(withOrder({ rack: 'a' }, large), order(8))
    expect(tags.rack).toBe('a')
    expect(ordersOf({ members: [{ ...member(0), metadata: { zone: '', weight: 1, tags } }] })).toEqual([order(8)])
    expect(
      ordersOf({ members: [{ ...member(0), metadata: { zone: '', weight: 1, tags: withOrder({}, large) } }] })
    ).toEqual([large])
    for (const value of Object.values(withOrder({}, large))) expect(value.length).toBeLessThanOrEqual(512)
    expect(validateOrder(JSON.parse(JSON.stringify(large)))).toEqual(large)
  })

  test('is rejected or ignored if it is too large, truncated or malformed', () => {
    const survivors = Array.from({ length: 10_000 }, (_, partition) => ({ partition, store: store(0), empty: false }))
    expect(() => withOrder({}, { ...order(7), survivors })).toThrow(
      expect.objectContaining({ code: 'STORE_FORCE_REFUSED' }) as Error
    )
    const text = Object.values(withOrder({}, order(7))).join('')
    const carrying = (value: string): Member => ({
      ...member(0),
      metadata: { zone: '', weight: 1, tags: { 'coterie.force.00': value } }
    })
    const read = (value: string): number => ordersOf({ members: [carrying(value)] }).length
    expect(read(text)).toBe(1)
    const nonsense = [
      '',
      ';;;',
      `${text};`,
      text.replace('store 0', 'store 3'),
      text.replace(':0', ':9'),
      text.slice(0, text.indexOf(':') + 1),
      `x${text}`
    ]
    for (const wrong of nonsense) expect(read(wrong)).toBe(0)
    const changes = [{ survivors: [] }, { abandoned: [] }, { epoch: -1 }, { abandoned: [store(0)] }]
    for (const wrong of [null, {}, ...changes.map(change => ({ ...order(7), ...change }))]) {
      expect(() => validateOrder(wrong)).toThrow(expect.objectContaining({ code: 'STORE_INVALID_MESSAGE' }) as Error)
    }
    const invalid = expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' }) as Error
    expect(() => resolveNodeOptions({ directory: 'x', tags: { 'coterie.force.00': text } })).toThrow(invalid)
  })
})

describe('the plan', () => {
  const [a, b, c, d] = [store(0), store(1), store(2), store(3)] as const
  const lost = [store(4), store(5), store(6)]
  const group = [a, b, ...lost]
  const at = (attempt: number, seq: number): LogPosition => ({ ballot: { epoch: 2, attempt, store: lost[0]! }, seq })
  const copy = (last: LogPosition, commit: number, level = true): SurveyRow['copy'] => ({
    last,
    commit,
    level,
    settled: true
  })
  const row = (held: SurveyRow['copy'], change: Partial<SurveyRow> = {}): SurveyRow => ({
    partition: 7,
    generation: 3,
    forced: 0,
    members: group,
    copy: held,
    seats: [a, b, c, d],
    former: [],
    ...change
  })

  /** The survivor for these survey rows. Stores c and d are members, and hold nothing unless they have a row. */
  function chosen(rows: Readonly<Record<string, SurveyRow | undefined>>, given: readonly StoreId[] = []): unknown {
    const all = [a, b, c, d]
    const members = Object.fromEntries(all.map(name => [name, 'x:1']))
    const surveys = all.map((storeId): Survey => {
      const said = rows[storeId]
      // An extra partition that all lost stores held, so that the plan knows these stores.
      const known = row(copy(at(1, 1), 1), { partition: 1, members: [a, b, c, d, ...lost] })
      return {
        storeId,
        epoch: 9,
        configurationId: 'id',
        members,
        abandoned: given,
        rows: said === undefined ? [known] : [known, said]
      }
    })
    const plan = planForce(surveys, lost)
    return plan.partitions.length > 0 ? plan.partitions[0] : plan.refused[0]?.reason
  }

  test('chooses the log with the highest ballot, then the longest log, as an election would', () => {
    expect(chosen({ [a]: row(copy(at(1, 30), 10)), [b]: row(copy(at(2, 20), 10)) })).toMatchObject({
      survivor: b,
      position: 20,
      empty: false,
      lost
    })
    expect(chosen({ [a]: row(copy(at(2, 30), 10)), [b]: row(copy(at(2, 20), 19)) })).toMatchObject({
      survivor: a,
      position: 30
    })
  })

  test('prefers a complete replica of the latest group, and otherwise the highest commit index', () => {
    expect(chosen({ [a]: row(copy(at(9, 90), 5, false)), [b]: row(copy(at(1, 20), 10)) })).toMatchObject({
      survivor: b
    })
    const former = { generation: 2, members: [a, b, c] }
    expect(chosen({ [a]: row(copy(at(9, 90), 5), former), [b]: row(copy(at(1, 20), 10)) })).toMatchObject({
      survivor: b
    })
    expect(
      chosen({ [a]: row(copy(at(9, 90), 5), former), [b]: row(copy(at(1, 20), 12), former), [c]: row(null) })
    ).toMatchObject({ survivor: b })
    // A later forced recovery outranks any generation.
    const later = { generation: 4, forced: 4 }
    expect(
      chosen({ [a]: row(copy(at(1, 5), 5), later), [b]: row(copy(at(9, 90), 90), { generation: 5 }) })
    ).toMatchObject({ survivor: a })
  })

  test('starts empty if no replica is left, even if no store knows the group', () => {
    expect(chosen({ [a]: row(null), [c]: row(null) })).toMatchObject({ survivor: a, empty: true, position: 0 })
    const unknown = { generation: -1, members: [], seats: [c, d], former: [lost[0]!] }
    expect(chosen({ [c]: row(null, unknown) })).toMatchObject({ survivor: c, empty: true })
    expect(chosen({ [c]: row(null, { ...unknown, former: [] }) })).toBeUndefined()
  })

  test('forces a partition whose majority cannot elect a leader after a power loss, unless it has a leader', () => {
    const members = [a, b, lost[0]!]
    const weak = row(copy(at(1, 7), 5), { members, doubted: true })
    const sure = row(copy(at(1, 6), 5), { members })
    expect(chosen({ [a]: weak, [b]: sure })).toMatchObject({ survivor: a })
    expect(chosen({ [a]: weak, [b]: { ...sure, leads: true } })).toBeUndefined()
    expect(chosen({ [a]: { ...sure }, [b]: sure })).toBeUndefined()
    // Without a majority, a claim to lead does not count.
    expect(chosen({ [a]: row(copy(at(1, 5), 5), { members: [a, ...lost], leads: true }) })).toMatchObject({
      survivor: a
    })
  })

  test('skips partitions with a majority, and refuses those that are changing or that an absent store may hold', () => {
    expect(chosen({ [a]: row(copy(at(1, 5), 5), { members: [a, b, lost[0]!] }) })).toBeUndefined()
    expect(chosen({ [a]: row({ ...copy(at(1, 5), 5)!, settled: false }) })).toContain('changing')
    for (const change of [{ members: [a, ...lost, store(9)] }, { seats: [a, store(9)] }, { former: [store(9)] }]) {
      expect(chosen({ [a]: row(copy(at(1, 5), 5), change) })).toContain(store(9))
      // An absent store does not matter if it was abandoned earlier.
      expect(chosen({ [a]: row(copy(at(1, 5), 5), change) }, [store(9)])).toMatchObject({ survivor: a })
    }
  })
})

/** A minimal membership for applying an order. `deliver` simulates the agreement on its update. */
function memberOf(chain: Chain, deliver: (chain: Chain, order: ForceOrder) => Chain): Membership<AgreedState> {
  return {
    get configuration() {
      return chain.configuration
    },
    get state() {
      return chain.state
    },
    self: member(1),
    async update({ tags = {} }: { tags?: Record<string, string> }) {
      chain = deliver(chain, ordersOf({ members: [{ ...member(1), metadata: { zone: '', weight: 1, tags } }] })[0]!)
    }
  } as unknown as Membership<AgreedState>
}

describe('applying an order', () => {
  const refused = { code: 'STORE_FORCE_REFUSED', definite: true }
  const atOnce = (chain: Chain, wanted: ForceOrder): Chain => follow(chain, [], [], [[1, wanted]])
  const late = (chain: Chain, wanted: ForceOrder): Chain => atOnce(follow(chain, [], []), wanted)

  test('resolves when the order takes effect, and is idempotent', async () => {
    const chain = formed()
    let updates = 0
    const membership = memberOf(chain, (from, wanted) => {
      updates++
      return atOnce(from, wanted)
    })
    await applyForceOrder(membership, order(chain.configuration.epoch))
    await applyForceOrder(membership, order(chain.configuration.epoch))
    expect(updates).toBe(1)
  })

  test('refuses an order without a partition, before it changes the configuration', async () => {
    const chain = formed()
    const membership = memberOf(chain, () => expect.unreachable('the order was proposed'))
    await expect(
      applyForceOrder(membership, { ...order(chain.configuration.epoch), survivors: [] })
    ).rejects.toMatchObject({
      ...refused,
      message: expect.stringContaining('names no partition') as string
    })
  })

  test('fails for a late order, even if the same stores were abandoned before for other partitions', async () => {
    const chain = formed()
    await expect(applyForceOrder(memberOf(chain, late), order(chain.configuration.epoch))).rejects.toMatchObject(
      refused
    )
    const before = atOnce(chain, order(chain.configuration.epoch))
    const rest = { ...order(before.configuration.epoch), survivors: [{ partition: 2, store: store(1), empty: false }] }
    await expect(applyForceOrder(memberOf(before, late), rest)).rejects.toMatchObject(refused)
    await applyForceOrder(memberOf(before, atOnce), rest)
  })

  test('fails if another order was applied instead, or if the configuration has changed', async () => {
    const chain = formed()
    const { epoch } = chain.configuration
    const mine: ForceOrder = {
      epoch,
      abandoned: [store(3)],
      survivors: [{ partition: 1, store: store(1), empty: false }]
    }
    const both = (from: Chain): Chain =>
      follow(
        from,
        [],
        [],
        [
          [0, order(epoch)],
          [1, mine]
        ]
      )
    await expect(applyForceOrder(memberOf(chain, both), mine)).rejects.toMatchObject(refused)
    await expect(applyForceOrder(memberOf(follow(chain, [], []), atOnce), mine)).rejects.toMatchObject(refused)
  })
})

describe('the agreed state', () => {
  test('applies an order in the configuration after its plan, and passes the result to joiners', () => {
    const before = formed()
    const { epoch } = before.configuration
    const after = follow(before, [], [], [[1, order(epoch)]])
    expect(after.state.abandoned).toEqual([store(3), store(4)])
    expect([...after.state.forced]).toEqual([
      [1, { epoch: epoch + 1, era: 1, store: store(0), empty: false }],
      [40, { epoch: epoch + 1, era: 1, store: store(2), empty: true }]
    ])
    const decoded = fold.decode(Uint8Array.from(fold.encode(after.state)))
    expect(decoded.abandoned).toEqual(after.state.abandoned)
    expect([...decoded.forced]).toEqual([...after.state.forced])
    expect(fold.objection!(after.state, member(3, 9))).toContain('abandoned')
    expect(fold.objection!(after.state, member(5))).toBeUndefined()
    // The tags remain but have no further effect. Another forced recovery of the partition starts a new era.
    const later = follow(after, [], [])
    expect([...later.state.forced]).toEqual([...after.state.forced])
    const again = follow(later, [], [], [[2, order(later.configuration.epoch)]])
    expect(again.state.forced.get(1)).toEqual({
      epoch: later.configuration.epoch + 1,
      era: 2,
      store: store(0),
      empty: false
    })
  })

  test.each([
    ['has taken few writes', 5, 9],
    ['has taken more than 2^32 writes', 3 * 2 ** 32 + 5, 3 * 2 ** 32 + 9],
    ['has taken more than 2^40 writes', 2 ** 42, 2 ** 42 + 9],
    ['has only a replica that is far behind', 5, 2 ** 36],
    ['has no replica left', undefined, 2 ** 39]
  ])('continues above all earlier versions in a partition that %s', (_, known, highest) => {
    const force = (chain: Chain): Chain => {
      const { epoch, members: all } = chain.configuration
      const members = Object.fromEntries(all.map(({ storeId, address }) => [storeId, address]))
      const group = [store(0), store(3), store(4)]
      const copy =
        known === undefined
          ? null
          : { last: { ballot: NO_BALLOT, seq: known }, commit: known, level: true, settled: true }
      const rows = [{ partition: 1, generation: 3, forced: 0, members: group, copy, seats: group, former: [] }]
      const surveys = all.map(({ storeId }) => ({
        storeId,
        epoch,
        configurationId: 'c',
        members,
        abandoned: [],
        rows: storeId === store(0) ? rows : []
      }))
      return follow(chain, [], [], [[1, validateOrder(planForce(surveys, [store(3), store(4)]).order)]])
    }
    const baseOf = ({ state }: Chain): number => state.forced.get(1)!.era * ERA_NUMBERS
    const once = force(formed())
    expect(baseOf(once)).toBeGreaterThan(highest)
    expect(baseOf(force(once))).toBeGreaterThan(baseOf(once) + 2 ** 39)
  })

  test('ignores an order that is late, coincides with a join, or names a current or departing member', () => {
    const before = formed()
    const { epoch } = before.configuration
    const none = (chain: Chain): void => {
      expect([chain.state.abandoned, [...chain.state.forced]]).toEqual([[], []])
    }
    none(follow(before, [], [], [[1, order(epoch - 1)]]))
    none(follow(before, [], [], [[1, order(epoch + 1)]]))
    none(follow(before, [member(6)], [], [[1, order(epoch)]]))
    none(follow(before, [member(3, 2)], [], [[1, order(epoch)]]))
    none(follow(before, [], [], [[1, { ...order(epoch), abandoned: [store(1), store(3)] }]]))
    none(follow(before, [], [member(2).id], [[1, order(epoch)]]))
    none(
      follow(before, [], [], [[1, { ...order(epoch), survivors: [{ partition: 64, store: store(0), empty: false }] }]])
    )
  })

  test('applies only one of two concurrent orders', () => {
    const before = formed()
    const { epoch } = before.configuration
    const other: ForceOrder = {
      epoch,
      abandoned: [store(3)],
      survivors: [{ partition: 2, store: store(1), empty: false }]
    }
    const after = follow(
      before,
      [],
      [],
      [
        [1, order(epoch)],
        [2, other]
      ]
    )
    expect([after.state.abandoned, [...after.state.forced.keys()]]).toEqual([
      [store(3), store(4)],
      [1, 40]
    ])
  })
})
