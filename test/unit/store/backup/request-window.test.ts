/** The workers of a backup or a restore meet their deadlines on a thin link, and all run at once on a fast one. */
import { expect, test } from 'vitest'
import { DEADLINE_MS, inParallel, windowOf } from '../../../../store/backup/work.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { inWorld, range } from '../client/queue/world.ts'

const BYTES = 2 ** 20

test.each([
  [1, 4],
  [1000, 16]
])('at %i Mbit/s, %i of 16 workers have a request in flight', (mbit, expected) =>
  inWorld(async ({ world, db }) => {
    const window = windowOf(db[INTERNALS](), DEADLINE_MS)
    let [freeAt, inFlight, most] = [0, 0, 0]
    await inParallel(range(24), 16, new AbortController().signal, () =>
      window.run(BYTES, async () => {
        most = Math.max(most, ++inFlight)
        freeAt = Math.max(freeAt, world.now) + BYTES / (mbit * 125)
        expect(freeAt - world.now).toBeLessThan(DEADLINE_MS)
        await world.sleep(freeAt - world.now)
        inFlight--
      })
    )
    expect(most).toBe(expected)
  })
)
