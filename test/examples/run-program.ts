/** Runs an example or the CLI in a child process with its own TMPDIR, to detect leftover files and processes. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { cp, mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

export interface Run {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  readonly stdout: string
  readonly stderr: string
  /** Entries left in TMPDIR after the program exited. */
  readonly leftBehind: readonly string[]
  /** Pids of the program's children that outlived it. */
  readonly alive: readonly number[]
}

/** Finds the processes whose TMPDIR is `directory`, or lies within it. */
async function processesOf(directory: string): Promise<number[]> {
  const alive: number[] = []
  for (const name of await readdir('/proc')) {
    if (!/^\d+$/.test(name)) continue
    const environment = await readFile(`/proc/${name}/environ`, 'latin1').catch(() => '')
    if (environment.includes(`TMPDIR=${directory}`)) alive.push(Number(name))
  }
  return alive
}

/** Called on each chunk of output, with the child process and all of its output so far. */
export type Drive = (child: ChildProcess, output: string) => void

interface Setup {
  readonly variables?: NodeJS.ProcessEnv
  readonly drive?: Drive | undefined
  /** The hard limit on open files. Needs POSIX. */
  readonly openFiles?: number
  /**
   * Sends SIGINT to the program and its children, as a terminal does, once the output matches or once TMPDIR has an
   * entry. Needs POSIX.
   */
  readonly ctrlC?: RegExp | 'first file'
}

/** How often a run checks whether it is time for Ctrl-C. */
const POLL_MS = 10

/** Copies the examples into an empty directory, as the TypeScript files of a project that has installed Coterie. */
export async function copyExamples(project: string): Promise<void> {
  await cp('examples', project, { recursive: true })
  await writeFile(join(project, 'package.json'), '{ "type": "module" }')
  await mkdir(join(project, 'node_modules'))
  await symlink(resolve('.'), join(project, 'node_modules/coterie'))
  // RocksDB is optional, and its link may dangle.
  for (const name of ['abstract-level', 'memory-level', '@nxtedition', '@opentelemetry'])
    await symlink(resolve('node_modules', name), join(project, 'node_modules', name))
}

/** The path of an example's file in the build. */
export const built = (program: string): string => resolve('dist/examples', program)

/** Runs a file of the examples as it is built. */
export const runProgram = (program: string, args: readonly string[] = [], drive?: Drive): Promise<Run> =>
  runNode([built(program), ...args], { drive })

/** Runs a file of a project that `copyExamples` has made. */
export const runCopy = (project: string, program: string, args: readonly string[] = [], drive?: Drive): Promise<Run> =>
  runNode([join(project, program), ...args], { drive })

export async function runNode(args: readonly string[], setup: Setup = {}): Promise<Run> {
  const { variables, drive = () => {}, openFiles, ctrlC } = setup
  const limit = openFiles === undefined ? [] : ['sh', '-c', `ulimit -n ${openFiles} && exec "$@"`, 'sh']
  const [command, ...words] = [...limit, process.execPath, ...args]
  const directory = await mkdtemp(join(tmpdir(), 'coterie-test-examples-'))
  try {
    const child = spawn(command!, words, {
      // Windows reads TEMP.
      env: { ...process.env, ...variables, TMPDIR: directory, TEMP: directory },
      detached: ctrlC !== undefined,
      stdio: ['ignore', 'pipe', 'pipe']
    })
    let stdout = ''
    let stderr = ''
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      stdout += text
      drive(child, stdout + stderr)
    })
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      stderr += text
      drive(child, stdout + stderr)
    })
    if (ctrlC !== undefined) {
      const poll = setInterval(() => {
        if (ctrlC === 'first file' ? readdirSync(directory).length === 0 : !ctrlC.test(stdout + stderr)) return
        clearInterval(poll)
        process.kill(-child.pid!, 'SIGINT')
      }, POLL_MS)
      child.once('exit', () => clearInterval(poll))
    }
    const [code, signal] = (await once(child, 'close')) as [Run['code'], Run['signal']]
    const alive = process.platform === 'linux' ? await processesOf(directory) : []
    return { code, signal, stdout, stderr, leftBehind: await readdir(directory), alive }
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}
