/** The note about members that cannot reach each other. */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/index.ts'
import { brokenLinks, withLinkAdvice } from '../../../../store/health/broken-links.ts'
import { type Finding, problem } from '../../../../store/health/findings.ts'
import type { NodeStatus } from '../../../../store/health/status.ts'

/** @param nodes for each node that has responded, the letters of those that it reaches, a dash, and those that it does not */
function noteOf(nodes: Record<string, string>, changes: Record<string, object> = {}): Finding | undefined {
  const statuses = Object.entries(nodes).map(([address, letters]): [StoreId, NodeStatus] => {
    const [reached, unreachable] = letters.split('-').map(part => part.split(''))
    const status = { address, epoch: 2, members: 12, observed: { reached, unreachable }, ...changes[address] }
    return [address as StoreId, status as unknown as NodeStatus]
  })
  return brokenLinks({ working: new Map(statuses) })[0]
}

test.each([
  ['one link', { a: '-c', c: '-a' }, 'a and c cannot reach each other'],
  ['a link that only one end observes', { c: '-a', a: '-' }, 'a and c cannot reach each other'],
  ['a member that only another observer reaches', { a: 'b-c', b: 'ac-' }, 'a and c cannot reach each other'],
  ['two groups', { d: '-ab', c: '-a', b: '-', a: '-c' }, ': a and b on one side, c and d on the other'],
  ['separate links', { a: '-c', b: '-d', c: '-', d: '-' }, ': a and c; b and d'],
  ['three sides', { a: '-bc', b: '-c', c: '-' }, ': some pairs among a, b and c'],
  ['many links', { z: 'bdfhjl-', a: '-b', c: '-d', e: '-f', g: '-h', i: '-j', k: '-l' }, '; g and h; and 2 more']
])('the note describes %s', (_, nodes, text) => {
  expect(noteOf(nodes)).toMatchObject({ kind: 'broken-link', severity: 'note' })
  expect(noteOf(nodes)!.message.slice(-text.length)).toBe(text)
})

test('the note says that a large cluster may have more broken links', () => {
  const { message } = noteOf({ a: '-c', c: '-' }, { a: { membershipMetrics: { gauges: { edges: 10 } } } })!
  expect(message).toContain('more may be broken')
})

test('a node that reports no observations can be one end', () => {
  expect(noteOf({ a: '-c', c: '-' }, { c: { observed: undefined } })!.nodes).toEqual(['a', 'c'])
})

test('there is no note for a crash, or for an observer that has missed a restart', () => {
  expect(noteOf({ a: 'b-c', b: 'a-' })).toBeUndefined()
  expect(noteOf({ a: 'b-c', b: 'ac-', c: 'ab-' }, { a: { epoch: 1 } })).toBeUndefined()
})

test('a restart is advised only if broken links do not explain the silence', () => {
  const links = noteOf({ a: 'b-c', b: 'ac-' })!
  const adviceFor = (silent: string[], ...notes: Finding[]): unknown[] => {
    const problems = [problem('unavailable', [], '', 'restart'), problem('silent', silent, '', 'restart')]
    return withLinkAdvice([...problems, ...notes])
      .slice(0, 2)
      .map(({ next }) => next)
  }
  expect(adviceFor(['c'], links)).toEqual([links.next, links.next])
  expect(adviceFor(['c', 'd'], links)).toEqual(['restart', 'restart'])
  expect(adviceFor(['c'])).toEqual(['restart', 'restart'])
})
