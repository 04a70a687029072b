/**
 * Connects CLI commands to a cluster. Data commands use a client. Admin commands query individual nodes, which need not
 * have joined yet.
 *
 * Owns: the connections, for the duration of each call.
 */
import { createSystemClock, createSystemRandom, silentLog } from '../../membership/environment/index.ts'
import { createWebSocketTransport, type TlsSource, type TokenSource } from '../../membership/transport/index.ts'
import { checkAddress } from '../protocol/address.ts'
import type { Client } from '../client/client.ts'
import type { AdminCallBody, ChangeBody } from '../client/calls/call.ts'
import { callDeadlineMs, fillSessionOptions } from '../client/options.ts'
import type { Runner } from '../client/calls/runner.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import { StoreError } from '../errors.ts'
import type { NodeReport } from '../admin/cluster-health.ts'
import { STATUS_TIMEOUT_MS } from '../admin/cluster-report.ts'
import type { Survey } from '../admin/survey.ts'
import type { NodeExplanation, NodeStatus } from '../admin/status.ts'
import { type Arguments, DEFAULT_ADDRESS, type Terminal } from './command.ts'
import { parseToken } from './options/access.ts'
import { parseTls } from './options/tls.ts'
import { unlessRefused, WaitNotice } from './refusal.ts'

/** The nodes to contact and how to connect to them. */
export interface ClusterTarget {
  readonly nodes: readonly string[]
  readonly deadlineMs: number
  /** Only present on a terminal. */
  readonly notice?: WaitNotice | undefined
  readonly tls?: TlsSource | undefined
  readonly token?: TokenSource | undefined
}

/**
 * Reads `--node`, `--deadline`, the token and the TLS options. @throws {UsageError}; {StoreError} STORE_INVALID_OPTIONS
 */
export function parseTarget(given: Arguments, terminal: Terminal): ClusterTarget {
  const nodes = given.texts('node').length === 0 ? [DEFAULT_ADDRESS] : given.texts('node')
  for (const node of nodes) checkAddress('--node', node)
  const deadlineMs = given.time('deadline', 'deadline-ms')
  return {
    nodes,
    deadlineMs: callDeadlineMs({ deadlineMs }, 10_000),
    notice: terminal.interactiveErrors === true ? new WaitNotice(nodes, line => terminal.error(line)) : undefined,
    tls: parseTls(given),
    token: parseToken(given)
  }
}

/** Awaits a request to the target's nodes, and tells the user of a terminal if they do not respond. */
export function reach<T>({ notice }: ClusterTarget, contact: Promise<T>): Promise<T> {
  return notice?.during(contact) ?? contact
}

async function useClient<K, T>(
  target: ClusterTarget,
  keyEncoding: 'utf8' | 'buffer',
  work: (client: Client<K, Buffer>) => Promise<T>
): Promise<T> {
  const { nodes, deadlineMs, tls } = target
  // Loaded lazily so that `coterie start` uses less memory.
  const { connect } = await import('../client/connect.ts')
  const client = await reach(
    target,
    connect<K, Buffer>(nodes, { deadlineMs, keyEncoding, valueEncoding: 'buffer', tls, token: target.token })
  )
  try {
    return await work(client)
  } finally {
    await client.close()
  }
}

/** Connects a client, runs `work` and closes the client. @throws {StoreError} STORE_NO_SEED if no node responds */
export function withClient<T>(target: ClusterTarget, work: (client: Client<string, Buffer>) => Promise<T>): Promise<T> {
  return useClient(target, 'utf8', work)
}

/** Like `withClient`, but with binary keys. */
export function withBytesClient<T>(
  target: ClusterTarget,
  work: (client: Client<Buffer, Buffer>) => Promise<T>
): Promise<T> {
  return useClient(target, 'buffer', work)
}

/** Fetches the cluster view. @throws {StoreError} STORE_NO_SEED if no node responds */
export const fetchView = (target: ClusterTarget): Promise<ClusterView> =>
  withClient(target, client => Promise.resolve(client.view!))

type NodeResult<T> =
  { readonly node: string; readonly status: T } | { readonly node: string; readonly error: StoreError }

function unwrap<T>(result: NodeResult<T>): T {
  if ('error' in result) throw result.error
  return result.status
}

/**
 * Sends the same admin request to all nodes in parallel. A request that changes a node must name the cluster, so in
 * that case the view is fetched first and all nodes must belong to the same cluster.
 */
async function queryNodes<T>(
  nodes: readonly string[],
  target: ClusterTarget,
  body: AdminCallBody
): Promise<NodeResult<T>[]> {
  const { isChange } = await import('../client/calls/call.ts')
  return await withRunner(nodes, target, async runner => {
    // Without a quorum there may be no view. Such an order names its configuration instead.
    if (isChange(body) && (body.kind !== 'force' || body.force.recovery === undefined))
      await reach(target, runner.refresh(target.deadlineMs))
    const results = Promise.all(
      nodes.map(async (node): Promise<NodeResult<T>> => {
        try {
          const send = (signal?: AbortSignal): Promise<unknown> => runner.ask(node, body, { signal })
          // A change may have taken effect before its node went down, which only the runner can tell.
          const status = await (isChange(body) || target.nodes.includes(node) ? send() : unlessRefused(node, send))
          return { node, status: status as T }
        } catch (error) {
          if (!(error instanceof StoreError)) throw error
          return { node, error }
        }
      })
    )
    return await reach(target, results)
  })
}

/**
 * Asks a node why the view change of `epoch` was decided.
 * @returns null if the node has no record of it
 * @throws {StoreError} if the node does not respond
 */
export async function fetchExplanation(
  node: string,
  target: ClusterTarget,
  epoch: number
): Promise<NodeExplanation | null> {
  const [answer] = await queryNodes<NodeExplanation | null>([node], target, { kind: 'explain', epoch })
  return unwrap(answer!)
}

/** Runs `work` with a new runner, which has not fetched the cluster view yet, and then closes it. */
export async function withRunner<T>(
  nodes: readonly string[],
  { deadlineMs, tls, token }: ClusterTarget,
  work: (runner: Runner) => Promise<T>
): Promise<T> {
  const clock = createSystemClock()
  const transport = createWebSocketTransport({ clock, log: silentLog, tls, token })
  await transport.start()
  const { Runner } = await import('../client/calls/runner.ts')
  const runner = new Runner(
    { transport, clock, random: createSystemRandom(), log: silentLog },
    fillSessionOptions({ seeds: nodes, deadlineMs })
  )
  try {
    return await work(runner)
  } finally {
    runner.close()
    await transport.close()
  }
}

/** Fetches each node's status, after applying `change` if given. Nodes that are still joining also respond. */
export async function fetchStatuses(
  nodes: readonly string[],
  target: ClusterTarget,
  change?: ChangeBody
): Promise<NodeResult<NodeStatus>[]> {
  return await queryNodes<NodeStatus>(nodes, target, change ?? { kind: 'status' })
}

/** The statuses of the nodes that have responded. */
export const statusesIn = (reports: readonly NodeReport[]): NodeStatus[] =>
  reports.flatMap(report => ('status' in report ? [report.status] : []))

/** Fetches the statuses of the nodes that respond within `deadlineMs`, and skips the others. */
export async function respondingStatuses(
  nodes: readonly string[],
  target: ClusterTarget,
  deadlineMs = STATUS_TIMEOUT_MS
): Promise<NodeStatus[]> {
  return statusesIn(await fetchStatuses(nodes, { ...target, deadlineMs }))
}

/** Fetches each node's survey of its partitions. @throws {StoreError} if any node does not respond */
export async function fetchSurveys(nodes: readonly string[], target: ClusterTarget): Promise<Survey[]> {
  return (await queryNodes<Survey>(nodes, target, { kind: 'survey' })).map(unwrap)
}

/** Like `fetchStatuses` for the `--node` addresses, but throws the first error instead of returning it. */
export async function requireStatuses(target: ClusterTarget, change?: ChangeBody): Promise<NodeStatus[]> {
  return (await fetchStatuses(target.nodes, target, change)).map(unwrap)
}
