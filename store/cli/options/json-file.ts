/**
 * Reads a file with one JSON object that a person has written, so it may have comments and trailing commas.
 *
 * Pure: the caller supplies the function that reads the file.
 */
import { parseJsonError } from '../../../membership/base/index.ts'
import { decodeText, splitLines } from '../../../membership/environment/index.ts'
import { UsageError } from '../base/command.ts'

/** How messages refer to a kind of file. */
export interface JsonFileKind {
  readonly name: string
  /** Where the command line names the file. */
  readonly argument: string
  /** A valid content. */
  readonly example: string
}

const STRING = /"(?:[^"\\\r\n]|\\.)*"/.source
/** Keys that JSON files use for comments and editor settings. */
const COMMENT_KEY = /^(\/\/|#|\$schema$|[_$]*comments?$)/

/**
 * Returns the object, without the comments among its own keys.
 * @throws {UsageError} if the file cannot be read, is not such an object, or repeats a key
 */
export function readJsonFile(path: string, kind: JsonFileKind, read: (path: string) => Buffer): object {
  const subject = `the ${kind.name} ${path}`
  let bytes: Buffer
  try {
    bytes = read(path)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    throw new UsageError(
      `${subject} cannot be read: ${message}`,
      code === 'EISDIR'
        ? 'pass a file; Docker mounts an empty directory in place of a file that does not exist on the host'
        : `check the ${kind.argument} and the permissions of the file`
    )
  }
  let text: string
  try {
    text = decodeText(bytes, subject)
  } catch (error) {
    throw new UsageError((error as Error).message, 'save the file as UTF-8')
  }
  const json = strictJson(text)
  const content = parse(json, subject, kind.example)
  const repeated = repeatedKey(json)
  if (repeated !== undefined)
    throw new UsageError(
      `${subject} has '${repeated}' more than once`,
      'keep one of them, and write several values as a list'
    )
  return Object.fromEntries(Object.entries(content).filter(([key]) => !COMMENT_KEY.test(key)))
}

/** Replaces comments and trailing commas with spaces, so that positions stay the same. */
function strictJson(text: string): string {
  const blank = (match: string): string => (match.startsWith('"') ? match : match.replace(/[^\r\n]/g, ' '))
  return text
    .replace(new RegExp(`${STRING}|(?://|#).*|/\\*[^]*?\\*/`, 'g'), blank)
    .replace(new RegExp(`${STRING}|,(?=\\s*[}\\]])`, 'g'), blank)
}

/** Finds a key that occurs twice in one object, for which `JSON.parse` silently keeps the last value. */
function repeatedKey(json: string): string | undefined {
  const openObjects: Set<string>[] = []
  for (const [token, text, colon] of json.matchAll(new RegExp(`(${STRING})(\\s*:)?|[{}]`, 'g'))) {
    if (token === '{') openObjects.push(new Set())
    else if (token === '}') openObjects.pop()
    else if (colon !== undefined) {
      const [key, seen] = [JSON.parse(text!) as string, openObjects.at(-1)!]
      const isComment = openObjects.length === 1 && COMMENT_KEY.test(key)
      if (seen.has(key) && !isComment) return key
      seen.add(key)
    }
  }
  return undefined
}

/** @throws {UsageError} */
function parse(json: string, subject: string, example: string): object {
  if (json.trim() === '') throw new UsageError(`${subject} is empty`, `write one JSON object, such as ${example}`)
  let content: unknown
  try {
    content = JSON.parse(json)
  } catch (error) {
    const { reason, position, isEscape } = parseJsonError(error as Error)
    const where = position === undefined ? '' : `, on line ${splitLines(json.slice(0, position)).length}`
    throw new UsageError(
      `${subject} is not valid JSON: ${reason}${where}`,
      isEscape
        ? 'write each backslash twice, or use forward slashes: "C:/coterie/data"'
        : `write one JSON object, such as ${example}; YAML, TOML and NAME=value lines are not supported`
    )
  }
  if (typeof content === 'object' && content !== null && !Array.isArray(content)) return content
  throw new UsageError(`${subject} must contain one JSON object`, `such as ${example}`)
}
