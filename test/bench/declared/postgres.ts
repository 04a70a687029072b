/**
 * A temporary PostgreSQL server with its default settings, on a Unix socket, and one session of `psql`. Linux only.
 *
 * Owns both processes until it is disposed of, and their directory until this process exits.
 */
import {
  type ChildProcess,
  type ChildProcessWithoutNullStreams,
  execFileSync,
  spawn,
  spawnSync
} from 'node:child_process'
import { once } from 'node:events'
import { chownSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'

/** PostgreSQL refuses to run as root. */
const NOBODY = 65_534
const END = 'end of the output'

export class Postgres {
  readonly #server: ChildProcess
  readonly #psql: ChildProcessWithoutNullStreams
  readonly #lines: AsyncIterator<string>

  /** @param programs the directory of `initdb`, `postgres` and `psql`, or '' for those on the PATH */
  static async start(programs: string): Promise<Postgres> {
    const directory = mkdtempSync(join(tmpdir(), 'coterie-postgres-'))
    const isRoot = process.getuid!() === 0
    if (isRoot) chownSync(directory, NOBODY, NOBODY)
    const user = { cwd: directory, ...(isRoot && { uid: NOBODY, gid: NOBODY }) }
    const settings = ['--username=bench', '--auth=trust', '--encoding=UTF8', '--locale=C.UTF-8', '--no-sync']
    execFileSync(join(programs, 'initdb'), ['-D', 'data', ...settings], user)
    const listening = ['-k', directory, '-c', 'listen_addresses=', '-p', '5432']
    const server = spawn(join(programs, 'postgres'), ['-D', 'data', ...listening], { ...user, stdio: 'ignore' })
    process.once('exit', () => {
      server.kill('SIGQUIT')
      rmSync(directory, { recursive: true, force: true, maxRetries: 10 })
    })
    const psql = join(programs, 'psql')
    const session = ['-XAtq', '-v', 'ON_ERROR_STOP=1', '-h', directory, '-p', '5432', '-U', 'bench', 'postgres']
    await eventually(WAIT_TIMEOUT_MS, async () =>
      spawnSync(psql, [...session, '-c', 'SELECT 1']).status === 0 ? undefined : 'PostgreSQL has not started'
    )
    return new Postgres(server, spawn(psql, session))
  }

  private constructor(server: ChildProcess, psql: ChildProcessWithoutNullStreams) {
    this.#server = server
    this.#psql = psql
    this.#lines = createInterface(psql.stdout)[Symbol.asyncIterator]()
    psql.stderr.pipe(process.stderr)
  }

  /** The CPU time of all processes of the server so far. */
  get cpuMs(): number {
    const pid = this.#server.pid!
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').split(' ').filter(Boolean)
    return children.reduce((sum, child) => sum + cpuTimeMs(Number(child))!, cpuTimeMs(pid, { withChildren: true })!)
  }

  /** Returns the lines of the result. */
  async run(sql: string): Promise<string[]> {
    this.#psql.stdin.write(`${sql}\n\\echo ${END}\n`)
    const lines: string[] = []
    for (;;) {
      const line = await this.#lines.next()
      if (line.done === true) throw new Error('psql has ended')
      if (line.value === END) return lines
      lines.push(line.value)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#psql.stdin.end()
    this.#server.kill('SIGINT')
    await once(this.#server, 'exit')
  }
}
