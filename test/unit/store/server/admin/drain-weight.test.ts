/**
 * A node's weight when drains are requested, cancelled and requested again before the cluster has agreed. The last
 * request wins, and a request that fails changes nothing.
 *
 * Mutations caught: a cancellation forgets the weight although a new drain is pending; a second drain saves 0 as the
 * weight to restore; a weight that is set after a cancellation is deferred instead of applied; a drain forgets a weight
 * that is not agreed yet; a weight that was accepted behind a drain is lost with it; a refused weight is applied later.
 */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { OwnWeight } from '../../../../../store/server/admin/own-weight.ts'

const settled = async (): Promise<void> => {
  for (let turn = 0; turn < 10; turn++) await Promise.resolve()
}

/** A member's weight. The test decides when the pending requests are agreed or lost, all at once. */
class Bench {
  readonly self = { metadata: { weight: 3 } }
  readonly weight: OwnWeight
  #asked: { readonly weight: number; readonly resolve: () => void; readonly reject: (error: Error) => void }[] = []

  constructor() {
    this.weight = new OwnWeight({ self: this.self, update: this.send } as never)
  }

  /** Like `StoreNode.update`, which asks the cluster only if there is something to change. */
  readonly send = async ({ weight }: { readonly weight?: number }): Promise<void> => {
    if (weight !== undefined)
      await new Promise<void>((resolve, reject) => this.#asked.push({ weight, resolve, reject }))
  }

  async agree(): Promise<void> {
    const asked = this.#asked.splice(0)
    this.self.metadata.weight = asked.at(-1)?.weight ?? this.self.metadata.weight
    this.weight.changeView()
    for (const { resolve } of asked) resolve()
    await settled()
  }

  /** The cluster removes the member, which rejoins. */
  async remove(): Promise<void> {
    for (const { reject } of this.#asked.splice(0)) reject(new Error('removed'))
    await settled()
    this.weight.changeView()
  }
}

const step = fc.oneof(fc.constantFrom('drain', 'undo', 'agree', 'remove'), fc.integer({ min: 1, max: 9 }))

test('the requests that succeed take effect in their order, and the others have no effect', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 14 }), async steps => {
      const bench = new Bench()
      const requests: Promise<'drain' | 'undo' | number | undefined>[] = []
      for (const taken of steps) {
        if (taken === 'agree') await bench.agree()
        else if (taken === 'remove') await bench.remove()
        else {
          const { weight, send } = bench
          const request =
            taken === 'drain' ? weight.drain() : taken === 'undo' ? weight.restore() : weight.set(taken, send)
          requests.push(
            request.then(
              () => taken,
              () => undefined
            )
          )
        }
      }
      await bench.agree()
      const accepted = await Promise.all(requests)
      const weight = accepted.findLast(request => typeof request === 'number') ?? 3
      const isDrained = accepted.findLast(request => typeof request === 'string') === 'drain'
      expect(bench.self.metadata.weight).toBe(isDrained ? 0 : weight)
      const undone = bench.weight.restore()
      await bench.agree()
      await undone
      expect(bench.self.metadata.weight).toBe(weight)
    }),
    { numRuns: 2000 }
  )
})

test('a weight that a program sets on the membership itself ends a drain, and survives the next one', async () => {
  const bench = new Bench()
  await Promise.all([bench.weight.drain(), bench.agree()])
  bench.self.metadata.weight = 5
  expect(bench.weight.isDrained).toBe(false)
  await Promise.all([bench.weight.drain(), bench.weight.restore(), bench.agree()])
  expect(bench.self.metadata.weight).toBe(5)
})
