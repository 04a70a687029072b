/**
 * The resources of a client or a sublevel, which close with it.
 *
 * abstract-level keeps each resource until it is closed, so every sublevel and iterator that an application drops would
 * leak. For these it gets a weak handle instead, unless the application could still notice whether they are closed.
 *
 * Owns the handles, each until its resource is closed or collected.
 */
import { AbstractIterator, AbstractKeyIterator, AbstractLevel, AbstractValueIterator } from '#abstract-level'

export interface Resource {
  close(): Promise<void>
}

/** The key of the `Resources` of a client or a sublevel. */
export const RESOURCES = Symbol('resources')

const isIterator = (resource: Resource): boolean =>
  resource instanceof AbstractIterator ||
  resource instanceof AbstractKeyIterator ||
  resource instanceof AbstractValueIterator

class WeakHandle extends WeakRef<Resource> implements Resource {
  async close(): Promise<void> {
    await this.deref()?.close()
  }
}

export class Resources {
  readonly #database: Resource
  readonly #collectsDropped: boolean
  readonly #parent: Resources | undefined
  /** What abstract-level holds for each resource: the resource itself, or its handle. */
  readonly #attached = new WeakMap<Resource, Resource>()
  /** What would notice if a sublevel were not closed with its parent. While there is any, the parent keeps it. */
  readonly #dependents = new Set<unknown>()
  #collected: FinalizationRegistry<Resource> | undefined

  constructor(database: Resource, collectsDropped: boolean, parent?: Resources) {
    this.#database = database
    this.#collectsDropped = collectsDropped
    this.#parent = parent
  }

  ofSublevel(sublevel: Resource): Resources {
    return new Resources(sublevel, this.#collectsDropped, this)
  }

  /** Whether a resource is kept is decided each time that it is attached. */
  attach(resource: Resource): void {
    const held = this.#mayCollect(resource) ? new WeakHandle(resource) : resource
    this.#release(this.#attached.get(resource))
    AbstractLevel.prototype.attachResource.call(this.#database, held as never)
    this.#attached.set(resource, held)
    this.#setDependent(resource, held === resource)
    if (held === resource) return
    this.#collected ??= new FinalizationRegistry(this.#release.bind(this))
    this.#collected.register(resource, held, held)
  }

  detach(resource: Resource): void {
    this.#release(this.#attached.get(resource))
    this.#attached.delete(resource)
    this.#setDependent(resource, false)
  }

  /** Keeps this sublevel in memory until the returned function is called, or the sublevel is closed. */
  keepFor(dependent: unknown): () => void {
    this.#setDependent(dependent, true)
    return () => this.#setDependent(dependent, false)
  }

  #mayCollect(resource: Resource): boolean {
    if (!this.#collectsDropped) return false
    const own = (resource as { readonly [RESOURCES]?: Resources } | null | undefined)?.[RESOURCES]
    return own === undefined ? isIterator(resource) : own.#parent === this && own.#dependents.size === 0
  }

  #release(held: Resource | undefined): void {
    if (held === undefined) return
    this.#collected?.unregister(held)
    AbstractLevel.prototype.detachResource.call(this.#database, held as never)
  }

  #setDependent(dependent: unknown, depends: boolean): void {
    const parent = this.#parent
    if (parent === undefined || !this.#collectsDropped) return
    const wasKept = this.#dependents.size > 0
    if (depends) this.#dependents.add(dependent)
    else this.#dependents.delete(dependent)
    const isKept = this.#dependents.size > 0
    if (isKept !== wasKept && parent.#attached.has(this.#database)) parent.attach(this.#database)
  }
}
