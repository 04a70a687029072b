/** A mutant is a deliberate bug, written as an edit of one source file. The tests must fail when it is applied. */

export interface Mutant {
  readonly name: string
  /**
   * The rule that the mutant breaks: its number in the manual's internals, or a keyword for a rule without a number.
   * 'wire': messages arrive once and in order. 'space': a nearly full disk is not filled further. 'queue': locks are
   * granted in order, at a constant cost. 'health': health and readiness are accurate, and slow nodes do not lead.
   * 'overload': memory and queued work stay bounded. 'alone': after a crash, a job's last attempt runs alone.
   */
  readonly rule: string
  readonly file: string
  /** Code that occurs exactly once in the file. Whitespace is ignored, so reformatting does not break a mutant. */
  readonly find: string
  readonly replace: string
  /** The test file that must fail. CI must run it, and its extended tests do not count. */
  readonly test: string
}

/** Returns a function that defines mutants whose names start with `topic`. */
export const mutantsOf =
  (topic: string) =>
  (name: string, where: Pick<Mutant, 'rule' | 'file' | 'test'>, find: string, replace: string): Mutant => ({
    name: `${topic}: ${name}`,
    ...where,
    find,
    replace
  })

/** Returns `source` with the mutant applied. @throws {Error} unless `find` occurs exactly once */
export function applyMutant({ name, file, find, replace }: Mutant, source: string): string {
  const tokens = find.match(/[\w#]+|\S/g) ?? []
  const pattern = new RegExp(tokens.map(token => token.replace(/[.*+?^${}()|[\]\\]/, '\\$&')).join('\\s*'), 'g')
  const matches = source.match(pattern)?.length ?? 0
  if (matches !== 1) throw new Error(`mutant '${name}': expected one match in ${file}, found ${matches}: ${find}`)
  return source.replace(pattern, () => replace)
}
