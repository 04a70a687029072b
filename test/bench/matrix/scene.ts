/** What a row sees of the systems while it is measured at one size. */
import { randomUUID } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import type { Client } from '../../../store/index.ts'
import { keysOf } from './keys.ts'
import { load } from './load.ts'
import type { Systems } from './systems.ts'

export type Cleanup = () => unknown

export class Scene {
  readonly systems: Systems
  /** The size of the job. */
  readonly n: number
  readonly db: Client
  readonly value: string
  /** The options that make a write to `db` durable. */
  readonly durably: object
  readonly #cleanups: Cleanup[]
  readonly #isLevel: boolean

  constructor(systems: Systems, n: number, cleanups: Cleanup[], isLevel = false) {
    this.systems = systems
    this.n = n
    // Rows that run on `level` use only the methods of abstract-level.
    this.db = isLevel ? (systems.level as unknown as Client) : systems.cluster.db
    this.value = systems.value
    this.durably = isLevel ? { sync: true } : {}
    this.#cleanups = cleanups
    this.#isLevel = isLevel
  }

  onLevel(): Scene {
    return new Scene(this.systems, this.n, this.#cleanups, true)
  }

  /** Registers work for the end of the row. The last to be registered runs first. */
  defer(cleanup: Cleanup): void {
    this.#cleanups.push(cleanup)
  }

  /** Returns a resource, and closes it at the end of the row. */
  own<Resource extends { close(): unknown }>(resource: Resource): Resource {
    this.defer(() => resource.close())
    return resource
  }

  anyKey(): string {
    return this.systems.keys[this.#start(1)]!
  }

  /** Adjacent keys of records, from a random place. */
  someKeys(count = this.n): string[] {
    const start = this.#start(count)
    return this.systems.keys.slice(start, start + count)
  }

  someRange(count = this.n): { gte: string; lte: string } {
    const start = this.#start(count)
    return { gte: this.systems.keys[start]!, lte: this.systems.keys[start + count - 1]! }
  }

  newName(): string {
    return `n${randomUUID().slice(0, 8)}`
  }

  newPrefix({ isTagged = false } = {}): string {
    return isTagged ? `{${this.newName()}}/` : `${this.newName()}/`
  }

  keysUnder(prefix: string, count = this.n): string[] {
    return keysOf(this.systems.keyShape, prefix, count)
  }

  /** Puts keys under a prefix, and returns them sorted. */
  async fill(prefix: string, count = this.n): Promise<string[]> {
    const keys = this.keysUnder(prefix, count)
    await load(this.db, keys, this.value)
    return keys.sort()
  }

  /** Waits for a share of the time in which the nodes finish their deferred work. */
  async rest(share = 1): Promise<void> {
    if (!this.#isLevel) await delay(share * this.systems.restMs)
  }

  #start(count: number): number {
    return Math.floor(Math.random() * (this.systems.records - count + 1))
  }
}
