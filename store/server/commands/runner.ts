/**
 * Runs the commands that clients send to this node, for the partitions that it leads.
 *
 * Commands with the same tag run one at a time. The next command starts as soon as the previous command's entry is in
 * the log, before it is committed, and reads that entry's writes (see ../replication/leader/command-reads.ts). Such
 * commands therefore never conflict, and many of them share one round trip to the followers. Commands with different
 * tags run concurrently. A command that must wait for an earlier request of its client (client-order.ts) lets the
 * commands of other clients pass.
 *
 * A command that adds jobs commits as a transaction, so its entry is logged later. The next command of its tag does not
 * wait for that (chain.ts).
 *
 * If a key that a command has read changes before the command's entry is logged, the command runs again. Reruns
 * continue for `RERUN_MS`. After that the client has to retry, so that the command does not block its tag.
 *
 * Only a few commands start per turn of the event loop, so that other requests are served in between.
 *
 * The renewals of leases have their own budget for each turn, and their own queue for each tag. They alternate with the
 * tag's other commands, because the rounds of busy workers would otherwise starve the producers.
 *
 * An error is logged just like a result. A retry therefore gets the same error, and a delayed duplicate of the request
 * does nothing. Otherwise a command could be reported as failed and then take effect (rule S9).
 *
 * Owns the running executions.
 */
import type { Clock, Log } from '../../../membership/environment/index.ts'
import { DeadlineQueue, list } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import type { CommandReadResult, ReplicaResponse, Ticket } from '../replication/protocol/effects.ts'
import { operationName } from '../log/entries.ts'
import { BUILT_IN } from '../../protocol/records/built-in-inputs.ts'
import type { ClientRequest, Operation, OperationId } from '../../protocol/client-messages.ts'
import type { Wait } from '../../protocol/slow-requests.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import { CATALOG_COMMAND } from '../../protocol/indexes/catalog-record.ts'
import { QUEUE_COMMAND } from '../../protocol/queue/queue-records.ts'
import type { PageSpec } from '../../protocol/scan-messages.ts'
import type { ExecutedCommand, Request } from '../replication/state/inputs.ts'
import { CommandChain, type Follower, partsOfCommand } from './chain.ts'
import { type ClientOrder, STILL_BEHIND } from './client-order.ts'
import type { BuiltInStore, Command, Commands, ShardWorkers } from './command.ts'
import { uncontained } from './containment.ts'
import { Execution, type Outcome } from './execution.ts'
import type { Inboxes } from './inboxes.ts'
import { decodedBytesOf, InputBudget } from './input-budget.ts'
import { LongRuns } from './long-runs.ts'
import { CommandRun, type CommandScope } from './run.ts'
import { RunJobs, SILENT_SHARD } from './run-jobs.ts'
import { CpuMeter } from './time-limit.ts'
import { TurnBudget } from './turn-budget.ts'

export type RunRequest = ClientRequest & { readonly kind: 'run' }

interface CommandRunnerComponents {
  readonly commands: Commands
  readonly clock: Clock
  readonly log: Log
  readonly order: ClientOrder
  readonly inboxes: Inboxes
  /**
   * Sends a request to a partition's replica. The response arrives at `onResponse` or `onReadResult`, with the
   * request's ticket. Returns true if the request was logged at once.
   */
  readonly apply: (partition: number, request: Request) => boolean
  /** Commits a transaction of this node's own, with the command's partition as its home. */
  readonly commit: (partition: number, writes: readonly Operation[]) => Promise<ReplicaResponse>
  /** Responds to a client. */
  readonly respond: (ticket: Ticket, response: ReplicaResponse) => void
  readonly epoch: () => number
  readonly nodeClocks: (partition: number) => readonly number[]
  /** Called right before the function of a user's command. */
  readonly onUserCode?: (partition: number) => void
  /** Called wherever a user's command may just have run, or is about to. */
  readonly aroundUserCode?: () => void
  readonly workersOf?: (partition: number, tag: Uint8Array) => ShardWorkers | undefined
}

interface CommandRunnerOptions {
  /** The time limit for one run of a user's command. */
  readonly timeoutMs: number
  /** The limit on the uncommitted writes of all commands, and on their decoded inputs. One command may exceed it. */
  readonly bytesInFlightMax: number
}

/** The commands that may use internal keys. */
const INTERNAL_COMMANDS: readonly string[] = Object.freeze([
  `${BUILT_IN}lock`,
  `${BUILT_IN}claim`,
  QUEUE_COMMAND,
  CATALOG_COMMAND
])
/** The work of a built-in command is bounded, so a busy node must not fail it with the limit for users' commands. */
const BUILT_IN_TIMEOUT_MS = 60_000
/** How long a conflicting command is rerun, from its first run or from the client's latest retry. */
const RERUN_MS = 500
/** Late errors are logged at most once per command name in this interval. */
const REPORT_INTERVAL_MS = 10_000

/** A command from its arrival to its response, across all reruns. */
interface CommandJob {
  readonly name: string
  readonly id: OperationId
  readonly command: string
  readonly tag: Uint8Array
  readonly input: Uint8Array
  readonly scope: CommandScope
  readonly lane: Lane
  /** The requests that await the response. There are several if the client has retried. */
  readonly tickets: Set<Ticket>
  /** The subset of `tickets` whose clients have given up. */
  readonly cancelled: Set<Ticket>
  /** The client's deadline on this node's clock. */
  readonly deadline: number
  /** Undefined until the first run. */
  rerunsEndAt: number | undefined
  /** True once it has been run again because of a timeout that was in doubt (time-limit.ts). */
  wasExcused: boolean
  /** True if an earlier attempt got no response, which could mean that the command blocked that node's event loop. */
  readonly isSuspect: boolean
  readonly isRenewal: boolean
  /** The number of its pending requests to other partitions. */
  remoteCalls: number
}

const isAbandoned = ({ tickets, cancelled }: CommandJob): boolean => cancelled.size === tickets.size

async function remotely<Result>(job: CommandJob, call: Promise<Result>): Promise<Result> {
  job.remoteCalls++
  try {
    return await call
  } finally {
    job.remoteCalls--
  }
}

/** The queue of the commands with one tag. */
interface Lane {
  readonly name: string
  readonly waiting: DeadlineQueue<CommandJob>
  /** Created for the first renewal. */
  renewals: DeadlineQueue<CommandJob> | undefined
  /** True if the command that started last was a renewal. */
  hasRenewed: boolean
  /** The commands that have to run again, or have waited for their client's order. They go first. */
  readonly reruns: CommandJob[]
  /** Created for the first command that adds jobs. */
  chain: CommandChain | undefined
  /** The number of its commands that have no response yet. */
  jobs: number
  /** True while one of its commands is running, or the lane is waiting for the next turn. */
  busy: boolean
  /** True once a client has given up on one of its commands. Until then, late commands keep their order (rule S19). */
  isOverloaded: boolean
}

const queueOf = ({ lane, isRenewal }: CommandJob): DeadlineQueue<CommandJob> =>
  isRenewal ? (lane.renewals ??= new DeadlineQueue()) : lane.waiting

/** Thrown when a command cannot continue on this node. It carries the response for the client. */
class Interruption extends StoreError {
  readonly response: ReplicaResponse

  constructor(response: ReplicaResponse) {
    super(
      response.kind === 'error' ? response.code : 'STORE_ABORTED',
      response.kind === 'error' ? response.message : 'the command already has a result'
    )
    this.response = response
  }
}

/** What a run has done. */
interface FinishedRun extends Outcome {
  readonly run: CommandRun
  readonly jobs: RunJobs | undefined
}

const isConflict = (response: ReplicaResponse): boolean =>
  response.kind === 'error' && response.code === 'CONDITION_FAILED'

type WriteSet = Pick<CommandRun, 'operations' | 'bytes'>

/** The write set of a failed command. */
const NO_WRITES: WriteSet = Object.freeze({ operations: [], bytes: 0 })

interface ReplicaRequest {
  readonly job: CommandJob
  readonly onResponse: (response: ReplicaResponse) => void
  readonly onReadResult: (result: CommandReadResult) => void
  readonly onLogged?: () => void
}

export class CommandRunner {
  /** The cluster's level. */
  level = 0
  restore: BuiltInStore['restore']
  readonly longRuns: LongRuns
  readonly #components: CommandRunnerComponents
  readonly #options: CommandRunnerOptions
  readonly #commands: ReadonlyMap<string, Command>
  /** The commands that have no response yet, by operation name. */
  readonly #jobs = new Map<string, CommandJob>()
  readonly #jobsByTicket = new Map<Ticket, CommandJob>()
  readonly #turns: TurnBudget<Lane>
  /** For the lanes in which a renewal is waiting. */
  readonly #renewalTurns: TurnBudget<Lane>
  /** Invariant: every lane in this map has `jobs` > 0. */
  readonly #lanes = new Map<string, Lane>()
  /** The runner's pending requests to replicas. Their tickets are negative, whereas client tickets are positive. */
  readonly #replicaRequests = new Map<Ticket, ReplicaRequest>()
  readonly #inputs: InputBudget
  readonly #cpu: CpuMeter
  readonly #executions = new Map<Execution, CommandJob>()
  /** When a late error was last logged, by command name. */
  readonly #reportedAt = new Map<string, number>()
  #lastTicket = 0
  /** The size of the uncommitted writes. */
  #bytes = 0
  #stopped = false

  constructor(components: CommandRunnerComponents, options: CommandRunnerOptions) {
    this.#components = components
    this.#options = options
    this.#turns = new TurnBudget(components.clock, lane => this.#release(lane))
    this.#renewalTurns = new TurnBudget(components.clock, lane => this.#release(lane))
    this.longRuns = new LongRuns(components.clock)
    this.#inputs = new InputBudget(components.clock, options.bytesInFlightMax)
    this.#cpu = new CpuMeter(components.clock)
    this.#commands = new Map(Object.entries(components.commands))
  }

  /** Accepts a command from a client. Each ticket gets one response. */
  run(
    ticket: Ticket,
    request: Pick<RunRequest, 'id' | 'command' | 'tag' | 'input' | 'resent' | 'deadlineMs'>,
    scope: CommandScope,
    isRenewal = false
  ): void {
    const { id, command, tag, input } = request
    const name = operationName(id)
    const now = this.#components.clock.now()
    const known = this.#jobs.get(name)
    if (known !== undefined) {
      known.tickets.add(ticket)
      this.#jobsByTicket.set(ticket, known)
      if (known.rerunsEndAt !== undefined) known.rerunsEndAt = now + RERUN_MS
      return
    }
    const laneName = `${scope.partition}/${keyText(tag)}`
    const lane = this.#lanes.get(laneName) ?? {
      name: laneName,
      waiting: new DeadlineQueue<CommandJob>(),
      renewals: undefined,
      hasRenewed: false,
      reruns: [],
      chain: undefined,
      jobs: 0,
      busy: false,
      isOverloaded: false
    }
    lane.jobs++
    this.#lanes.set(laneName, lane)
    const job: CommandJob = {
      name,
      id,
      command,
      tag,
      input,
      scope,
      lane,
      tickets: new Set([ticket]),
      cancelled: new Set(),
      deadline: now + (request.deadlineMs ?? Infinity),
      rerunsEndAt: undefined,
      wasExcused: false,
      isSuspect: request.resent === true,
      isRenewal,
      remoteCalls: 0
    }
    this.#jobs.set(name, job)
    this.#jobsByTicket.set(ticket, job)
    queueOf(job).add(job, now, job.deadline)
    if (isRenewal && this.#turns.waiting.delete(lane)) lane.busy = false
    this.#advance(lane)
  }

  /** Handles a client that has given up. A command without clients is dropped unless its function has been called. */
  cancel(ticket: Ticket): void {
    const job = this.#jobsByTicket.get(ticket)
    if (job === undefined) return
    job.cancelled.add(ticket)
    job.lane.isOverloaded = true
    if (isAbandoned(job) && queueOf(job).delete(job)) this.#finish(job, this.#cancellation().response)
  }

  /** By the ticket of each command: what it waits for, or the ticket of its pending request to the replica. */
  waits(): Map<Ticket, Wait | Ticket> {
    const running = new Set(this.#executions.values())
    const atReplica = new Map(this.#replicaRequests.entries().map(([ticket, { job }]) => [job, ticket]))
    const waitOf = (job: CommandJob): Wait => {
      if (job.remoteCalls > 0) return { cause: 'partition' }
      if (running.has(job)) return { cause: 'command' }
      // The only command of a lane can wait only for a turn of the event loop.
      return { cause: job.lane.jobs > 1 ? 'tag' : 'event-loop' }
    }
    return new Map(this.#jobsByTicket.entries().map(([ticket, job]) => [ticket, atReplica.get(job) ?? waitOf(job)]))
  }

  /** The names of the users' commands that are being executed. */
  runningCommands(): Set<string> {
    const names = this.#executions.values().map(({ command }) => command)
    return new Set(names.filter(name => !name.startsWith(BUILT_IN)))
  }

  #cancellation(): Interruption {
    return this.#rejection('STORE_ABORTED', 'the command was cancelled')
  }

  onResponse(ticket: Ticket, response: ReplicaResponse): void {
    this.#take(ticket)?.onResponse(response)
  }

  onReadResult(ticket: Ticket, result: CommandReadResult): void {
    this.#take(ticket)?.onReadResult(result)
  }

  onLogged(ticket: Ticket): void {
    this.#replicaRequests.get(ticket)?.onLogged?.()
  }

  #take(ticket: Ticket): ReplicaRequest | undefined {
    const request = this.#replicaRequests.get(ticket)
    this.#replicaRequests.delete(ticket)
    return request
  }

  #advance(lane: Lane): void {
    if (lane.busy || this.#stopped || lane.chain?.isOpen === false) return
    const now = this.#components.clock.now()
    const job = this.#nextJob(lane, now)
    if (job === undefined) return
    lane.busy = true
    const turns = job.isRenewal || (lane.renewals?.size ?? 0) > 0 ? this.#renewalTurns : this.#turns
    if (!turns.countStart(now)) return turns.waiting.add(lane, now, job.deadline)
    if (!queueOf(job).delete(job)) lane.reruns.shift()
    lane.hasRenewed = job.isRenewal
    job.rerunsEndAt ??= now + RERUN_MS
    void this.#runOnce(job).then(() => this.#release(lane))
  }

  /** Returns the first command of a lane that may run. Those before it leave the lane until it is their turn. */
  #nextJob(lane: Lane, now: number): CommandJob | undefined {
    const { order } = this.#components
    for (;;) {
      const job = lane.reruns[0] ?? lane.waiting.peek(lane.isOverloaded ? now : -Infinity)
      const renewal = lane.renewals?.peek(-Infinity)
      if (renewal !== undefined && (job === undefined || !(lane.hasRenewed || job.isRenewal))) return renewal
      if (job === undefined || !order.isBehind(job)) return job
      if (!lane.waiting.delete(job)) lane.reruns.shift()
      order.wait(job, isDue => {
        if (!isDue) return this.#finish(job, this.#rejection('NOT_READY', STILL_BEHIND).response)
        lane.reruns.push(job)
        this.#advance(lane)
      })
    }
  }

  #release(lane: Lane): void {
    lane.busy = false
    this.#advance(lane)
  }

  /** Runs a command once. Resolves when the next command can see its writes, or when it has a response or has to run again. */
  async #runOnce(job: CommandJob): Promise<void> {
    const { chain } = job.lane
    const follower = chain?.follow()
    const isBuiltIn = job.command.startsWith(BUILT_IN)
    // Built-in commands never wait for memory, because leases depend on them.
    const inputBytes = isBuiltIn ? 0 : decodedBytesOf(job.input)
    if (inputBytes > 0) await this.#inputs.take(inputBytes)
    try {
      // They read TTLs, which only the log has.
      if (isBuiltIn && follower !== undefined) await follower.caughtUp()
      // An empty read checks the log first. If this is a retry of a command that has already run, it throws the stored
      // result.
      await this.#read(job, [])
      if (isAbandoned(job)) throw this.#cancellation()
      const command = this.#commands.get(job.command)
      if (command === undefined) throw this.#rejection('COMMAND_UNKNOWN', this.#unknownCommandMessage(job.command))
      const { run, jobs, outcome, failed, isInDoubt } = await this.#execute(job, command, follower)
      if (isInDoubt === true && !job.wasExcused) {
        job.wasExcused = true
        job.rerunsEndAt = this.#components.clock.now() + RERUN_MS
        return this.#rerun(job)
      }
      const writes = failed ? NO_WRITES : run
      const added = failed && jobs?.discardWrites() !== true ? undefined : jobs
      if (added?.needsSilentShard === true)
        throw this.#rejection('NOT_READY', `the command waits for a queue: ${SILENT_SHARD}`)
      if (follower !== undefined && added !== undefined && (added.writesNames || chain!.contends(added.steps())))
        await follower.caughtUp()
      const result = run.result(outcome)
      if (result === undefined || follower?.isOutdated === true) this.#rerun(job)
      else if (follower === undefined && added === undefined) this.#write(job, writes, result)
      else this.#writeChained(job, writes, follower?.complete(result) ?? result, added)
    } catch (error) {
      if (!(error instanceof Interruption)) throw error
      // The client sends it again, and its later commands must not overtake it.
      if (error.code === 'NOT_READY') this.#components.order.delayed(job)
      this.#finish(job, error.response)
    } finally {
      if (inputBytes > 0) this.#inputs.release(inputBytes)
    }
  }

  /**
   * Calls the command's function, and waits until it finishes or times out.
   * @throws {Interruption} as soon as a read of the function is interrupted
   */
  async #execute(job: CommandJob, command: Command, follower: Follower | undefined): Promise<FinishedRun> {
    const run = new CommandRun(
      { tag: job.tag, ...job.scope },
      INTERNAL_COMMANDS.includes(job.command),
      async (keys, range) => {
        if (isUserCode) this.#components.aroundUserCode?.()
        try {
          if (follower !== undefined && range !== undefined) await execution.untimed(() => follower.caughtUp())
          const read = (keys: readonly Uint8Array[]): Promise<CommandReadResult> =>
            uncontained(() => this.#read(job, keys, range))
          return await (follower?.read(keys, read) ?? read(keys))
        } catch (error) {
          execution.interrupt(error as Interruption)
          throw error
        }
      }
    )
    const isUserCode = !job.command.startsWith(BUILT_IN)
    const report = (error: unknown): void => {
      uncontained(() => {
        this.#report(job.command, error)
      })
    }
    const commitNow = async (writes: readonly Operation[]): Promise<void> => {
      const response = await remotely(
        job,
        uncontained(() => this.#components.commit(job.scope.partition, writes))
      )
      if (response.kind !== 'error') return
      const message = `the command waits for a write to another partition: ${response.message}`
      const interruption = this.#rejection('STORE_OVERLOADED', message)
      execution.interrupt(interruption)
      throw interruption
    }
    const { inboxes } = this.#components
    const atShard = <Result>(requests: () => Promise<Result>): Promise<Result> =>
      remotely(job, this.#atShard(execution, requests))
    let jobs: RunJobs | undefined
    const execution: Execution = new Execution(
      {
        run,
        jobs: () => (jobs ??= new RunJobs({ inboxes, run, scope: job.scope, level: this.level, atShard })),
        clock: this.#components.clock,
        cpu: this.#cpu,
        level: this.level,
        restore: this.restore,
        nodeClocks: () => this.#components.nodeClocks(job.scope.partition),
        commitNow,
        workers: job.command === QUEUE_COMMAND ? this.#components.workersOf?.(job.scope.partition, job.tag) : undefined,
        longRuns: this.longRuns,
        report
      },
      {
        timeoutMs: isUserCode ? this.#options.timeoutMs : BUILT_IN_TIMEOUT_MS,
        isUserCode,
        hasWatchdog: isUserCode && job.isSuspect
      }
    )
    if (isUserCode) this.#components.aroundUserCode?.()
    this.#executions.set(execution, job)
    try {
      if (isUserCode) this.#components.onUserCode?.(job.scope.partition)
      execution.start(command, job.input, job.tag)
      const outcome = await execution.outcome
      return { run, jobs, ...outcome }
    } finally {
      if (isUserCode) this.#components.aroundUserCode?.()
      this.#executions.delete(execution)
    }
  }

  /** @throws {Interruption} if the shard of a job does not respond, after interrupting the execution */
  async #atShard<Result>(execution: Execution, requests: () => Promise<Result>): Promise<Result> {
    try {
      return await execution.untimed(() => uncontained(requests))
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      const interruption = this.#rejection('NOT_READY', `the command waits for a queue: ${error.message}`)
      execution.interrupt(interruption)
      throw interruption
    }
  }

  #report(command: string, error: unknown): void {
    const { clock, log } = this.#components
    const now = clock.now()
    if (now - (this.#reportedAt.get(command) ?? -Infinity) < REPORT_INTERVAL_MS) return
    this.#reportedAt.set(command, now)
    log.warn(
      { command, error },
      `a task of the command '${command}' failed after the command had ended, and had no effect: ${describeThrown(error).message}`
    )
  }

  #unknownCommandMessage(name: string): string {
    const own = [...this.#commands.keys()].filter(known => !known.startsWith(BUILT_IN))
    return `the node that leads this partition has no command '${name}'; ${own.length === 0 ? 'it was started without commands' : `it has ${list(own)}`}`
  }

  #rejection(code: StoreError['code'], message: string): Interruption {
    return new Interruption({ kind: 'error', code, message, definite: true, epoch: this.#components.epoch() })
  }

  /** @throws {Interruption} if the command already has a result, or if this node does not lead the partition */
  #read(job: CommandJob, keys: readonly Uint8Array[], range?: PageSpec): Promise<CommandReadResult> {
    const { scope, id, isRenewal } = job
    return new Promise((resolve, reject) => {
      const ticket = --this.#lastTicket
      this.#replicaRequests.set(ticket, {
        job,
        onReadResult: resolve,
        onResponse: response => {
          reject(new Interruption(response))
        }
      })
      this.#components.apply(scope.partition, {
        kind: 'commandRead',
        ticket,
        id,
        keys,
        isRenewal,
        ...(range && { range })
      })
    })
  }

  /** Counts the writes of a command as in flight. Returns false if there is no room, and the command has its response. */
  #admit(job: CommandJob, bytes: number): boolean {
    if (job.isRenewal || this.#bytes === 0 || this.#bytes + bytes <= this.#options.bytesInFlightMax) {
      this.#bytes += bytes
      return true
    }
    const message = `this node already has ${this.#bytes} bytes of command writes in flight`
    this.#finish(job, this.#rejection('STORE_OVERLOADED', message).response)
    return false
  }

  /** Proposes the command's log entry. */
  #write(job: CommandJob, { operations, bytes }: WriteSet, command: ExecutedCommand): void {
    if (!this.#admit(job, bytes)) return
    const { id, isRenewal } = job
    const { apply, order } = this.#components
    const ticket = --this.#lastTicket
    this.#replicaRequests.set(ticket, {
      job,
      onReadResult: () => {},
      onLogged: () => order.logged(job),
      onResponse: response => {
        this.#bytes -= bytes
        if (isConflict(response)) this.#rerun(job)
        else this.#finish(job, response)
      }
    })
    const hasLogged = apply(job.scope.partition, { kind: 'write', ticket, id, operations, command, isRenewal })
    // A command that has to run again keeps its place, even if it has logged the removal of an overdue value.
    if (!this.#replicaRequests.has(ticket)) return
    if (hasLogged) order.logged(job)
    else order.delayed(job)
  }

  /** Like `#write`, for a command that adds jobs or follows one that does. */
  #writeChained(job: CommandJob, { operations, bytes }: WriteSet, command: ExecutedCommand, jobs?: RunJobs): void {
    if (!this.#admit(job, bytes)) return
    const { id, scope, lane } = job
    const { apply, order, clock } = this.#components
    const jobSteps = jobs?.steps() ?? []
    const leave = (lane.chain ??= new CommandChain()).add(id, operations, jobSteps)
    const ticket = --this.#lastTicket
    this.#replicaRequests.set(ticket, {
      job,
      onReadResult: () => {},
      onLogged: () => {
        leave(true)
        this.#advance(lane)
      },
      onResponse: response => {
        this.#bytes -= bytes
        const wasLogged = !leave(false)
        if (!wasLogged) order.delayed(job)
        if (response.kind === 'error' && response.code === 'NOT_READY') jobs?.stalled()
        if (isConflict(response)) {
          jobs?.conflicted()
          this.#rerun(job)
        } else if (jobs !== undefined && wasLogged && response.kind === 'ran')
          void this.#finishAfterListing(job, jobs, response)
        else this.#finish(job, response)
        this.#advance(lane)
      }
    })
    // The chain keeps the order of its client's commands.
    order.logged(job)
    const parts = partsOfCommand(scope, command, [...operations, ...jobSteps])
    const startedAt = Math.max(0, Math.floor(clock.wallNow()))
    apply(scope.partition, { kind: 'transaction', ticket, id, startedAt, ...parts, command })
  }

  async #finishAfterListing(job: CommandJob, jobs: RunJobs, response: ReplicaResponse): Promise<void> {
    await remotely(job, jobs.committed())
    if (!this.#stopped) this.#finish(job, response)
  }

  /** Reruns a command, ahead of the other commands with its tag. */
  #rerun(job: CommandJob): void {
    if (this.#components.clock.now() >= job.rerunsEndAt!) {
      const message = `other writes keep changing the keys that the command '${job.command}' reads: make it faster, or write those keys with commands of the same tag`
      this.#components.order.delayed(job)
      this.#finish(job, this.#rejection('STORE_OVERLOADED', message).response)
      return
    }
    job.lane.reruns.unshift(job)
    if (job.isRenewal && this.#turns.waiting.delete(job.lane)) job.lane.busy = false
    this.#advance(job.lane)
  }

  #finish({ name, tickets, lane }: CommandJob, response: ReplicaResponse): void {
    this.#jobs.delete(name)
    if (--lane.jobs === 0) this.#lanes.delete(lane.name)
    // A truncated log remembers that the command was applied, but not its result.
    const result: ReplicaResponse =
      response.kind === 'written'
        ? {
            kind: 'error',
            code: 'OPERATION_EXPIRED',
            message: 'the command was applied, but its result is no longer in the log',
            definite: false,
            epoch: this.#components.epoch()
          }
        : response
    for (const ticket of tickets) {
      this.#jobsByTicket.delete(ticket)
      this.#components.respond(ticket, result)
    }
  }

  /** Abandons all commands without responding, and runs no more. */
  stop(): void {
    this.#stopped = true
    this.#inputs.stop()
    this.#components.inboxes.stop()
    for (const execution of this.#executions.keys())
      execution.abandon(new StoreError('STORE_CLOSED', 'the node has stopped'))
    this.#executions.clear()
    this.#replicaRequests.clear()
  }
}
