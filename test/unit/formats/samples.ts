/**
 * Derives sample messages from the `format` of a schema, one for each kind of every union in it. The samples have wire
 * names, and as many optional fields as the schema accepts together.
 *
 * A format does not show the rules that `refine` adds, so small random values are tried until the schema accepts them.
 * The same name and format always give the same sample.
 */
import type { wire } from '../../../membership/base/index.ts'
import { SeededRandom } from '../../../membership/environment/index.ts'
import { packItems } from '../../../store/server/log/item-block.ts'

const ATTEMPTS_MAX = 50_000
/** After this many attempts, optional fields are sometimes left out, because some exclude each other. */
const COMPLETE_ATTEMPTS = 5000

/** A value for each format that `wire.custom` introduces. */
const CUSTOM: Readonly<Record<string, unknown>> = {
  'host:port': 'host:7000',
  settings: { partitions: 4 },
  metadata: { zone: 'z', weight: 2, tags: { name: 'value' } },
  'error code': 'NOT_READY',
  'entry body, as on disk': { kind: 'noop', time: 3 },
  'item block': packItems([{ key: Uint8Array.of(1), value: Uint8Array.of(2), seq: 1 }]),
  unknown: { any: 'value' }
}

const isKind = (name: string): boolean => name.startsWith('kind ')

/** The first path to each kind of each union, such as `kind twoPhase/message/kind abort`. */
export function kindPaths(format: wire.Format, path = '', seen = new Set<wire.Format>()): string[] {
  if (typeof format === 'string' || seen.has(format)) return []
  seen.add(format)
  return Object.keys(format)
    .sort()
    .flatMap(name => {
      const below = kindPaths(format[name]!, `${path}${name}/`, seen)
      return isKind(name) && below.length === 0 ? [path + name] : below
    })
}

class Sampler {
  readonly #random: SeededRandom
  isComplete = true

  constructor(random: SeededRandom) {
    this.#random = random
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[Math.floor(this.#random.next() * items.length)]!
  }

  /** @param path the steps that the sample must take */
  value(format: wire.Format, path: readonly string[]): unknown {
    if (typeof format === 'string') return this.#leaf(format)
    const [step, ...rest] = path
    const names = Object.keys(format).sort()
    const inner = (name: string): unknown => this.value(format[name]!, name === step ? rest : [])
    if (names.some(isKind)) {
      const kind = step ?? this.#pick(names)
      return { kind: kind.slice('kind '.length), ...(inner(kind) as object) }
    }
    if (names[0] === '(null or)') return inner(names[0])
    if (names[0] === '(key)') return { [inner('(key)') as string]: inner('(value)') }
    if (names[0]?.startsWith('(list ') === true) return step === undefined && this.#omits() ? [] : [inner(names[0])]
    const present = names.filter(name => !name.endsWith('?') || name === step || !this.#omits())
    return Object.fromEntries(present.map(name => [name.replace(/\?$/, ''), inner(name)]))
  }

  #omits(): boolean {
    return !this.isComplete && this.#random.next() < 0.5
  }

  #leaf(format: string): unknown {
    if (Object.hasOwn(CUSTOM, format)) return CUSTOM[format]
    if (format === 'boolean') return this.#pick([false, true])
    if (format.startsWith('null or ')) return this.#leaf(format.slice('null or '.length))
    const item = /^list \S+ of (.*)/.exec(format)?.[1]
    if (item !== undefined) return this.#omits() ? [] : [this.#leaf(item)]
    const [, type, from, to] = /^(integer|number|text|bytes) (-?[\d.]+?)\.\.([\d.]*)$/.exec(format) ?? []
    if (type === undefined) {
      if (!/^[\w-]+( \| [\w-]+)*$/.test(format)) throw new Error(`add a value for the format '${format}' to CUSTOM`)
      return format === 'true' ? true : this.#pick(format.split(' | '))
    }
    const within = (number: number): number =>
      Math.min(to === '' ? Infinity : Number(to), Math.max(Number(from), number))
    if (type === 'text') return this.#pick([...'abcdef']).repeat(within(1))
    if (type === 'bytes') return new Uint8Array(within(this.#pick([1, 2, 8, 16]))).fill(this.#pick([1, 2, 3]))
    return within(this.#pick([0, 1, 2, 3]))
  }
}

/** Returns a sample that takes the given path, and that the schema accepts. */
export function sampleOf(name: string, schema: wire.Schema<unknown>, path: string): unknown {
  const sampler = new Sampler(new SeededRandom(1).fork(`${name} ${path}`))
  // An error with a stack trace would make each attempt slow.
  const { stackTraceLimit } = Error
  let problem: unknown
  Error.stackTraceLimit = 0
  try {
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      sampler.isComplete = attempt < COMPLETE_ATTEMPTS
      const sample = sampler.value(schema.format, path === '' ? [] : path.split('/'))
      try {
        schema.decode(sample, name)
        return sample
      } catch (error) {
        problem = error
      }
    }
  } finally {
    Error.stackTraceLimit = stackTraceLimit
  }
  throw new Error(`found no valid sample of ${name} ${path}: ${String(problem)}`)
}
