/**
 * Batches the responses to a bundle of writes or a load (../../../protocol/bundles.ts).
 *
 * For a bundle, the responses that become ready in the same task are sent as one message, so a slow partition does not
 * delay the others. For a load, the client needs all of them, so successes are held until the last write has ended. An
 * error is never held, because the client may have to retry. If a partition stalls, the client's next `check` releases
 * the responses of the others.
 */
import { inMicrotask, type Remote } from '../../../../membership/environment/index.ts'
import { packResponses } from '../../../protocol/bundles.ts'
import { isShortWritten } from '../../../protocol/client-codec.ts'

export class BundledRemote implements Remote {
  readonly address: Remote['address']
  readonly origin: Remote['origin']
  readonly principal: Remote['principal']
  readonly connectionId: number
  readonly #remote: Remote
  #responses: unknown[] = []
  #stream: number | undefined
  #isScheduled = false
  /** While it holds responses: the number that are still missing, and the set of loads that it is in. */
  #hold: { missing: number; readonly loads: Set<BundledRemote> } | undefined

  constructor(remote: Remote) {
    this.#remote = remote
    this.address = remote.address
    this.origin = remote.origin
    this.principal = remote.principal
    this.connectionId = remote.connectionId
  }

  /** Holds successes until there are `count` responses, or until `release`. It is a member of `loads` until then. */
  hold(count: number, loads: Set<BundledRemote>): void {
    this.#hold = { missing: count, loads }
    loads.add(this)
  }

  /** Sends the responses so far, and stops holding. */
  release(): void {
    this.#hold?.loads.delete(this)
    this.#hold = undefined
    this.#send()
  }

  queuedBytes(): number {
    return this.#remote.queuedBytes()
  }

  reportInvalid(): void {
    this.#remote.reportInvalid?.()
  }

  reply(response: unknown, stream?: number): void {
    this.#responses.push(response)
    this.#stream = stream
    if (this.#hold !== undefined) {
      if (--this.#hold.missing === 0) return this.release()
      if (isShortWritten(response)) return
    }
    if (this.#isScheduled) return
    this.#isScheduled = true
    inMicrotask(() => {
      this.#isScheduled = false
      this.#send()
    })
  }

  #send(): void {
    const responses = this.#responses
    if (responses.length === 0) return
    this.#responses = []
    this.#remote.reply(packResponses(responses), this.#stream)
  }
}
