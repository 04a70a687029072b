/**
 * Where the user's code of an index runs: in a child process, or in the node's thread.
 *
 * A worker thread would not do for a module. It cannot be ended inside native code, and its crash would end the node.
 *
 * Owns the child process, from its creation to `end`.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { existsSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import type { Clock } from '../../../membership/environment/index.ts'
import { BUNDLE_ADVICE } from '../../base/import-module.ts'
import { type CommandError, errorOf } from '../../protocol/command-outcome.ts'
import type { IndexDefinition } from './definition.ts'
import { type IndexCalls, OpenedIndex } from './opened-index.ts'

/** One run of an index. The caller makes one call at a time. */
export interface IndexRuntime {
  readonly calls: IndexCalls
  readonly pid: number | undefined
  /** Aborted when the process has ended, before the pending call is rejected. The reason is an error. */
  readonly ended: AbortSignal
  /** Ends the process at once, and resolves when it has released its files. */
  end(): Promise<void>
}

export type ChildCall = readonly [method: keyof IndexCalls, ...parameters: unknown[]]
export type ChildResult = { readonly value: unknown } | { readonly error: CommandError }

/** The process of a call that takes longer is killed. Opening has no limit, because it may load a large file. */
const CALL_MS_MAX = 60_000

/** The child's descriptor of a pipe that closes when the node ends, however it does. */
export const LIFELINE = 4

/** The child inherits the flags of the process, such as loaders, except for those that concern the main program. */
const OWN_FLAGS = /^--(?:input-type|inspect|test|watch)/

export function runInThread(definition: IndexDefinition, root: string | undefined): IndexRuntime {
  const calls = new OpenedIndex(definition, root)
  return { calls, pid: undefined, ended: new AbortController().signal, end: () => Promise.resolve() }
}

export function runInProcess(module: string, root: string, clock: Clock): IndexRuntime {
  const child = spawn(module, root)
  const ending = new AbortController()
  let settle: ((result: ChildResult) => void) | undefined
  let cause: string | undefined
  const kill = (why: string): void => {
    cause ??= why
    child.kill('SIGKILL')
  }
  const exited = new Promise<void>(resolve => {
    const onEnd = (how: string): void => {
      const error = new Error(`its process ${cause ?? how}`)
      ending.abort(error)
      settle?.({ error })
      resolve()
    }
    child.on('exit', (code, signal) => onEnd(signal === null ? `exited with code ${code}` : `was ended by ${signal}`))
    // Any other error is a failed send to a process that is ending.
    child.on('error', ({ message }) => (child.pid === undefined ? onEnd(`did not start: ${message}`) : child.kill(9)))
  })
  // Loaders and the user's module can send messages too.
  child.on('message', (message: { readonly coterie?: ChildResult } | null) => {
    if (message?.coterie !== undefined) settle?.(message.coterie)
  })

  async function call<Result>(...message: ChildCall): Promise<Result> {
    ending.signal.throwIfAborted()
    const [method] = message
    const limit = (): void => kill(`was killed, because ${method} took more than ${CALL_MS_MAX / 1000} s`)
    const cancel = method === 'open' ? undefined : clock.setTimer(CALL_MS_MAX, limit)
    const result = await new Promise<ChildResult>(resolve => {
      settle = resolve
      if (child.pid !== undefined) child.send(message)
    })
    cancel?.()
    if ('error' in result) throw errorOf(result.error)
    return result.value as Result
  }

  return {
    calls: {
      open: () => call('open'),
      apply: updates => call('apply', updates),
      drop: partition => call('drop', partition),
      query: (input, partitions) => call('query', input, partitions),
      close: () => call('close')
    },
    pid: child.pid,
    ended: ending.signal,
    end: () => {
      kill('was stopped')
      return exited
    }
  }
}

function spawn(module: string, root: string): ChildProcess {
  // File tracers find the script only by this form. It is the built script even if the sources are run.
  const script = fileURLToPath(new URL('../../../dist/store/server/indexes/child.js', import.meta.url))
  if (!existsSync(script)) throw new Error(`${script} does not exist: ${BUNDLE_ADVICE}`)
  return fork(script, [module, root], {
    execArgv: inheritedFlags(process.execArgv),
    serialization: 'advanced',
    // The node's standard output may be a stream of JSON. A preloaded module may exit at the end of its input.
    stdio: ['pipe', 2, 2, 'ipc', 'pipe']
  })
}

/** Also leaves out a program that was given with `--eval`, which the child would run instead of its script. */
export function inheritedFlags(flags: readonly string[]): string[] {
  let isKept = true
  return flags.filter(flag => {
    if (/^--?[a-z][\w-]*(?:=|$)/.test(flag))
      isKept = !OWN_FLAGS.test(flag) && !/^(?:-p?e|-p|--eval|--print)\b/.test(flag)
    return isKept
  })
}
