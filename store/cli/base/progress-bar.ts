/**
 * Shows the progress of a long command on standard error.
 *
 * Owns: the last line of the terminal and one timer, until `close`.
 */
import { count, duration, number, size } from '../../../membership/base/index.ts'
import type { Terminal } from './command.ts'

const REDRAW_MS = 200
const BAR_COLUMNS_MIN = 10
const BAR_COLUMNS_MAX = 30

/** Redraws one line on a terminal. Elsewhere it prints an occasional line, for the log of a scheduled job. */
export class ProgressBar {
  readonly #terminal: Terminal
  readonly #lineMs: number
  readonly #startedMs = performance.now()
  #printedMs = this.#startedMs
  #text: (columns: number) => string = () => ''
  #timer: NodeJS.Timeout | undefined

  /** @param lineMs the minimum time between two lines if there is no terminal. By default none is printed. */
  constructor(terminal: Terminal, lineMs = Infinity) {
    this.#terminal = terminal
    this.#lineMs = lineMs
  }

  get elapsedMs(): number {
    return Math.round(performance.now() - this.#startedMs)
  }

  /** @param text is called for each redraw, and with Infinity for a line in a log */
  show(text: (columns: number) => string): void {
    const { statusLine } = this.#terminal
    this.#text = text
    if (statusLine !== undefined) this.#timer ??= setInterval(() => statusLine(this.#text), REDRAW_MS)
    else if (performance.now() - this.#printedMs >= this.#lineMs) {
      this.#printedMs = performance.now()
      this.#terminal.error(text(Infinity))
    }
  }

  /** Prints a line above the bar. */
  print(line: string): void {
    this.erase()
    this.#terminal.error(line)
  }

  close(): void {
    clearInterval(this.#timer)
    this.erase()
  }

  /** Clears the line until the next redraw, so that other output can take its place. */
  erase(): void {
    if (this.#timer !== undefined) this.#terminal.statusLine?.(() => '')
  }
}

/**
 * For commands that poll the cluster: returns a function that prints its lines unless they are the same as last time.
 * @param terminal undefined to print nothing
 */
export function changePrinter(terminal: Pick<Terminal, 'error'> | undefined): (lines: readonly string[]) => void {
  let printed = ''
  return lines => {
    if (lines.join() !== printed) for (const line of lines) terminal?.error(line)
    printed = lines.join()
  }
}

/** Stops at 99%, because the total may be an estimate. */
const shownShare = (fraction: number): number => Math.min(0.99, fraction)

export const percentOf = (fraction: number): string => `${Math.floor(100 * shownShare(fraction))}%`

/**
 * Makes `text` narrower than the terminal, because a wrapped line cannot be redrawn. Puts a bar before it if the
 * completed share is known and there is room.
 */
export function fitLine(text: string, columns: number, fraction?: number): string {
  // The width depends on the terminal alone where possible, so that the bar does not jitter as the numbers grow.
  const width = Math.min(BAR_COLUMNS_MAX, Math.max(BAR_COLUMNS_MIN, columns - 66))
  if (fraction === undefined || columns === Infinity || text.length + width + 3 >= columns)
    return text.slice(0, columns - 1)
  return `[${'#'.repeat(Math.round(shownShare(fraction) * width)).padEnd(width, '-')}] ${text}`
}

interface RecordProgress {
  readonly records: number
  readonly bytes: number
  /** The completed share, from 0 to 1, or undefined if the total is unknown. */
  readonly fraction: number | undefined
}

/** Formats the progress of an import or an export. A narrow terminal shows fewer rates. */
export function progressLine({ records, bytes, fraction }: RecordProgress, elapsedMs: number, columns: number): string {
  const perSecond = (amount: number): number => Math.round((amount * 1000) / Math.max(1, elapsedMs))
  const done = shownShare(fraction ?? 0)
  const percent = fraction === undefined ? [] : [percentOf(fraction).padStart(3)]
  const time = done === 0 ? `${duration(elapsedMs)} elapsed` : `${duration((elapsedMs * (1 - done)) / done)} left`
  const rates = [`${number(perSecond(records))}/s`, `${size(perSecond(bytes))}/s`]
  const texts = [rates, rates.slice(1), []].map(shown =>
    [...percent, count(records, 'record'), ...shown, time].join('  ')
  )
  return fitLine(texts.find(({ length }) => length < columns) ?? texts.at(-1)!, columns, fraction)
}
