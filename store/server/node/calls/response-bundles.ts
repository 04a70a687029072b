/**
 * Collects the small responses of a turn, so that each connection gets them in one message
 * (../../../protocol/bundles.ts). A slow partition therefore does not delay the responses of the others.
 *
 * The client of a load needs all its responses, so its successes are held until its last write has ended. An error is
 * never held, because the client may have to retry. If a partition stalls, the client's next `check` releases the
 * responses of the others.
 *
 * Owns the responses until the end of the turn.
 */
import { ShortMap } from '../../../base/short-map.ts'
import { type Clock, type Remote, TurnEndTask } from '../../../../membership/environment/index.ts'

/** Maximum size of a bundle. The response budget does not see that much per connection. */
const BUNDLE_BYTES_MAX = 32 * 1024
/** The size of a response besides its variable fields. It also keeps a bundle within `BUNDLE_REQUESTS_MAX`. */
const RESPONSE_BYTES = 32

/** The writes of one load. */
export interface Load {
  readonly remote: Remote
  /** The number of writes without a response. */
  missing: number
  held: unknown[]
}

interface OpenBundle {
  readonly remote: Remote
  readonly responses: unknown[]
  bytes: number
}

export class ResponseBundles {
  readonly #send: (remote: Remote, responses: readonly unknown[]) => void
  readonly #task: TurnEndTask
  /** By connection ID. */
  readonly #open = new ShortMap<number, OpenBundle>()
  /** The loads whose successes are being held. */
  readonly #loads = new Set<Load>()
  #isStopped = false

  constructor(clock: Clock, send: (remote: Remote, responses: readonly unknown[]) => void) {
    this.#send = send
    this.#task = new TurnEndTask(clock, 'messages', () => this.#sendAll())
  }

  /** @param bytes the size of the response's variable fields */
  add(remote: Remote, response: unknown, bytes: number): void {
    if (this.#isStopped) return this.#send(remote, [response])
    const ownBytes = RESPONSE_BYTES + bytes
    const bundle = this.#open.get(remote.connectionId)
    if (bundle !== undefined && (bundle.bytes += ownBytes) <= BUNDLE_BYTES_MAX) {
      bundle.responses.push(response)
      return
    }
    this.#open.set(remote.connectionId, { remote, responses: [response], bytes: ownBytes })
    this.#task.schedule()
    if (bundle !== undefined) this.#send(remote, bundle.responses)
  }

  /** @param writes at least 1 */
  startLoad(remote: Remote, writes: number): Load {
    const load: Load = { remote, missing: writes, held: [] }
    this.#loads.add(load)
    return load
  }

  /** Like `add`, for a write of a load. */
  addToLoad(load: Load, response: unknown, bytes: number, isSuccess: boolean): void {
    if (--load.missing === 0) this.#loads.delete(load)
    if (isSuccess && this.#loads.has(load)) {
      load.held.push(response)
      return
    }
    this.#addHeld(load)
    this.add(load.remote, response, bytes)
  }

  #addHeld(load: Load): void {
    for (const response of load.held) this.add(load.remote, response, 0)
    load.held = []
  }

  /** Stops holding responses for a connection, or for all. */
  releaseLoads(connectionId?: number): void {
    for (const load of this.#loads) {
      if (connectionId !== undefined && load.remote.connectionId !== connectionId) continue
      this.#loads.delete(load)
      this.#addHeld(load)
    }
  }

  /** Sends the responses for a connection now, so that a later message does not overtake them. */
  flush(connectionId: number): void {
    const bundle = this.#open.get(connectionId)
    if (bundle === undefined) return
    this.#open.delete(connectionId)
    this.#send(bundle.remote, bundle.responses)
  }

  #sendAll(): void {
    for (const [connectionId] of this.#open) this.flush(connectionId)
  }

  /** Sends all responses now, and later ones at once, because the transport may close before the end of the turn. */
  stop(): void {
    this.releaseLoads()
    this.#sendAll()
    this.#isStopped = true
  }
}
