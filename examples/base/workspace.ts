/**
 * The temporary directory of an example, with the nodes and processes that use it. All are gone when the example ends,
 * whether it succeeds, fails or is interrupted. An application needs none of this.
 */
import type { CoterieNode } from 'coterie'
import type { ChildProcess } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'

export class Workspace {
  readonly directory: string
  readonly #interrupted: Promise<void>
  readonly #stops: (() => Promise<unknown>)[] = []
  #signal: NodeJS.Signals | undefined
  #isEnding = false

  constructor(name: string) {
    // Further signals change nothing, because cleaning up is quick. With `npm run`, one Ctrl-C can arrive twice.
    this.#interrupted = new Promise(resolve => {
      for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM'] as const)
        process.on(signal, () => {
          this.#signal ??= signal
          resolve()
        })
    })
    this.directory = mkdtempSync(join(tmpdir(), `coterie-${name}-`))
  }

  /** Closes the node at the end. Call it before you start the node. */
  addNode(node: CoterieNode): CoterieNode {
    this.#add(() => node.close())
    return node
  }

  /** Kills the process at the end. */
  addProcess(child: ChildProcess, stopSignal: NodeJS.Signals = 'SIGKILL'): ChildProcess {
    const exited = new Promise(resolve => child.once('exit', resolve))
    child.once('exit', (_, signal) => {
      // A terminal's Ctrl-C also ends the child processes, whose exits may be reported first.
      if (signal === 'SIGINT') this.#signal ??= signal
    })
    this.#add(async () => {
      // `kill` returns false if the process has exited, or never started.
      if (child.kill(stopSignal)) await exited
    })
    return child
  }

  #add(stop: () => Promise<unknown>): void {
    this.#stops.push(stop)
    if (!this.#isEnding) return
    void stop()
    throw new Error('the example is ending')
  }

  /** Runs the example and cleans up. After signal n, it exits with code 128 + n instead of waiting for `main`. */
  async run(main: () => Promise<void>): Promise<void> {
    try {
      await Promise.race([main(), this.#interrupted])
    } finally {
      this.#isEnding = true
      await Promise.all(this.#stops.map(stop => stop()))
      // Windows may keep the files of a killed process locked briefly, hence the retries.
      await rm(this.directory, { recursive: true, force: true, maxRetries: 10 })
      // The signal outranks an error of `main`, which it has probably caused.
      if (this.#signal !== undefined) process.exit(128 + constants.signals[this.#signal])
    }
  }
}
