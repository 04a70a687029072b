/** Runs a built or a copied example in a child process with its own TMPDIR, to detect leftover files and processes. */
import { type ChildProcess, spawn } from 'node:child_process'
import { mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'

export interface Run {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
  /** Entries left in TMPDIR after the program exited. */
  readonly leftBehind: readonly string[]
  /** Pids of the program's children that outlived it. */
  readonly alive: readonly number[]
}

/** Finds the processes whose TMPDIR is `directory`. */
async function processesOf(directory: string): Promise<number[]> {
  const alive: number[] = []
  for (const name of await readdir('/proc')) {
    if (!/^\d+$/.test(name)) continue
    const environment = await readFile(`/proc/${name}/environ`, 'latin1').catch(() => '')
    if (environment.split('\0').includes(`TMPDIR=${directory}`)) alive.push(Number(name))
  }
  return alive
}

/** Called on each chunk of output, with the child process and all of its output so far. */
export type Drive = (child: ChildProcess, output: string) => void

/** Makes Node.js 20 load `.ts` files as modules. Their types are removed in advance. */
const LOADER = `import { register } from 'node:module'
export const load = (url, context, next) => next(url, url.endsWith('.ts') ? { ...context, format: 'module' } : context)
if (!import.meta.url.endsWith('?hooks')) register(import.meta.url + '?hooks')
`

/** Copies the examples into an empty directory, as the TypeScript files of a project that has installed Coterie. */
export async function copyExamples(project: string): Promise<void> {
  const { default: ts } = await import('typescript')
  const compilerOptions = { target: ts.ScriptTarget.ESNext, verbatimModuleSyntax: true }
  for (const name of await readdir('examples', { recursive: true })) {
    if (!name.endsWith('.ts')) continue
    const { outputText } = ts.transpileModule(await readFile(join('examples', name), 'utf8'), { compilerOptions })
    await mkdir(dirname(join(project, name)), { recursive: true })
    await writeFile(join(project, name), outputText)
  }
  await writeFile(join(project, 'package.json'), '{ "type": "module" }')
  await writeFile(join(project, 'loader.mjs'), LOADER)
  await mkdir(join(project, 'node_modules'))
  await symlink(resolve('.'), join(project, 'node_modules/coterie'))
  // `rocksdb` is optional, and its link may dangle.
  for (const name of ['abstract-level', 'memory-level', 'rocksdb'])
    await symlink(resolve('node_modules', name), join(project, 'node_modules', name))
}

/** Runs a file of the examples as it is built. */
export const runProgram = (program: string, args: readonly string[] = [], drive?: Drive): Promise<Run> =>
  run([resolve('dist/examples', program), ...args], {}, drive)

/** Runs a file of a project that `copyExamples` has made. */
export const runCopy = (project: string, program: string, args: readonly string[] = [], drive?: Drive): Promise<Run> =>
  run(
    [join(project, program), ...args],
    { NODE_OPTIONS: `--import ${pathToFileURL(join(project, 'loader.mjs')).href}` },
    drive
  )

async function run(args: readonly string[], variables: NodeJS.ProcessEnv, drive: Drive = () => {}): Promise<Run> {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-test-examples-'))
  try {
    const child = spawn(process.execPath, args, {
      env: { ...process.env, ...variables, TMPDIR: directory },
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
    const code = await new Promise<number | null>((resolve, reject) => {
      child.once('error', reject)
      child.once('close', resolve)
    })
    const alive = process.platform === 'linux' ? await processesOf(directory) : []
    return { code, stdout, stderr, leftBehind: await readdir(directory), alive }
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}
