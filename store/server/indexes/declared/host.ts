/**
 * Runs all declared indexes of a node in one thread, where their calls take turns and their caches share one budget.
 *
 * Owns the stores, each from its `open` to its `close`.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import { describeThrown } from '../../../protocol/command-outcome.ts'
import type { Declaration } from '../../../protocol/indexes/declaration.ts'
import { isDamage } from './connection.ts'
import { type Channel, type ChannelListener, type Reply, type Request, unpackUpdates } from './messages.ts'
import type { Steps } from './steps.ts'
import { DeclaredStore, type StoredState } from './store.ts'
import { type Task, Turns } from './turns.ts'

/** The memory for the cached pages of all stores together. */
const CACHE_KIB = 6144

/** The time that a slice takes in the node's own thread, so that simulated queries and writes overlap. */
const SLICE_MS = 1

/** Runs the stores in the node's own thread, for the simulator and the test kit. */
export function hostInOwnThread(listener: ChannelListener, clock: Clock): Channel {
  const host = new StoreHost(
    reply => listener.reply(reply),
    callback => void clock.setTimer(SLICE_MS, callback)
  )
  return { post: request => host.receive(request), end: () => Promise.resolve() }
}

export class StoreHost {
  readonly #post: (reply: Reply) => void
  readonly #turns: Turns
  readonly #stores = new Map<number, DeclaredStore>()
  /** By the IDs of their calls. */
  readonly #running = new Map<number, Task & { readonly store: number }>()

  /** @param later calls back after the requests that have arrived meanwhile */
  constructor(post: (reply: Reply) => void, later: (callback: () => void) => void) {
    this.#post = post
    this.#turns = new Turns(later)
  }

  receive(request: Request): void {
    const { id } = request
    const store = this.#stores.get(request.store)
    try {
      switch (request.kind) {
        case 'open':
          return this.#post({ id, value: this.#open(request.store, request.declaration, request.file) })
        case 'apply':
          return this.#start(request, 'write', store!.apply(unpackUpdates(request.updates)))
        case 'drop':
          return this.#start(request, 'write', store!.drop(request.partition))
        case 'query':
          return this.#start(request, 'query', store!.query(request.input, request.partitions, request.tag))
        case 'abort':
          return this.#cancel(id, 'the caller has given up')
        case 'close':
          return this.#post({ id, value: this.#close(request.store) })
      }
    } catch (error) {
      this.#fail(id, error)
    }
  }

  #open(number: number, declaration: string, file: string): StoredState {
    const store = new DeclaredStore(JSON.parse(declaration) as Declaration, file)
    let state: StoredState
    try {
      state = store.open()
    } catch (error) {
      store.close()
      throw error
    }
    this.#stores.set(number, store)
    this.#shareCache()
    return state
  }

  #close(number: number): void {
    for (const [id, { store }] of this.#running) if (store === number) this.#cancel(id, 'the index was closed')
    const store = this.#stores.get(number)
    this.#stores.delete(number)
    store?.close()
    this.#shareCache()
  }

  #shareCache(): void {
    for (const store of this.#stores.values()) store.setCache(CACHE_KIB / this.#stores.size)
  }

  #start({ id, store }: Request, kind: Task['kind'], steps: Steps<unknown>): void {
    const resolve = (value: unknown): void => {
      this.#running.delete(id)
      this.#post({ id, value })
    }
    const task = { store, kind, steps, resolve, reject: (error: unknown) => this.#fail(id, error) }
    this.#running.set(id, task)
    this.#turns.start(task)
  }

  #cancel(id: number, why: string): void {
    const task = this.#running.get(id)
    if (task !== undefined) this.#turns.cancel(task, new Error(why))
  }

  #fail(id: number, error: unknown): void {
    this.#running.delete(id)
    this.#post({ id, error: describeThrown(error), isDamage: isDamage(error) })
  }
}
