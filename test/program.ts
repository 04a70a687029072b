/**
 * Shared helpers for the test programs: parsing numeric options, and reporting usage errors.
 *
 * Parsing is strict, so that a soak with a typo such as `--seeds 1O0` cannot pass by running no seeds.
 */

/** What a shell reports for SIGPIPE. It is not 0, because the run is incomplete. */
const EXIT_BROKEN_PIPE = 141

/** An invalid command line. */
export class UsageError extends Error {
  readonly code = 'USAGE'
}

/** @throws {UsageError} USAGE */
export function positiveInteger(name: string, text: string): number {
  const value = Number(text)
  if (!Number.isSafeInteger(value) || value < 1)
    throw new UsageError(`--${name} must be a positive integer, not '${text}'`)
  return value
}

/** @throws {UsageError} USAGE */
export function positiveNumber(name: string, text: string): number {
  const value = Number(text)
  if (!Number.isFinite(value) || value <= 0) throw new UsageError(`--${name} must be a positive number, not '${text}'`)
  return value
}

/**
 * Runs a program that returns its exit code. A usage error is printed as one line with exit code 2, and any other error
 * is rethrown. If the reader of its output is gone, as after `| head`, the program exits at once and silently.
 */
export async function runProgram(main: () => Promise<number>): Promise<void> {
  for (const stream of [process.stdout, process.stderr]) {
    stream.on('error', (error: NodeJS.ErrnoException) => {
      if (error.code !== 'EPIPE') throw error
      process.exit(EXIT_BROKEN_PIPE)
    })
  }
  try {
    process.exitCode = await main()
  } catch (error) {
    const { code, message } = error as { code?: unknown; message: string }
    if (!(error instanceof UsageError) && !String(code).startsWith('ERR_PARSE_ARGS_')) throw error
    process.stderr.write(`${message}\n`)
    process.exitCode = 2
  }
}
