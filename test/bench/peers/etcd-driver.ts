/**
 * Builds and runs the Go program in `etcd-driver/`, which measures etcd through its own Go client. Each measurement is
 * one process.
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

export interface EtcdJob {
  readonly endpoint: string
  readonly workload: string
  readonly records: number
  /** The number of records that earlier workloads added. */
  readonly inserted?: number
  /** The timeout of each operation. */
  readonly timeoutMs?: number
}

export interface EtcdResult extends Measurement {
  readonly inserted: number
  /** The driver's own CPU time during the measurement. */
  readonly cpuMs: number
}

interface Output extends Pick<EtcdResult, 'errors' | 'inserted' | 'cpuMs'> {
  readonly windowsMs: readonly (readonly number[])[]
  readonly elapsedMs: number
}

/** Either the driver, or a note that says why there is no comparison with etcd. */
export interface EtcdAvailability {
  readonly driver?: EtcdDriver
  readonly note?: string
}

const SOURCE = fileURLToPath(
  new URL(import.meta.url.endsWith('.ts') ? 'etcd-driver' : '../../../../test/bench/peers/etcd-driver', import.meta.url)
)
/** Where Debian's packages install Go libraries. */
const GOPATH = '/usr/share/gocode'
const TIMEOUT_MS = 60_000

function missingDependency(): string | undefined {
  if (!isInstalled('etcd')) return 'etcd is not installed (Debian: etcd-server)'
  if (spawnSync('go', ['version'], { stdio: 'ignore' }).status !== 0) return 'Go is not installed (Debian: golang-go)'
  if (!existsSync(join(GOPATH, 'src/go.etcd.io/etcd/clientv3')))
    return 'the Go client of etcd is not installed (Debian: golang-etcd-server-dev)'
  return undefined
}

export class EtcdDriver {
  static readonly CLIENT = 'clientv3 (Go)'
  readonly #program: string

  private constructor(program: string) {
    this.#program = program
  }

  /**
   * Builds the driver into the user's cache directory. Go skips the build if it is up to date. @throws {Error} if the
   * compiler fails
   */
  static async build(progress: (text: string) => void): Promise<EtcdAvailability> {
    const missing = missingDependency()
    if (missing !== undefined) {
      const note = `no ratio to etcd: ${missing}`
      progress(note)
      return { note }
    }
    progress('building the Go driver for etcd')
    const program = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'coterie-bench', 'etcd-driver')
    await promisify(execFile)('go', ['build', '-o', program, '.'], {
      cwd: SOURCE,
      env: { ...process.env, GO111MODULE: 'off', GOPATH }
    })
    return { driver: new EtcdDriver(program) }
  }

  /** Runs a closed loop. Failed operations are counted, not thrown. */
  async run(
    job: EtcdJob,
    { concurrency, warmUpMs, windowMs, windows, drain = false, edge }: LoopOptions
  ): Promise<EtcdResult> {
    const { windowsMs, elapsedMs, ...rest } = await this.#execute(
      { ...job, concurrency, warmUpMs, windowMs, windows, drain },
      edge
    )
    return { ...summarize(windowsMs, drain ? elapsedMs : windowMs), ...rest }
  }

  /** Writes the records in batches. @throws {Error} if a batch fails */
  async load(endpoint: string, records: number, concurrency: number): Promise<Pick<Output, 'elapsedMs' | 'cpuMs'>> {
    return await this.#execute({ endpoint, workload: 'load', records, concurrency })
  }

  async #execute(job: EtcdJob & Partial<LoopOptions>, edge?: () => void): Promise<Output> {
    const child = spawn(this.#program, [JSON.stringify({ timeoutMs: TIMEOUT_MS, ...job })], {
      stdio: ['ignore', 'pipe', 'pipe']
    })
    killOnExit(child)
    let [lastLine, errorText] = ['', '']
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      errorText = (errorText + text).slice(-2000)
    })
    // The driver prints one line when the measurement begins, and the result when it ends.
    createInterface({ input: child.stdout }).on('line', line => {
      edge?.()
      lastLine = line
    })
    const [code, signal] = (await once(child, 'close')) as [number | null, string | null]
    if (code !== 0) throw new Error(`the etcd driver exited with ${code ?? signal}: ${errorText}`)
    return JSON.parse(lastLine) as Output
  }
}
