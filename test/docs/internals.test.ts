/** Checks the index of rules, and the facts of store/docs/internals/ that the code also states. */
import { describe, expect, test } from 'vitest'
import { MembershipMessage } from '../../membership/protocol/messages.ts'
import { ClientRequest, NodeResponse } from '../../store/protocol/client-messages.ts'
import { LEVELS } from '../../store/protocol/cluster/levels.ts'
import { OwnershipMessage } from '../../store/protocol/service/ownership-messages.ts'
import { ServiceMessage } from '../../store/protocol/service/service-messages.ts'
import { FORMAT_VERSIONS } from '../../store/protocol/cluster/versions.ts'
import { WatchRequest, WatchResponse } from '../../store/protocol/watch-messages.ts'
import { GroupMessage } from '../../store/server/replication/protocol/messages.ts'
import { MUTANTS } from '../sim/mutants/list.ts'
import { read } from '../unit/repository.ts'
import { ruleIndex, rulesOf } from './rule-index.ts'

/** The text below a second-level heading of a page of the internals. */
const section = (page: string, heading: string): string =>
  read(`store/docs/internals/${page}`)
    .split(/^## /m)
    .find(text => text.startsWith(`${heading}\n`))!

describe('the index of rules', () => {
  const index = read('store/docs/reference/rules.md')

  test('is current', () => {
    expect(index.slice(index.indexOf('# Rules'))).toBe(`${ruleIndex()}\n`)
  })

  // The mutants are an independent list, which test/sim/mutants/list.test.ts compares with the manual.
  test('lists every rule once', () => {
    const listed = [...index.matchAll(/^- \[([A-Z]\d+)\]/gm)].map(([, id]) => id!)
    const rules = new Set(MUTANTS.map(({ rule }) => rule).filter(rule => /^[A-Z]\d+$/.test(rule)))
    expect(listed.sort()).toEqual([...rules].sort())
  })

  test('takes titles from bold text and from headings', () => {
    const markdown = '## Rules\n\n**S1. A long\ntitle,** and more.\n\n## Once (C1)\n\nSee **S1** and (C1).\n'
    expect(rulesOf('page.md', markdown)).toEqual([
      { id: 'S1', title: 'A long title', page: 'page.md', anchor: 'rules' },
      { id: 'C1', title: 'Once', page: 'page.md', anchor: 'once-c1' }
    ])
  })
})

describe('the internals', () => {
  test('state the current versions', () => {
    const rows = [...section('messages.md', 'Versions').matchAll(/^\| `(\w+)` \| (\d+) \|/gm)]
    expect(rows.map(([, name, version]) => [name, Number(version)])).toEqual(
      Object.entries(FORMAT_VERSIONS).filter(([name]) => !name.endsWith('Oldest'))
    )
  })

  test('state the supported levels', () => {
    expect(read('store/docs/internals/upgrades.md')).toMatch(
      new RegExp(`levels\\s${LEVELS.min}\\sto\\s${LEVELS.max}\\b`)
    )
  })

  test.each([
    ['messages.md', 'Membership', [MembershipMessage]],
    ['messages.md', 'Clients', [ClientRequest, NodeResponse]],
    ['messages.md', 'Replicas', [GroupMessage]],
    ['messages.md', 'Services', [ServiceMessage, OwnershipMessage]],
    ['watches.md', 'Messages', [WatchRequest, WatchResponse]]
  ])('name every kind of message in %s, under %s', (page, heading, schemas) => {
    const kinds = schemas.flatMap(({ format }) => Object.keys(format)).map(name => name.replace('kind ', ''))
    expect(kinds.length).toBeGreaterThan(4)
    expect(kinds.filter(kind => !section(page, heading).includes(`\`${kind}\``))).toEqual([])
  })
})
