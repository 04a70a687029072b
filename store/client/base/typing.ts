/**
 * The types that keep calls with options as strict as calls without.
 *
 * abstract-level infers the types of a call with options from its arguments, so any key and any value compile. Here a
 * call is that liberal only if it overrides an encoding. Otherwise the types come from the database, from the option
 * `sublevel`, from the declared type of the options, or from explicit type arguments.
 *
 * Pure: types.
 */
import type { Transcoder } from 'abstract-level'

/** Options that override the key encoding. */
export interface WithKeyEncoding {
  readonly keyEncoding: unknown
}

/** Options that override the value encoding. */
export interface WithValueEncoding {
  readonly valueEncoding: unknown
}

/** Options that override an encoding. */
export type WithEncoding = WithKeyEncoding | WithValueEncoding

/** A database with keys `K` and values `V`. Unlike `AbstractLevel`, it also matches databases of narrower types. */
export interface Holding<K, V> {
  keyEncoding(): { readonly decode: (stored: never) => K }
  valueEncoding(): { readonly decode: (stored: never) => V }
}

/** The properties of an operation from which its types are inferred. Its key and value are not among them. */
export interface TypedBy<K, V> extends InSublevel<K, V> {
  readonly keyEncoding?: string | Transcoder.PartialEncoder<K> | undefined
  readonly valueEncoding?: string | Transcoder.PartialEncoder<V> | undefined
}

/** The option of `put` and `del` that makes the write in a sublevel. */
export interface InSublevel<K, V> {
  readonly sublevel?: Holding<K, V> | undefined
}

/**
 * The key encoding of a range, from which alone the type of its keys is inferred. If the bounds counted too, one that may
 * be undefined would compile.
 */
export type KeysTypedBy<K> = Pick<TypedBy<K, unknown>, 'keyEncoding'>
