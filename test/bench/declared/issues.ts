/** The records, the index and the queries of the benchmark of declared indexes: an issue tracker with many tenants. */
import { readFileSync } from 'node:fs'
import { SeededRandom } from '../../../membership/environment/index.ts'
import type { Index, IndexDeclaration } from '../../../store/index.ts'

export interface Issue {
  readonly tenant: string
  readonly title: string
  readonly body: string
  readonly status: string
  readonly assignee: string
  readonly priority: string
  readonly size: number
  readonly labels: readonly string[]
  readonly updated: number
}

export type IssueRecord = readonly [key: string, issue: Issue]

export const DECLARATION: IndexDeclaration<Issue> = {
  prefix: 'issue/{*}/',
  fields: {
    status: 'string',
    assignee: 'string',
    priority: 'string',
    labels: 'string[]',
    size: 'number',
    updated: 'number'
  },
  by: [['updated'], ['status', 'updated'], ['assignee', 'updated'], ['priority', 'updated']],
  search: ['title', 'body', 'labels']
}

export const SCHEMA = `
  CREATE TABLE issues (key text PRIMARY KEY, tenant text, status text, assignee text, priority text, size bigint,
    updated bigint, labels text[], value json, words tsvector);
  CREATE INDEX ON issues (tenant, updated);
  CREATE INDEX ON issues (tenant, status, updated);
  CREATE INDEX ON issues (tenant, assignee, updated);
  CREATE INDEX ON issues (tenant, priority, updated);
  CREATE INDEX ON issues USING gin (words);`

export function insertionOf(records: readonly IssueRecord[]): string {
  const json = JSON.stringify(records.map(([key, value]) => ({ key, ...value, value })))
  return `INSERT INTO issues SELECT key, tenant, status, assignee, priority, size, updated, labels, value,
      setweight(to_tsvector('simple', title), 'A') || to_tsvector('simple', body || ' ' || array_to_string(labels, ' '))
    FROM json_to_recordset('${json.replaceAll("'", "''")}') AS (key text, tenant text, status text, assignee text,
      priority text, size bigint, updated bigint, labels text[], value json, title text, body text);`
}

/** The same query for both systems. */
export interface IssueQuery {
  readonly name: string
  readonly runs: number
  /** The number of queries that run at once, or that PostgreSQL's session is sent at once. @default 1 */
  readonly concurrency?: number
  readonly sql: string
  run(index: Index<Issue>): Promise<{ readonly returned: number; readonly examined?: number }>
}

/** The largest tenant, in both kinds of data. */
const tag = 'libs'

const page =
  (options: Parameters<Index<Issue>['find']>[0]): IssueQuery['run'] =>
  async index => {
    const { entries, examined } = await index.find(options)
    return { returned: entries.length, examined }
  }

const searchSql = (words: string): string =>
  `SELECT key, value FROM issues, plainto_tsquery('simple', '${words}') query
    WHERE tenant = '${tag}' AND words @@ query ORDER BY ts_rank(words, query) DESC, key LIMIT 10;`

const LIST: IssueQuery = {
  name: 'list 20 by status',
  runs: 1200,
  sql: `SELECT key, value FROM issues WHERE tenant = '${tag}' AND status = 'open' ORDER BY updated DESC LIMIT 20;`,
  run: page({ tag, where: { status: 'open' }, orderBy: '-updated', limit: 20 })
}

export const QUERIES: readonly IssueQuery[] = [
  LIST,
  { ...LIST, name: 'the same, 32 at once', runs: 100, concurrency: 32 },
  {
    name: 'list 20 without a by',
    runs: 20,
    sql: `SELECT key, value FROM issues WHERE tenant = '${tag}' ORDER BY size DESC, key DESC LIMIT 20;`,
    run: page({ tag, orderBy: '-size', limit: 20 })
  },
  {
    name: 'search, rare words',
    runs: 400,
    sql: searchSql('XML parser'),
    run: page({ tag, search: 'XML parser', limit: 10 })
  },
  {
    name: 'search, common word',
    runs: 20,
    sql: searchSql('library'),
    run: page({ tag, search: 'library', limit: 10 })
  },
  {
    name: 'report of a tenant',
    runs: 20,
    sql: `SELECT status, count(*), sum(size) FROM issues WHERE tenant = '${tag}' GROUP BY 1;`,
    run: async index => ({ returned: (await index.aggregate({ tag, groupBy: 'status', sum: 'size' })).length })
  },
  {
    name: 'report of all tenants',
    runs: 3,
    sql: 'SELECT assignee, count(*), sum(size) FROM issues GROUP BY 1;',
    run: async index => ({
      returned: (await index.aggregate({ allTags: true, groupBy: 'assignee', sum: 'size' })).length
    })
  }
]

const STATUSES = ['open', 'doing', 'closed']

/** @param file the output of `apt-cache dumpavail`. Each section is a tenant. Without it, `count` issues are generated. */
export function issuesOf(file: string | undefined, count: number): IssueRecord[] {
  const random = new SeededRandom(1)
  const drafts =
    file === undefined
      ? Array.from({ length: count }, () => generated(random))
      : readFileSync(file, 'utf8').trimEnd().split('\n\n').map(fromPackage)
  return drafts.map((draft, at) => [
    `issue/{${draft.tenant}}/${String(at).padStart(14, '0')}`,
    { ...draft, status: random.pick(STATUSES), updated: 1.7e12 + at }
  ])
}

type Draft = Omit<Issue, 'status' | 'updated'>

/** Words, tenants and assignees follow Zipf's law. */
function generated(random: SeededRandom): Draft {
  const ranked = (kind: string, count: number): string => `${kind}${Math.floor(count ** random.next()).toString(36)}`
  const words = (count: number): string[] => Array.from({ length: count }, () => ranked('word', 50_000))
  const searched = random.chance(0.001) ? 'XML parser' : random.chance(0.5) ? 'library' : 'program'
  return {
    tenant: random.chance(0.1) ? tag : ranked('tenant', 60),
    title: words(3).join('-'),
    body: [searched, ...words(25)].join(' '),
    assignee: `${ranked('user', 2000)}@example.com`,
    priority: random.chance(0.95) ? 'optional' : 'extra',
    size: random.below(1e6),
    labels: words(random.below(4))
  }
}

function fromPackage(paragraph: string): Draft {
  const lines = paragraph.replaceAll('\n ', ' ').split('\n')
  const fields = new Map(lines.map(line => [line.slice(0, line.indexOf(':')), line.slice(line.indexOf(':') + 2)]))
  const field = (name: string): string => fields.get(name) ?? ''
  return {
    tenant: field('Section') || 'none',
    title: field('Package'),
    body: `${field('Description')} ${field('Depends')}`,
    assignee: /<(.*?)>/.exec(field('Maintainer'))?.[1] ?? '',
    priority: field('Priority'),
    size: Number(field('Size')),
    labels: fields.get('Tag')?.split(/,\s*/) ?? []
  }
}
