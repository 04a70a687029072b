/** Elections across broken links (rule S38). */
import { expect } from 'vitest'
import { id, of, OPTIONS, type ReplicaNet } from './replica-harness.ts'
import { formNet, test } from './routes.ts'

/** Loses the messages on these links, such as `BA` from B to A. Both ends of each then get no responses. */
function cut(net: ReplicaNet, ...links: string[]): void {
  net.lost = ({ from, to }) => links.includes(from + to)
  net.unreachable = new Set(links.flatMap(link => [link, link[1]! + link[0]!]))
}

test('a leader that hears no majority gives way, although its followers hear it', () => {
  const net = formNet()
  cut(net, 'BA', 'CA')
  const ticket = net.write('A', 'x', '1')
  net.pass(OPTIONS.takeoverMs / 2)
  expect([net.leader, net.answer(ticket)]).toEqual(['B', 'NOT_LEADER'])
  expect(net.answers.get(net.read('A', 'x'))).toMatchObject({ code: 'NOT_LEADER', hints: [{ storeId: 'B' }, {}] })
  const { ballot } = net.replica('B').leader!
  net.pass(5 * OPTIONS.takeoverMs)
  expect(net.replica('B').leader?.ballot).toBe(ballot)
  expect(net.sent.filter(of('prepare', 'A'))).toEqual([])

  cut(net)
  net.pass(5 * OPTIONS.takeoverMs)
  expect(net.leader).toBe('A')
})

test('it asks a member beyond the cut, and not one that is stranded with it', () => {
  const net = formNet('ABCDE')
  cut(net, 'CA', 'DA', 'EA', 'CB', 'DB', 'EB')
  net.pass(OPTIONS.takeoverMs / 2)
  expect(net.leader).toBe('C')
})

test('a leader stays if it reaches a majority, or if nobody could replace it', () => {
  for (const group of ['ABC', 'AB']) {
    const net = formNet(group)
    cut(net, 'AB', 'BA')
    net.write('A', 'x', '1')
    net.pass(5 * OPTIONS.takeoverMs)
    expect(net.leader).toBe('A')
    expect(net.sent.filter(of('prepare'))).toEqual([])
  }
})

test('leadership does not alternate between the ends of a broken link, although both get requests', () => {
  const net = formNet()
  cut(net, 'AB', 'BA')
  net.foundCrashed.get('A')!.add(id('B'))
  net.foundCrashed.get('B')!.add(id('A'))
  const askBoth = (): void => {
    for (let round = 0; round < 5; round++) {
      for (const store of 'AB') net.write(store, 'x', '1')
      for (const store of 'AB') net.input(store, { kind: 'crashed' })
      net.pass(2 * OPTIONS.takeoverMs)
    }
  }
  askBoth()
  const elections = net.sent.filter(of('prepare')).length
  askBoth()
  expect(net.leader).toBeDefined()
  expect(net.sent.filter(of('prepare'))).toHaveLength(elections)
})
