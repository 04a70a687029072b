/** The members that block a join are named in the joiner's error, in the logs and in the status (rule M6). */
import { describe, expect, test } from 'vitest'
import type { MembershipMessage } from '../../../membership/protocol/messages.ts'
import { addressOf } from './harness.ts'
import { LinkCluster } from './link-cluster.ts'

const [JOINER, BLOCKER] = [addressOf(0), addressOf(1)]
const WARNING = 'a process cannot join'

/** Loses the messages in which the members explain why a join is blocked. */
const unexplained = (message: MembershipMessage): unknown => (message.kind === 'join-refused' ? undefined : message)

describe.each([
  { link: 'both directions', from: [JOINER, BLOCKER], to: [JOINER, BLOCKER] },
  { link: 'the direction to the joiner', from: [BLOCKER], to: [JOINER] },
  { link: 'the direction from the joiner', from: [JOINER], to: [BLOCKER] }
])('a link that is broken in $link', ({ from, to }) => {
  async function broken(): Promise<LinkCluster> {
    const cluster = await new LinkCluster(1).formOf(5)
    for (const one of from)
      cluster.simulation.network.faults.block(
        [one],
        to.filter(other => other !== one)
      )
    await cluster.kill(0)
    return cluster
  }

  test('is named by the joiner and by the members, for as long as the joiner asks', async () => {
    const cluster = await broken()
    const { membership, started } = cluster.launch(0, { joinTimeoutMs: 30_000 })
    const text = `the join lacks the confirmation of ${BLOCKER}; this process cannot reach the member ${BLOCKER}`
    await cluster.simulation.runFor(9000)
    for (let look = 0; look < 50; look++) {
      await cluster.simulation.runFor(300)
      expect(membership.waitsFor).toContain(`confirmation of ${BLOCKER} (`)
      expect(cluster.at(2).membership.blockedJoins).toEqual([{ address: JOINER, blockers: [BLOCKER] }])
    }
    expect(cluster.logged(0, `cannot reach the member ${BLOCKER}`)).not.toEqual([])
    expect(cluster.logged(2, WARNING)).toEqual([expect.stringContaining(BLOCKER)])
    await expect(cluster.simulation.settle(started)).rejects.toThrow(`Not admitted in time: ${text}.`)
    await cluster.simulation.runFor(7000)
    expect(cluster.at(2).membership.blockedJoins).toEqual([])
  })

  test('is named by the joiner alone if no explanation arrives', async () => {
    const cluster = await broken()
    const { started } = cluster.launch(0, { joinTimeoutMs: 10_000 }, { incoming: unexplained })
    await expect(cluster.simulation.settle(started)).rejects.toThrow(`cannot reach the member ${BLOCKER}.`)
  })
})

test('an observer that responds to the joiner, but does not report it, is named', async () => {
  const cluster = await new LinkCluster(1).formOf(4)
  const incoming = (message: MembershipMessage): unknown =>
    message.kind === 'probe' && message.sender.address === BLOCKER ? undefined : message
  const { started } = cluster.launch(4, { joinTimeoutMs: 10_000 }, { incoming })
  await cluster.simulation.runFor(9000)
  expect(cluster.at(2).membership.blockedJoins).toEqual([{ address: addressOf(4), blockers: [BLOCKER] }])
  await expect(cluster.simulation.settle(started)).rejects.toThrow(
    `Not admitted in time: the join lacks the confirmation of ${BLOCKER}.`
  )
})

test('the nodes of a removed zone name the zone that they cannot reach, and return after the repair', async () => {
  const cluster = await new LinkCluster(1).formOf(7)
  const [removed, unreachable] = [
    [5, 6],
    [3, 4]
  ]
  await cluster.kill(...removed)
  cluster.sever(removed, unreachable)
  for (const index of removed) cluster.launch(index)
  await cluster.expectCalm(30_000)
  const blockers = unreachable.map(addressOf)
  for (const index of removed) {
    expect(cluster.at(index).membership.waitsFor).toContain(`cannot reach the members ${blockers.join(', ')}`)
    expect(cluster.at(0).membership.blockedJoins).toContainEqual({ address: addressOf(index), blockers })
  }
  cluster.simulation.network.faults.heal()
  await cluster.converge()
  expect(cluster.at(0).membership.blockedJoins).toEqual([])
})

test('an ordinary restart names no member', async () => {
  const cluster = await new LinkCluster(1).formOf(5)
  cluster.crash(JOINER, true)
  cluster.launch(0)
  await cluster.converge()
  await cluster.expectCalm(10_000)
  expect(cluster.simulation.log.filter(line => line.includes(WARNING) || line.includes('cannot reach'))).toEqual([])
})
