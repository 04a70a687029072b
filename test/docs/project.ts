/**
 * A temporary project with Coterie installed, in which the manual's samples run as a reader would run them.
 *
 * Owns the project's directory and the processes that run in it.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import ts from 'typescript'
import { freePorts } from '../../examples/hundred-nodes/ports.ts'
import { WAIT_TIMEOUT_MS } from '../../store/testing/verify/eventually.ts'
import { CLI } from '../../store/testing/verify/node-process.ts'
import { ROOT } from '../unit/repository.ts'
import { amongOthers, announcedOutput, fileNameOf, isOutput, type Sample, sessionOf } from './markdown.ts'

const ADDRESS = /\b\d+\.\d+\.\d+\.\d+:\d{4,5}\b/g

const STEP_END = 'END-OF-THE-STEP'

function checkOutput(expected: string, actual: string): void {
  if (!isOutput(expected, actual)) throw new Error(`did not print:\n${expected.trim()}\n\nbut:\n${actual}`)
}

/** Replaces each distinct `IP:port` by a free port on loopback. */
export async function withFreePorts(text: string): Promise<string> {
  const addresses = [...new Set(text.match(ADDRESS))]
  const ports = await freePorts(addresses.length)
  return text
    .replace(ADDRESS, address => `127.0.0.1:${ports[addresses.indexOf(address)]}`)
    .replace(/\bhost: '[\d.]+'/g, "host: '127.0.0.1'")
    .replace(/\bport: \d{4,5}\b/g, 'port: 0')
}

/** True for a sample that connects to a cluster without starting one. */
export const needsCluster = ({ code }: Sample): boolean =>
  /(?<!\.)\b(?:connect|CoterieLevel)[<(]/.test(code) && !/\b(?:startNode|createNode)\(/.test(code)

/** Strips the types, and points relative imports of sources at the build. */
export function toJavaScript(code: string, page: string): string {
  const compilerOptions = { target: ts.ScriptTarget.ES2023, module: ts.ModuleKind.ESNext, verbatimModuleSyntax: true }
  const built = (path: string): string => pathToFileURL(join(ROOT, 'dist', dirname(page), `${path}.js`)).href
  return ts
    .transpileModule(code, { compilerOptions })
    .outputText.replace(/from '(\.[^']*)\.ts'/g, (_, path: string) => `from '${built(path)}'`)
}

export class Project {
  readonly #root = mkdtempSync(join(tmpdir(), 'coterie-manual-'))
  readonly directory = join(this.#root, 'project')

  constructor() {
    // The parent directory supplies Coterie's dependencies, and the project's own node_modules supplies Coterie.
    symlinkSync(join(ROOT, 'node_modules'), join(this.#root, 'node_modules'))
    const modules = join(this.directory, 'node_modules')
    mkdirSync(join(modules, '.bin'), { recursive: true })
    symlinkSync(ROOT, join(modules, 'coterie'))
    const cli = `#!/bin/sh\nexec '${process.execPath}' '${CLI}' "$@"\n`
    writeFileSync(join(modules, '.bin/coterie'), cli, { mode: 0o755 })
  }

  /**
   * Runs a sample in a process of its own.
   *
   * @param cluster the address that replaces all addresses of a sample that `needsCluster`
   * @param exitMs how long the process may live after the sample's last line
   * @throws {Error} if the sample fails, does not exit by itself, or does not print what it announces
   */
  async runSample(sample: Sample, cluster?: string, exitMs = WAIT_TIMEOUT_MS): Promise<void> {
    for (const block of sample.setup) {
      const name = fileNameOf(block)
      if (name === undefined) await this.runScript(block.code)
      else writeFileSync(join(this.directory, name), block.code)
    }
    const code = cluster === undefined ? await withFreePorts(sample.code) : sample.code.replace(ADDRESS, cluster)
    // The timer fires only if something else keeps the process alive. Tests of node:test start after the last line.
    const watchdog = `setTimeout(() => {
      throw new Error('the sample does not exit: ' + process.getActiveResourcesInfo())
    }, ${exitMs}).unref()`
    const exit = code.includes("'node:test'") ? '' : watchdog
    writeFileSync(join(this.directory, 'sample.mjs'), `${toJavaScript(code, sample.page)}\n${exit}\n`)
    checkOutput(amongOthers(announcedOutput(code)), await this.#run(process.execPath, ['sample.mjs']))
  }

  /** Runs shell commands, and stops at the first failure. @throws {Error} as `runSample` does */
  async runScript(script: string): Promise<string> {
    const output = await this.#run('bash', ['-ec', script])
    checkOutput(amongOthers(announcedOutput(script)), output)
    return output
  }

  /** Runs the shell session of a page, which must leave no `COTERIE_` variable. @throws {Error} as `runSample` does */
  async runSession(markdown: string): Promise<void> {
    const steps = sessionOf(await withFreePorts(markdown))
    const script = steps.map(({ code }) => `${code}echo ${STEP_END}\n`).join('')
    const outputs = (await this.#run('bash', ['-ec', `${script}! env | grep ^COTERIE_`])).split(STEP_END)
    for (const [index, { code, output }] of steps.entries())
      checkOutput(output ?? amongOthers(announcedOutput(code)), outputs[index]!)
  }

  [Symbol.dispose](): void {
    rmSync(this.#root, { recursive: true, force: true, maxRetries: 5 })
  }

  async #run(program: string, args: readonly string[]): Promise<string> {
    const env = { PATH: process.env['PATH'], NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'], NO_COLOR: '1' }
    // A process group of its own, so that background processes can be killed together with the script.
    const child = spawn(program, args, { cwd: this.directory, env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] })
    let [stdout, stderr] = ['', '']
    child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout += text))
    child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text))
    const killGroup = (): void => {
      try {
        process.kill(-child.pid!, 'SIGKILL')
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
      }
    }
    const timer = setTimeout(killGroup, 2 * WAIT_TIMEOUT_MS)
    child.once('exit', killGroup)
    const [exitCode, signal] = await once(child, 'close').finally(() => clearTimeout(timer))
    if (exitCode !== 0) throw new Error(`exited with ${exitCode ?? signal}\n${stdout}\n${stderr}`)
    return stdout
  }
}
