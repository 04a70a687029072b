/**
 * `coterie export`: writes keys, values and times of expiry as JSON Lines, to a file or to standard output.
 *
 * Owns: the output file while the command runs.
 */
import type { Stats } from 'node:fs'
import { type FileHandle, open, realpath, rename, rm, stat, truncate } from 'node:fs/promises'
import { dirname, sep } from 'node:path'
import { isOutOfReach, StoreError } from '../../base/errors.ts'
import { modesIn, PRIVATE_MODES } from '../../base/file-modes.ts'
import { syncDirectory, syncFile } from '../../base/files.ts'
import { Exporter } from '../../bulk/exporter.ts'
import { nativeFields } from '../../bulk/records.ts'
import { count, duration, size } from '../../../membership/base/index.ts'
import { withAdvice, CLIENT_OPTIONS, type CliCommand, EXIT, type Terminal, UsageError } from '../base/command.ts'
import { parseTarget, reach, withRunner } from '../cluster/connection.ts'
import { ProgressBar, progressLine } from '../base/progress-bar.ts'
import { jsonLine, printableLine } from '../base/text.ts'

interface Destination {
  write(bytes: Buffer): Promise<void>
  /** Discards what has been written. Only a regular file can do that. */
  readonly restart?: () => Promise<void>
  /**
   * Only a regular file catches signals, in order to clean up. Any other output may be blocked by its reader, so a
   * signal kills the process.
   */
  readonly interruption?: AbortSignal
  /** Called after the last write of a successful export. */
  commit(): Promise<void>
  /** Always called last. Removes the file unless it was committed. */
  close(): Promise<void>
}

/** File extensions that imply a format other than JSON Lines. */
const OTHER_FORMATS = /\.(csv|tsv|xlsx?|gz|zst|xz|bz2|zip)$/i

export const exportCommand: CliCommand = {
  name: 'export',
  usage: '[file]',
  summary: 'export a snapshot of keys, values and times of expiry as JSON Lines to a file or standard output',
  positionals: [0, 1],
  options: {
    prefix: { type: 'string', value: 'text', help: 'only keys with this prefix' },
    inconsistent: {
      type: 'boolean',
      help: 'continue with records from different moments if no snapshot can be taken or kept'
    },
    ...CLIENT_OPTIONS,
    json: {
      type: 'boolean',
      help: 'print the summary as one JSON object; on standard error if the records go to standard output'
    },
    deadline: {
      ...CLIENT_OPTIONS.deadline!,
      help: 'timeout for connecting, for the snapshot and for reading each page (default 10s)'
    }
  },
  examples: ['coterie export data.jsonl', 'coterie export --prefix user: | gzip > users.jsonl.gz'],
  async run(given, terminal) {
    const [path = '-'] = given.positionals
    // These paths may resolve to a file that the shell opened for appending, which must not be replaced.
    const file = path === '/dev/stdout' || path === '/dev/fd/1' ? '-' : path
    if (file === '' || file.endsWith('/') || file.endsWith(sep)) {
      throw new UsageError(
        `'${printableLine(file)}' is not a file name`,
        'use a name such as data.jsonl, or - for standard output'
      )
    }
    if (OTHER_FORMATS.test(file)) {
      throw new UsageError(
        `exports are uncompressed JSON Lines, but the name '${printableLine(file)}' implies another format`,
        'name it *.jsonl, or pipe it, as in: coterie export | gzip > data.jsonl.gz'
      )
    }
    const target = parseTarget(given, terminal)
    await withRunner(target.nodes, target, async runner => {
      await reach(target, runner.refresh(target.deadlineMs))
      const destination = file === '-' ? standardOutput(terminal) : await openFile(file, terminal)
      const signal = destination.interruption ?? new AbortController().signal
      const done = { records: 0, bytes: 0 }
      const restart = async (): Promise<void> => {
        await destination.restart!()
        Object.assign(done, { records: 0, bytes: 0 })
      }
      const exporter = new Exporter(runner, Buffer.from(given.text('prefix') ?? ''), {
        deadlineMs: target.deadlineMs,
        signal,
        restart: destination.restart && restart,
        inconsistent: given.flag('inconsistent'),
        warn: message => bar.print(`warning: ${printableLine(message)}`)
      })
      const bar = new ProgressBar(terminal)
      // The progress bar would garble records printed to the same terminal.
      if (terminal.statusLine !== undefined && !(file === '-' && terminal.interactive === true)) {
        let total: number | undefined
        // The estimate is optional: without it the bar shows no ETA. If the cluster is down, the export reports that.
        exporter.estimateKeys().then(
          keys => {
            total = keys
          },
          () => {}
        )
        bar.show(columns => {
          // The estimate can be far too low when many keys share a tag. Drop it once it is clearly wrong.
          const fraction = total && done.records < 1.2 * total ? done.records / total : undefined
          return progressLine({ ...done, fraction }, bar.elapsedMs, columns)
        })
      }
      try {
        for await (const items of exporter.items()) {
          const bytes = Buffer.concat(
            items.map(item => Buffer.from(`${jsonLine(nativeFields(item[0], item[1]!, exporter.expiresAt(item)))}\n`))
          )
          await destination.write(bytes)
          done.records += items.length
          done.bytes += bytes.length
        }
        await destination.commit()
      } catch (error) {
        throw incomplete(
          signal.aborted ? withAdvice(signal.reason as Error, 'run the export again') : advised(error, destination),
          done.records
        )
      } finally {
        bar.close()
        await destination.close()
      }
      const summary = given.flag('json')
        ? jsonLine({
            ok: true,
            exported: done.records,
            bytes: done.bytes,
            consistent: exporter.isConsistent,
            elapsedMs: bar.elapsedMs
          })
        : `exported ${count(done.records, 'record')} (${size(done.bytes)}) in ${duration(bar.elapsedMs)}`
      if (file === '-') terminal.error(summary)
      else terminal.out(summary)
    })
    return EXIT.ok
  }
}

function advised(error: unknown, { restart }: Destination): unknown {
  if (!(error instanceof StoreError) || (error.code !== 'SNAPSHOT_LOST' && error.code !== 'SNAPSHOT_FAILED'))
    return error
  const remedy = isOutOfReach(error)
    ? 'run the export on a machine that reaches every node'
    : restart === undefined && error.code === 'SNAPSHOT_LOST'
      ? 'export to a file, which starts over by itself'
      : 'run the export again'
  return withAdvice(error, `${remedy}, or pass --inconsistent to accept records from different moments`)
}

function incomplete(error: unknown, exported: number): unknown {
  if (!(error instanceof Error)) return error
  error.message += `. The export is incomplete: it stopped after ${count(exported, 'record')}`
  return Object.assign(error, { details: { exported } })
}

function standardOutput(terminal: Terminal): Destination {
  return {
    async write(bytes) {
      terminal.write(bytes)
      await terminal.drained?.()
    },
    commit: async () => terminal.flushed?.(),
    close: async () => {}
  }
}

/**
 * Opens the output. A regular file is written under a temporary name and renamed on commit, so that a failed export
 * never replaces a complete one.
 */
async function openFile(given: string, terminal: Terminal): Promise<Destination> {
  const existing = await stat(given).catch(unless('ENOENT'))
  if (existing?.isDirectory() === true)
    throw new UsageError(`'${printableLine(given)}' is a directory`, 'pass a file name, such as data.jsonl')
  if (existing !== undefined && !existing.isFile()) {
    const device = await open(given, 'w')
    return { write: bytes => device.writeFile(bytes), commit: async () => {}, close: () => device.close() }
  }
  const path = existing === undefined ? given : await realpath(given)
  const partial = `${path}.${process.pid}.partial`
  const { file: mode } = existing === undefined ? modesIn(dirname(path)) : PRIVATE_MODES
  const interruption = terminal.interruption()
  // In append mode, writes start from the beginning again after a truncation.
  const handle = await open(partial, 'ax', mode).catch((error: Error) => {
    throw withAdvice(error, `check that the directory of '${printableLine(given)}' exists and is writable`)
  })
  return {
    write: bytes => handle.writeFile(bytes),
    restart: () => truncate(partial),
    interruption,
    async commit() {
      if (existing !== undefined) await copyPermissions(existing, handle)
      await syncFile(handle)
      await handle.close()
      await rename(partial, path)
      await syncDirectory(dirname(path))
    },
    async close() {
      await handle.close()
      await rm(partial, { force: true })
    }
  }
}

/** Gives a file the mode, owner and group of the file that it replaces, as far as this user and file system can. */
async function copyPermissions({ mode, uid, gid }: Stats, handle: FileHandle): Promise<void> {
  const ifRefused = unless('EPERM', 'EACCES', 'EINVAL', 'ENOTSUP', 'ENOSYS')
  await handle.chown(-1, gid).catch(ifRefused)
  await handle.chmod(mode & 0o7777).catch(ifRefused)
  await handle.chown(uid, -1).catch(ifRefused)
}

/** Returns an error handler that rethrows, unless the error has one of these codes. */
function unless(...codes: readonly string[]): (error: NodeJS.ErrnoException) => undefined {
  return error => {
    if (!codes.includes(String(error.code))) throw error
  }
}
