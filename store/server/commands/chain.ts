/**
 * The commands of one tag that have run, but are not in the log yet (rule Q22 of ../../docs/internals/queues.md).
 *
 * A command that adds jobs is logged only once their shards have prepared. The next commands of its tag do not wait for
 * that. They read its writes here, and *follow* it: the leader logs each only after its predecessor, and only if what it
 * has read is then in the log. If a command fails, so do its followers, and the chain is *broken* until all have.
 *
 * Pure.
 */
import type { Operation, OperationId, TransactionStep } from '../../protocol/client-messages.ts'
import { keyText } from '../../protocol/records/key-range.ts'
import { splitTransaction } from '../../protocol/transaction-parts.ts'
import { Access } from '../replication/leader/guards/access.ts'
import type { CommandReadResult } from '../replication/protocol/effects.ts'
import type { ExecutedCommand, TransactionRequest } from '../replication/state/inputs.ts'
import type { CommandScope } from './run.ts'

/** Limits the work that one failure undoes. */
const LINKS_MAX = 256

interface Link {
  readonly id: OperationId
  readonly operations: readonly Operation[]
  /** The records of its jobs. */
  readonly jobs: Access
}

interface UnloggedWrite {
  readonly operation: Operation
  readonly link: Link
}

export class CommandChain {
  /** How often it has broken. */
  breaks = 0
  /** By key, its latest write. */
  readonly writes = new Map<string, UnloggedWrite>()
  /** Oldest first. */
  readonly #links = new Set<Link>()
  #last: Link | undefined
  #isBroken = false
  #drain: PromiseWithResolvers<void> | undefined

  /** False while no command of the tag may start. */
  get isOpen(): boolean {
    return !this.#isBroken && this.#links.size < LINKS_MAX
  }

  /** Call it when a run starts. Returns undefined if all earlier commands are in the log. */
  follow(): Follower | undefined {
    return this.#links.size === 0 ? undefined : new Follower(this, this.#last!.id)
  }

  /** Resolves when every command is in the log, or has failed. */
  async drained(): Promise<void> {
    if (this.#links.size > 0) await (this.#drain ??= Promise.withResolvers()).promise
  }

  /** True if these steps of jobs must not be prepared yet. A predecessor could otherwise wait for its follower's lock. */
  contends(steps: readonly TransactionStep[]): boolean {
    const access = Access.of(steps)
    return this.#links.values().some(({ jobs }) => jobs.conflictsWith(access))
  }

  /** @returns a function that removes the command. Only its first call counts, and returns true. */
  add(
    id: OperationId,
    operations: readonly Operation[],
    jobs: readonly TransactionStep[]
  ): (isLogged: boolean) => boolean {
    const link = (this.#last = { id, operations, jobs: Access.of(jobs) })
    this.#links.add(link)
    for (const operation of operations) this.writes.set(keyText(operation.key), { operation, link })
    return isLogged => this.#remove(link, isLogged)
  }

  #remove(link: Link, isLogged: boolean): boolean {
    if (!this.#links.delete(link)) return false
    for (const { key } of link.operations)
      if (this.writes.get(keyText(key))?.link === link) this.writes.delete(keyText(key))
    if (!isLogged) this.breaks++
    this.#isBroken = this.#links.size > 0 && (this.#isBroken || !isLogged)
    if (this.#links.size > 0) return true
    this.#drain?.resolve()
    this.#drain = this.#last = undefined
    return true
  }
}

/** A run that has started before its predecessor was logged. */
export class Follower {
  readonly #chain: CommandChain
  readonly #predecessor: OperationId
  readonly #breaks: number
  /** The commands whose writes it has read. Such a value has no version yet, and gets `-1 - index` instead. */
  readonly #writers: OperationId[] = []

  constructor(chain: CommandChain, predecessor: OperationId) {
    this.#chain = chain
    this.#predecessor = predecessor
    this.#breaks = chain.breaks
  }

  /** True if an earlier command has failed. It may run again under its ID, and write other values. */
  get isOutdated(): boolean {
    return this.#chain.breaks !== this.#breaks
  }

  /** Resolves when the earlier commands are in the log, or have failed. */
  caughtUp(): Promise<void> {
    return this.#chain.drained()
  }

  /** @param readLogged reads the keys that no command of the chain writes */
  async read(
    keys: readonly Uint8Array[],
    readLogged: (keys: readonly Uint8Array[]) => Promise<CommandReadResult>
  ): Promise<CommandReadResult> {
    const writes = keys.map(key => this.#chain.writes.get(keyText(key)))
    if (writes.every(write => write === undefined)) return await readLogged(keys)
    const logged = await readLogged(keys.filter((_, index) => writes[index] === undefined))
    const values: (Uint8Array | null)[] = []
    const versions: number[] = []
    let next = 0
    for (const write of writes) {
      if (write === undefined) {
        values.push(logged.values[next]!)
        versions.push(logged.versions[next++]!)
      } else if (write.operation.kind === 'put') {
        values.push(write.operation.value)
        versions.push(-this.#writers.push(write.link.id))
      } else {
        values.push(null)
        versions.push(0)
      }
    }
    return { ballot: logged.ballot, values, versions }
  }

  /** Replaces the provisional versions in the result of the run. */
  complete(command: ExecutedCommand): ExecutedCommand {
    const unlogged = command.reads
      .filter(({ ifVersion }) => ifVersion < 0)
      .map(({ key, ifVersion }) => ({ key, writer: this.#writers[-1 - ifVersion]! }))
    const reads = command.reads.filter(({ ifVersion }) => ifVersion >= 0)
    return { ...command, reads, follows: { predecessor: this.#predecessor, reads: unlogged } }
  }
}

/** Divides the checks of a command's reads, its writes and the steps of its jobs. Its own partition is the home. */
export function partsOfCommand(
  { partition, partitions }: CommandScope,
  { reads, ranges = [] }: ExecutedCommand,
  steps: readonly TransactionStep[]
): Pick<TransactionRequest, 'local' | 'remote'> {
  const checks = reads.map((read): TransactionStep => ({ kind: 'check', ...read }))
  const parts = splitTransaction([...checks, ...ranges, ...steps], partitions)
  return {
    local: parts.find(part => part.partition === partition) ?? { partition, steps: [], indexes: [] },
    remote: parts.filter(part => part.partition !== partition)
  }
}
