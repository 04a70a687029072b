/**
 * Keeps the cost of objects and arrays in proportion to what they contain, whatever their indexes and lengths are.
 *
 * V8 stores properties with integer names in an array that has a slot for every smaller integer. So `{ 1000: 1 }` takes
 * 12 KB, and an empty array with a length of 30 million takes 240 MB. Both are a few bytes on the wire.
 *
 * Pure.
 */

const INDEX_MAX = 2 ** 32 - 2

/** Makes V8 store the indexed properties of an empty object or array in a hash table. It never converts this one back. */
export function makeSparse<Target extends object>(target: Target): Target {
  Reflect.set(target, INDEX_MAX, null)
  Reflect.deleteProperty(target, INDEX_MAX)
  return target
}

/** True if an array with a slot for each index would be mostly empty. */
function hasGaps(names: readonly string[]): boolean {
  const indexMax = 16 + 4 * names.length
  return names.some(name => name.charCodeAt(0) <= 0x39 && Number(name) > indexMax)
}

/** Adds an ordinary property, even if its name is `__proto__`. */
export function addProperty(target: object, name: string, value: unknown): void {
  if (name in target)
    Object.defineProperty(target, name, { value, writable: true, enumerable: true, configurable: true })
  else (target as Record<string, unknown>)[name] = value
}

/** Returns a plain object with the given property names. */
export function objectWith(
  names: readonly string[],
  valueOf: (name: string, index: number) => unknown
): Record<string, unknown> {
  const object = hasGaps(names) ? makeSparse({}) : {}
  for (let index = 0; index < names.length; index++) addProperty(object, names[index]!, valueOf(names[index]!, index))
  return object
}

/** True if `String(value)` would join more than `itemsMax` items of arrays, including nested ones and holes. */
export function joinsMoreThan(value: unknown, itemsMax: number): boolean {
  const enclosing = new Set<unknown>()
  let items = 0
  const visit = (list: unknown): boolean => {
    // `String` skips an array that contains itself.
    if (!Array.isArray(list) || enclosing.has(list)) return false
    if ((items += list.length) > itemsMax) return true
    enclosing.add(list)
    const isTooLong = list.some(visit)
    enclosing.delete(list)
    return isTooLong
  }
  return visit(value)
}
