import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { KeyMap } from '../../../../../store/protocol/records/key-map.ts'

interface Item {
  readonly key: Uint8Array
  readonly step: number
}

test.each([1, 2, 3, 4])('a map agrees with a list that is sorted for each read, with seed %i', seed => {
  const random = new SeededRandom(seed)
  const below = (count: number): number => Math.floor(random.next() * count)
  const anyKey = (): Buffer => Buffer.from(Array.from({ length: below(4) }, () => [0, 1, 127, 128, 255][below(5)]!))
  const map = new KeyMap<Item>()
  let model: Item[] = []
  for (let step = 0; step < 300; step++) {
    for (let sets = [0, 1, 5, 300][below(4)]!; sets > 0; sets--) {
      const item = { key: anyKey(), step: step + random.next() }
      map.set(item)
      model = [...model.filter(({ key }) => !item.key.equals(key)), item]
    }
    if (below(3) === 0) {
      const last = step + 1 - 4 * random.next()
      map.deleteWhere(item => item.step <= last)
      model = model.filter(item => item.step > last)
    }
    const [from, to] = [anyKey(), below(3) === 0 ? null : anyKey()]
    const within = model.filter(({ key }) => from.compare(key) <= 0 && (to === null || to.compare(key) > 0))
    const steps = (items: Item[]): number[] => items.map(item => item.step)
    expect(steps(map.within({ from, to }))).toEqual(steps(within.sort((a, b) => Buffer.compare(a.key, b.key))))
    expect(map.get(from)).toBe(model.find(({ key }) => from.equals(key)))
    expect(map.size).toBe(model.length)
  }
})

test('a read of a few keys touches few items, also between writes', () => {
  let touched = 0
  const keyOf = (number: number): Buffer => Buffer.from(String(number).padStart(5, '0'))
  const map = new KeyMap<Pick<Item, 'key'>>()
  const set = (number: number): void =>
    map.set({
      get key() {
        touched++
        return keyOf(number)
      }
    })
  for (let number = 0; number < 4000; number++) set(2 * number)
  const range = { from: keyOf(1000), to: keyOf(1010) }
  expect(map.within(range)).toHaveLength(5)
  touched = 0
  set(1001)
  expect(map.within(range)).toHaveLength(6)
  expect(touched).toBeLessThan(100)
})
