/**
 * Random programs of one client's writes, and the sequential model that predicts their results.
 *
 * Pure, except that a step's `start` calls the client.
 */
import type { SeededRandom } from '../../../../membership/environment/index.ts'
import type { CallOptions, Client, ClientSublevel, Commands, Lock } from '../../../../store/index.ts'

export const TAGS = ['a', 'b', 'c']
export const KEYS = TAGS.flatMap(tag => [1, 2, 3].map(number => `!p!{${tag}}${number}`))
/** Keys that both clients write. The model ignores them, and no clear reaches them. */
export const contestedKey = (tag: string): string => `{${tag}}contested`
export const HOUR_MS = 3_600_000

const tagOf = (key: string): string => key[4]!
/** Long enough for a stream of its own. It is still an integer. */
const large = (value: string): string => value.padEnd(70_000)

export const COMMANDS: Commands = {
  /** Moves the value of one key to another, and returns it. */
  move: async (store, { from, to, contested }: { from: string; to: string; contested?: string }) => {
    const value = await store.get(from)
    store.del(from)
    store.put(to, value ?? '0')
    if (contested !== undefined) store.put(contested, '')
    return value?.trim() ?? 'none'
  }
}

export interface Item {
  readonly value: string
  /** 0 for a permanent key, and undefined for an ephemeral key. */
  readonly ttlHours: number | undefined
  /** Known until the program writes the key. */
  readonly version?: number
}

interface Conditions {
  readonly ifAbsent?: true
  readonly ifVersion?: number
}

interface Lifetime {
  readonly ttlMs?: number
  readonly keepTtl?: true
  readonly ephemeral?: true
}

type Operation = Conditions & { readonly key: string } & (
    | ({ readonly type: 'put'; readonly value: string } & Lifetime)
    | { readonly type: 'del' | 'check' }
  )

export interface Step {
  readonly text: string
  readonly start: (db: Client) => Promise<unknown>
  /** The result or the error code that the step has if all steps run one after another. */
  readonly expected: unknown
  /** The tags that it may write. */
  readonly tags: readonly string[]
  readonly kind: 'write' | 'clear' | 'command'
}

export class WriteProgram {
  readonly items: Map<string, Item>
  readonly #random: SeededRandom
  readonly #lock: Lock
  readonly #usesEphemeralKeys: boolean
  #values = 0

  constructor(random: SeededRandom, items: Map<string, Item>, lock: Lock, usesEphemeralKeys: boolean) {
    this.#random = random
    this.items = items
    this.#lock = lock
    this.#usesEphemeralKeys = usesEphemeralKeys
  }

  /** Returns the next step, and applies it to the model. */
  next(): Step {
    const kinds = [this.#single, this.#single, this.#single, this.#batch, this.#builtIn, this.#command]
    if (this.#chance(0.08)) return this.#withoutEffect()
    return (this.#chance(0.08) ? this.#clear : this.#pick(kinds)).call(this)
  }

  #chance(probability: number): boolean {
    return this.#random.next() < probability
  }

  #pick<T>(choices: readonly T[]): T {
    return choices[Math.floor(this.#random.next() * choices.length)]!
  }

  #keyOf(tag: string): string {
    return this.#pick(KEYS.filter(key => tagOf(key) === tag))
  }

  #lifetime(): Lifetime {
    const ttlMs = this.#pick([1, 2]) * HOUR_MS
    return this.#pick<Lifetime>([{}, {}, {}, { ttlMs }, { ttlMs }, { ttlMs, keepTtl: true }])
  }

  /** Version 1 belongs to the first entry of a log, which writes no key. */
  #condition(key: string): Conditions {
    return this.#chance(0.6) ? { ifAbsent: true } : { ifVersion: this.items.get(key)?.version ?? 1 }
  }

  #operation(key: string, isPlain = false): Operation {
    const condition = !isPlain && this.#chance(0.25) ? this.#condition(key) : {}
    if (this.#chance(0.3) && condition.ifAbsent === undefined) return { type: 'del', key, ...condition }
    const value = String(1000 * ++this.#values)
    const isEphemeral = !isPlain && this.#usesEphemeralKeys && this.#chance(0.04)
    const lifetime = isEphemeral ? ({ ephemeral: true } as const) : this.#lifetime()
    return { type: 'put', key, value: this.#chance(0.05) ? large(value) : value, ...condition, ...lifetime }
  }

  #put(key: string, value: string, { ttlMs = 0, keepTtl, ephemeral }: Lifetime): void {
    const old = this.items.get(key)
    const ttlHours = keepTtl && old !== undefined ? old.ttlHours : ttlMs / HOUR_MS
    this.items.set(key, { value: value.trim(), ttlHours: ephemeral ? undefined : ttlHours })
  }

  #write(how: string, operations: readonly Operation[], start: Step['start']): Step {
    const holds = operations.every(({ key, ifAbsent, ifVersion }) =>
      ifAbsent ? !this.items.has(key) : ifVersion === undefined || this.items.get(key)?.version === ifVersion
    )
    for (const operation of holds ? operations : [])
      if (operation.type === 'put') this.#put(operation.key, operation.value, operation)
      else if (operation.type === 'del') this.items.delete(operation.key)
    const text = `${how} ${JSON.stringify(operations).replaceAll(/ +/g, '…')}`
    const tags = operations.map(({ key }) => tagOf(key))
    return { kind: 'write', text, start, expected: holds ? undefined : 'CONDITION_FAILED', tags }
  }

  #single(): Step {
    const operation = this.#operation(this.#pick(KEYS))
    const { type, key, value, ...given } = operation as Operation & { readonly value: string }
    const options = this.#chance(0.05) ? { ...given, lock: this.#lock } : given
    return this.#write('lock' in options ? 'fenced' : 'single', [operation], db =>
      type === 'put' ? db.put(key, value, options as never) : db.del(key, options as never)
    )
  }

  #batch(): Step {
    const how = this.#pick(['tag', 'tag', 'tag', 'atomic', 'loose', 'chained', 'sublevel', 'checked'])
    const tag = this.#pick(TAGS)
    const keys = [...new Set([1, 2, 3].map(() => (how === 'tag' ? this.#keyOf(tag) : this.#pick(KEYS))))]
    const operations = keys.map(
      (key, index): Operation =>
        how === 'checked' && index === 0
          ? { type: 'check', key, ...this.#condition(key) }
          : this.#operation(key, how === 'loose')
    )
    return this.#write(how, operations, async db => {
      if (how === 'tag') await db.batch([{ type: 'put', key: contestedKey(tag), value: '' }, ...operations] as never[])
      else if (how === 'sublevel')
        await sublevelOf(db).batch(operations.map(one => ({ ...one, key: one.key.slice(3) })) as never[])
      else if (how !== 'chained') await db.batch(operations as never[], { atomic: how !== 'loose' })
      else {
        const batch = db.batch()
        for (const { type, key, value, ...options } of operations as (Operation & { readonly value: string })[])
          if (type === 'put') batch.put(key, value, options)
          else batch.del(key, options as never)
        await batch.write()
      }
    })
  }

  #builtIn(): Step {
    const key = this.#pick(KEYS)
    const old = this.items.get(key)
    const step = { kind: 'write', tags: [tagOf(key)] } as const
    if (this.#chance(0.3)) {
      const ttlMs = this.#pick([1, 2]) * HOUR_MS
      if (old !== undefined) this.#put(key, old.value, { ttlMs })
      return { ...step, text: `touch ${key}`, start: db => db.touch(key, { ttlMs }), expected: old !== undefined }
    }
    const [lifetime, sum] = [this.#lifetime(), Number(old?.value ?? 0) + 1]
    this.#put(key, String(sum), lifetime.ttlMs === undefined ? { keepTtl: true } : lifetime)
    return { ...step, text: `increment ${key}`, start: db => db.increment(key, 1, lifetime), expected: sum }
  }

  #command(): Step {
    const tag = this.#pick(TAGS)
    const input = {
      from: this.#keyOf(tag),
      to: this.#keyOf(tag),
      ...(this.#chance(0.3) && { contested: contestedKey(tag) })
    }
    const padding = this.#chance(0.05) ? large('') : ''
    const value = this.items.get(input.from)?.value
    this.items.delete(input.from)
    this.#put(input.to, value ?? '0', {})
    const start = (db: Client): Promise<unknown> => db.run('move', { ...input, padding }, { tag })
    return { kind: 'command', text: `move ${JSON.stringify(input)}`, start, expected: value ?? 'none', tags: [tag] }
  }

  /** A call that changes nothing, however it ends. The writes around it must keep their order. */
  #withoutEffect(): Step {
    const [key, other] = [this.#pick(KEYS), this.#pick(KEYS)]
    const calls: Record<string, (db: Client, options: CallOptions) => Promise<unknown>> = {
      put: (db, options) => db.put(key, '', { ...options, ifVersion: 1 }),
      batch: (db, options) =>
        db.batch(
          [...new Set([key, other])].map(key => ({ type: 'del', key, ifVersion: 1 }) as const),
          options
        ),
      clear: (db, options) => db.clear({ ...options, prefix: '!p!', limit: 0 }),
      snapshot: db => {
        const snapshot = db.snapshot()
        return snapshot.ready().finally(() => snapshot.close())
      }
    }
    const [kind, end] = [this.#pick(Object.keys(calls)), this.#pick(['abort', 1, 30] as const)]
    const start = async (db: Client): Promise<undefined> => {
      const controller = new AbortController()
      const call = calls[kind]!(db, end === 'abort' ? { signal: controller.signal } : { deadlineMs: end })
      queueMicrotask(() => controller.abort())
      await Promise.allSettled([call])
    }
    return { kind: 'write', text: `idle ${kind} ${key} ${other} ${end}`, start, expected: undefined, tags: [] }
  }

  #clear(): Step {
    const tag = this.#pick(TAGS)
    const [gte, lte] = [this.#pick(KEYS), this.#pick(KEYS)].sort() as [string, string]
    const range = this.#pick([{ prefix: '!p!' }, { prefix: `!p!{${tag}}` }, { gte, lte }])
    const options = { ...range, reverse: this.#chance(0.3), limit: this.#pick([-1, -1, 1, 3]) }
    const within = KEYS.filter(key => ('prefix' in range ? key.startsWith(range.prefix) : key >= gte && key <= lte))
    const existing = (options.reverse ? within.toReversed() : within).filter(key => this.items.has(key))
    for (const key of options.limit < 0 ? existing : existing.slice(0, options.limit)) this.items.delete(key)
    const text = `clear ${JSON.stringify(options)}`
    return {
      kind: 'clear',
      text,
      start: db => db.clear(options),
      expected: undefined,
      tags: [...new Set(within.map(tagOf))]
    }
  }
}

const sublevels = new WeakMap<Client, ClientSublevel<Client>>()

/** Returns the sublevel that has all of `KEYS`. The caller must wait until it is open. */
export function sublevelOf(db: Client): ClientSublevel<Client> {
  if (!sublevels.has(db)) sublevels.set(db, db.sublevel('p'))
  return sublevels.get(db)!
}
