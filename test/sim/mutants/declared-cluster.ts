/** Mutants of the catalog of declared indexes, and of the rules that the model of whole clusters checks. */
import { type Mutant, mutantsOf } from './mutant.ts'

const RANDOM = 'test/sim/indexes/declared/random.test.ts'
const CLUSTER = 'test/sim/indexes/declared/catalog.test.ts'
const RULES = 'test/unit/store/protocol/indexes/catalog.test.ts'
const ACCESS = 'test/unit/store/server/access/declared-indexes.test.ts'
const FOLLOWER = 'server/indexes/catalog/follower'

const at = (rule: string, file: string, test: string) => ({ rule, file: `store/${file}.ts`, test })

const mutant = mutantsOf('declared cluster')

export const DECLARED_CLUSTER_MUTANTS: readonly Mutant[] = [
  mutant(
    'a condition is lost if a by serves the query',
    at('I8', 'server/indexes/declared/selection', RANDOM),
    'route?.ensured.has(condition) === true',
    'route !== undefined'
  ),
  mutant(
    'text that is not JSON fails a copy',
    at('I9', 'server/indexes/declared/record', RANDOM),
    'error instanceof SyntaxError',
    'error instanceof RangeError'
  ),
  mutant(
    'a count of a tag reads its whole partition',
    at('I10', 'server/indexes/declared/planner', RANDOM),
    'tag === undefined ? undefined : routes[0]',
    'undefined'
  ),
  mutant(
    'a handle declares a dropped version again',
    at('V1', 'protocol/indexes/catalog', RULES),
    "if (change.kind === 'revive') return entries",
    ''
  ),
  mutant(
    'an outage counts as idle time',
    at('V2', 'protocol/indexes/catalog', RULES),
    'CATALOG_LIMITS.stepMsMax)',
    'Infinity)'
  ),
  mutant(
    'an abandoned build supersedes a version',
    at('V2', 'protocol/indexes/catalog', RULES),
    "state === 'ready' && idleMs <",
    'idleMs <'
  ),
  mutant(
    "the leader's clock decides",
    at('V2', 'server/commands/built-in/catalog', CLUSTER),
    '= store.nodeClocks()',
    '= [store.wallNow()]'
  ),
  mutant('a node ignores the digest', at('V3', FOLLOWER, CLUSTER), 'this.#digest !== this.#agreedDigest ||', ''),
  mutant(
    'the leader ignores its log',
    at('V3', FOLLOWER, CLUSTER),
    '|| mayHaveChangedCatalog(leader, seen.commit)',
    ''
  ),
  mutant(
    'a node keeps no copy',
    at('V3', FOLLOWER, CLUSTER),
    'saveCopy(directory, host.self, reading)',
    'void reading'
  ),
  mutant(
    'a restore does not announce its catalog',
    at('V3', 'backup/restore', CLUSTER),
    'if (this.#hasCatalog) await control.announceCatalog()',
    ''
  ),
  mutant('a node ignores a new history', at('V4', FOLLOWER, CLUSTER), 'eraOf(reading) > eraOf(copy) ||', ''),
  mutant(
    'a merge undoes a drop',
    at('V4', 'protocol/indexes/catalog', RULES),
    'if (known !== undefined) return entries',
    'if (known !== undefined && isLive(known)) return entries'
  ),
  mutant('a restore forgets the drops', at('V4', 'backup/restore', CLUSTER), '...floor, ...drops', '...floor'),
  mutant(
    'a drop outlasts a later declaration',
    at('V4', 'protocol/indexes/catalog', CLUSTER),
    '&& change.seq < restore.base',
    ''
  ),
  mutant(
    'a second restore forgets the drops',
    at('V4', 'protocol/cluster/restore-state', CLUSTER),
    'epochOffset, ...(dropped && { dropped })',
    'epochOffset'
  ),
  mutant(
    'a drop outlasts a declaration between two restores',
    at('V4', 'protocol/indexes/catalog', CLUSTER),
    "earlier.filter(fingerprint => stateOf(catalog, fingerprint) === 'absent')",
    'earlier'
  ),
  mutant(
    "a tenant sees others' versions",
    at('A6', 'server/access/catalog-view', ACCESS),
    'grants.seesIndex(prefixOf(entry))',
    'entry'
  ),
  mutant(
    'a prefix grants the record of the catalog',
    at('A6', 'server/access/grants', ACCESS),
    "if (isRecord && isCatalogKey(key)) return this.role('node')",
    ''
  ),
  mutant(
    'the permission index alone starts a build',
    at('A4', 'server/access/grants', 'test/unit/store/server/access/authorize.test.ts'),
    'this.index(name) ?? this.queryDeclared(prefix)',
    'this.index(name)'
  )
]
