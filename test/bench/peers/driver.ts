/**
 * Builds and runs the Go program in `driver/`, which measures etcd or PostgreSQL through its Go client. Each
 * measurement is one process.
 */
import { execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { type LoopOptions, type Measurement, summarize } from '../store/closed-loop.ts'
import { killOnExit, isInstalled } from './server.ts'

export const ETCD_CLIENT = 'clientv3 (Go)'

/** The Go client of each system, and the Debian package that has it. The names are also the driver's build tags. */
const CLIENTS = Object.freeze({
  etcd: { path: 'go.etcd.io/etcd/clientv3', debian: 'golang-etcd-server-dev' },
  postgres: { path: 'github.com/jackc/pgx/v4', debian: 'golang-github-jackc-pgx-v4-dev' }
})

export type PeerName = keyof typeof CLIENTS

export interface DriverJob {
  readonly endpoint: string
  readonly workload: string
  readonly records: number
  /** The number of records that earlier workloads added. */
  readonly inserted?: number
  /** The timeout of each operation. */
  readonly timeoutMs?: number
  /** The number of connections to etcd. PostgreSQL has one for each operation in flight. @default 1 */
  readonly clients?: number
  /** The sizes of the workloads of `compare`. */
  readonly keyBytes?: number
  readonly valueBytes?: number
  readonly batchKeys?: number
}

export interface DriverResult extends Measurement {
  readonly inserted: number
  /** The driver's own CPU time during the measurement. */
  readonly cpuMs: number
}

type Step = 'load' | 'prepare' | 'run' | 'check'

interface Output extends Pick<DriverResult, 'errors' | 'inserted' | 'cpuMs'> {
  readonly windowsMs: readonly (readonly number[])[]
  readonly elapsedMs: number
}

/** Either the driver, or a note that says why there is no comparison with the system. */
export interface Availability {
  readonly driver?: Driver
  readonly note?: string
}

const SOURCE = fileURLToPath(
  new URL(import.meta.url.endsWith('.ts') ? 'driver' : '../../../../test/bench/peers/driver', import.meta.url)
)
/** Where Debian's packages install Go libraries. */
const GOPATH = '/usr/share/gocode'
const TIMEOUT_MS = 60_000
/** The lines that the driver prints around the windows. The only other line is the result. */
const EDGES = ['measuring', 'measured']

function missingDependency(peer: PeerName): string | undefined {
  const { path, debian } = CLIENTS[peer]
  if (peer === 'etcd' && !isInstalled('etcd')) return 'etcd is not installed (Debian: etcd-server)'
  if (spawnSync('go', ['version'], { stdio: 'ignore' }).status !== 0) return 'Go is not installed (Debian: golang-go)'
  if (!existsSync(join(GOPATH, 'src', path))) return `the Go client of ${peer} is not installed (Debian: ${debian})`
  return undefined
}

export class Driver {
  readonly #program: string

  private constructor(program: string) {
    this.#program = program
  }

  /**
   * Builds the driver into the user's cache directory. Go skips the build if it is up to date. @throws {Error} if the
   * compiler fails
   */
  static async build(peer: PeerName, progress: (text: string) => void): Promise<Availability> {
    const missing = missingDependency(peer)
    if (missing !== undefined) {
      const note = `no ratio to ${peer}: ${missing}`
      progress(note)
      return { note }
    }
    progress(`building the Go driver for ${peer}`)
    const program = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'coterie-bench', `driver-${peer}`)
    await promisify(execFile)('go', ['build', '-tags', peer, '-o', program, '.'], {
      cwd: SOURCE,
      env: { ...process.env, GO111MODULE: 'off', GOPATH }
    })
    return { driver: new Driver(program) }
  }

  /** Writes the keys that a workload reads, except for the records of `load`. @throws {Error} if a write fails */
  async prepare(job: DriverJob): Promise<void> {
    await this.#execute('prepare', job)
  }

  /** Runs a closed loop. Failed operations are counted, not thrown. */
  async run(
    job: DriverJob,
    { concurrency, warmUpMs, windowMs, windows, drain = false, edge }: LoopOptions
  ): Promise<DriverResult> {
    const { windowsMs, elapsedMs, ...rest } = await this.#execute(
      'run',
      { ...job, concurrency, warmUpMs, windowMs, windows, drain },
      edge
    )
    return { ...summarize(windowsMs, drain ? elapsedMs : windowMs), ...rest }
  }

  /** @throws {Error} if the runs of a workload did not have their effect */
  async check(job: DriverJob): Promise<void> {
    await this.#execute('check', job)
  }

  /** Writes the records in batches. @throws {Error} if a batch fails */
  async load(endpoint: string, records: number, concurrency: number): Promise<Pick<Output, 'elapsedMs' | 'cpuMs'>> {
    return await this.#execute('load', { endpoint, records, concurrency })
  }

  async #execute(step: Step, job: Partial<DriverJob & LoopOptions>, edge?: () => void): Promise<Output> {
    const child = spawn(this.#program)
    killOnExit(child)
    // The endpoint may have a password, which other users could read in an argument.
    child.stdin.write(JSON.stringify({ step, timeoutMs: TIMEOUT_MS, ...job }))
    let [result, errorText] = ['', '']
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      errorText = (errorText + text).slice(-2000)
    })
    createInterface({ input: child.stdout }).on('line', line => {
      if (EDGES.includes(line)) return edge?.()
      result = line
      child.stdin.end()
    })
    const [code, signal] = (await once(child, 'close')) as [number | null, string | null]
    if (code !== 0) throw new Error(`the driver exited with ${code ?? signal} in the step '${step}': ${errorText}`)
    return JSON.parse(result) as Output
  }
}
