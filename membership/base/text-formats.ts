/**
 * The text formats of bytes and durations, shared by JSON output, the command line and HTTP.
 *
 * Pure.
 */

/**
 * Represents bytes as fields of a JSON object: as text if they are valid UTF-8, otherwise as base64 with an extra field
 * `<name>Encoding`.
 */
export function jsonField(name: string, bytes: Buffer): Record<string, string> {
  const text = bytes.toString('utf8')
  return Buffer.from(text, 'utf8').equals(bytes)
    ? { [name]: text }
    : { [name]: bytes.toString('base64'), [`${name}Encoding`]: 'base64' }
}

const UNIT_MS = Object.freeze({ ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 })
/** The units that a number without a suffix can have, in milliseconds. */
export const DEFAULT_UNIT_MS = Object.freeze({ milliseconds: 1, seconds: 1000, minutes: 60_000 })

/**
 * Parses `30s`, `500ms`, `10m`, `12h`, `7d` or a number of `defaultUnit` into whole milliseconds. Returns undefined for
 * any other text.
 */
export function parseDuration(text: string, defaultUnit: keyof typeof DEFAULT_UNIT_MS): number | undefined {
  const [, number, unit] = /^(\d{1,12}(?:\.\d{1,9})?)(ms|s|m|h|d)?$/.exec(text) ?? []
  if (number === undefined) return undefined
  return Math.round(
    Number(number) * (unit === undefined ? DEFAULT_UNIT_MS[defaultUnit] : UNIT_MS[unit as keyof typeof UNIT_MS])
  )
}

/** Takes apart an error of `JSON.parse`, which has its details only in the message. */
export function parseJsonError({ message }: Error): {
  reason: string
  position: number | undefined
  isEscape: boolean
} {
  const [, reason = message, at] = /^(.*?)(?: in JSON)? at position (\d+)/s.exec(message) ?? []
  return { reason, position: at === undefined ? undefined : Number(at), isEscape: reason.includes('escape') }
}
