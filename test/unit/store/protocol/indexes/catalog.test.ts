/** The rules of the catalog of declared indexes, and its stored form. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import {
  type Catalog,
  catalogAfter,
  type CatalogChange,
  digestOf,
  EMPTY_CATALOG,
  liveVersions,
  newestReady,
  stateOf,
  type VersionState
} from '../../../../../store/protocol/indexes/catalog.ts'
import {
  CATALOG_KEY,
  decodeCatalog,
  decodeChange,
  encodeCatalog,
  encodeChange,
  restoredCatalog
} from '../../../../../store/protocol/indexes/catalog-record.ts'
import {
  checkDeclaration,
  type DeclaredVersion,
  fingerprintOf
} from '../../../../../store/protocol/indexes/declaration.ts'
import { isInternalKey } from '../../../../../store/protocol/records/internal-keys.ts'
import { seedsToRun } from '../../../../effort.ts'

const HOUR_MS = 3_600_000

function versionOf(name: string, number: number): DeclaredVersion {
  const declaration = checkDeclaration({ prefix: 'issue/', fields: { [`f${number}`]: 'string' } })
  return { name, fingerprint: fingerprintOf(name, declaration), declaration }
}

const [V1, V2, V3, V4, V5] = [1, 2, 3, 4, 5].map(number => versionOf('issues', number)) as [
  DeclaredVersion,
  DeclaredVersion,
  DeclaredVersion,
  DeclaredVersion,
  DeclaredVersion
]

/** A catalog with its clock. Every change passes through the stored forms. */
class Timeline {
  catalog: Catalog = EMPTY_CATALOG
  nowMs = Date.UTC(2027, 0)
  isDev = false

  /** Returns the reason if the change is refused. */
  apply(change: CatalogChange): string | undefined {
    const after = catalogAfter(this.catalog, decodeChange(encodeChange(change))!, this)
    if (typeof after === 'string') return after
    this.catalog = decodeCatalog(encodeCatalog(after))
    expect(this.catalog).toEqual(after)
    return undefined
  }

  create(...versions: DeclaredVersion[]): this {
    for (const version of versions) {
      expect(this.apply({ kind: 'declare', version })).toBeUndefined()
      this.apply({ kind: 'finish', ...version })
    }
    return this
  }

  /** Uses some versions once an hour. */
  use(hours: number, ...versions: DeclaredVersion[]): void {
    for (let hour = 0; hour < hours; hour++) {
      this.nowMs += HOUR_MS
      this.apply({ kind: 'use', fingerprints: versions.map(({ fingerprint }) => fingerprint) })
    }
  }

  states(...versions: DeclaredVersion[]): VersionState[] {
    return versions.map(({ fingerprint }) => stateOf(this.catalog, fingerprint))
  }

  get newest(): string | undefined {
    return newestReady(liveVersions(this.catalog), 'issues')?.fingerprint
  }
}

describe('a build', () => {
  test('is rejected only while its version has never been ready', () => {
    const timeline = new Timeline().create(V1)
    timeline.apply({ kind: 'declare', version: V2 })
    expect(timeline.newest).toBe(V1.fingerprint)
    for (const version of [V1, V2]) timeline.apply({ kind: 'reject', ...version })
    expect(timeline.states(V1, V2)).toEqual(['ready', 'absent'])
  })

  test('cannot be finished under another name, or after a drop', () => {
    const timeline = new Timeline()
    timeline.apply({ kind: 'declare', version: V1 })
    timeline.apply({ kind: 'finish', name: 'other', fingerprint: V1.fingerprint })
    timeline.apply({ kind: 'drop', name: 'other', fingerprint: V1.fingerprint })
    expect(timeline.states(V1)).toEqual(['building'])
    timeline.apply({ kind: 'drop', name: 'issues' })
    timeline.apply({ kind: 'finish', ...V1 })
    expect(timeline.states(V1)).toEqual(['dropped'])
  })
})

describe('retirement', () => {
  test('takes a day in which another version of the name is used', () => {
    const timeline = new Timeline().create(V1, V2)
    timeline.use(23, V2)
    expect(timeline.states(V1, V2)).toEqual(['ready', 'ready'])
    timeline.use(1, V2)
    expect(timeline.states(V1, V2)).toEqual(['retired', 'ready'])
  })

  test('spares the last version of a name, also beside a later build that was abandoned', () => {
    const other = versionOf('other', 1)
    const timeline = new Timeline().create(V1, other)
    timeline.nowMs += 1000
    timeline.apply({ kind: 'declare', version: V2 })
    timeline.use(100, other)
    expect(timeline.states(V1)).toEqual(['ready'])
  })

  test.each([24 * HOUR_MS, 10 * 365 * 24 * HOUR_MS, -24 * HOUR_MS])('does not follow from a gap of %i ms', gapMs => {
    const timeline = new Timeline().create(V1, V2)
    timeline.nowMs += gapMs
    timeline.use(2, V2)
    expect(timeline.states(V1)).toEqual(['ready'])
    timeline.use(24, V2)
    expect(timeline.states(V1)).toEqual(['retired'])
  })

  test('is undone by a handle, without making its version the newest or rejecting it', () => {
    const timeline = new Timeline().create(V1, V2)
    timeline.use(24, V2)
    timeline.apply({ kind: 'revive', version: V1 })
    expect(timeline.states(V1)).toEqual(['rebuilding'])
    timeline.apply({ kind: 'reject', ...V1 })
    expect([timeline.states(V1), timeline.newest]).toEqual([['ready'], V2.fingerprint])
  })

  test('becomes final with a drop, which only a new declaration undoes', () => {
    const timeline = new Timeline().create(V1, V2)
    timeline.use(24, V2)
    timeline.apply({ kind: 'drop', name: 'issues' })
    for (const version of [V1, V2, V3]) timeline.apply({ kind: 'revive', version })
    expect(timeline.states(V1, V2, V3)).toEqual(['dropped', 'dropped', 'absent'])
    expect(timeline.create(V2, V1).newest).toBe(V1.fingerprint)
  })
})

describe('limits', () => {
  test('a fifth version replaces the one that has been unused for an hour', () => {
    const timeline = new Timeline().create(V1, V2, V3, V4)
    timeline.nowMs += HOUR_MS - 1
    expect(timeline.apply({ kind: 'declare', version: V5 })).toMatch(/has 4 versions/)
    timeline.use(1, V1, V2, V4)
    expect(timeline.create(V5).states(V1, V2, V3, V4, V5)).toEqual(['ready', 'ready', 'retired', 'ready', 'ready'])
  })

  test('on a development node, it replaces the least recently used', () => {
    const timeline = new Timeline().create(V1, V2, V3, V4)
    timeline.isDev = true
    timeline.nowMs += 1
    expect(timeline.create(V1, V5).states(V1, V2, V5)).toEqual(['ready', 'retired', 'ready'])
  })

  test('a 33rd name is refused until another is dropped', () => {
    const timeline = new Timeline().create(...Array.from({ length: 32 }, (_, name) => versionOf(`n${name}`, 1)))
    expect(timeline.apply({ kind: 'declare', version: V1 })).toMatch(/at most 32/)
    timeline.create(versionOf('n0', 2)).apply({ kind: 'drop', name: 'n1' })
    timeline.create(V1)
  })

  test('the versions that were removed first are forgotten', () => {
    let catalog = EMPTY_CATALOG
    for (let number = 0; number < 300; number++) {
      const context = { nowMs: number, isDev: false }
      catalog = catalogAfter(catalog, { kind: 'declare', version: versionOf('issues', number) }, context) as Catalog
      catalog = catalogAfter(catalog, { kind: 'drop', ...versionOf('issues', number) }, context) as Catalog
    }
    expect(catalog.entries).toHaveLength(256)
    expect(catalog.entries[0]!.fingerprint).toBe(versionOf('issues', 44).fingerprint)
  })
})

describe('a merge', () => {
  test('adds the lost versions as the newest, and undoes no drop', () => {
    const copy = new Timeline().create(V2, V3).catalog
    const timeline = new Timeline().create(V1, V3)
    timeline.apply({ kind: 'drop', ...V3 })
    timeline.apply({ kind: 'merge', copy, seq: 1 })
    expect([timeline.states(V1, V2, V3), timeline.newest]).toEqual([['ready', 'ready', 'dropped'], V2.fingerprint])
  })

  test('retires what has no room, so that its handles declare it again', () => {
    const timeline = new Timeline().create(V1, V2, V3, V4)
    timeline.apply({ kind: 'merge', copy: new Timeline().create(V5).catalog, seq: 1 })
    expect(timeline.states(V5)).toEqual(['retired'])
  })

  test('is not prevented by a drop before the backup', () => {
    const timeline = new Timeline().create(V1, V2)
    timeline.apply({ kind: 'drop', ...V1 })
    timeline.catalog = decodeCatalog(restoredCatalog(encodeCatalog(timeline.catalog)))
    timeline.apply({ kind: 'merge', copy: new Timeline().create(V1).catalog, seq: 1 })
    expect(timeline.states(V1, V2)).toEqual(['ready', 'ready'])
  })
})

test.each(seedsToRun(5))(
  'seed %i: changes are idempotent, keep the limits, and never undo a drop by accident',
  seed => {
    const random = new SeededRandom(seed)
    const versions = ['a', 'b'].flatMap(name => [1, 2, 3, 4, 5, 6].map(number => versionOf(name, number)))
    const timeline = new Timeline()
    const copies = [EMPTY_CATALOG]
    const dropped = new Set<DeclaredVersion>()
    for (let step = 0; step < 300; step++) {
      const version = random.pick(versions)
      const change = random.pick<CatalogChange>([
        { kind: random.pick(['declare', 'declare', 'revive'] as const), version },
        { kind: 'declare', version },
        { kind: random.pick(['finish', 'finish', 'reject', 'drop'] as const), ...version },
        { kind: 'use', fingerprints: [version.fingerprint] },
        { kind: 'merge', copy: random.pick(copies), seq: 1 }
      ])
      timeline.nowMs += random.below(HOUR_MS)
      if (change.kind === 'drop' && timeline.states(version)[0] !== 'absent') dropped.add(version)
      if (timeline.apply(change) === undefined && change.kind === 'declare') dropped.delete(version)
      const digest = digestOf(timeline.catalog)
      if (change.kind !== 'merge') timeline.apply(change)
      expect(digestOf(timeline.catalog)).toBe(digest)
      expect(timeline.states(...dropped).filter(state => state !== 'dropped')).toEqual([])
      const live = liveVersions(timeline.catalog)
      for (const group of Map.groupBy(live, ({ name }) => name).values()) expect(group.length).toBeLessThanOrEqual(4)
      const { entries } = timeline.catalog
      expect(new Set(entries.map(({ fingerprint }) => fingerprint)).size).toBe(entries.length)
      copies.push(timeline.catalog)
    }
  }
)

describe('the stored form', () => {
  test('never changes', () => {
    const declaration =
      '{"prefix":"issue/{*}/","fields":{"__proto__":"number"},"by":[["-__proto__"]],"search":["title"]}'
    const live = `{"name":"a","fingerprint":"0123456789abcdef","declaration":${declaration},"state":"ready","idleMs":5}`
    const removed = '{"name":"b","fingerprint":"fedcba9876543210","prefix":"b/","state":"retired","idleMs":0}'
    const text = `{"changedAt":7,"entries":[${live},${removed}]}`
    const catalog = decodeCatalog(Buffer.from(text))
    expect(encodeCatalog(catalog).toString()).toBe(text)
    expect(digestOf(catalog)).toBe('e0c86104329ca2ab')
    expect(CATALOG_KEY.toString()).toBe('{coterie.service.indexes}session/catalog')
    expect(isInternalKey(CATALOG_KEY)).toBe(true)
  })

  test.each(['', 'null', '{"entries":1}', '{"changedAt":0,"entries":[null]}'])('%j counts as no record', text => {
    expect(decodeCatalog(Buffer.from(text))).toEqual(EMPTY_CATALOG)
  })

  test.each([
    { kind: 'declare', version: { ...V1, fingerprint: V2.fingerprint } },
    { kind: 'declare', version: { ...V1, name: '../a' } },
    { kind: 'declare', version: { ...V1, declaration: { prefix: 1 } } },
    { kind: 'drop', name: 'issues', fingerprint: '../..' },
    { kind: 'constructor' },
    null
  ])('a change is checked: %j', change => {
    expect(decodeChange(JSON.stringify(change))).toBeUndefined()
  })
})
