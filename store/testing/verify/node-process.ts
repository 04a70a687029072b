/**
 * Child processes that can be killed, paused and resumed. A node runs with `coterie start`, as in production.
 *
 * Owns: the child process. If the caller does not stop it, it exits when this process does.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { createSystemClock, unlessAborted } from '../../../membership/environment/index.ts'
import { WAIT_TIMEOUT_MS } from './eventually.ts'

/** Path of the built CLI. It is used even when this file runs from source, so that tests exercise the shipped code. */
export const CLI = fileURLToPath(
  new URL(import.meta.url.endsWith('.ts') ? '../../../dist/store/cli/main.js' : '../../cli/main.js', import.meta.url)
)

const clock = createSystemClock()

/** How many lines of stderr are kept for error messages. */
const ERROR_LINES_MAX = 200

export interface NodeEvent {
  readonly event: 'joined' | 'ready' | 'left' | 'closed' | 'paused'
  readonly address: string
  readonly storeId: string
  readonly epoch: number
}

export interface Exit {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
}

interface CliOptions {
  readonly input?: string
  readonly timeoutMs?: number
  readonly signal?: AbortSignal | undefined
}

interface CliResult extends Exit {
  readonly stdout: string
  readonly stderr: string
}

/**
 * A module, preloaded into the node, that lets the parent control it through stdin. The node exits when stdin closes,
 * so it never outlives the parent. A number on stdin blocks the main thread for that many milliseconds.
 */
const STDIN_CONTROL = `data:text/javascript,${encodeURIComponent(`
  process.stdin.on('end', () => process.exit(9)).on('data', ms => {
    process.stdout.write('{"event":"paused"}\\n', () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(ms)))
  }).unref()`)}`

/**
 * Makes a node believe that `nohup` started it, so that it ignores SIGHUP. When the shell that created a process group
 * exits, the kernel sends SIGHUP to the group's stopped processes. A paused node would otherwise treat that as a
 * shutdown request and exit silently.
 */
const NOHUP_ENV = Object.freeze({ _: 'nohup' })

function launch(
  nodeArgs: readonly string[],
  args: readonly string[],
  variables: NodeJS.ProcessEnv = {},
  cli = CLI
): ChildProcess {
  if (!existsSync(cli)) throw new Error(`${cli} is missing: run npm run build first`)
  // Inside a real node's container, the COTERIE_* variables would make the test nodes join the real cluster.
  const inherited = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^COTERIE_/i.test(name)))
  return spawn(process.execPath, [...nodeArgs, cli, ...args], {
    stdio: ['pipe', 'pipe', 'pipe'],
    env: { ...inherited, ...variables }
  })
}

/**
 * Runs a CLI command to completion. After `timeoutMs`, or when `signal` is aborted, it is killed, and the result's
 * `signal` is SIGKILL.
 */
export async function runCli(
  args: readonly string[],
  { input = '', timeoutMs = WAIT_TIMEOUT_MS, signal }: CliOptions = {}
): Promise<CliResult> {
  signal?.throwIfAborted()
  const child = launch([], args)
  const texts = { stdout: '', stderr: '' }
  child.stdout!.on('data', (data: Buffer) => {
    texts.stdout += data.toString()
  })
  child.stderr!.on('data', (data: Buffer) => {
    texts.stderr += data.toString()
  })
  // A command that does not read stdin closes the pipe, which is not an error.
  child.stdin!.on('error', () => {})
  child.stdin!.end(input)
  const kill = (): void => {
    child.kill('SIGKILL')
  }
  const cancel = clock.setTimer(timeoutMs, kill)
  signal?.addEventListener('abort', kill)
  try {
    return await new Promise(resolve => {
      child.once('close', (code, signal) => {
        resolve({ code, signal, ...texts })
      })
    })
  } finally {
    cancel()
    signal?.removeEventListener('abort', kill)
  }
}

/** A program that prints its events as lines of JSON. */
export class Subprocess<Event extends { readonly event: string }> {
  readonly #name: string
  readonly #child: ChildProcess
  readonly #exit: Promise<Exit>
  readonly #events: Event[] = []
  readonly #errors: string[] = []
  #notify: () => void = () => {}
  #exited = false

  /**
   * @param name what error messages call the process
   * @param nodeArgs Node.js options
   */
  constructor(
    name: string,
    program: string,
    args: readonly string[],
    nodeArgs: readonly string[] = [],
    variables: NodeJS.ProcessEnv = {}
  ) {
    this.#name = name
    const env = { ...NOHUP_ENV, ...variables }
    const child = (this.#child = launch([...nodeArgs, '--import', STDIN_CONTROL], args, env, program))
    // Writing to a process that has just exited fails. The `close` handler below reports the exit.
    child.stdin!.on('error', () => {})
    createInterface({ input: child.stdout! }).on('line', line => {
      this.#events.push(JSON.parse(line) as Event)
      this.#notify()
    })
    createInterface({ input: child.stderr! }).on('line', line => {
      if (this.#errors.length < ERROR_LINES_MAX) this.#errors.push(line)
    })
    this.#exit = new Promise(resolve => {
      child.once('close', (code, signal) => {
        this.#exited = true
        resolve({ code, signal })
        this.#notify()
      })
    })
  }

  get events(): readonly Event[] {
    return this.#events
  }
  get errors(): string {
    return this.#errors.join('\n')
  }
  get pid(): number {
    return this.#child.pid!
  }
  get exited(): boolean {
    return this.#exited
  }

  /**
   * Waits for the first event of the given kind.
   * @throws {Error} if the process exits first, or on timeout
   */
  async event(kind: Event['event'], timeoutMs = WAIT_TIMEOUT_MS): Promise<Event> {
    const deadline = clock.now() + timeoutMs
    for (;;) {
      const found = this.#events.find(({ event }) => event === kind)
      if (found !== undefined) return found
      if (this.#exited) throw new Error(`the ${this.#name} exited before its "${kind}" event:\n${this.errors}`)
      const remainingMs = deadline - clock.now()
      if (remainingMs <= 0)
        throw new Error(`the ${this.#name} did not report "${kind}" within ${timeoutMs} ms:\n${this.errors}`)
      await new Promise<void>(resolve => {
        const cancel = clock.setTimer(remainingMs, resolve)
        this.#notify = () => {
          cancel()
          resolve()
        }
      })
    }
  }

  signal(signal: NodeJS.Signals): void {
    if (!this.#exited) this.#child.kill(signal)
  }

  /**
   * Pauses the process with SIGSTOP. Windows has no SIGSTOP, so there the node blocks its main thread instead, and
   * cannot be resumed early.
   * @param ms how long the caller will wait before it resumes or kills the process
   * @returns a function that resumes the process
   */
  async pause(ms: number): Promise<() => void> {
    try {
      this.signal('SIGSTOP')
      return () => {
        this.signal('SIGCONT')
      }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ERR_UNKNOWN_SIGNAL') throw error
    }
    this.#child.stdin!.write(`${ms}\n`)
    try {
      this.#events.splice(this.#events.indexOf(await this.event('paused')), 1)
    } catch (error) {
      // As with SIGSTOP, pausing a process that has exited is a no-op.
      if (!this.#exited) throw error
    }
    return () => {}
  }

  /**
   * Waits for the process to exit.
   * @throws {Error} on timeout
   */
  async exit(timeoutMs = WAIT_TIMEOUT_MS): Promise<Exit> {
    const onTimeout = (): never => {
      throw new Error(`the ${this.#name} did not exit within ${timeoutMs} ms:\n${this.errors}`)
    }
    return await unlessAborted(this.#exit, { deadline: { clock, ms: timeoutMs, onTimeout } })
  }

  /** Kills the process with SIGKILL, even if it is paused, and waits for it to exit. */
  async kill(): Promise<void> {
    this.signal('SIGKILL')
    await this.exit()
  }
}

export class NodeProcess extends Subprocess<NodeEvent> {
  /**
   * @param args extra arguments for `coterie start --json`
   * @param nodeArgs Node.js options
   * @param cli the CLI of the release to run
   * @param variables extra environment variables
   */
  constructor(args: readonly string[], nodeArgs: readonly string[] = [], cli = CLI, variables?: NodeJS.ProcessEnv) {
    super('node', cli, ['start', '--json', ...args], nodeArgs, variables)
  }
}
