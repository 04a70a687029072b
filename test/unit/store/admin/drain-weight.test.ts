/**
 * A node's weight when drains are requested, cancelled and requested again before the cluster has agreed. The last
 * request wins.
 *
 * Mutations caught: a cancellation forgets the weight although a new drain is pending; a second drain saves 0 as the
 * weight to restore; a weight that is set after a cancellation is deferred instead of applied; a drain forgets a weight
 * that is not agreed yet.
 */
import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Membership } from '../../../../membership/index.ts'
import type { AgreedState } from '../../../../store/protocol/agreed-state.ts'
import { Drain } from '../../../../store/admin/drain.ts'

/** A member's weight. The test decides when pending requests are agreed, all at once, and the last request wins. */
class Bench {
  readonly self = { metadata: { weight: 3 } }
  readonly drain: Drain
  #asked: { readonly weight: number; readonly resolve: () => void }[] = []

  constructor() {
    const membership = {
      self: this.self,
      state: {},
      configuration: { members: [] },
      update: ({ weight }: { weight: number }) =>
        new Promise<void>(resolve => {
          this.#asked.push({ weight, resolve })
        })
    } as unknown as Membership<AgreedState>
    this.drain = new Drain({
      membership,
      clock: undefined as never,
      self: 'a' as never,
      replicas: new Map(),
      isStorageEmpty: () => true,
      stopped: () => false
    })
  }

  /** Sets the weight in the same way as `StoreNode.update`. */
  weigh(weight: number): void {
    if (!this.drain.deferWeight(weight)) this.#asked.push({ weight, resolve: () => {} })
  }

  async agree(): Promise<void> {
    const asked = this.#asked
    this.#asked = []
    this.self.metadata.weight = asked.at(-1)?.weight ?? this.self.metadata.weight
    for (const { resolve } of asked) resolve()
    for (let turn = 0; turn < 5; turn++) await Promise.resolve()
  }
}

const step = fc.oneof(fc.constantFrom('drain', 'undo', 'agree'), fc.integer({ min: 1, max: 9 }))

test('applies the last of several overlapping requests, and restores the last weight when a drain is cancelled', async () => {
  await fc.assert(
    fc.asyncProperty(fc.array(step, { maxLength: 12 }), async steps => {
      const bench = new Bench()
      let [drained, weight] = [false, 3]
      const requests: Promise<void>[] = []
      for (const taken of steps) {
        if (taken === 'agree') await bench.agree()
        else if (typeof taken === 'number') bench.weigh((weight = taken))
        else {
          drained = taken === 'drain'
          requests.push(drained ? bench.drain.start() : bench.drain.cancel())
        }
      }
      await bench.agree()
      expect(bench.self.metadata.weight).toBe(drained ? 0 : weight)
      await Promise.all(requests)
      const undone = bench.drain.cancel()
      await bench.agree()
      await undone
      expect(bench.self.metadata.weight).toBe(weight)
    }),
    { numRuns: 1000 }
  )
})
