/**
 * Turns termination signals into an `AbortSignal` for graceful shutdown.
 *
 * Owns: the process's signal handlers, from the first call of `catchSignals`.
 */
import { StoreError } from '../../base/errors.ts'
import { EXIT } from './command.ts'
import { outlivesTerminal, processTraces } from './hangup.ts'

/**
 * A second signal exits immediately without cleanup, unless it arrives within this time of the first. Duplicates are
 * common: npx forwards a Ctrl-C that the process already got from the terminal, and both the kernel and the shell
 * report a closed terminal.
 */
const DUPLICATE_SIGNAL_MS = 500

let interruption: AbortController | undefined
let secondInterruption: AbortController | undefined

const ignoresHangup = outlivesTerminal(processTraces())
if (ignoresHangup) process.on('SIGHUP', () => {})

/** Installs the signal handlers, once. The returned signal is aborted when the process is asked to stop. */
export function catchSignals(): AbortSignal {
  if (interruption !== undefined) return interruption.signal
  const controller = (interruption = new AbortController())
  let askedAt = -Infinity
  const end = (name: string): void => {
    if (performance.now() - askedAt <= DUPLICATE_SIGNAL_MS) return
    askedAt = performance.now()
    const next = [controller, secondInterruption].find(stage => stage?.signal.aborted === false)
    if (next === undefined) process.exit(EXIT.failed)
    next.abort(new StoreError('STORE_ABORTED', `interrupted by ${name}`))
  }
  // Windows has no SIGTERM: its service wrappers send Ctrl-C or Ctrl-Break. Elsewhere SIGBREAK never arrives.
  for (const name of ['SIGINT', 'SIGTERM', 'SIGBREAK'] as const)
    process.on(name, () => {
      end(name)
    })
  if (!ignoresHangup)
    process.on('SIGHUP', () => {
      end('SIGHUP')
    })
  return controller.signal
}

/** Makes the second signal abort the returned signal. It then takes a third to exit without cleanup. */
export const catchSecondSignal = (): AbortSignal => (secondInterruption ??= new AbortController()).signal
