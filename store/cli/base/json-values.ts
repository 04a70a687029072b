/**
 * Parses the JSON arguments of server-side commands and jobs.
 *
 * Pure.
 */
import { decodeText } from '../../../membership/environment/index.ts'
import { UsageError } from './command.ts'

/** @param what names the value in the error @param example a valid command line @throws {UsageError} */
export function parseJson(text: string, what: string, example: string): unknown {
  let value: unknown
  try {
    value = JSON.parse(text) as unknown
  } catch (error) {
    throw new UsageError(
      `${what} is not valid JSON: ${(error as Error).message}`,
      `wrap it in single quotes, and use double quotes for strings: ${example}`
    )
  }
  const rounded = unsafeIntegerIn(text)
  if (rounded !== undefined) throw new UsageError(`the integer ${rounded} would be rounded`, 'pass it as a string')
  return value
}

/** Returns the first integer of 2^53 or more in valid JSON, cut to a length that suits a message. */
function unsafeIntegerIn(json: string): string | undefined {
  // Strings are matched too, so that their digits are skipped.
  const tokens = json.replace(/\\./g, '').match(/"[^"]*"|[\d.e+-]+/gi)
  return tokens?.find(token => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token)))?.slice(0, 40)
}

/** Decodes the bytes of standard input. @throws {UsageError} */
export function inputText(bytes: Uint8Array): string {
  try {
    return decodeText(bytes, 'standard input')
  } catch (error) {
    throw new UsageError((error as Error).message, 'convert it to UTF-8, as in iconv -f windows-1252 -t utf-8')
  }
}
