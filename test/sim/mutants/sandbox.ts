/**
 * A copy of the built project in which one mutant at a time is applied and tested.
 *
 * Owns its directory and the child processes that it starts.
 */
import { fork, spawn } from 'node:child_process'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import ts from 'typescript'
import type { CancelTimer } from '../../../membership/environment/environment.ts'
import { createSystemClock } from '../../../membership/environment/system.ts'
import { buildSeparateModules } from '../../separate-modules.ts'
import { applyMutant, type Mutant } from './mutant.ts'

/** Virtual time for which each seed runs. */
const DURATION_MS = 20_000
/** A seed or a test file that takes longer than this is stuck, which counts as catching the mutant. */
const STUCK_MS = 600_000

const COPIED = ['dist', 'membership', 'ring', 'store', 'test', 'tsconfig.json', 'vitest.config.ts']
const COMPILER_OPTIONS: ts.CompilerOptions = {
  target: ts.ScriptTarget.ES2022,
  module: ts.ModuleKind.ESNext,
  verbatimModuleSyntax: true,
  rewriteRelativeImportExtensions: true
}

const clock = createSystemClock()

/** The test or seed that failed, and its error. */
export interface Detection {
  readonly by: string
  readonly error: string
}

/**
 * Replaces a module of the package in `directory`, which `buildSeparateModules` has made, with its mutated source.
 * @returns a function that restores the module
 */
export function writeMutated(directory: string, mutant: Mutant): () => void {
  const built = join(directory, 'dist', mutant.file.replace(/\.ts$/, '.js'))
  const original = readFileSync(built)
  const source = applyMutant(mutant, readFileSync(mutant.file, 'utf8'))
  writeFileSync(built, ts.transpileModule(source, { compilerOptions: COMPILER_OPTIONS }).outputText)
  return () => writeFileSync(built, original)
}

export class Sandbox {
  readonly #directory: string
  /** Kills the processes of the mutant that is being tested. */
  #kill: (() => void) | undefined

  /** Copies the project in the current directory to `directory`. */
  constructor(directory: string) {
    this.#directory = directory
    const filter = (path: string): boolean => !/\.(map|d\.ts)$/.test(path)
    for (const name of COPIED) cpSync(name, join(directory, name), { recursive: true, filter })
    buildSeparateModules(directory)
  }

  /**
   * Runs the mutant's test file, or up to `seedsMax` seeds of the store's scenario if it names none.
   * @returns undefined if the mutant survived
   */
  async test(mutant: Mutant, seedsMax: number): Promise<Detection | undefined> {
    const undo = writeMutated(this.#directory, mutant)
    try {
      return await (mutant.test === undefined ? this.#runSeeds(seedsMax) : this.#runTest(mutant.test))
    } finally {
      this.#kill = undefined
      undo()
    }
  }

  /** Ends the current test, for a program that is exiting. */
  abort(): void {
    this.#kill?.()
  }

  #runTest(test: string): Promise<Detection | undefined> {
    return new Promise((resolve, reject) => {
      const args = ['node_modules/vitest/vitest.mjs', 'run', '--mode=built', '--maxWorkers=1', '--bail=1', test]
      const env = { ...process.env, NO_COLOR: '1' }
      const child = spawn(process.execPath, args, { cwd: this.#directory, env, detached: true })
      let output = ''
      for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk: Buffer) => (output += chunk))
      // Kills the whole process group: a stuck test runs in one of Vitest's workers.
      const kill = (): void => void process.kill(-child.pid!, 'SIGKILL')
      const cancel = clock.setTimer(STUCK_MS, kill)
      this.#kill = kill
      child.on('exit', () => (this.#kill = undefined))
      child.on('error', reject)
      child.on('close', code => {
        cancel()
        if (code === 0) resolve(undefined)
        else if (code === null) resolve({ by: test, error: `still running after ${STUCK_MS} ms` })
        else if (!/ failed/.test(output)) reject(new Error(`${test} did not run:\n${output}`))
        else resolve({ by: test, error: /^.*Error: .*$/m.exec(output)?.[0] ?? 'a test failed' })
      })
    })
  }

  #runSeeds(seedsMax: number): Promise<Detection | undefined> {
    return new Promise((resolve, reject) => {
      const soak = join(this.#directory, 'dist/test/sim/soak.js')
      const child = fork(soak, ['--worker'], { stdio: ['ignore', 'ignore', 'ignore', 'ipc'] })
      this.#kill = () => void child.kill('SIGKILL')
      let seed = 0
      let cancel: CancelTimer = () => {}
      const finish = (error?: string): void => {
        cancel()
        child.removeAllListeners()
        child.kill('SIGKILL')
        resolve(error === undefined ? undefined : { by: `seed ${seed}`, error })
      }
      const next = (): void => {
        cancel()
        if (seed === seedsMax) return finish()
        cancel = clock.setTimer(STUCK_MS, () => finish(`still running after ${STUCK_MS} ms`))
        child.send({ seed: ++seed, durationMs: DURATION_MS })
      }
      child.on('message', ({ error }: { error?: string }) => (error === undefined ? next() : finish(error)))
      child.on('exit', code => finish(`the process exited with code ${code}`))
      child.on('error', reject)
      next()
    })
  }
}
