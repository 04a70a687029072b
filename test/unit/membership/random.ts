/** Seeded randomness for the tests of consensus and cut detection. */
import { SeededRandom } from '../../../membership/environment/index.ts'

/** Returns the `next` function of a `SeededRandom`: uniform numbers in [0, 1). */
export function makeRandom(seed: number): () => number {
  const random = new SeededRandom(seed)
  return () => random.next()
}
