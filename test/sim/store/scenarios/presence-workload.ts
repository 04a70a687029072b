/**
 * The ephemeral keys of the queue scenario. Each process has a key of its own, and all take a few shared keys over from
 * each other, with ephemeral and with plain puts. No process deletes a key, so every delete is the cluster's.
 *
 * Owns the record of which session each key is tied to.
 */
import type { SeededRandom } from '../../../../membership/environment/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import type { EntryChange } from '../../../../store/server/log/entries.ts'
import { leaseKey, sessionRecordOf, stateKey } from '../../../../store/protocol/records/ephemeral-records.ts'
import type { Actor, Fail } from '../harness/actor.ts'
import type { StoreCluster } from '../harness/cluster.ts'
import type { State } from '../oracles/true-state.ts'

const PREFIX = 'presence/'
const SHARED_KEYS = 8
/** The value of a plain put. An ephemeral key has the name of its process. */
const PLAIN = 'plain'
/** The value of a put with `keepTtl`, which leaves the key with its session. */
const KEPT = 'kept'

const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString()

export class PresenceWorkload {
  readonly #random: SeededRandom
  readonly #fail: Fail
  readonly #state: () => State
  readonly #actors = new Map<string, Actor>()
  /** The processes that have written their own key, and have not been told of a loss since. */
  readonly #announced = new Set<Actor>()
  /** By key, the session of its last put, if that was ephemeral. */
  readonly #ties = new Map<string, number>()
  readonly #owners = new Map<number, Actor>()
  /** The number of keys that the cluster has deleted. */
  reaped = 0

  constructor(cluster: StoreCluster, fail: Fail, state: () => State) {
    this.#random = cluster.simulation.random.fork('presence')
    this.#fail = fail
    this.#state = state
  }

  start(actor: Actor): void {
    const { db, host } = actor
    let losses = 0
    this.#actors.set(host.name, actor)
    db.on('ephemeralLost', (error: Error) => {
      losses++
      this.#announced.delete(actor)
      for (const [session, owner] of this.#owners)
        if (owner === actor && this.#state().get(text(stateKey(session))) === 'open')
          this.#fail(`${host.name} was told of a loss while its session was open: ${error.message}`)
    })
    actor.repeat(1500, async () => {
      if (this.#announced.has(actor)) return void (await actor.attempt(() => this.#takeOver(actor)))
      const before = losses
      const outcome = await actor.attempt(() => db.put(PREFIX + host.name, host.name, { ephemeral: true }))
      if (outcome === 'ok' && losses === before) this.#announced.add(actor)
    })
  }

  #takeOver({ db, host }: Actor): Promise<void> {
    const key = `${PREFIX}${this.#random.below(SHARED_KEYS)}`
    return this.#random.pick([
      () => db.put(key, host.name, { ephemeral: true }),
      () => db.transaction(tx => tx.put(key, host.name, { ephemeral: true })),
      () => db.put(key, PLAIN),
      () => db.put(key, KEPT, { keepTtl: true, ttlMs: 30 * 86_400_000 })
    ])()
  }

  /** Checks one atomic change against the state before it. */
  committed(changes: readonly EntryChange[], before: State): void {
    const stateOf = (session: number): string => before.get(text(stateKey(session))) ?? 'gone'
    for (const change of changes) {
      const key = text(change.key)
      const record = sessionRecordOf(change.key)
      if (record?.isLease === false && change.kind === 'put' && text(change.value) === 'ended') {
        const isClosing = this.#owners.get(record.session)?.isClosing ?? true
        if (before.has(text(leaseKey(record.session))) && !isClosing)
          this.#fail(`E3: session ${record.session} was ended although it had a lease`)
      }
      if (!key.startsWith(PREFIX)) continue
      const tied = this.#ties.get(key)
      this.#ties.delete(key)
      if (change.kind === 'del') {
        this.reaped++
        if (tied === undefined) this.#fail(`E4: ${key} was deleted although it was not ephemeral`)
        else if (stateOf(tied) !== 'ended') this.#fail(`E4: ${key} was deleted while its session was ${stateOf(tied)}`)
      } else if (text(change.value) === KEPT) {
        if (tied !== undefined) this.#ties.set(key, tied)
      } else if (text(change.value) !== PLAIN) {
        const tie = changes.find(other => other.kind === 'put' && text(other.value) === key)
        const session = Number(/ephemeral\/k\/(\d+)\//.exec(tie === undefined ? '' : text(tie.key))?.[1])
        if (stateOf(session) !== 'open') this.#fail(`E2: ${key} was written without a tie to an open session`)
        this.#ties.set(key, session)
        this.#owners.set(session, this.#actors.get(text(change.value))!)
      }
    }
  }

  /** The keys and sessions that await deletion, and the processes that have yet to learn that their key is gone. */
  pending(state: State): string[] {
    const orphans = [...this.#ties].filter(
      ([, session]) => !this.#owners.get(session)!.isLive || state.get(text(stateKey(session))) !== 'open'
    )
    const unaware = [...this.#announced].filter(({ isLive, host }) => isLive && !state.has(PREFIX + host.name))
    const ended = [...this.#owners.keys()]
      .map(session => text(stateKey(session)))
      .filter(key => state.get(key) === 'ended')
    return [
      ...orphans.map(([key]) => key),
      ...ended,
      ...unaware.map(({ host }) => `${host.name} does not know of its loss`)
    ]
  }

  /** Once all processes have ended, only the keys that are tied to no session may be left. */
  async checkAtEnd(db: Client): Promise<void> {
    const entries = await db.iterator({ prefix: PREFIX }).all()
    const left = entries.filter(([key, value]) => (value === KEPT ? this.#ties.has(key) : value !== PLAIN))
    if (left.length > 0) this.#fail(`ephemeral keys have outlived the close of their clients: ${left.join(' ')}`)
  }
}
