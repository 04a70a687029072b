/** Large states survive every planned change, and a state that cannot leave stays where it is (rules T14 and T15). */
import { describe, expect, test, vi } from 'vitest'
import { StoreError } from '../../../store/base/errors.ts'
import { BACKGROUND } from '../../../store/client/calls/call.ts'
import type { CoterieNode } from '../../../store/launch/start.ts'
import { SERVICE_LIMITS } from '../../../store/protocol/service/service-limits.ts'
import type { ServiceMessage } from '../../../store/protocol/service/service-messages.ts'
import { seedsToRun } from '../../effort.ts'
import { extendedTest, ifExtended } from '../../extended.ts'
import { lossesIn } from './hosts.ts'
import { bytesOf, MIB, onMemberships, onNodes, type Site } from './states.ts'

const LARGE = 9 * MIB
const UNSENDABLE = (): void => {}
/** Longer than the interval at which a pinned partition is released again. */
const RETRY_MS = 70_000

/** Opens the service in the first process, with these loads. */
async function begin(site: Site, load: (partition: number) => unknown): Promise<void> {
  await site.open(0)
  await site.check()
  site.setLoads(load)
}

const unreliable = (chance: number): object => ({
  lossProbability: chance,
  duplicateProbability: chance,
  reorderProbability: chance
})

const oneLarge = (partition: number): unknown => (partition === 0 ? bytesOf(LARGE, 0) : null)
const allLarge = (partition: number): unknown => bytesOf(LARGE, partition)

describe.each([
  ['on nodes', onNodes],
  ['without a store', onMemberships]
])('%s', (_where, inSite) => {
  test.each(seedsToRun(ifExtended(2, 1)))(
    'no call is forgotten through joins, closes, faults and refusals, seed %i',
    seed =>
      inSite(seed, async site => {
        const { random, sleep, disturb, pause } = site.ground
        const pick = (count: number): number => Math.floor(random() * count)
        await begin(site, () => null)
        for (let step = 0; step < 10; step++) {
          // The sizes lie around the ends of pieces.
          const sized = (): unknown => bytesOf(4 * MIB * (1 + pick(2)) - pick(200), pick(1000))
          site.setLoads(() => [sized, sized, () => null, () => UNSENDABLE][pick(4)]!())
          site.onPiece = index => {
            if (random() > 0.2) return
            site.onPiece = () => {}
            const isPause = random() < 0.5
            if (isPause) pause(index, true)
            else disturb(unreliable(0.3))
            void sleep(700).then(() => (isPause ? pause(index, false) : disturb(unreliable(0))))
          }
          const change = async (index: number): Promise<void> => {
            await sleep(pick(300))
            if (!site.services.has(index)) await site.open(index)
            else
              await site.close(index).catch((error: unknown) => {
                expect(error).toMatchObject({ code: 'STORE_INVALID_VALUE' })
              })
          }
          // One process stays open, and two others change at once.
          const stays = [...site.services.keys()][pick(site.services.size)]!
          const spared = (stays + 1 + pick(3)) % 4
          await Promise.all([0, 1, 2, 3].filter(index => index !== stays && index !== spared).map(change))
          await sleep(5000)
          await site.check()
        }
      })
  )

  test('a small state takes one message, and changes no tag', () =>
    inSite(1, async site => {
      await begin(site, () => bytesOf(1000, 0))
      await site.open(1)
      await site.check()
      const { members, sleep } = site.ground
      const epoch = (): number =>
        ('membership' in members[1]! ? members[1].membership : members[1]!).configuration.epoch
      await sleep(1000)
      const before = epoch()
      site.kinds.clear()
      await site.close(0)
      await sleep(1000)
      await site.check()
      expect(epoch() - before).toBe(2)
      expect(['handover', 'handoverAck', 'statePiece'].map(kind => site.kinds.get(kind))).toEqual([1, 1, undefined])
    }))

  test('a large state is sent once, however slow the link is', () =>
    inSite(2, async site => {
      await begin(site, allLarge)
      site.ground.disturb({ bandwidthBytesPerMs: 2048 })
      await site.open(1)
      await site.close(0)
      await site.check()
      expect(site.kinds.get('statePiece')).toBe(6)
    }))

  test.each([1, 2])('T15: a state survives the crash of its receiver, with %i other processes', others =>
    inSite(3, async site => {
      await begin(site, allLarge)
      site.ground.disturb({ bandwidthBytesPerMs: 16_384 })
      const crashed = new Promise<void>(resolve => {
        site.onPiece = index => {
          site.onPiece = () => {}
          site.crash(index)
          resolve()
        }
      })
      await Promise.all([1, 2].slice(0, others).map(index => site.open(index)))
      await crashed
      await site.ground.sleep(30_000)
      await site.check(0)
    })
  )

  test('a state whose sender crashes is logged as lost, and no part of it arrives', () =>
    inSite(4, async site => {
      await begin(site, allLarge)
      site.onPiece = () => {
        site.onPiece = () => {}
        site.crash(0)
      }
      await site.open(1)
      await site.ground.sleep(30_000)
      expect(await site.services.get(1)!.callAll(null)).toEqual([1, 1])
      expect(lossesIn(site.ground.log).length).toBeGreaterThan(0)
    }))

  test.each([
    ['is over the limit', () => new Uint8Array(SERVICE_LIMITS.stateBytesMax), 'it is over 536870912 bytes long'],
    ['is not data', () => UNSENDABLE, 'a function is not data (at load)']
  ])('T14: a state that %s stays through a close and a join, until it can leave', (_what, load, reason) =>
    inSite(5, async site => {
      await begin(site, load)
      const refusal = { code: 'STORE_INVALID_VALUE', message: expect.stringContaining(reason) as string }
      await expect(site.close(0)).rejects.toMatchObject(refusal)
      await site.check()
      await site.open(1)
      await site.check(1)
      await expect(site.close(0)).rejects.toMatchObject(refusal)
      await site.ground.sleep(RETRY_MS)
      await site.check(1)
      expect(site.owned(0, 1)).toEqual([2, 0])
      expect(site.ground.log.join()).toContain('stays in this process')
      site.setLoads(() => null)
      await site.ground.sleep(RETRY_MS)
      expect(site.owned(0, 1)).toEqual([1, 1])
      await site.close(0)
      await site.check()
    })
  )

  test('T14: the first refusal comes with a join, while the new owner is being called', () =>
    inSite(6, async site => {
      await begin(site, () => UNSENDABLE)
      await Promise.all([site.open(1), site.open(2)])
      for (let round = 0; round < 5; round++) await site.check(1 + (round % 2))
      expect(site.owned(0, 1, 2)).toEqual([2, 0, 0])
    }))

  test('T14: a state that exceeds the frames of the transport stays', () =>
    inSite(7, async site => {
      await begin(site, () => bytesOf(100_000, 0))
      const { transport } = site.ground.environments[0]!
      const send = transport.send.bind(transport)
      vi.spyOn(transport, 'send').mockImplementation((to, channel, message, stream) => {
        const sent = message as ServiceMessage
        if (sent.kind === 'ownership' && sent.message.kind === 'handover' && sent.message.state !== null)
          throw new RangeError('it does not fit into a frame')
        return send(to, channel, message, stream)
      })
      await site.open(1)
      await expect(site.close(0)).rejects.toThrow('does not fit into a frame')
      await site.check(1)
    }))
})

describe('on nodes', () => {
  test('T9: the last process saves large states, and the next one takes them and leaves no piece behind', () =>
    onNodes(8, async site => {
      await begin(site, allLarge)
      const db = await site.node(3).connect()
      const pieces = async (): Promise<number> => {
        const keys = [0, 1, 1024, 1025, 2048, 2049].map(number => `{coterie.service.counts}state/${number}`)
        const entries = await db.getEntries(keys, { ...BACKGROUND, valueEncoding: 'buffer' })
        return entries.filter(entry => entry !== undefined).length
      }
      await site.close(0)
      expect(await pieces()).toBe(6)
      await site.open(1)
      await site.check()
      expect(await pieces()).toBe(0)
    }))

  extendedTest('T15: a state survives the crash of a later owner while it is being relayed', () =>
    onNodes(3, async site => {
      await begin(site, partition => bytesOf(8 * MIB + 1000, partition))
      site.ground.disturb({ bandwidthBytesPerMs: 1024 })
      const arrived = new Promise(resolve => (site.onPiece = resolve))
      await site.open(1)
      await arrived
      await site.open(2)
      const closed = Promise.all([site.close(0), site.close(1)])
      await site.ground.sleep(300)
      await site.open(3)
      site.crash(2)
      await closed
      await site.check()
    })
  )

  test.each([0, 1])('T14: if the store refuses large state %i, all states stay until a later close', large =>
    onNodes(14, async site => {
      const db = await site.node(0).connect()
      await site.open(0, db)
      await site.check()
      site.setLoads(partition => (partition === large ? bytesOf(LARGE, 0) : null))
      const writes = vi.spyOn(db, 'batchEntries').mockRejectedValue(new StoreError('STORE_DISK_FULL', 'it is full'))
      await expect(site.close(0)).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
      await site.check()
      writes.mockRestore()
      await site.close(0)
      await site.open(1)
      await site.check()
    })
  )

  test('T14: a close that is refused takes back the states that it has saved', () =>
    onNodes(9, async site => {
      await begin(site, partition => (partition === 0 ? bytesOf(LARGE, 0) : [bytesOf(2 * LARGE, 0), UNSENDABLE]))
      site.ground.disturb({ bandwidthBytesPerMs: 16_384 })
      await expect(site.close(0)).rejects.toMatchObject({ code: 'STORE_INVALID_VALUE' })
      await site.check()
    }))

  test.each([
    ['drain', 2],
    ['leave', 2],
    ['leave', 1],
    ['close', 2],
    ['close', 1]
  ] as const)('node.%s() waits for large states on a slow link, with %i running the service', (way, running) =>
    onNodes(10, async site => {
      await begin(site, () => null)
      if (running === 2) await site.open(1)
      await site.check()
      site.setLoads(running === 2 ? allLarge : oneLarge)
      site.ground.disturb({ bandwidthBytesPerMs: 1536 })
      await site.node(0)[way]()
      site.ground.disturb({ bandwidthBytesPerMs: Infinity })
      site.services.delete(0)
      if (running === 1) await site.open(1)
      await site.check()
    })
  )

  test.each([1, 2])('T14: leave() waits for a state that cannot leave, with %i running the service', running =>
    onNodes(11, async site => {
      await begin(site, () => null)
      if (running === 2) await site.open(1)
      await site.check()
      site.setLoads(() => UNSENDABLE)
      let hasLeft = false
      const leaving = site
        .node(0)
        .leave()
        .then(() => (hasLeft = true))
      await site.ground.sleep(2 * RETRY_MS)
      await site.check(0)
      expect(hasLeft).toBe(false)
      expect(site.node(0).status().drain?.state).toBe('draining')
      site.setLoads(() => null)
      await leaving
      site.services.delete(0)
      if (running === 1) await site.open(1)
      await site.check()
    })
  )

  test.each([
    ['close', (node: CoterieNode) => node.close()],
    ['leave', (node: CoterieNode) => node.leave({ drain: false })],
    ['leaveOrClose', (node: CoterieNode) => node.leaveOrClose()]
  ])('node.%s() cannot keep a state, so it closes the node and rejects once', (_way, stop) =>
    onNodes(12, async site => {
      await begin(site, partition => (partition === 0 ? UNSENDABLE : null))
      await expect(stop(site.node(0))).rejects.toMatchObject({
        code: 'STORE_INVALID_VALUE',
        definite: false,
        message: expect.stringContaining("'counts', the state of partition 0 is lost") as string
      })
      expect(site.node(0).status().state).toBe('closed')
      await site.node(0).close()
      expect(lossesIn(site.ground.log)).toEqual([expect.stringContaining('partition 0 is lost')])
      expect(await (await site.open(1)).callAll(null)).toEqual([1, 2])
    })
  )

  test.each([
    ['a large state', () => bytesOf(LARGE, 0), 'over 4 MiB'],
    ['a Float16Array', () => Float16Array.of(0.5), 'Float16Array']
  ])('T14: below level 7, %s stays, and one of 4 MiB moves', (_what, load, reason) =>
    onNodes(
      13,
      async site => {
        await begin(site, load)
        await site.open(1)
        await site.check(1)
        const refusal = { code: 'STORE_UPGRADE_REQUIRED', message: expect.stringContaining(reason) as string }
        await expect(site.close(0)).rejects.toMatchObject(refusal)
        await site.check(1)
        site.setLoads(() => bytesOf(4 * MIB - 100, 0))
        await site.close(0)
        await site.check()
        expect(site.kinds.get('statePiece')).toBeUndefined()
      },
      6
    )
  )
})
