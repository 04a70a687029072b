/**
 * A copy of the built project in which one mutant at a time is applied and tested.
 *
 * Owns its directory and the child processes that it starts.
 */
import { spawn } from 'node:child_process'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import ts from 'typescript'
import { createSystemClock } from '../../../membership/environment/system.ts'
import { buildSeparateModules } from '../../separate-modules.ts'
import { applyMutant, type Mutant } from './mutant.ts'
import type { Outcome } from './verdicts.ts'

/** Simulated clusters allocate quickly and keep little, so a larger young generation saves garbage collections. */
const HEAP = '--max-semi-space-size=64'

const COPIED = ['dist', 'examples', 'membership', 'ring', 'store', 'test', 'tsconfig.json', 'vitest.config.ts']
const COMPILER_OPTIONS: ts.CompilerOptions = {
  target: ts.ScriptTarget.ES2022,
  module: ts.ModuleKind.ESNext,
  verbatimModuleSyntax: true,
  rewriteRelativeImportExtensions: true
}

const clock = createSystemClock()

/** The test file that failed, and its error. */
interface Failure {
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

  /** Runs the tests of a file that CI runs, with a mutant applied or with none. */
  async run(test: string, mutant: Mutant | undefined, limitMs: number): Promise<Outcome> {
    const undo = mutant && writeMutated(this.#directory, mutant)
    const startedAt = clock.now()
    let isLate = false
    const cancel = clock.setTimer(limitMs, () => {
      isLate = true
      this.abort()
    })
    try {
      const failure = await this.#runTest(test)
      if (failure === undefined) return { kind: 'passed', ms: clock.now() - startedAt }
      const error = isLate ? `still running after ${Math.round(limitMs / 1000)} s` : failure.error
      return { kind: isLate ? 'timed out' : 'failed', by: failure.by, error }
    } finally {
      cancel()
      this.#kill = undefined
      undo?.()
    }
  }

  /** Ends the current run. */
  abort(): void {
    this.#kill?.()
  }

  #runTest(test: string): Promise<Failure | undefined> {
    return new Promise((resolve, reject) => {
      const args = ['node_modules/vitest/vitest.mjs', 'run', '--mode=built', '--maxWorkers=1', '--bail=1', test]
      // Extra certificates slow the start of every process.
      const env = { ...process.env, MUTANTS: '1', OMIT_EXTENDED: '1', NO_COLOR: '1', NODE_EXTRA_CA_CERTS: '' }
      const child = spawn(process.execPath, [...args, `--execArgv=${HEAP}`], {
        cwd: this.#directory,
        env,
        detached: true
      })
      let output = ''
      for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk: Buffer) => (output += chunk))
      // Kills the whole process group: a stuck test runs in one of Vitest's workers.
      this.#kill = () => void process.kill(-child.pid!, 'SIGKILL')
      child.on('exit', () => (this.#kill = undefined))
      child.on('error', reject)
      child.on('close', code => {
        const error = /^.*Error(?: \[\w+\])?: .*$/m.exec(output)?.[0] ?? `Vitest exited with code ${code}`
        resolve(code === 0 ? undefined : { by: test, error })
      })
    })
  }
}
