/** The parent's handle of a runner process. Owns: the process. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { THIS_CHECKOUT } from '../compare/checkout.ts'
import { killOnExit } from '../peers/server.ts'
import { V8_FLAGS } from './meter.ts'
import type { Commands, Reply } from './runner-process.ts'

export class Runner {
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown[]>

  /** @param directory takes all temporary files of the process */
  constructor(directory: string) {
    this.#child = fork(join(THIS_CHECKOUT, 'dist/test/bench/matrix/runner-process.js'), {
      execArgv: V8_FLAGS,
      env: { ...process.env, TMPDIR: directory },
      stdio: ['ignore', 'ignore', 'inherit', 'ipc']
    })
    killOnExit(this.#child)
    this.#exited = once(this.#child, 'exit')
  }

  /** Makes one call at a time. */
  async call<Name extends keyof Commands>(
    name: Name,
    ...args: Parameters<Commands[Name]>
  ): Promise<Awaited<ReturnType<Commands[Name]>>> {
    if (!this.#child.connected) throw new Error('the runner has exited')
    this.#child.send([name, ...args])
    const reply = await Promise.race([
      once(this.#child, 'message').then(([message]) => message as Reply),
      this.#exited.then(([code, signal]): Reply => ({ failure: `the runner exited with ${String(code ?? signal)}` }))
    ])
    if ('failure' in reply) throw new Error(reply.failure)
    return reply.result as Awaited<ReturnType<Commands[Name]>>
  }

  async close(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#exited
  }
}
