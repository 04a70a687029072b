/**
 * Bounds the structure of a batch while its JSON arrives, so that `JSON.parse` never sees a body that would expand in
 * memory. 8 MiB of nested lists would take 300 MB. batch.ts checks the syntax and the fields.
 *
 * A batch is an object, with a list, of objects. The scanner allows no other nesting, and counts the commas in each.
 *
 * Pure.
 */
import { StoreError } from '../../base/errors.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import { NO_OPERATIONS, notAnOperation } from './batch.ts'
import { refuseBody } from '../base/json-body.ts'

const [QUOTE, BACKSLASH, COMMA, OPEN_LIST, CLOSE_LIST, OPEN_OBJECT, CLOSE_OBJECT] = Buffer.from('"\\,[]{}')

/** The depths of the three containers. */
const BODY = 1
const LIST = 2
const OPERATION = 3

/** An operation has at most nine fields. The rest is room for a misspelt or repeated name. */
const FIELDS_MAX = 12

export class BatchScanner {
  #depth = 0
  #isInString = false
  #isEscaped = false
  /** The commas so far, at each depth. Only the count of an operation starts again. */
  readonly #commas = [0, 0, 0, 0]

  /** An upper bound for the number of operations so far. */
  get operations(): number {
    return this.#commas[LIST]! + 1
  }

  /**
   * Checks the next bytes of the body. No byte of a multi-byte UTF-8 character is ASCII, so a chunk may end anywhere.
   * @throws {HttpError} 400
   * @throws {StoreError} TRANSACTION_TOO_LARGE
   */
  scan(chunk: Uint8Array): void {
    for (let index = 0; index < chunk.length; index++) {
      const byte = chunk[index]!
      if (this.#isEscaped) this.#isEscaped = false
      else if (byte === QUOTE) this.#isInString = !this.#isInString
      else if (this.#isInString) this.#isEscaped = byte === BACKSLASH
      else if (byte === COMMA) this.#countComma()
      else if (byte === OPEN_LIST || byte === OPEN_OBJECT) this.#open(byte === OPEN_LIST)
      else if ((byte === CLOSE_LIST || byte === CLOSE_OBJECT) && this.#depth > 0) this.#depth--
    }
  }

  #open(isList: boolean): void {
    const depth = ++this.#depth
    if (depth > OPERATION) refuseBody(`${this.#where}: a field cannot be a list or an object. Send JSON as a string.`)
    if (isList !== (depth === LIST)) refuseBody(depth === OPERATION ? notAnOperation(this.#where) : NO_OPERATIONS)
    this.#commas[OPERATION] = 0
  }

  #countComma(): void {
    const { transactionStepsMax } = WIRE_LIMITS
    const items = ++this.#commas[this.#depth]! + 1
    if (this.#depth !== LIST) {
      if (items > FIELDS_MAX) refuseBody(this.#depth > BODY ? `${this.#where} has too many fields.` : NO_OPERATIONS)
    } else if (items > transactionStepsMax)
      throw new StoreError('TRANSACTION_TOO_LARGE', `a batch has at most ${transactionStepsMax} operations`)
  }

  get #where(): string {
    return `Operation ${this.#commas[LIST]!}`
  }
}
