/** Builds the index of the manual's numbered rules, which comments and mutants cite. */
import { relative } from 'node:path/posix'
import { read } from '../unit/repository.ts'
import { pages } from './markdown.ts'

/** The heading of each series of rules, in the order of the index. */
const SERIES: Readonly<Record<string, string>> = {
  M: 'Membership',
  R: 'The ring',
  S: 'Replication and storage',
  X: 'Transactions',
  B: 'Snapshots and backups',
  D: 'Scrubbing',
  F: 'Fences',
  E: 'Ephemeral keys',
  Q: 'Queues',
  O: 'Periodic jobs',
  I: 'Indexes',
  V: 'Versions of declared indexes',
  T: 'Services',
  A: 'Access control',
  C: 'Cluster changes',
  U: 'Cluster levels'
}

export interface Rule {
  /** A letter and a number, such as `S7`. */
  readonly id: string
  readonly title: string
  readonly page: string
  /** The anchor of the heading above the rule. */
  readonly anchor: string
}

const anchorOf = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, '')
    .replaceAll(' ', '-')

/** A rule is a paragraph that starts with its number and title in bold, or a heading that ends with its number. */
export function rulesOf(page: string, markdown = read(page)): Rule[] {
  const prose = markdown.replace(/^```[^]*?^```/gm, '')
  const headingsAndRules = /^#+ (.*)$|^(?:[-*] |\d+\. )?\*\*([A-Z]\d+)[.:] ([^]*?)[.,:]?\*\*/gm
  const rules: Rule[] = []
  let anchor = ''
  for (const [, heading, id, title] of prose.matchAll(headingsAndRules)) {
    if (heading === undefined) {
      rules.push({ id: id!, title: title!.replace(/\s+/g, ' '), page, anchor })
      continue
    }
    anchor = anchorOf(heading)
    const numbered = /^(.*) \(([A-Z]\d+)\)$/.exec(heading)
    if (numbered !== null) rules.push({ id: numbered[2]!, title: numbered[1]!, page, anchor })
  }
  return rules
}

/** @throws {Error} if a rule belongs to a series without a heading */
export function ruleIndex(): string {
  const rules = pages.flatMap(page => rulesOf(page)).sort((a, b) => Number(a.id.slice(1)) - Number(b.id.slice(1)))
  const stray = rules.find(({ id }) => SERIES[id[0]!] === undefined)
  if (stray !== undefined) throw new Error(`add the series of rule ${stray.id} (${stray.page}) to rule-index.ts`)
  const item = ({ id, title, page, anchor }: Rule): string =>
    `- [${id}](${relative('store/docs/reference', page)}#${anchor}): ${title}.`
  return [
    '# Rules',
    'Comments and tests cite these rules by number. A number without a letter is an invariant of\n' +
      '[membership](../../../membership/docs/protocol.md#invariants) or of\n' +
      '[the store](../internals/invariants.md#what-the-simulator-checks).',
    ...Object.entries(SERIES).flatMap(([letter, heading]) => [
      `## ${heading}`,
      rules
        .filter(({ id }) => id.startsWith(letter))
        .map(item)
        .join('\n')
    ])
  ].join('\n\n')
}
