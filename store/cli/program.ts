/**
 * Runs one command with this process's arguments, streams and signals.
 *
 * Owns: the process's streams and its exit code.
 */
import { createReadStream, fstatSync } from 'node:fs'
import { createInterface } from 'node:readline/promises'
import type { Readable } from 'node:stream'
import { isatty } from 'node:tty'
import { setFlagsFromString } from 'node:v8'
import { RELEASE_VERSION } from '../../membership/base/index.ts'
import { StoreError } from '../base/errors.ts'
import { EXIT, type Terminal } from './base/command.ts'
import { OutputStream } from './base/output.ts'
import { catchSecondSignal, catchSignals } from './base/signals.ts'
import { printableFields } from './base/text.ts'

/** V8's flags for a node, each with the pattern of an operator's own flag, which takes precedence. */
const HEAP_FLAGS: readonly (readonly [flag: string, own: RegExp])[] = [
  // V8 counts buffers towards the heap growth that triggers a full collection. A node has a small heap and handles many
  // buffers, so with large values it would spend 40% of its CPU time re-marking the same objects. This value is the
  // largest growth that V8 would choose by itself.
  ['--heap-growing-percent=300', /heap.growing.percent/],
  // The first requests of a burst are slow, and all outlive a collection. V8 would conclude that their objects are
  // long-lived, and allocate those of all later requests in the old generation. That costs transactions a tenth more.
  ['--no-allocation-site-pretenuring', /allocation.site.pretenuring/],
  // A full collection may find no instance of a class whose objects are short-lived. V8 would discard its hidden class,
  // and compile much of the write path again, every few seconds.
  ['--retain-maps-for-n-gc=1000', /retain.maps.for.n.gc/]
]

/** `process.stdin` is silently empty if it is a directory or a block device. Reading the descriptor is not. */
function standardInput(): Readable {
  const stats = fstatSync(0)
  return stats.isDirectory() || stats.isBlockDevice() ? createReadStream('', { fd: 0 }) : process.stdin
}

async function readInput(bytesMax: number): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of standardInput() as AsyncIterable<Uint8Array>) {
    bytes += chunk.length
    if (bytes > bytesMax) throw new StoreError('STORE_INVALID_VALUE', `standard input has more than ${bytesMax} bytes`)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks)
}

async function confirm(question: string): Promise<boolean> {
  stderr.write(`${printableFields(question)} [y/N] `)
  const lines = createInterface({ input: process.stdin, terminal: false })
  const answer = await lines[Symbol.asyncIterator]().next()
  lines.close()
  return answer.done !== true && /^y(es)?$/i.test(answer.value.trim())
}

// A failure of standard error cannot be reported anywhere. The exit code still carries the result.
const stderr = new OutputStream(process.stderr, 'standard error')
const stdout = new OutputStream(process.stdout, 'standard output')

const terminal: Terminal = {
  out: line => {
    stdout.write(`${printableFields(line)}\n`)
  },
  write: bytes => {
    stdout.write(bytes)
  },
  error: line => {
    stderr.write(`${printableFields(line)}\n`)
  },
  input: readInput,
  // Reading `process.stdin` would open the stream, which most commands do not need.
  confirm: isatty(0) && process.stderr.isTTY ? confirm : undefined,
  interruption: catchSignals,
  secondInterruption: catchSecondSignal,
  environment: process.env,
  // A terminal of unknown width has 0 columns.
  columns: process.stdout.columns || undefined,
  interactive: process.stdout.isTTY,
  outputDescriptor: process.stdout.fd,
  interactiveErrors: process.stderr.isTTY,
  outliveReaders: () => {
    stdout.outliveReader()
    stderr.outliveReader()
  },
  restrictFiles: mode => {
    process.umask(process.umask(0o077) | (0o777 & ~mode))
  },
  tuneHeap: () => {
    for (const [flag, own] of HEAP_FLAGS) if (!process.execArgv.some(given => own.test(given))) setFlagsFromString(flag)
  },
  drained: () => stdout.drained(),
  flushed: () => stdout.flushed(),
  inputStream: () => {
    const stats = fstatSync(0)
    return process.stdin.isTTY ? undefined : { stream: standardInput(), size: stats.isFile() ? stats.size : undefined }
  },
  statusLine:
    process.stderr.isTTY && process.env.TERM !== 'dumb'
      ? text => {
          stderr.write(`\r${text(process.stderr.columns || 80)}\u001b[K`)
        }
      : undefined
}

async function main(args: readonly string[]): Promise<number> {
  // The version needs none of the commands. If it cannot be written, `run` meets the same error and reports it.
  if (args[0] === '--version') {
    terminal.out(RELEASE_VERSION)
    const [written] = await Promise.allSettled([stdout.flushed()])
    if (written.status === 'fulfilled') return EXIT.ok
  }
  const { run } = await import('./run.ts')
  return await run(args, terminal)
}

process.exitCode = await main(process.argv.slice(2))
