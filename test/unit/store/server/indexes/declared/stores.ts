/** The stores of one declared index on several nodes, and a handle that asks them, without a cluster. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import { partitionOf } from '../../../../../../ring/index.ts'
import { IndexHandle } from '../../../../../../store/client/indexes/handle.ts'
import type { IndexDeclaration } from '../../../../../../store/index.ts'
import {
  checkDeclaration,
  type DeclaredVersion,
  fingerprintOf
} from '../../../../../../store/protocol/indexes/declaration.ts'
import { IndexPrefix } from '../../../../../../store/protocol/indexes/prefix.ts'
import type { StoredUpdate } from '../../../../../../store/server/indexes/calls.ts'
import type { Steps } from '../../../../../../store/server/indexes/declared/steps.ts'
import { DeclaredStore, type StoreOptions } from '../../../../../../store/server/indexes/declared/store.ts'

export type Change = readonly [key: string | Buffer, value: string | Buffer | null]

export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-declared-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}

export function versionOf(given: IndexDeclaration): DeclaredVersion {
  const declaration = checkDeclaration(given)
  return { name: 'test', fingerprint: fingerprintOf('test', declaration), declaration }
}

export function finish<Result>(steps: Steps<Result>): Result {
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
  }
}

export function updatesOf(changes: readonly Change[], partitions: number): StoredUpdate[] {
  const stored = changes.map(([key, value]) => [Buffer.from(key), value === null ? null : Buffer.from(value)] as const)
  const byPartition = Map.groupBy(stored, ([key]): number => partitionOf(key, partitions))
  return Array.from(byPartition, ([partition, own]) => ({ partition, changes: own, position: 'stored' }))
}

export class Stores {
  readonly stores: DeclaredStore[]
  readonly files: string[]
  readonly index: IndexHandle
  /** Returns the store that answers for a partition in the next request. */
  choose = (partition: number): number => partition % this.stores.length
  /** The number of requests, and of pauses in them. */
  readonly spent = { requests: 0, pauses: 0 }
  readonly #version: DeclaredVersion
  readonly #partitions: number

  constructor(declaration: IndexDeclaration, nodes = 1, partitions = 1, options?: StoreOptions) {
    const directory = temporaryDirectory()
    this.#version = versionOf(declaration)
    this.#partitions = partitions
    this.files = Array.from({ length: nodes }, (_, node) => join(directory, `${node}.sqlite`))
    this.stores = this.files.map(file => new DeclaredStore(this.#version.declaration, file, options))
    onTestFinished(() => this.stores.forEach(store => store.close()))
    for (const store of this.stores) store.open()
    this.index = new IndexHandle(this.#version, {
      ask: (input, { tag }) => Promise.resolve(this.#ask(input, tag)),
      countdown: () => () => 1000
    })
  }

  /** Applies the changes that the prefix covers, to each store that `holds` their partition. */
  write(changes: readonly Change[], holds = (_node: number, _partition: number): boolean => true): void {
    const prefix = new IndexPrefix(this.#version.declaration.prefix)
    const updates = updatesOf(
      changes.filter(([key]) => prefix.covers(Buffer.from(key))),
      this.#partitions
    )
    for (const [node, store] of this.stores.entries())
      finish(store.apply(updates.filter(({ partition }) => holds(node, partition))))
  }

  reopen(node: number): ReturnType<DeclaredStore['open']> {
    this.stores[node]!.close()
    this.stores[node] = new DeclaredStore(this.#version.declaration, this.files[node]!)
    return this.stores[node].open()
  }

  #ask(input: Uint8Array, tag: string | undefined): Uint8Array[] {
    const all = Array.from({ length: this.#partitions }, (_, partition) => partition)
    const partitions = tag === undefined ? all : [partitionOf(`{${tag}}`, this.#partitions)]
    this.spent.requests++
    return Array.from(Map.groupBy(partitions, this.choose), ([node, own]) => {
      const steps = this.stores[node]!.query(Buffer.from(input).toString(), own, tag)
      for (; ; this.spent.pauses++) {
        const step = steps.next()
        if (step.done === true) return Buffer.from(step.value)
      }
    })
  }
}
