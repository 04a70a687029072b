/**
 * Counts calls and executed blocks with V8's precise coverage, in the product and its dependencies. Node.js's own
 * JavaScript is left out, because it differs between versions.
 *
 * Owns: a session of the inspector.
 */
import { readFileSync } from 'node:fs'
import { type Profiler, Session } from 'node:inspector'
import { fileURLToPath } from 'node:url'

/** The meter, and the simulator's event queue, which it uses. */
const METER = /^(test|store\/testing)\//
/** The comment with which the build starts each module in a chunk. */
const MODULE_START = /^\/\/ (\S+\.ts)$/gm

export interface FunctionCount {
  readonly name: string
  readonly file: string
  readonly calls: number
  /** The sum of the counts of the function's body, and of each branch and loop body that has another count. */
  readonly blocks: number
}

export class Coverage {
  readonly #session = new Session()

  /** Only code that is loaded afterwards has counters for its blocks. */
  start(): void {
    this.#session.connect()
    this.#post('Profiler.enable')
    this.#post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })
  }

  /** Returns the functions that have run since the previous call. */
  take(): FunctionCount[] {
    const { result } = this.#post('Profiler.takePreciseCoverage') as Profiler.TakePreciseCoverageReturnType
    return result
      .filter(({ url }) => url.startsWith('file:'))
      .flatMap(({ url, functions }) => {
        const fileAt = sourceFinder(url)
        return functions.map(({ functionName, ranges }) => ({
          name: functionName || '(anonymous)',
          file: fileAt(ranges[0]!.startOffset),
          calls: ranges[0]!.count,
          blocks: ranges.reduce((sum, { count }) => sum + count, 0)
        }))
      })
      .filter(({ file, blocks }) => blocks > 0 && !METER.test(file))
  }

  /** A session with its own thread responds before `post` returns. */
  #post(method: string, parameters: object = {}): unknown {
    let response: { error: Error | null; result: unknown } | undefined
    this.#session.post(method, parameters, (error, result) => (response = { error, result }))
    if (response!.error !== null) throw response!.error
    return response!.result
  }
}

/** Returns a function that names the source file at an offset of a script, which may be a chunk of many. */
function sourceFinder(url: string): (offset: number) => string {
  const starts = [...readFileSync(fileURLToPath(url), 'utf8').matchAll(MODULE_START)]
  const script = url.replace(/^.*\/(dist|node_modules)\//, '')
  return offset => starts.findLast(({ index }) => index <= offset)?.[1] ?? script
}
