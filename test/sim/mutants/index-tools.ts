/** Mutants of what surrounds indexes: their HTTP routes, their health, and the tools that test them. */
import { type Mutant, mutantsOf } from './mutant.ts'

const at = (rule: string, file: string, test: string): Pick<Mutant, 'rule' | 'file' | 'test'> => ({
  rule,
  file: `store/${file}.ts`,
  test: `test/unit/store/${test}.test.ts`
})

const ROUTES = at('A4', 'http/data/indexes', 'http/indexes')

const mutant = mutantsOf('index tools')

export const INDEX_TOOL_MUTANTS: readonly Mutant[] = [
  mutant(
    'HTTP queries any tag of a visible index',
    ROUTES,
    "{ kind: 'httpFind', prefix, ...(typeof tag === 'string' && { tag }) }",
    "{ kind: 'httpAnyKey', ...{ prefix, tag } }"
  ),
  mutant(
    "a client's query is reported under the token that it names",
    { ...ROUTES, file: 'store/server/node/handlers/slow-request-meter.ts' },
    'return principal.name',
    "return (message.kind === 'query' ? message.query.onBehalfOf : undefined) ?? principal.name"
  ),
  mutant(
    'HTTP declares without the permission',
    ROUTES,
    "{ kind: 'httpDeclare', index: name, prefix: declaration.prefix }",
    "{ kind: 'httpAnyKey' }"
  ),
  mutant(
    'HTTP reveals an index that the token cannot query',
    { ...ROUTES, rule: 'A6' },
    'grants.seesIndex(declaration.prefix)',
    'grants.seesIndex(declaration.prefix) || true'
  ),
  mutant('an HTTP query outlasts its caller', { ...ROUTES, rule: 'overload' }, '{ ...fields, signal }', 'fields'),
  mutant(
    'an invalid key counts once for each replica',
    at('health', 'health/index-health', 'health/index-health'),
    'Math.max(keys, highest.get(partition) ?? 0)',
    'keys + (highest.get(partition) ?? 0)'
  ),
  mutant(
    'checkIndex tries only the tags of its entries',
    at('I10', 'testing/plugins/indexes', 'testing/plugins/indexes'),
    'retagged(key, String(at))',
    "retagged(key, '') + String(at)"
  )
]
