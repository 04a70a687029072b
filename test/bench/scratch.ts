/** A temporary directory for benchmarks that write gigabytes. It is removed even if the benchmark is interrupted. */
import { chmodSync, mkdtempSync, rmSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'

/** Makes a signal run the listeners of `exit`, which clean up. */
export function exitOnSignals(): void {
  // Keep listening after the first signal. With `npm run`, one Ctrl-C can arrive twice, and would end the removal.
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM'] as const)
    process.on(signal, () => {
      process.exit(128 + constants.signals[signal])
    })
}

/**
 * Runs the benchmark of this process. All temporary directories that it creates are inside one that is removed when the
 * process exits.
 */
export async function inScratchDirectory<Result>(run: () => Promise<Result>): Promise<Result> {
  exitOnSignals()
  const directory = mkdtempSync(join(tmpdir(), 'coterie-bench-'))
  // PostgreSQL does not run as root, and its user must reach the directory that it gets in here.
  chmodSync(directory, 0o711)
  // Windows reads TEMP.
  process.env.TMPDIR = process.env.TEMP = directory
  // Servers that are still shutting down can create files meanwhile, hence the retries.
  process.once('exit', () => {
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 })
  })
  return await run()
}
