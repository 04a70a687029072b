/** Runs another project's server on loopback, in a temporary directory, for comparison benchmarks. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** How many characters of a server's output are kept for error messages. */
const OUTPUT_MAX = 2000

export function isInstalled(program: string): boolean {
  return spawnSync(program, ['--version'], { stdio: 'ignore' }).status === 0
}

/** Ports that were free a moment ago. */
export async function freePorts(count: number): Promise<number[]> {
  const servers = Array.from({ length: count }, () => createServer())
  const ports = await Promise.all(
    servers.map(
      server =>
        new Promise<number>((resolve, reject) => {
          server.once('error', reject)
          server.listen(0, '127.0.0.1', () => {
            resolve((server.address() as { port: number }).port)
          })
        })
    )
  )
  await Promise.all(
    servers.map(
      server =>
        new Promise(resolve => {
          server.close(resolve)
        })
    )
  )
  return ports
}

const children = new Set<ChildProcess>()

function killChildren(): void {
  for (const child of children) child.kill('SIGKILL')
}

/** Kills a child process that still runs when this process exits, before other exit handlers remove its files. */
export function killOnExit(child: ChildProcess): void {
  if (children.size === 0) process.prependListener('exit', killChildren)
  children.add(child)
  child.once('close', () => {
    children.delete(child)
    if (children.size === 0) process.off('exit', killChildren)
  })
}

/** Owns: the process, and the directory in which it runs. */
export class Server {
  readonly directory = mkdtempSync(join(tmpdir(), 'coterie-bench-'))
  readonly #child: ChildProcess
  readonly #ended: Promise<unknown>
  #output = ''

  constructor(program: string, args: readonly string[]) {
    this.#child = spawn(program, args, { cwd: this.directory, stdio: ['ignore', 'pipe', 'pipe'] })
    killOnExit(this.#child)
    this.#ended = new Promise(resolve => {
      this.#child.once('close', resolve)
    })
    this.#child.once('error', error => {
      this.#output += String(error)
    })
    for (const stream of [this.#child.stdout!, this.#child.stderr!]) {
      stream.setEncoding('utf8').on('data', (text: string) => {
        this.#output = (this.#output + text).slice(-OUTPUT_MAX)
      })
    }
  }

  get pid(): number {
    return this.#child.pid!
  }

  /** The tail of the server's output. */
  get output(): string {
    return this.#output
  }

  async close(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#ended
    rmSync(this.directory, { recursive: true, force: true })
  }
}
