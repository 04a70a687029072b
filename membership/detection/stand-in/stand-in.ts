/**
 * The stand-in: a worker thread that answers probes while the main thread is blocked (rule M10).
 *
 * As in Dadgar et al., "Lifeguard" (DSN 2018), slow processing must not look like a failure. A long computation, a
 * synchronous call or a slow garbage collection delays the responses of a healthy process. The worker has its own UDP
 * port and reports how long the main thread has been blocked.
 *
 * The observing side needs no second thread, because it excludes its own stalls (`detection/local-clock.ts`).
 *
 * Owns: the worker thread, its socket, and the heartbeat timer.
 */
import { readFileSync } from 'node:fs'
import { isIPv6 } from 'node:net'
import { Worker } from 'node:worker_threads'
import type { Filled } from '../../base/validation.ts'
import type { CancelTimer, Clock, Log, Random } from '../../environment/environment.ts'
import { MembershipError } from '../../base/errors.ts'
import { checkEnvironment } from '../../environment/checks.ts'
import { optionChecks } from '../../base/option-validation.ts'
import { peerLookups } from '../../environment/host-lookups.ts'
import { withSystemDefaults } from '../../environment/system.ts'
import { Keyring, type Secret, type SecretSource } from '../../transport/access/secrets.ts'
import { listenError } from '../../transport/websocket/listen-error.ts'
import type { DetectorFactory } from '../detector.ts'
import { StandInDetector, type StandInChannel, type StandInQuery } from './detector.ts'
import { StandInHosts } from './hosts.ts'
import {
  formatStandIn,
  parseStandIn,
  type StandInAddress,
  type StandInKeys,
  type StandInQuestion,
  type StandInReport,
  type StandInWorkerData
} from './messages.ts'
import { STAND_IN_TAG } from '../../model/standing.ts'
import { phiAccrual } from '../phi-accrual.ts'

/** The dependencies of a {@link StandIn}. All are optional. */
export interface StandInComponents {
  /**
   * The clock for the heartbeat timer.
   * @default the system clock
   */
  readonly clock?: Clock | undefined
  /**
   * The source of the process's token.
   * @default the system's random generator
   */
  readonly random?: Random | undefined
  /**
   * Receives an error if the worker thread fails.
   * @default none
   */
  readonly log?: Log | undefined
}

/** Options of a {@link StandIn}. */
export interface StandInOptions {
  /** The local address for the UDP socket. */
  readonly host: string
  /**
   * The UDP port.
   * @default 0 (any free port)
   */
  readonly port?: number | undefined
  /**
   * The host name or address at which other members reach the stand-in.
   * @default host
   */
  readonly advertise?: string | undefined
  /**
   * The interval of the main thread's heartbeat, from 1 to 10000 ms. Keep it well below `probeTimeoutMs`.
   * @default 50
   */
  readonly beatMs?: number | undefined
  /**
   * How long another member's main thread may be blocked and still count as alive, from 1 to 3600000 ms.
   * @default 15000
   */
  readonly blockedMaxMs?: number | undefined
  /**
   * The cluster secret, as for the transport. The stand-in signs its datagrams with it, and drops datagrams that are
   * not signed with it.
   * @default none
   */
  readonly secret?: SecretSource | undefined
  /**
   * Accepts datagrams without a valid signature, while some members have no secret yet.
   * @default false with a secret, and otherwise true
   */
  readonly acceptsUnsigned?: boolean | undefined
}

type StandInSettings = Filled<Omit<StandInOptions, 'secret'>>

/** Interval between two reads of the secret. */
const RELOAD_MS = 1000

/** Maximum number of outstanding queries. The oldest is dropped first. */
const QUERIES_MAX = 1024
const TICKETS = 2 ** 32
/** Wildcard addresses, which other processes cannot send to. */
const ANY_HOST: readonly string[] = ['0.0.0.0', '::']

let script: string | undefined

/** Reads the worker's script once, because a deploy may have removed or replaced it by the time a node restarts. */
const readScript = (url: URL): string => (script ??= readFileSync(url, 'utf8'))

interface PendingQuery {
  readonly token: string
  blockedMs: number | undefined
}

/**
 * A worker thread that answers probes over UDP while the main thread is blocked, so that a busy process is not removed
 * as crashed.
 *
 * Call `start()`, add `tags` to the member's metadata, and pass `detector()` to the membership. Both the busy process
 * and its observers need a stand-in.
 */
export class StandIn implements StandInChannel {
  readonly #components: Filled<StandInComponents>
  readonly #options: StandInSettings
  readonly #hosts: StandInHosts
  readonly #keyring: Keyring | undefined
  /** The secrets that the worker has the keys of. */
  #secrets: readonly Secret[] = []
  #reloadAt = 0
  readonly #beats = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT))
  readonly #token: string
  /** By ticket, oldest first. Invariant: size <= QUERIES_MAX. */
  readonly #queries = new Map<number, PendingQuery>()
  #worker: Worker | undefined
  #address: StandInAddress | undefined
  #lastTicket: number
  #cancelBeat: CancelTimer = () => {}
  #closed = false

  /**
   * Validates its arguments. The thread is created by `start()`.
   * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS
   */
  constructor(components: StandInComponents, options: StandInOptions) {
    optionChecks.record(components, 'components')
    this.#components = withSystemDefaults(components)
    checkEnvironment(this.#components)
    this.#options = resolve(options)
    this.#hosts = new StandInHosts(this.#components.clock, peerLookups, isIPv6(this.#options.host) ? 6 : 4)
    const secret = options.secret as SecretSource | Keyring | undefined
    this.#keyring =
      secret === undefined || secret instanceof Keyring ? secret : new Keyring(secret, this.#components.log)
    this.#token = this.#components.random.id()
    this.#lastTicket = Math.floor(this.#components.random.next() * TICKETS)
  }

  /**
   * Starts the worker thread and resolves once it is listening.
   * @throws {MembershipError} `MEMBERSHIP_CLOSED` if called twice or after `close()`.
   * @throws {TransportError} `TRANSPORT_ADDRESS_IN_USE` or `TRANSPORT_ADDRESS_INVALID`.
   */
  async start(): Promise<void> {
    if (this.#worker !== undefined || this.#closed)
      throw new MembershipError('MEMBERSHIP_CLOSED', 'A stand-in can be started only once.')
    const { host, port, advertise } = this.#options
    const workerData: StandInWorkerData = { host, port, token: this.#token, beats: this.#beats, keys: this.#takeKeys() }
    // Do not inherit `execArgv`. Flags such as preloaded modules are meant for the main thread and may fail in a
    // worker.
    const options = { workerData, execArgv: [], eval: true }
    // webpack and file tracers find the script only by this form of URL.
    const worker = new Worker(readScript(new URL('../../../prebundled/stand-in.cjs', import.meta.url)), options)
    this.#worker = worker
    await new Promise<void>((resolve, reject) => {
      worker.once('error', (error: NodeJS.ErrnoException) => {
        reject(listenError(error, { host, port }))
      })
      worker.once('exit', () => {
        reject(new MembershipError('MEMBERSHIP_CLOSED', 'The stand-in was closed.'))
      })
      worker.on('message', (report: StandInReport) => {
        if (report.kind === 'answer') {
          this.#answered(report)
        } else {
          this.#address = { host: advertise, port: report.port, token: this.#token }
          resolve()
        }
      })
    })
    worker.on('error', error => {
      this.#components.log.error(
        { error },
        'the stand-in thread failed: other members may now remove this process while its main thread is blocked'
      )
    })
    this.#beat()
  }

  /**
   * The tags that advertise this stand-in to other members. Add them to `MembershipOptions.metadata.tags`.
   * @throws {MembershipError} `MEMBERSHIP_NOT_STARTED` before `start()` has resolved.
   */
  get tags(): Readonly<Record<string, string>> {
    if (this.#address === undefined)
      throw new MembershipError('MEMBERSHIP_NOT_STARTED', 'Await start() of the stand-in first.')
    return { [STAND_IN_TAG]: formatStandIn(this.#address) }
  }

  /**
   * Returns a detector factory that also queries each subject's stand-in. Subjects without a stand-in get the plain
   * detector.
   * @param inner The factory of the plain detectors. Defaults to `phiAccrual()`.
   */
  detector(inner: DetectorFactory = phiAccrual()): DetectorFactory {
    optionChecks.callable(inner, 'inner', 'creates a failure detector, such as the result of phiAccrual()')
    return (subject, firstProbeAtMs, tuning) => {
      const detector = inner(subject, firstProbeAtMs, tuning)
      const target = parseStandIn(subject.metadata.tags[STAND_IN_TAG])
      return target === undefined
        ? detector
        : new StandInDetector(detector, this, target, tuning, this.#options.blockedMaxMs)
    }
  }

  /** @internal */
  ask(target: StandInAddress, patienceMs: number): StandInQuery {
    const query: PendingQuery = { token: target.token, blockedMs: undefined }
    if (this.#address === undefined || this.#closed) return query
    const ticket = (this.#lastTicket = (this.#lastTicket + 1) % TICKETS)
    this.#queries.set(ticket, query)
    if (this.#queries.size > QUERIES_MAX) this.#queries.delete(this.#queries.keys().next().value!)
    this.#hosts.withAddress(target, host => {
      this.#worker!.postMessage({ target: { ...target, host }, ticket, patienceMs } satisfies StandInQuestion)
    })
    return query
  }

  /** Stops the worker thread. Existing detectors keep working without it. */
  async close(): Promise<void> {
    this.#closed = true
    this.#cancelBeat()
    this.#queries.clear()
    await this.#worker?.terminate()
  }

  #answered({ token, ticket, blockedMs }: StandInReport & { kind: 'answer' }): void {
    const query = this.#queries.get(ticket)
    if (query === undefined || query.token !== token) return
    this.#queries.delete(ticket)
    query.blockedMs = blockedMs
  }

  /** Returns the current keys, and records that the worker has them. */
  #takeKeys(): StandInKeys {
    this.#secrets = this.#keyring?.secrets ?? []
    return { keys: this.#secrets.map(({ standInKey }) => standInKey), acceptsUnsigned: this.#options.acceptsUnsigned }
  }

  #followRotation(keyring: Keyring): void {
    const now = this.#components.clock.now()
    if (now >= this.#reloadAt) {
      this.#reloadAt = now + RELOAD_MS
      keyring.reload()
    }
    if (keyring.secrets !== this.#secrets) this.#worker!.postMessage(this.#takeKeys())
  }

  #beat(): void {
    if (this.#closed) return
    if (this.#keyring !== undefined) this.#followRotation(this.#keyring)
    Atomics.add(this.#beats, 0, 1)
    this.#cancelBeat = this.#components.clock.setTimer(this.#options.beatMs, () => {
      this.#beat()
    })
  }
}

function resolve(options: StandInOptions): StandInSettings {
  optionChecks.names(options ?? null, [
    'host',
    'port',
    'advertise',
    'beatMs',
    'blockedMaxMs',
    'secret',
    'acceptsUnsigned'
  ])
  const { host, port = 0, advertise = host, beatMs = 50, blockedMaxMs = 15_000 } = options
  const check = (condition: boolean, message: string): void => {
    if (!condition) throw new MembershipError('MEMBERSHIP_INVALID_OPTIONS', `stand-in: ${message}`)
  }
  const hosts = [host, advertise] as readonly unknown[]
  check(
    hosts.every(value => typeof value === 'string' && value.length > 0 && value.length <= 255),
    'host and advertise must be host names or addresses'
  )
  check(!ANY_HOST.includes(advertise), `advertise must be a host that other members can reach, not ${advertise}`)
  check(Number.isInteger(port) && port >= 0 && port <= 65_535, 'port must be an integer from 0 to 65535')
  check(typeof beatMs === 'number' && beatMs >= 1 && beatMs <= 10_000, 'beatMs must be a number from 1 to 10000')
  check(
    typeof blockedMaxMs === 'number' && blockedMaxMs >= 1 && blockedMaxMs <= 3_600_000,
    'blockedMaxMs must be a number from 1 to 3600000'
  )
  const { acceptsUnsigned = options.secret === undefined } = options
  optionChecks.boolean(acceptsUnsigned, 'acceptsUnsigned')
  check(acceptsUnsigned || options.secret !== undefined, 'acceptsUnsigned can be false only with a secret')
  return { host, port, advertise, beatMs, blockedMaxMs, acceptsUnsigned }
}
