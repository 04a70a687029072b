/**
 * Shows the progress of a backup, a check or a restore on standard error: as a bar on a terminal, and otherwise as an
 * occasional line, for the log of a scheduled job.
 *
 * Owns: the last line of the terminal, until the work has ended.
 */
import { count, duration, size } from '../../membership/base/index.ts'
import type { BackupProgress, ProgressListener } from '../backup/progress.ts'
import type { Terminal } from './command.ts'

const REDRAW_MS = 200
const LINE_MS = 10_000
const BAR_COLUMNS = 20
const LABELS = Object.freeze({ backup: 'backing up', verify: 'verifying', restore: 'restoring' })

/** Formats the progress to be narrower than `columns`, because a wrapped line cannot be redrawn. */
export function progressText({ phase, keys, bytes, fraction, leftMs }: BackupProgress, columns?: number): string {
  // The share may be an estimate, so 100% would be a promise.
  const done = Math.min(0.99, fraction ?? 0)
  const percent = fraction === undefined ? [] : [`${Math.floor(100 * done)}%`]
  const left = leftMs === undefined ? [] : [`${duration(leftMs)} left`]
  const text = [LABELS[phase], ...percent, count(keys, 'key'), size(bytes), ...left].join('  ')
  if (columns === undefined) return text
  const bar = `[${'#'.repeat(Math.round(done * BAR_COLUMNS)).padEnd(BAR_COLUMNS, '-')}] `
  return (bar.length + text.length < columns ? bar + text : text).slice(0, columns - 1)
}

/** Runs `work` with a listener for its progress, and with the signal that Ctrl-C aborts. */
export async function withProgress<Result>(
  terminal: Terminal,
  work: (options: { readonly signal: AbortSignal; readonly onProgress: ProgressListener }) => Promise<Result>
): Promise<{ readonly result: Result; readonly elapsedMs: number }> {
  const { statusLine } = terminal
  const startedMs = performance.now()
  let shownMs = startedMs
  const onProgress = (progress: BackupProgress): void => {
    if (performance.now() - shownMs < (statusLine === undefined ? LINE_MS : REDRAW_MS)) return
    shownMs = performance.now()
    if (statusLine === undefined) terminal.error(progressText(progress))
    else statusLine(columns => progressText(progress, columns))
  }
  try {
    const result = await work({ signal: terminal.interruption(), onProgress })
    return { result, elapsedMs: Math.round(performance.now() - startedMs) }
  } finally {
    statusLine?.(() => '')
  }
}
