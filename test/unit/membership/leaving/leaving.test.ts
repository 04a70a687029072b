/**
 * Leaving a cluster (rule M9).
 *
 * Mutations caught: the request goes to subjects instead of observers, or not to the last voter; leavers of an earlier
 * configuration count; the last voter asks although all others leave, never asks, or asks immediately; one informed
 * member is enough, or an earlier epoch counts; informed members are probed again; there is no backoff; the goodbye has
 * the old epoch; a request before the first configuration is lost.
 */
import { describe, expect, test } from 'vitest'
import { nextConfiguration, normalizeCut, type Configuration } from '../../../../membership/model/configuration.ts'
import { Counters } from '../../../../membership/protocol/counters.ts'
import { windowedPing } from '../../../../membership/detection/windowed-ping.ts'
import type { MembershipEffect } from '../../../../membership/protocol/effects.ts'
import type { Address } from '../../../../membership/environment/environment.ts'
import { gossip } from '../../../../membership/dissemination/gossip.ts'
import { LeaveProtocol } from '../../../../membership/leaving/leave-protocol.ts'
import { MembershipMachine } from '../../../../membership/member/machine.ts'
import type { MembershipMessage } from '../../../../membership/protocol/messages.ts'
import { LAN, resolveOptions } from '../../../../membership/model/options.ts'
import { encodeConfigurationSnapshot } from '../../../../membership/protocol/snapshot.ts'
import { View } from '../../../../membership/model/view.ts'
import { makeConfiguration } from '../../../../store/testing/plugins/members.ts'

const { batchWindowMs } = LAN

/** A member that leaves, and what it sent. `index` is its place in the configuration. */
class Fixture {
  readonly configuration: Configuration
  readonly view: View
  readonly leaving: LeaveProtocol
  sent: { readonly to: Address; readonly message: MembershipMessage }[] = []

  constructor(size: number, index: number) {
    this.configuration = makeConfiguration(size)
    this.view = new View(this.configuration, this.configuration.members.at(index)!, LAN.ringCount)
    this.leaving = new LeaveProtocol(LAN, {
      send: (to, message) => {
        this.sent.push({ to, message })
      },
      reply: () => {
        throw new Error('no request was sent')
      },
      warn: () => {},
      counters: new Counters()
    })
  }

  /** The configuration without this member. */
  get after(): View {
    return new View(
      nextConfiguration(this.configuration, normalizeCut([], [this.view.self.id])),
      this.view.self,
      LAN.ringCount
    )
  }

  /** Lets time pass. Returns the times at which the member sent something. */
  until(ms: number): number[] {
    const times: number[] = []
    while (this.leaving.nextAtMs <= ms) {
      const now = this.leaving.nextAtMs
      const before = this.sent.length
      this.leaving.advance(now)
      if (this.sent.length > before) times.push(now)
    }
    return times
  }
}

describe('M9: a leaving member sends its request', () => {
  test('immediately, to its observers and the highest ID', () => {
    const bench = new Fixture(30, 3)
    bench.leaving.ask(0, bench.view)
    const observers = bench.view.overlay.observersOf(bench.view.self.id).map(id => bench.view.member(id)!.address)
    const last = bench.configuration.members.at(-1)!.address
    expect(observers).not.toContain(last)
    expect(bench.sent.map(({ to }) => to)).toEqual([...observers, last])
    for (const { message } of bench.sent)
      expect(message).toEqual({ kind: 'leave', sender: bench.view.sender, position: bench.view.position })
  })

  test('repeatedly, with a backoff of up to eight windows', () => {
    const bench = new Fixture(5, 0)
    bench.leaving.ask(0, bench.view)
    const windows = bench.until(40 * batchWindowMs).map(ms => ms / batchWindowMs)
    expect(windows).toEqual([1, 3, 7, 15, 23, 31, 39])
  })

  test('in each configuration, resetting the backoff', () => {
    const bench = new Fixture(5, 0)
    bench.leaving.ask(0, bench.view)
    bench.until(1000)
    bench.sent = []
    bench.leaving.ask(1000, bench.view)
    expect(bench.sent).toHaveLength(4)
    expect(bench.leaving.nextAtMs).toBe(1000 + batchWindowMs)
  })
})

describe('M9: a cut never empties the configuration', () => {
  test('the highest ID waits two windows before its request', () => {
    const bench = new Fixture(3, -1)
    bench.leaving.ask(0, bench.view)
    expect(bench.until(2 * batchWindowMs - 1)).toEqual([])
    expect(bench.until(2 * batchWindowMs)).toEqual([2 * batchWindowMs])
    expect(bench.sent).toHaveLength(2)
  })

  test('it sends no request if all others are leaving', () => {
    const bench = new Fixture(3, -1)
    bench.leaving.ask(0, bench.view)
    for (const { id } of bench.configuration.members.slice(0, 2)) bench.leaving.alsoLeaves(id)
    expect(bench.until(10_000)).toEqual([])
  })

  test('it sends the request if another member stays', () => {
    const bench = new Fixture(3, -1)
    bench.leaving.ask(0, bench.view)
    bench.leaving.alsoLeaves(bench.configuration.members[0]!.id)
    bench.leaving.alsoLeaves(bench.configuration.members[0]!.id)
    expect(bench.until(10_000)).not.toEqual([])
  })

  test('leavers of an earlier configuration do not count', () => {
    const bench = new Fixture(3, -1)
    bench.leaving.ask(0, bench.view)
    for (const { id } of bench.configuration.members.slice(0, 2)) bench.leaving.alsoLeaves(id)
    bench.leaving.ask(1000, bench.view)
    expect(bench.until(10_000)).not.toEqual([])
  })
})

describe('M9: it stays until a majority of the next configuration knows', () => {
  test('it probes them with the new epoch, so that members that are behind fetch the decision', () => {
    const bench = new Fixture(5, 0)
    bench.leaving.ask(0, bench.view)
    bench.sent = []
    const { after } = bench
    bench.leaving.goodbye(50, after)
    expect(bench.sent.map(({ to }) => to)).toEqual(after.configuration.members.map(({ address }) => address))
    expect(bench.sent.map(({ message }) => message)).toEqual(
      after.configuration.members.map(({ id }) => {
        return { kind: 'probe', sender: bench.view.sender, position: after.position, to: id, sequence: 0 }
      })
    )
  })

  test('it needs three of four, and counts only messages from the new epoch or later', () => {
    const bench = new Fixture(5, 0)
    const { after } = bench
    const { members } = after.configuration
    bench.leaving.ask(0, bench.view)
    for (const { id } of members) bench.leaving.saw(id, bench.view.position)
    expect(bench.leaving.done).toBe(false)
    bench.leaving.goodbye(50, after)
    expect(bench.leaving.done).toBe(false)
    bench.leaving.saw(members[0]!.id, after.position)
    bench.leaving.saw(members[1]!.id, { ...after.position, epoch: after.epoch + 5 })
    bench.leaving.saw(members[1]!.id, after.position)
    expect(bench.leaving.done).toBe(false)
    bench.leaving.saw(members[2]!.id, after.position)
    expect(bench.leaving.done).toBe(true)
  })

  test('a member that knew the decision first counts and is not probed', () => {
    const bench = new Fixture(3, 0)
    const { after } = bench
    const [first, second] = after.configuration.members
    bench.leaving.ask(0, bench.view)
    bench.leaving.saw(first!.id, after.position)
    bench.sent = []
    bench.leaving.goodbye(50, after)
    expect(bench.sent.map(({ to }) => to)).toEqual([second!.address])
    expect(bench.leaving.done).toBe(false)
    bench.leaving.saw(second!.id, after.position)
    expect(bench.leaving.done).toBe(true)
  })

  test('a silent member is probed again, with a fresh backoff', () => {
    const bench = new Fixture(2, 0)
    bench.leaving.ask(0, bench.view)
    bench.until(2000)
    bench.sent = []
    bench.leaving.goodbye(2000, bench.after)
    expect(bench.until(2000 + 15 * batchWindowMs).map(ms => (ms - 2000) / batchWindowMs)).toEqual([1, 3, 7, 15])
  })
})

describe('M9: a process that leaves while its first configuration is being persisted', () => {
  const members = (size: number): { asked: MembershipEffect<undefined>[]; entered: MembershipEffect<undefined>[] } => {
    const configuration = makeConfiguration(size)
    const options = resolveOptions({ clusterName: 'test', seeds: ['seed:7000'] })
    const core = new MembershipMachine<undefined>({
      self: configuration.members[0]!,
      options,
      fold: undefined,
      detector: windowedPing,
      broadcaster: gossip,
      storedEpoch: 0
    })
    core.apply(0, { kind: 'join', clusterId: undefined, seeds: [], timeoutMs: 60_000 })
    const snapshot = encodeConfigurationSnapshot(configuration, undefined, undefined)
    const stored = core
      .apply(1, { kind: 'message', peer: { address: 'seed:7000', connectionId: 1 }, message: snapshot })
      .find(({ kind }) => kind === 'persist')
    const asked = core.apply(2, { kind: 'leave' })
    return { asked, entered: core.apply(3, { kind: 'persisted', token: (stored as { token: number }).token }) }
  }
  const statuses = (effects: readonly MembershipEffect<undefined>[]): string[] =>
    effects.flatMap(effect => (effect.kind === 'status' ? [effect.status] : []))

  test('keeps the status leaving, and sends its request once the configuration takes effect', () => {
    const { asked, entered } = members(3)
    expect(statuses(asked)).toEqual(['leaving'])
    expect(statuses(entered)).toEqual([])
    expect(entered.filter(effect => effect.kind === 'send' && effect.message.kind === 'leave')).toHaveLength(2)
  })

  test('then stops if it is the only member', () => {
    const { asked, entered } = members(1)
    expect(asked.map(({ kind }) => kind)).not.toContain('left')
    expect(entered.map(({ kind }) => kind)).toContain('left')
  })
})
