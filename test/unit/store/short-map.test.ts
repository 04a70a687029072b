import { expect, test } from 'vitest'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { ShortMap } from '../../../store/base/short-map.ts'

test.each([3, 16, 17, 60])('a short map behaves like a Map, with up to %i keys', keys => {
  const random = new SeededRandom(keys)
  const [map, model] = [new ShortMap<number, number>(), new Map<number, number>()]
  for (let step = 0; step < 3000; step++) {
    const key = Math.floor(random.next() * keys)
    // It fills up and empties in turn.
    if (step % 1000 < 300 && random.next() < 0.9) {
      map.set(key, step)
      model.set(key, step)
    } else expect(map.delete(key)).toBe(model.delete(key))
    const isRecent = (value: number) => value > step - 3
    expect([map.size, map.get(key), map.some(isRecent)]).toEqual([
      model.size,
      model.get(key),
      model.values().some(isRecent)
    ])
    if (step % 10 === 0) expect([...map]).toEqual([...model])
  }
})

test.each([4, 40])('an iteration over %i items skips those that it deletes', size => {
  const map = new ShortMap<number, number>()
  for (let key = 0; key < size; key++) map.set(key, key)
  const seen: number[] = []
  for (const key of map.values()) {
    seen.push(key)
    map.delete(key)
    map.delete(key + 1)
  }
  expect(seen).toEqual(Array.from({ length: size / 2 }, (_, index) => 2 * index))
})
