/**
 * Observes a rebalance: why the cluster changed, what has to move, and each node's progress.
 *
 * Three nodes hold 2,000 keys. A fourth node joins, one restarts, and one is replaced after a crash. Each node emits
 * `view-change` with the reason for the change and `rebalance` with the plan, which is the same on every node. `waitFor`
 * follows the progress, and `node.status()` reports how many of its moves a node has completed.
 *
 * The restart has a plan too, but its moves wait for the grace period. The node returns in time, so nothing is copied.
 *
 * Run it: npm run example -- observe-rebalance
 */
import { connect, createNode, type CoterieNode, type NodeOptions } from 'coterie'
import { formatExplanation } from 'coterie/membership'
import { join } from 'node:path'
import { Workspace } from './base/workspace.ts'

const PARTITIONS = 64
const KEYS = 2000

const workspace = new Workspace('observe')
const nodes = new Map<string, CoterieNode>()
/** Node names by store ID, including crashed nodes. */
const names = new Map<string, string>()

/** Starts a node, and prints its events if `observed` is true. */
async function start(name: string, observed: boolean, options: Partial<NodeOptions>): Promise<CoterieNode> {
  const node = createNode({
    directory: join(workspace.directory, name),
    clusterName: 'observe-rebalance',
    partitions: PARTITIONS,
    ...options
  })
  nodes.set(name, workspace.addNode(node))
  if (observed) observe(node)
  await node.start()
  names.set(node.storeId, name)
  return node
}

/** A plan can mention a new node before its `start()` has resolved and added it to `names`. */
const nameOf = (storeId: string): string =>
  names.get(storeId) ?? [...nodes].find(([, node]) => node.storeId === storeId)?.[0] ?? storeId

function observe(node: CoterieNode): void {
  node.on('view-change', ({ configuration, joined, removed, reason }) => {
    const change = [...joined.map(member => `+${member.address}`), ...removed.map(member => `-${member.address}`)].join(
      ' '
    )
    console.log(`\nconfiguration ${configuration.epoch} has ${configuration.members.length} members (${change})`)
    console.log(formatExplanation(reason).replaceAll(/^/gm, '  '))
  })
  node.on('rebalance', ({ plan }) => {
    console.log(
      `  plan: ${plan.moves.length} moves (minimum ${plan.lowerBound}); ${plan.leaderChanges} partitions get a new leader`
    )
    const examples = plan.moves
      .slice(0, 3)
      .map(
        ({ partition, from, to }) =>
          `partition ${partition}${from === undefined ? '' : ` from ${nameOf(from)}`} to ${nameOf(to)}`
      )
    if (examples.length > 0) console.log(`  for example: ${examples.join('; ')}`)
  })
}

/** Waits for the rebalance, and prints its progress and then each node's share. */
async function followRebalance(node: CoterieNode): Promise<void> {
  await node.waitFor('balanced', { onProgress: ({ summary }) => console.log(`  ${summary}`) })
  for (const [name, member] of nodes) {
    const { epoch, rebalances } = member.status()
    const share = rebalances.find(rebalance => rebalance.epoch === epoch)
    if (share === undefined || share.planned === 0) continue
    const { planned, done, bytes, duplicates } = share
    console.log(`  ${name}: ${done} of ${planned} moves done, ${bytes} bytes received, ${duplicates} moves done twice`)
  }
}

/** Kills a node, and waits until the observer has seen its removal. */
async function crash(name: string, observer: CoterieNode): Promise<void> {
  const node = nodes.get(name)!
  nodes.delete(name)
  const removal = new Promise<void>(resolve => {
    observer.on('view-change', ({ removed }) => {
      if (removed.some(({ storeId }) => storeId === node.storeId)) resolve()
    })
  })
  await node.kill()
  await removal
}

/** Counts the replicas that the nodes have received in full since an epoch. */
function copiesAfter(epoch: number): number {
  const rebalances = [...nodes.values()].flatMap(node => node.status().rebalances)
  return rebalances.reduce((sum, rebalance) => sum + (rebalance.epoch > epoch ? rebalance.snapshots : 0), 0)
}

async function main(): Promise<void> {
  const first = await start('a', true, { found: true, expect: 3 })
  const seeds = [first.address]
  await Promise.all([start('b', false, { seeds }), start('c', false, { seeds })])
  await followRebalance(first)
  const db = await connect(seeds)
  try {
    await db.batch(
      Array.from({ length: KEYS }, (_, index) => ({ type: 'put', key: `key ${index}`, value: 'x'.repeat(100) })),
      { atomic: false }
    )
    console.log(`\nwrote ${KEYS} keys; now d joins`)
    await start('d', false, { seeds })
    await followRebalance(first)

    console.log('\nnow c crashes, and restarts with its directory')
    const beforeRestart = first.status().epoch
    await crash('c', first)
    await start('c', false, { seeds })
    await followRebalance(first)
    console.log(`  the restart copied ${copiesAfter(beforeRestart)} replicas`)

    // Without a replacement, the other nodes would rebuild b's replicas after the grace period of a minute.
    console.log('\nnow b crashes, and e replaces it')
    const beforeReplacement = first.status().epoch
    await crash('b', first)
    await start('e', false, { seeds })
    await followRebalance(first)
    console.log(`  the replacement copied ${copiesAfter(beforeReplacement)} replicas`)

    const values = await db.getMany(Array.from({ length: KEYS }, (_, index) => `key ${index}`))
    const kept = values.filter(value => value !== undefined).length
    console.log(`\n${kept} of ${KEYS} keys are still there`)
    if (kept !== KEYS) process.exitCode = 1
  } finally {
    await db.close()
  }
}

await workspace.run(main)
