/** Reads the exports of a user's module, whichever module system it was written or compiled for. Pure. */

export const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null

/**
 * Returns the default export of a module, or else an object of its named exports. An ES module compiled to CommonJS is
 * marked with `__esModule` and has its exports one level deeper.
 */
export function exportsOf(module: Readonly<Record<string, unknown>>): unknown {
  if (!Object.hasOwn(module, 'default')) return { ...module }
  const given = module['default']
  if (!isObject(given) || given['__esModule'] !== true) return given
  if (Object.hasOwn(given, 'default')) return given['default']
  return Object.fromEntries(Object.entries(given).filter(([name]) => name !== '__esModule'))
}
