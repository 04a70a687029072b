/** The steps of raising a level, and what this release does with the messages of a later release. */
import { readFileSync } from 'node:fs'
import { pack, unpack } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import { RELEASE_VERSION } from '../../../../../membership/base/index.ts'
import type { Configuration, Member } from '../../../../../membership/model/index.ts'
import {
  type AgreedState,
  createAgreedStateFold,
  decodeAgreedState,
  encodeAgreedState,
  restrictToLevels
} from '../../../../../store/protocol/agreed-state.ts'
import { decodeRequest, decodeResponse } from '../../../../../store/protocol/client-codec.ts'
import { CHANGE_TAG, encodeProposal } from '../../../../../store/protocol/cluster/cluster-change.ts'
import { featureRefusal, LEVELS_TAG, levelsOf, levelTags } from '../../../../../store/protocol/cluster/levels.ts'

const member = (name: string, max: number, recorded = 1, tags = {}): Member =>
  ({
    id: name,
    storeId: name,
    address: `${name}:1`,
    incarnation: 1,
    metadataVersion: 0,
    metadata: { zone: '', weight: 1, tags: { ...levelTags({ min: 1, max }, recorded), ...tags } }
  }) as Member

const proposing = (level: number, revision = 0) => ({
  [CHANGE_TAG]: encodeProposal({ revision, change: { kind: 'upgrade', level } })
})

/** Folds a sequence of configurations of a cluster that expects two members. */
function stateAfter(...epochs: Member[][]): AgreedState {
  const fold = createAgreedStateFold()
  const settings = { partitions: 2, replicas: 1, expect: 2 }
  const [first, ...rest] = epochs.map(
    (members, index) => ({ settings, epoch: index + 1, id: String(index), members }) as unknown as Configuration
  )
  return rest.reduce((state, next) => fold.next(state, next), fold.initial(first!))
}

const OLD = [member('a', 1), member('b', 1)]
const ORDERING = [member('a', 2, 1, proposing(2)), member('b', 2)]
const levels = ({ controls: { level, nextLevel } }: AgreedState) => [level, nextLevel]

test('RELEASE_VERSION is the version of the package', () => {
  expect(JSON.parse(readFileSync('package.json', 'utf8'))).toMatchObject({ version: RELEASE_VERSION })
})

describe('the level', () => {
  test('of a new cluster is the highest that all its first members support', () => {
    expect(levels(stateAfter([member('a', 3)])), 'older nodes may still join').toEqual([1, undefined])
    expect(levels(stateAfter([member('a', 3)], [member('a', 3), member('b', 2)]))).toEqual([2, undefined])
  })

  test('does not rise by itself', () => {
    expect(levels(stateAfter(OLD, [member('a', 2, 2), member('b', 2, 2)]))).toEqual([1, undefined])
  })

  test('is not ordered if an old node joins in the same view change, nor when that node leaves', () => {
    expect(levels(stateAfter(OLD, [...ORDERING, member('c', 1)], ORDERING))).toEqual([1, undefined])
  })

  test('takes effect when every current member has recorded it', () => {
    const half = [member('a', 2, 2), member('b', 2)]
    expect(levels(stateAfter(OLD, ORDERING))).toEqual([1, 2])
    expect(levels(stateAfter(OLD, ORDERING, half))).toEqual([1, 2])
    expect(levels(stateAfter(OLD, ORDERING, half, [member('a', 2, 2), member('b', 2, 2)]))).toEqual([2, undefined])
    expect(levels(stateAfter(OLD, ORDERING, half, half.slice(0, 1)))).toEqual([2, undefined])
  })

  test('never falls', () => {
    const raised = [member('a', 2, 2), member('b', 2, 2)]
    expect(levels(stateAfter(raised, [member('a', 2, 2, proposing(1)), raised[1]!]))).toEqual([2, undefined])
  })

  test('keeps old joiners out as soon as it is ordered', () => {
    const [fold, state] = [restrictToLevels(createAgreedStateFold(), { min: 1, max: 2 }), stateAfter(OLD, ORDERING)]
    expect(fold.objection!(state, member('c', 1))).toMatch(/requires level 2/)
    expect(fold.objection!(state, member('c', 2))).toBeUndefined()
  })

  test.each(['', '2', '0-2', '1-x', '1-2-3'])('of a member with the invalid tag %j is the first', tag => {
    expect(levelsOf(member('a', 1, 1, { [LEVELS_TAG]: tag }))).toEqual({ min: 1, max: 1 })
  })

  test('decides whether a feature is allowed, retried or refused', () => {
    expect(featureRefusal({ level: 2 }, 2, 'it')).toBeUndefined()
    expect(featureRefusal({ level: 1, nextLevel: 2 }, 2, 'it')).toMatchObject({ code: 'NOT_READY' })
    expect(featureRefusal({ level: 1, nextLevel: 2 }, 3, 'it')).toMatchObject({
      code: 'STORE_UPGRADE_REQUIRED',
      message: expect.stringContaining('run coterie upgrade')
    })
  })
})

describe('from a later release', () => {
  test('an agreed state with more parts is read without them', () => {
    const state = stateAfter(OLD)
    const parts = (unpack(encodeAgreedState(state)) as unknown[]).map(part =>
      Object.hasOwn(part ?? {}, 'revision') ? { ...(part as object), level: 7, quotas: [1] } : part
    )
    const decoded = decodeAgreedState(pack([...parts, { more: true }]))
    expect(decoded.controls).toEqual({ ...state.controls, level: 7 })
    expect(decoded.placement!.digest).toBe(state.placement!.digest)
  })

  test('an error keeps its message and whether it is definite', () => {
    const error = { kind: 'error', request: 1, cluster: 1, message: 'over quota', definite: false, epoch: 1 }
    expect(decodeResponse({ ...error, code: 'QUOTA_EXCEEDED', quota: 5 })).toEqual({
      ...error,
      code: 'STORE_NOT_SUPPORTED'
    })
  })

  test('a request of an unknown kind gets an error with this version and the next step', () => {
    expect(() => decodeRequest({ kind: 'mark', request: 1, cluster: 1 })).toThrow(
      expect.objectContaining({
        code: 'STORE_NOT_SUPPORTED',
        message: expect.stringMatching(`Coterie ${RELEASE_VERSION}, .* 'mark': .* coterie upgrade`)
      })
    )
  })
})
