/**
 * Parses the JSON arguments of server-side commands and jobs.
 *
 * Pure.
 */
import { UsageError } from './command.ts'

/** @param what names the value in the error @param example a valid command line @throws {UsageError} */
export function parseJson(text: string, what: string, example: string): unknown {
  try {
    return JSON.parse(text) as unknown
  } catch (error) {
    throw new UsageError(
      `${what} is not valid JSON: ${(error as Error).message}`,
      `wrap it in single quotes, and use double quotes for strings: ${example}`
    )
  }
}
