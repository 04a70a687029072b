/**
 * The options that release 0.7.0 had and this one refuses, and what to write instead. A suggestion by spelling alone
 * would mislead: a plain number means milliseconds in `--deadline-ms`, but seconds in `--deadline`.
 *
 * Pure.
 */

const REPLACED_BY: ReadonlyMap<string, string> = new Map([
  ['deadline-ms', 'deadline'],
  ['join-timeout-ms', 'join-timeout'],
  ['rereplicate-after-ms', 'rereplicate-after'],
  ['json-log', 'log']
])

export const REMOVED_OPTIONS: readonly string[] = [...REPLACED_BY.keys()]

export interface Replacement {
  readonly name: string
  /** The value with the same meaning as the old one, or an example if the old one is not a duration. */
  readonly value: string
  /** Ends the advice, after the name and the value. */
  readonly note: string
}

/** Returns undefined unless `name` is a removed option. */
export function replacementOf(name: string, oldValue = ''): Replacement | undefined {
  const replacement = REPLACED_BY.get(name)
  if (replacement === undefined) return undefined
  if (name === 'json-log') return { name: replacement, value: 'json', note: ' for a JSON log' }
  const [, amount = '500', unit = 'ms'] = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)?$/.exec(oldValue.trim()) ?? []
  return { name: replacement, value: amount + unit, note: ', with the unit: a plain number means seconds' }
}
