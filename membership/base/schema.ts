/**
 * Message schemas. One declaration gives a message's type, its validation and its names on the wire.
 *
 *     const Request = wire.union({
 *       read: wire.object({ keys: wire.list(wire.bytes(4096), 1000), after: wire.optional(wire.natural()) })
 *     })
 *     type Request = wire.Infer<typeof Request>
 *     const { encode, decode } = wire.codec(Request, problem => new Error(`invalid request: ${problem}`))
 *
 * A field or kind has the same name on the wire as in the code, unless `named` gives it a different wire name. To
 * rename `after` without changing a byte on the wire, write `minSeq: wire.named('after', ...)`. This works because
 * every message passes through `encode` before it is sent and through `decode` when it arrives.
 * test/unit/wire-format.test.ts records the wire names, and fails if a rename would change them.
 *
 * Records on disk do not pass through `encode`. If a schema also validates such a record, its fields cannot be renamed
 * this way.
 *
 * The result of `decode` has only the declared fields, in no particular order. It shares as much as it can with its
 * input, which it never changes: a message that needs no change is returned as it is, without any allocation.
 *
 * Pure.
 */
import { checks, describeValue } from './validation.ts'

export interface Schema<Value> {
  /**
   * Validates a received value and gives its fields their code names.
   * @param name identifies the value in errors
   * @param kind set by `union`: the code name to put in the result's field `kind`
   */
  decode(value: unknown, name: string, kind?: string): Value
  /** Gives the fields of a value their wire names. Absent if all names are equal, so that encoding costs nothing. */
  encode?(value: Value): unknown
  /** The wire names, types and bounds, for the test that records them. */
  readonly format: Format
  readonly wireName?: string
}

export type Format = string | { readonly [name: string]: Format }

export interface OptionalSchema<Value> extends Schema<Value> {
  readonly isOptional: true
}

/** The type of the values that a schema accepts. */
export type Infer<Of> = Of extends { decode(value: unknown, name: string): infer Value } ? Value : never

type Schemas = Readonly<Record<string, Schema<unknown>>>
type Flatten<Value> = { [Name in keyof Value]: Value[Name] } & {}
type IsOptional = { readonly isOptional: true }
type ObjectOf<Fields> = Flatten<
  { readonly [Name in keyof Fields as Fields[Name] extends IsOptional ? never : Name]: Infer<Fields[Name]> } & {
    readonly [Name in keyof Fields as Fields[Name] extends IsOptional ? Name : never]?: Infer<Fields[Name]>
  }
>
type UnionOf<Kinds> = { [Kind in keyof Kinds]: Flatten<{ readonly kind: Kind } & Infer<Kinds[Kind]>> }[keyof Kinds]

/** The members of a union type that have a given kind. */
export type OfKind<Union, Kind> = Extract<Union, { readonly kind: Kind }>

/** Omits fields from each member of a union type. */
export type Without<Union, Field extends string> = Union extends unknown ? Omit<Union, Field> : never

/** Thrown by schemas. `decoder` turns it into the error of the protocol. */
class InvalidValue extends Error {}

const check = checks(problem => new InvalidValue(problem))

/** Rejects the value that is being decoded. For use in `custom` and in hand-written decoders. */
export const fail: (problem: string) => never = check.fail

/** Validates that a value is an object, and not a list or bytes. For use in `custom`. */
export const record = (value: unknown, name: string): Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !ArrayBuffer.isView(value)
    ? (value as Record<string, unknown>)
    : fail(`${name} must be an object, not ${ArrayBuffer.isView(value) ? 'bytes' : describeValue(value)}`)

/** A value with hand-written validation. It is sent as it is. */
export const custom = <Value>(format: Format, decode: Schema<Value>['decode']): Schema<Value> => ({ format, decode })

const range = (minimum: number, maximum: number): string =>
  `${minimum}..${maximum >= Number.MAX_SAFE_INTEGER ? '' : maximum}`

/** The range of an integer, or of the length of a string. */
interface FieldBounds {
  readonly isText: boolean
  readonly minimum: number
  readonly maximum: number
}

const isWithin = (value: unknown, { isText, minimum, maximum }: FieldBounds): boolean =>
  isText
    ? typeof value === 'string' && value.length >= minimum && value.length <= maximum
    : Number.isSafeInteger(value) && (value as number) >= minimum && (value as number) <= maximum

/**
 * Most fields are integers or strings, and `object` checks their bounds without calling `decode`. The bounds are a
 * property of that function, so a schema that replaces it, as `refine` does, has none.
 */
type Decode = Schema<unknown>['decode'] & { readonly bounds?: FieldBounds }

function bounded<Value>(
  type: string,
  bounds: FieldBounds,
  reject: (value: unknown, name: string) => never
): Schema<Value> {
  const decode = (value: unknown, name: string): Value =>
    isWithin(value, bounds) ? (value as Value) : reject(value, name)
  return custom(`${type} ${range(bounds.minimum, bounds.maximum)}`, Object.assign(decode, { bounds }))
}

/** An integer from `minimum` to `maximum`, inclusive. */
export const integer = (minimum: number, maximum = Number.MAX_SAFE_INTEGER): Schema<number> =>
  bounded('integer', { isText: false, minimum, maximum }, (value, name) =>
    fail(`${name} must be an integer from ${minimum} to ${maximum}, not ${describeValue(value)}`)
  )

export const natural = (maximum?: number): Schema<number> => integer(0, maximum)

/** A number from `minimum` to `maximum`, inclusive. It may have a fraction. */
export const number = (minimum: number, maximum: number): Schema<number> =>
  custom(`number ${range(minimum, maximum)}`, (value, name) => check.number(value, name, minimum, maximum))

export const boolean: Schema<boolean> = custom('boolean', check.boolean)

/** A string. `Text` may be a branded type, such as `StoreId`. */
export const text = <Text extends string = string>(lengthMax: number, lengthMin = 0): Schema<Text> =>
  bounded('text', { isText: true, minimum: lengthMin, maximum: lengthMax }, (_, name) =>
    fail(`${name} must be a string of ${lengthMin === 0 ? 'at most' : `${lengthMin} to`} ${lengthMax} characters`)
  )

export const bytes = (lengthMax = Number.MAX_SAFE_INTEGER): Schema<Uint8Array> =>
  custom(`bytes ${range(0, lengthMax)}`, (value, name) => check.bytes(value, name, lengthMax))

/** Any value. The receiver must validate it before use. */
export const unknown: Schema<unknown> = custom('unknown', value => value)

/** One of a few constants. To give them different wire names, pass `{ codeName: 'wireName' }`. */
export function oneOf<const Value extends string | true>(
  values: readonly Value[] | Readonly<Record<Value & string, string>>
): Schema<Value> {
  const isList = Array.isArray(values)
  const toWire = new Map<unknown, unknown>(isList ? values.map(value => [value, value]) : Object.entries(values))
  const fromWire = new Map([...toWire].map(([value, onWire]) => [onWire, value as Value]))
  return {
    format: [...fromWire.keys()].sort().join(' | '),
    decode: (value, name) => fromWire.get(value) ?? fail(`${name} cannot be ${describeValue(value)}`),
    ...(isList ? {} : { encode: value => toWire.get(value) })
  }
}

/** A field that may be absent. It must not be sent as undefined, which would arrive as null. */
export const optional = <Value>(schema: Schema<Value>): OptionalSchema<Value> => ({ ...schema, isOptional: true })

/** A field that is either true or absent. */
export const flag: OptionalSchema<true> = optional(oneOf([true]))

/** Sets the wire name of a field or kind, which then no longer depends on its name in the code. */
export const named = <Of extends Schema<unknown>>(wireName: string, schema: Of): Of => ({ ...schema, wireName })

/** Adds a rule that the types of the fields cannot express. */
export const refine = <Value>(
  schema: Schema<Value>,
  holds: (value: Value) => boolean,
  problem: string
): Schema<Value> => ({
  ...schema,
  decode(value, name, kind) {
    const decoded = schema.decode(value, name, kind)
    return holds(decoded) ? decoded : fail(problem)
  }
})

const wrapped = (label: string, format: Format): Format =>
  typeof format === 'string' ? `${label} ${format}` : { [`(${label})`]: format }

export const nullable = <Value>({ format, decode, encode }: Schema<Value>): Schema<Value | null> => ({
  format: wrapped('null or', format),
  decode: (value, name) => (value === null ? null : decode(value, name)),
  ...(encode && { encode: value => (value === null ? null : encode(value)) })
})

export const list = <Item>({ format, decode, encode }: Schema<Item>, lengthMax: number): Schema<readonly Item[]> => ({
  format: wrapped(`list ${range(0, lengthMax)} of`, format),
  decode(value, name) {
    if (!Array.isArray(value) || value.length > lengthMax)
      return fail(`${name} must be a list of at most ${lengthMax} items`)
    const received = value as Item[]
    let decoded = received
    for (let index = 0; index < received.length; index++) {
      const item = decode(received[index], name)
      if (item === received[index]) continue
      if (decoded === received) decoded = received.slice()
      decoded[index] = item
    }
    return decoded
  },
  ...(encode && { encode: items => items.map(item => encode(item)) })
})

/** An object whose property names are data. Its keys and values are only validated, so they cannot be renamed. */
export const dictionary = (key: Schema<string>, item: Schema<string>): Schema<Readonly<Record<string, string>>> =>
  custom({ '(key)': key.format, '(value)': item.format }, (value, name) => {
    const received = record(value, name)
    for (const property in received) {
      key.decode(property, name)
      item.decode(received[property], name)
    }
    return received as Record<string, string>
  })

/** A field of an object or a kind of a union. All entries have one shape, unlike schemas, so V8 reads them faster. */
interface SchemaEntry {
  readonly name: string
  readonly wireName: string
  readonly isOptional: boolean
  readonly format: Format
  readonly bounds: FieldBounds | undefined
  readonly decode: Decode
  readonly encode: Schema<unknown>['encode']
}

function entriesOf(schemas: Schemas) {
  const entries = Object.entries(schemas).map(([name, schema]): SchemaEntry => {
    const { wireName = name, format, decode, encode } = schema
    return {
      name,
      wireName,
      isOptional: 'isOptional' in schema,
      format,
      bounds: (decode as Decode).bounds,
      decode,
      encode
    }
  })
  const byWireName = new Map<unknown, SchemaEntry>(entries.map(entry => [entry.wireName, entry]))
  if (byWireName.size < entries.length)
    throw new TypeError(`two of ${Object.keys(schemas).join(', ')} have the same wire name`)
  return {
    entries,
    byName: new Map(entries.map(entry => [entry.name, entry])),
    byWireName,
    needsEncoding: entries.some(({ name, wireName, encode }) => name !== wireName || encode !== undefined)
  }
}

type Properties = Record<string, unknown>

export function object<Fields extends Schemas>(fields: Fields): Schema<ObjectOf<Fields>> {
  const { entries, byName, needsEncoding } = entriesOf(fields)
  const hasRenames = entries.some(({ name, wireName }) => name !== wireName)
  const requiredCount = entries.filter(({ isOptional }) => !isOptional).length
  /** The fields in the order in which they last arrived. The order rarely changes, so this saves most lookups. */
  const recentOrder = [...entries]

  /** Decodes into a new object. */
  const rebuild = (received: Properties, kind: string | undefined): Properties => {
    const decoded: Properties = kind === undefined ? {} : { kind }
    for (const { name, wireName, isOptional, decode } of entries) {
      const item = received[wireName]
      if (item !== undefined || !isOptional) decoded[name] = decode(item, name)
    }
    return decoded
  }

  /**
   * The fast path, for an object that already has the right property names. Returns undefined for any other object.
   * All schemas run this code, so V8 cannot cache the access to a property by name, except in a `for...in` loop.
   */
  const reuse = (received: Properties, kind: string | undefined): Properties | undefined => {
    let decoded = received
    let required = 0
    let position = 0
    for (const name in received) {
      const item = received[name]
      if (item === undefined) return undefined
      if (name === 'kind' && item === kind) continue
      let field = recentOrder[position]
      if (field?.name !== name) {
        field = byName.get(name)
        if (field === undefined) return undefined
        recentOrder[position] = field
      }
      position++
      if (!field.isOptional) required++
      if (field.bounds !== undefined && isWithin(item, field.bounds)) continue
      const value = field.decode(item, name)
      if (value === item) continue
      if (decoded === received) decoded = { ...received }
      decoded[name] = value
    }
    return required === requiredCount ? decoded : undefined
  }

  // Keeps the order of the properties, so that a rename does not reorder the bytes.
  const encode = (value: Properties): unknown => {
    const encoded: Properties = {}
    for (const name in value) {
      const item = value[name]
      const field = byName.get(name)
      if (field !== undefined && item !== undefined) encoded[field.wireName] = encodeWith(field, item)
    }
    return encoded
  }

  return {
    format: Object.fromEntries(
      entries.map(({ wireName, isOptional, format }) => [isOptional ? `${wireName}?` : wireName, format])
    ),
    decode(value, name, kind) {
      const received = record(value, name)
      return ((hasRenames ? undefined : reuse(received, kind)) ?? rebuild(received, kind)) as ObjectOf<Fields>
    },
    ...(needsEncoding && { encode })
  }
}

/** One of several objects, selected by the field `kind`. Each must be an `object`, which may be named or refined. */
export function union<Kinds extends Readonly<Record<string, Schema<object>>>>(kinds: Kinds): Schema<UnionOf<Kinds>> {
  const { entries, byName, byWireName, needsEncoding } = entriesOf(kinds)
  const encode = (value: unknown): unknown => {
    const { name, wireName, encode } = byName.get((value as { kind: string }).kind)!
    if (encode !== undefined) return { kind: wireName, ...(encode(value) as object) }
    return name === wireName ? value : { ...(value as object), kind: wireName }
  }
  return {
    format: Object.fromEntries(entries.map(({ wireName, format }) => [`kind ${wireName}`, format])),
    decode(value, name) {
      const { kind } = record(value, name)
      const entry = byWireName.get(kind) ?? fail(`the kind of ${name} cannot be ${describeValue(kind)}`)
      return entry.decode(value, name, entry.name) as UnionOf<Kinds>
    },
    ...(needsEncoding && { encode })
  }
}

const encodeWith = <Value>({ encode }: Schema<Value> | SchemaEntry, value: Value): unknown =>
  encode === undefined ? value : encode(value)

/** Wraps a function that uses schemas, so that it throws the error of a protocol when a value is invalid. */
export function decoder<Input, Value>(
  decode: (value: Input) => Value,
  errorOf: (problem: string) => Error
): (value: Input) => Value {
  return value => {
    try {
      return decode(value)
    } catch (error) {
      throw error instanceof InvalidValue ? errorOf(error.message) : error
    }
  }
}

export interface Codec<Message> {
  /** Returns the value to pass to the transport. */
  readonly encode: (message: Message) => unknown
  /** Validates a value that the transport delivered. */
  readonly decode: (value: unknown) => Message
}

/** @param errorOf creates the error that `decode` throws for an invalid message */
export const codec = <Message>(schema: Schema<Message>, errorOf: (problem: string) => Error): Codec<Message> => ({
  encode: message => encodeWith(schema, message),
  decode: decoder(value => schema.decode(value, 'a message'), errorOf)
})
