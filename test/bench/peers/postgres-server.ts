/**
 * A temporary PostgreSQL server. Linux only.
 *
 * Owns the process until it is closed, and its directory until then or until this process exits.
 */
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { chownSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { familyCpuMs } from '../store/cpu-time.ts'

/** PostgreSQL refuses to run as root. */
const NOBODY = 65_534
const USER = 'bench'
/** How many characters of the server's log are kept for error messages. */
const LOG_MAX = 2000

export interface PostgresOptions {
  /** The directory of PostgreSQL's programs, or '' for those on the PATH. */
  readonly programs: string
  /** The server listens on this port of the loopback interface. Without one, it has only a Unix socket. */
  readonly port?: number
  /** The settings that differ from the defaults. */
  readonly settings?: Readonly<Record<string, string | number>>
}

export class PostgresServer {
  readonly #options: PostgresOptions
  /** Only TCP connections need it, because other users cannot reach the Unix socket. */
  readonly #password: string
  readonly #directory = mkdtempSync(join(tmpdir(), 'coterie-postgres-'))
  readonly #user = process.getuid!() === 0 ? { uid: NOBODY, gid: NOBODY } : undefined
  #process: ChildProcess | undefined
  #ended: Promise<unknown> = Promise.resolve()

  /** SIGQUIT, unlike SIGKILL, lets the server end its children and release its shared memory. */
  readonly #abandon = (): void => {
    this.#process?.kill('SIGQUIT')
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 10 })
  }

  private constructor(options: PostgresOptions, password: string) {
    this.#options = options
    this.#password = password
    if (this.#user !== undefined) chownSync(this.#directory, NOBODY, NOBODY)
    process.prependListener('exit', this.#abandon)
  }

  /** Starts a server with a new database. */
  static async start(options: PostgresOptions): Promise<PostgresServer> {
    const server = new PostgresServer(options, randomUUID())
    writeFileSync(join(server.#directory, 'password'), server.#password)
    const access = [`--username=${USER}`, '--pwfile=password', '--auth-local=trust', '--auth-host=scram-sha-256']
    await server.#launch('initdb', [...access, '--encoding=UTF8', '--locale=C.UTF-8'])
    return server
  }

  /** Starts a standby that streams this server's log over TCP, through a replication slot of the same name. */
  async startStandby(name: string, port: number): Promise<PostgresServer> {
    const settings = { ...this.#options.settings, cluster_name: name }
    const standby = new PostgresServer({ ...this.#options, port, settings }, this.#password)
    const source = ['--host=127.0.0.1', `--port=${this.#port}`, `--username=${USER}`, '--checkpoint=fast']
    await standby.#launch('pg_basebackup', [...source, '--create-slot', `--slot=${name}`, '--write-recovery-conf'])
    return standby
  }

  /** Creates the data directory with a program, and starts the server on it. */
  async #launch(creator: string, args: readonly string[]): Promise<void> {
    const { programs, port, settings } = this.#options
    const place = { cwd: this.#directory, env: { ...process.env, PGPASSWORD: this.#password }, ...this.#user }
    const listening = { listen_addresses: port === undefined ? '' : '127.0.0.1', port: this.#port }
    const flags = Object.entries({ ...settings, ...listening }).map(([name, value]) => `--${name}=${value}`)
    try {
      await promisify(execFile)(programIn(programs, creator), ['-D', 'data', '--no-sync', ...args], place)
      const child = spawn(programIn(programs, 'postgres'), ['-D', 'data', '-k', this.#directory, ...flags], place)
      this.#process = child
      this.#ended = new Promise(resolve => child.once('close', resolve))
      let log = ''
      child.once('error', error => (log += String(error)))
      child.stderr.setEncoding('utf8').on('data', (text: string) => (log = (log + text).slice(-LOG_MAX)))
      await eventually(WAIT_TIMEOUT_MS, async () => {
        if (child.exitCode !== null) throw new Error(`PostgreSQL exited with ${child.exitCode}: ${log}`)
        return await this.query('SELECT 1').then(
          () => undefined,
          (error: unknown) => `PostgreSQL has not started: ${String(error)} ${log}`
        )
      })
    } catch (error) {
      await this.close()
      throw error
    }
  }

  /** It is also a part of the name of the Unix socket. */
  get #port(): number {
    return this.#options.port ?? 5432
  }

  get url(): string {
    return `postgres://${USER}:${this.#password}@127.0.0.1:${this.#port}/postgres?sslmode=disable`
  }

  /** The command of a session on the Unix socket, which prints one line for each row, and ends at an error. */
  get psql(): [program: string, args: string[]] {
    const target = ['-h', this.#directory, '-p', String(this.#port), '-U', USER, '-d', 'postgres']
    return [programIn(this.#options.programs, 'psql'), ['-XAtq', '-v', 'ON_ERROR_STOP=1', ...target]]
  }

  /** The CPU time of all processes of the server so far. */
  get cpuMs(): number {
    return familyCpuMs(this.#process!.pid!)
  }

  /** Runs a statement in a session of its own, and returns the lines of the result. */
  async query(sql: string): Promise<string[]> {
    const [program, args] = this.psql
    const { stdout } = await promisify(execFile)(program, [...args, '-c', sql])
    return stdout.split('\n').filter(Boolean)
  }

  async close(): Promise<void> {
    this.#process?.kill('SIGQUIT')
    await this.#ended
    process.off('exit', this.#abandon)
    this.#abandon()
  }
}

/** The path is absolute, because the server runs in its own directory. */
export const programIn = (programs: string, name: string): string => (programs === '' ? name : resolve(programs, name))
