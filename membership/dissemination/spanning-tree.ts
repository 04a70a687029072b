/**
 * A breadth-first spanning tree of the overlay, which every member of a configuration derives alike. Probes keep the
 * connections along its edges open. It has two levels below the root at 100 members, and three at 2,000.
 *
 * Pure. Members in one process share the tree.
 */
import type { MemberId } from '../model/configuration.ts'
import type { Overlay } from '../model/overlay.ts'
import type { View } from '../model/view.ts'

/** One member's place in the tree. */
export interface TreeNode {
  /** Undefined for the root. */
  readonly parent: MemberId | undefined
  readonly children: readonly MemberId[]
  /** The number of members in this member's subtree, including itself. */
  readonly size: number
}

export type SpanningTree = ReadonlyMap<MemberId, TreeNode>

const trees = new WeakMap<Overlay, SpanningTree>()

/** The root changes with the epoch, so that one slow member does not delay every join. */
export function spanningTree({ overlay, configuration: { members, epoch } }: View): SpanningTree {
  let tree = trees.get(overlay)
  if (tree === undefined) trees.set(overlay, (tree = grow(overlay, members[epoch % members.length]!.id)))
  return tree
}

function grow(overlay: Overlay, root: MemberId): SpanningTree {
  const nodes = new Map<MemberId, { parent: MemberId | undefined; children: MemberId[]; size: number }>()
  nodes.set(root, { parent: undefined, children: [], size: 1 })
  for (const [id, { children }] of nodes) {
    for (const neighbour of [...overlay.subjectsOf(id), ...overlay.observersOf(id)]) {
      if (nodes.has(neighbour)) continue
      nodes.set(neighbour, { parent: id, children: [], size: 1 })
      children.push(neighbour)
    }
  }
  for (const { parent, size } of [...nodes.values()].reverse())
    if (parent !== undefined) nodes.get(parent)!.size += size
  return nodes
}
