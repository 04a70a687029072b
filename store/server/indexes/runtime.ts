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
import { whenAborted } from '../../../membership/base/index.ts'
import type { CancelTimer, Clock } from '../../../membership/environment/index.ts'
import { BUNDLE_ADVICE } from '../../base/import-module.ts'
import { type CommandError, errorOf } from '../../protocol/command-outcome.ts'
import type { IndexCalls, IndexRuntime, QueryCall } from './calls.ts'
import type { IndexDefinition } from './definition.ts'
import { OpenedIndex } from './opened-index.ts'

export type ChildCall =
  | readonly [method: Exclude<keyof IndexCalls, 'query'>, ...parameters: unknown[]]
  | readonly [method: 'query', input: Uint8Array, partitions: readonly number[], tag: string | undefined]
/** `abort` aborts the signal of the query with this number. */
export interface ChildMessage {
  readonly id: number
  readonly call: ChildCall | 'abort'
}
export type ChildResult = { readonly id: number } & ({ readonly value: unknown } | { readonly error: CommandError })

/** The process of a call that takes longer is killed. Opening has no limit, because it may load a large file. */
const CALL_MS_MAX = 60_000
/** The process is also killed if a query keeps running for this long after it was cancelled (rule I11). */
const ABANDONED_MS_MAX = 1000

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
  const pending = new Map<number, { readonly method: ChildCall[0]; readonly settle: (result: ChildResult) => void }>()
  let nextId = 0
  let cause: string | undefined
  const send = (message: ChildMessage): void => void (child.pid !== undefined && child.send(message))
  const kill = (why: string): void => {
    cause ??= why
    child.kill('SIGKILL')
  }
  const exited = new Promise<void>(resolve => {
    const onEnd = (how: string): void => {
      const error = new Error(`its process ${cause ?? how}`)
      ending.abort(error)
      for (const [id, { settle }] of pending) settle({ id, error })
      resolve()
    }
    child.on('exit', (code, signal) => onEnd(signal === null ? `exited with code ${code}` : `was ended by ${signal}`))
    // Any other error is a failed send to a process that is ending.
    child.on('error', ({ message }) => (child.pid === undefined ? onEnd(`did not start: ${message}`) : child.kill(9)))
  })
  // Loaders and the user's module can send messages too.
  child.on('message', (message: { readonly coterie?: ChildResult } | null) => {
    if (message?.coterie !== undefined) pending.get(message.coterie.id)?.settle(message.coterie)
  })

  async function call<Result>(message: ChildCall, id = nextId++): Promise<Result> {
    ending.signal.throwIfAborted()
    const [method] = message
    const limit = (): void => kill(`was killed, because ${method} took more than ${CALL_MS_MAX / 1000} s`)
    const cancel = method === 'load' || method === 'open' ? undefined : clock.setTimer(CALL_MS_MAX, limit)
    const result = await new Promise<ChildResult>(settle => {
      pending.set(id, { method, settle })
      send({ id, call: message })
    })
    pending.delete(id)
    cancel?.()
    if ('error' in result) throw errorOf(result.error)
    return result.value as Result
  }

  async function query(
    input: Uint8Array,
    partitions: readonly number[],
    { tag, signal }: QueryCall
  ): Promise<Uint8Array> {
    const id = nextId++
    let cancel: CancelTimer | undefined
    const watch = (): void => {
      cancel = clock.setTimer(ABANDONED_MS_MAX, () => {
        // An update may be what keeps a concurrent store from seeing the signal.
        if (pending.values().some(({ method }) => method !== 'query')) watch()
        else kill('was killed, because a query ignored its signal')
      })
    }
    const answer = call<Uint8Array>(['query', input, partitions, tag], id)
    const unlisten = whenAborted(signal, () => {
      send({ id, call: 'abort' })
      watch()
    })
    try {
      return await answer
    } finally {
      unlisten()
      cancel?.()
    }
  }

  return {
    calls: {
      load: () => call(['load']),
      open: () => call(['open']),
      apply: updates => call(['apply', updates]),
      drop: partition => call(['drop', partition]),
      query,
      prove: () => call(['prove']),
      close: () => call(['close'])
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
