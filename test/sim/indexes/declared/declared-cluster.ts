/** A simulated cluster whose declared indexes keep their files through restarts, in temporary directories. */
import { IndexFiles } from '../../../../store/testing/world/index-files.ts'
import { StoreCluster, type StoreClusterOptions } from '../../store/harness/cluster.ts'

export class DeclaredCluster extends StoreCluster implements Disposable {
  readonly #files: IndexFiles

  constructor(options: StoreClusterOptions) {
    const files = new IndexFiles()
    super({ ...options, indexDirectory: node => files.pathOf(String(node)) })
    this.#files = files
  }

  /** The fingerprints of the declared versions that a node runs, sorted. */
  fingerprintsOf(node: number): string[] {
    return (this.nodes.get(node)!.status().indexes ?? []).map(({ fingerprint }) => fingerprint!).sort()
  }

  /** Runs until every node has built exactly these versions. @throws if that takes longer than `limitMs` */
  async built(versions: readonly { readonly fingerprint: string }[], limitMs = 30_000): Promise<void> {
    const { simulation, nodes } = this
    const wanted = versions.map(({ fingerprint }) => fingerprint).sort()
    const isDone = (): boolean =>
      nodes.keys().every(node => this.fingerprintsOf(node).join() === wanted.join()) &&
      nodes.values().every(node => (node.status().indexes ?? []).every(({ state }) => state === 'current'))
    if ((await simulation.run({ untilMs: simulation.nowMs + limitMs, until: isDone, everyMs: 50 })) === 'condition')
      return
    const found = JSON.stringify([...nodes].map(([index, node]) => [index, node.status().indexes]))
    throw new Error(`the nodes should have built [${wanted.join()}], but have ${found}\n${simulation.failureReport()}`)
  }

  [Symbol.dispose](): void {
    for (const node of [...this.nodes.keys()]) this.crash(node, false, { losesUnsynced: false })
    this.#files.remove()
  }
}
