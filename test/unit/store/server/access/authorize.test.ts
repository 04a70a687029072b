/** Tests `authorize`: every kind of request against every permission, and random keys and ranges against a model. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import type { Principal } from '../../../../../membership/index.ts'
import { authorize, type GuardedRequest } from '../../../../../store/server/access/authorize.ts'
import { Grants } from '../../../../../store/server/access/grants.ts'
import { ClientRequest } from '../../../../../store/protocol/client-messages.ts'
import { encodeInput } from '../../../../../store/protocol/command-outcome.ts'
import { type CatalogChange, EMPTY_CATALOG } from '../../../../../store/protocol/indexes/catalog.ts'
import { prefixEnd } from '../../../../../store/protocol/records/key-range.ts'
import { CATALOG_COMMAND, CATALOG_KEY, encodeChange } from '../../../../../store/protocol/indexes/catalog-record.ts'
import { checkDeclaration, fingerprintOf } from '../../../../../store/protocol/indexes/declaration.ts'
import { WatchRequest } from '../../../../../store/protocol/watch-messages.ts'
import { seedsToRun } from '../../../../effort.ts'

const bytes = (text: string): Buffer => Buffer.from(text, 'latin1')
const token = (permissions: unknown): Principal => ({ kind: 'token', name: 'test', permissions })
const allows = (principal: Principal, kind: string, fields: object): boolean =>
  authorize(new Grants(principal), { kind, ...fields } as GuardedRequest) === undefined

const CALLERS = {
  nothing: token({}),
  elsewhere: token({ read: ['b/'], write: ['c/'], run: ['other'] }),
  read: token({ read: ['a/'] }),
  readAll: token({ read: [''] }),
  write: token({ write: ['a/'] }),
  run: token({ run: ['transfer'] }),
  runAll: token({ run: ['*', 'coterie.increment'] }),
  index: token({ index: ['issues'] }),
  indexAndRead: token({ index: ['issues'], read: ['t/'] }),
  tenant: token({ index: ['other'], read: ['t/{acme}/'] }),
  monitor: token({ monitor: true }),
  backup: token({ backup: true }),
  admin: token({ admin: true }),
  anonymousNone: { kind: 'anonymous', access: 'none' },
  anonymousMonitor: { kind: 'anonymous', access: 'monitor' },
  anonymousRead: { kind: 'anonymous', access: 'read' },
  anonymousWrite: { kind: 'anonymous', access: 'write' },
  anonymousAll: { kind: 'anonymous', access: 'all' },
  node: { kind: 'node' }
} satisfies Record<string, Principal>
type Allowed = readonly (keyof typeof CALLERS)[]

const EVERY_CALLER = Object.keys(CALLERS) as unknown as Allowed
const NODES: Allowed = ['node', 'anonymousAll']
const ADMINS: Allowed = [...NODES, 'admin']
const BACKUPS: Allowed = [...ADMINS, 'backup']
const MONITORS: Allowed = [...BACKUPS, 'monitor', 'anonymousMonitor', 'anonymousRead', 'anonymousWrite']
const WRITERS: Allowed = [...ADMINS, 'write', 'anonymousWrite']
const READERS_OF_ALL: Allowed = [...BACKUPS, 'readAll', 'anonymousRead', 'anonymousWrite']
const READERS: Allowed = [...READERS_OF_ALL, 'read', 'write']

type Case = readonly [fields: object, allowed: Allowed]

const key = bytes('a/1')
const range = { from: bytes('a/'), to: bytes('a0') }
const put = { kind: 'put', key }
const check = { kind: 'check', key }
const builtIn = (name: string, key: unknown): object => ({ command: `coterie.${name}`, input: encodeInput({ key }) })

const declaration = checkDeclaration({ prefix: 't/{*}/' })
const version = { name: 'issues', fingerprint: fingerprintOf('issues', declaration), declaration }
const catalog = (change: CatalogChange): object => ({
  command: CATALOG_COMMAND,
  input: encodeInput(encodeChange(change))
})
const DECLARERS: Allowed = [...ADMINS, 'indexAndRead']
const DROPPERS: Allowed = [...DECLARERS, 'index']
const FINDS: readonly Case[] = [
  [{ prefix: 't/{*}/', tag: 'acme' }, [...READERS_OF_ALL, 'indexAndRead', 'tenant']],
  [{ prefix: 't/{*}/', tag: 'acme2' }, [...READERS_OF_ALL, 'indexAndRead']],
  [{ prefix: 't/{*}/' }, [...READERS_OF_ALL, 'indexAndRead']],
  [{ prefix: 't/', tag: 'acme' }, [...READERS_OF_ALL, 'indexAndRead']]
]

const READS: readonly Case[] = [
  [{ keys: [key] }, READERS],
  [{ keys: [CATALOG_KEY], keysOnly: true }, NODES],
  [{ keys: [key, bytes('z')] }, READERS_OF_ALL],
  [{ keys: [bytes('coterie.elect/{a/leader}')] }, READERS],
  [{ keys: [bytes('coterie.elect/{z}')] }, READERS_OF_ALL]
]
const SCANS: readonly Case[] = [
  [{ scan: { only: 'records', from: CATALOG_KEY, to: prefixEnd(CATALOG_KEY) } }, ADMINS],
  [{ scan: { only: 'records', from: CATALOG_KEY, to: null } }, NODES],
  [{ scan: range }, READERS],
  [{ scan: { ...range, to: null } }, READERS_OF_ALL],
  [{ scan: { ...range, to: bytes('a0\0') } }, READERS_OF_ALL]
]
const STEPS: readonly Case[] = [
  [{ steps: [check] }, READERS],
  [{ steps: [{ kind: 'checkRange', key: range.from, to: range.to }] }, READERS],
  [{ steps: [{ kind: 'checkRange', key: range.from, to: null }] }, READERS_OF_ALL],
  [{ steps: [check, put] }, WRITERS],
  [{ steps: [check, { kind: 'del', key }] }, WRITERS],
  [{ steps: [put, { kind: 'check', key: bytes('z') }] }, [...ADMINS, 'anonymousWrite']]
]

/** A new kind of request needs a row here, or this file does not compile. cluster.test.ts has the HTTP routes. */
const TABLE: Record<GuardedRequest['kind'], readonly Case[]> = {
  view: [[{}, EVERY_CALLER]],
  check: [[{}, EVERY_CALLER]],
  cancel: [[{}, EVERY_CALLER]],
  read: [...READS, [{ keys: [] }, EVERY_CALLER], [{ keys: [CATALOG_KEY] }, EVERY_CALLER]],
  readCatalog: [[{}, [...DROPPERS, 'tenant']]],
  write: [
    [{ operations: [put] }, WRITERS],
    [{ operations: [put], restore: 5 }, ADMINS],
    [{ operations: [put], restore: 0 }, ADMINS],
    [{ operations: [put, { kind: 'del', key: bytes('z') }] }, [...ADMINS, 'anonymousWrite']]
  ],
  // cluster.test.ts shows that each of its writes is authorized.
  load: [[{}, EVERY_CALLER]],
  transaction: STEPS,
  validate: STEPS,
  reserve: STEPS,
  twoPhase: [[{}, NODES]],
  run: [
    [{ command: 'transfer' }, [...ADMINS, 'run', 'runAll', 'anonymousWrite']],
    [builtIn('increment', key), WRITERS],
    [builtIn('touch', 'a/1'), WRITERS],
    [builtIn('lock', 'coterie.lock/{a/1}'), WRITERS],
    [builtIn('lock', 'coterie.elect/{a/1}'), WRITERS],
    [builtIn('claim', 'coterie.once/{a/1}'), WRITERS],
    [builtIn('lock', 'a/1'), ADMINS],
    [builtIn('increment', ['a/1']), ADMINS],
    [builtIn('unknown', key), ADMINS],
    [builtIn('touch', CATALOG_KEY), NODES],
    [catalog({ kind: 'declare', version }), DECLARERS],
    [catalog({ kind: 'revive', version }), DECLARERS],
    [catalog({ kind: 'finish', ...version }), DROPPERS],
    [catalog({ kind: 'reject', ...version }), DROPPERS],
    [catalog({ kind: 'drop', name: 'issues' }), DROPPERS],
    [catalog({ kind: 'use', fingerprints: [] }), NODES],
    [catalog({ kind: 'merge', copy: EMPTY_CATALOG, seq: 1 }), NODES],
    [builtIn('catalog', key), NODES],
    [{ command: 'coterie.lock', input: encodeInput({ key: 'coterie.elect/{a/1}', value: 'v'.repeat(1e6) }) }, WRITERS],
    [{ command: 'coterie.touch', input: encodeInput({ key, padding: new Array(10_000).fill({}) }) }, ADMINS],
    [{ command: 'coterie.increment', input: Uint8Array.of(0xc1) }, ADMINS]
  ],
  scan: [...SCANS, [{ scan: { ...range, clears: 'range' } }, WRITERS]],
  watchOpen: [
    [{ prefix: key }, READERS],
    [{ prefix: bytes('a') }, READERS_OF_ALL],
    [{ prefix: bytes('coterie.lock/{a/1}.wake/group.') }, READERS],
    [{ prefix: bytes('coterie.lock/{z}.wake/group.') }, READERS_OF_ALL],
    [{ prefix: bytes('{coterie.service.a}session/ephemeral/.wake/group.') }, READERS_OF_ALL]
  ],
  watchUpdate: [[{}, EVERY_CALLER]],
  watchClose: [[{}, EVERY_CALLER]],
  snapshot: [[{}, [...READERS, 'elsewhere', 'indexAndRead', 'tenant']]],
  snapshotRead: READS,
  snapshotScan: SCANS,
  backupRead: [[{}, BACKUPS]],
  hotKeys: [[{}, READERS_OF_ALL]],
  status: [[{}, MONITORS]],
  explain: [[{}, MONITORS]],
  scrub: [[{}, ADMINS]],
  survey: [[{}, ADMINS]],
  drain: [[{}, ADMINS]],
  update: [[{}, ADMINS]],
  force: [[{}, ADMINS]],
  leave: [[{}, ADMINS]],
  configure: [[{}, ADMINS]],
  reindex: [[{}, ADMINS]],
  query: [
    ...FINDS.map(([fields, allowed]): Case => [{ query: { index: 'transfer', declared: fields, ...fields } }, allowed]),
    [{ query: { index: 'transfer' } }, [...ADMINS, 'run', 'runAll', 'anonymousWrite']],
    [{ query: { index: 'search' } }, [...ADMINS, 'runAll', 'anonymousWrite']]
  ],
  httpRoute: [[{ route: '/status' }, MONITORS]],
  httpQuery: [[{ index: 'search' }, [...ADMINS, 'runAll', 'anonymousWrite']]],
  httpFind: FINDS,
  httpDeclare: [[{ index: 'issues', prefix: 't/{*}/' }, DECLARERS]],
  httpDrop: [[{ index: 'issues' }, DROPPERS]],
  httpAnyKey: [[{}, [...READERS, 'elsewhere', 'indexAndRead', 'tenant']]],
  httpRead: [[{ key }, READERS]],
  httpWrite: [[{ key }, WRITERS]],
  httpPrefix: [
    [{ prefix: key }, READERS],
    [{ prefix: bytes('a') }, READERS_OF_ALL],
    [{ prefix: bytes('coterie.lock/{a/1}.wake/group.') }, READERS_OF_ALL]
  ],
  httpRun: [
    [{ command: 'transfer' }, [...ADMINS, 'run', 'runAll', 'anonymousWrite']],
    [{ command: 'coterie.increment' }, NODES]
  ]
}

test('the table has a row for every kind of request on the wire', () => {
  const kinds = [ClientRequest, WatchRequest].flatMap(({ format }) => Object.keys(format))
  expect(kinds.length).toBeGreaterThan(20)
  expect(Object.keys(TABLE).map(kind => `kind ${kind}`)).toEqual(expect.arrayContaining(kinds))
})

test.each(Object.entries(TABLE))('%s is allowed for exactly the callers in the table', (kind, cases) => {
  for (const [fields, allowed] of cases) {
    const actual = EVERY_CALLER.filter(caller => allows(CALLERS[caller], kind, fields))
    expect(new Set(actual), JSON.stringify(fields)).toEqual(new Set(allowed))
  }
})

test('only nodes may send a kind that the function does not know', () => {
  expect(EVERY_CALLER.filter(caller => allows(CALLERS[caller], 'unknown', {})).sort()).toEqual([...NODES].sort())
})

test('a prefix of the internal keys grants no lock or service', () => {
  const writes = (prefix: string, key: string): boolean =>
    allows(token({ write: [prefix] }), 'httpWrite', { key: bytes(key) })
  expect(writes('coterie.', 'coterie.lock/{z}')).toBe(false)
  expect(writes('c', 'coterie.lock/{z}.queue')).toBe(false)
  expect(writes('{', '{coterie.service.chat}state/1')).toBe(false)
  expect(writes('chat', '{coterie.service.chat}state/1')).toBe(true)
  expect(writes('coterie.', 'coterie.notes')).toBe(true)
})

test.each([null, 'admin', ['admin'], { admin: 1 }, { read: '' }, { write: [null, 0, []] }, { node: true }])(
  'the malformed permissions %j grant nothing',
  permissions => {
    for (const kind of ['status', 'twoPhase', 'httpRead']) expect(allows(token(permissions), kind, { key })).toBe(false)
  }
)

describe.each(seedsToRun(4))('seed %i', seed => {
  const ALPHABET = ['\0', 'a', 'b', '\xfe', '\xff']
  const textsUpTo = (length: number): string[] =>
    length === 0 ? [''] : ['', ...ALPHABET.flatMap(first => textsUpTo(length - 1).map(rest => first + rest))]
  /** The bounds are shorter, and `c` and 1 follow letters of the alphabet, so any leak includes one of these keys. */
  const KEYS = textsUpTo(4).flatMap(text => [text, `${text.slice(0, -1)}c`, `${text.slice(0, -1)}\x01`])

  test('allows a key, a prefix or a range exactly if all its keys have one granted prefix', () => {
    const random = new SeededRandom(seed)
    const pick = (texts: readonly string[]): string => texts[random.below(texts.length)]!
    const [prefixes, bounds] = [textsUpTo(2), textsUpTo(3)]
    let allowedRanges = 0
    for (let round = 0; round < 400; round++) {
      const [read, write] = [[pick(prefixes), pick(prefixes)], [pick(prefixes)]]
      const caller = token({ read, write })
      const covers = (keys: readonly string[], granted = [...read, ...write]): boolean =>
        granted.some(prefix => keys.every(key => key.startsWith(prefix)))
      const near = (): string =>
        random.chance(0.7) ? pick([...read, ...write]) + pick(['', ...ALPHABET]) : pick(bounds)
      const [from, to] = [near(), random.chance(0.1) ? null : near()]
      expect(allows(caller, 'httpRead', { key: bytes(from) })).toBe(covers([from]))
      expect(allows(caller, 'httpWrite', { key: bytes(from) })).toBe(covers([from], write))
      expect(allows(caller, 'watchOpen', { prefix: bytes(from) })).toBe(
        covers(KEYS.filter(key => key.startsWith(from)))
      )
      if (to !== null && to <= from) continue
      const expected = covers(KEYS.filter(key => key >= from && (to === null || key < to)))
      const scan = { from: bytes(from), to: to === null ? null : bytes(to) }
      expect(allows(caller, 'scan', { scan }), JSON.stringify({ read, write, from, to })).toBe(expected)
      if (expected) allowedRanges++
    }
    expect(allowedRanges).toBeGreaterThan(20)
  })
})
