/**
 * The node's end of its declared indexes. It starts their host with the first run, ends it with the last, and turns the
 * calls of each run into requests.
 *
 * Owns the host.
 */
import { closeSync, mkdirSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { asBuffer, whenAborted } from '../../../../membership/base/index.ts'
import { modesIn } from '../../../base/file-modes.ts'
import { errorOf } from '../../../protocol/command-outcome.ts'
import type { DeclaredVersion } from '../../../protocol/indexes/declaration.ts'
import { DamagedCopy, type IndexCalls, type IndexRuntime } from '../calls.ts'
import { type Call, type Channel, type ChannelListener, packUpdates, type Reply } from './messages.ts'
import type { StoredState } from './store.ts'

/** The changes of one commit. Each commit writes every page that it has changed, so larger ones are much cheaper. */
const BATCH_SIZE = 1000

const FILE_NAME = 'index.sqlite'

interface Run {
  readonly number: number
  readonly channel: Channel
  readonly ending: AbortController
}

interface PendingCall {
  readonly run: Run
  readonly resolve: (value: unknown) => void
  readonly reject: (error: unknown) => void
}

export class DeclaredLauncher {
  readonly #startHost: (listener: ChannelListener) => Channel
  /** Defined while there are runs. */
  #channel: Channel | undefined
  readonly #runs = new Set<Run>()
  readonly #pending = new Map<number, PendingCall>()
  #lastNumber = 0

  constructor(startHost: (listener: ChannelListener) => Channel) {
    this.#startHost = startHost
  }

  /** @param directory is created if necessary. Without one, the files are temporary, because snapshots need a file. */
  launch(version: DeclaredVersion, directory: string | undefined): IndexRuntime {
    if (directory !== undefined) return this.#launchIn(version, directory)
    const own = mkdtempSync(join(tmpdir(), 'coterie-index-'))
    const runtime = this.#launchIn(version, own)
    return { ...runtime, end: () => runtime.end().then(() => rmSync(own, { recursive: true, force: true })) }
  }

  #launchIn({ declaration, fingerprint }: DeclaredVersion, directory: string): IndexRuntime {
    this.#channel ??= this.#startHost({ reply: reply => this.#onReply(reply), crashed: error => this.#onCrash(error) })
    const run = { number: ++this.#lastNumber, channel: this.#channel, ending: new AbortController() }
    this.#runs.add(run)
    const call = async <Result>(call: Call, signal?: AbortSignal): Promise<Result> => {
      run.ending.signal.throwIfAborted()
      return (await this.#request(run, call, signal)) as Result
    }
    const calls: IndexCalls = {
      // No value can fail a declared index, so it has nothing to prove.
      load: () => Promise.resolve({ isProven: true }),
      prove: () => Promise.resolve(),
      open: async () => {
        const file = createFile(directory)
        const state = await call<StoredState>({ kind: 'open', declaration: JSON.stringify(declaration), file })
        return { prefix: declaration.prefix, fingerprint, batchSize: BATCH_SIZE, concurrent: true, ...state }
      },
      apply: updates => call({ kind: 'apply', updates: packUpdates(updates) }),
      drop: partition => call({ kind: 'drop', partition }),
      query: async (input, partitions, { tag, signal }) =>
        Buffer.from(await call<string>({ kind: 'query', input: asBuffer(input).toString(), partitions, tag }, signal)),
      close: () => call({ kind: 'close' })
    }
    return { calls, pid: undefined, ended: run.ending.signal, end: () => this.#end(run) }
  }

  async #request(run: Run, call: Call, signal?: AbortSignal): Promise<unknown> {
    signal?.throwIfAborted()
    const address = { id: ++this.#lastNumber, store: run.number }
    const result = new Promise((resolve, reject) => this.#pending.set(address.id, { run, resolve, reject }))
    run.channel.post({ ...address, ...call })
    const unlisten = signal && whenAborted(signal, () => run.channel.post({ ...address, kind: 'abort' }))
    try {
      return await result
    } finally {
      unlisten?.()
    }
  }

  async #end(run: Run): Promise<void> {
    run.ending.abort(new Error('it was stopped'))
    if (!this.#runs.has(run)) return
    // The files are released even if closing them reports an error, or the host crashes instead.
    await Promise.allSettled([this.#request(run, { kind: 'close' })])
    if (!this.#runs.delete(run) || this.#runs.size > 0) return
    this.#channel = undefined
    await run.channel.end()
  }

  #onReply(reply: Reply): void {
    const { run, resolve, reject } = this.#pending.get(reply.id)!
    this.#pending.delete(reply.id)
    if ('value' in reply) return resolve(reply.value)
    if (!reply.isDamage) return reject(errorOf(reply.error))
    const damage = new DamagedCopy(reply.error.message)
    run.ending.abort(damage)
    reject(damage)
  }

  #onCrash(error: Error): void {
    const [runs, pending] = [[...this.#runs], [...this.#pending.values()]]
    this.#channel = undefined
    this.#runs.clear()
    this.#pending.clear()
    for (const { ending } of runs) ending.abort(error)
    for (const { reject } of pending) reject(error)
  }
}

/** SQLite would choose a mode of its own for the file. It gives its other files the mode of this one. */
function createFile(directory: string): string {
  const modes = modesIn(directory)
  const file = join(directory, FILE_NAME)
  mkdirSync(directory, { recursive: true, mode: modes.directory })
  closeSync(openSync(file, 'a', modes.file))
  return file
}
