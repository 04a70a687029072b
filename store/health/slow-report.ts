/** Collects the slow requests of all members, for `coterie slow` and the dashboard. The caller provides the connections. */
import { asBuffer, jsonField } from '../../membership/base/index.ts'
import { StoreError } from '../base/errors.ts'
import { decodeSlowRequests, type SlowRequest, slowestOf } from '../protocol/slow-requests.ts'
import { queueOfKey } from '../protocol/queue/queue-records.ts'
import { RECENT_ONLY } from './status.ts'

export const SLOW_REQUESTS_QUERY = Object.freeze({
  kind: 'status',
  slowRequests: true,
  rebalancesSince: RECENT_ONLY
} as const)

/** A slow request as JSON. A key or a tag that is not UTF-8 is base64. */
export interface ListedRequest extends Omit<SlowRequest, 'key' | 'tag'> {
  readonly node: string
  /** It stands for the key of a queue's record. */
  readonly queue?: string
  readonly key?: string
  readonly keyEncoding?: 'base64'
  readonly tag?: string
  readonly tagEncoding?: 'base64'
}

export interface SlowReport<Request = ListedRequest> {
  /** The latest first. */
  readonly requests: readonly Request[]
  /** The addresses of the members that did not respond. */
  readonly unreachable: readonly string[]
  /** The addresses of the members whose release keeps no slow requests. */
  readonly olderNodes: readonly string[]
}

export type NodeSlowRequest = SlowRequest & { readonly node: string }

/** @param ask sends `SLOW_REQUESTS_QUERY` to a member */
export async function reportSlowRequests(
  members: readonly string[],
  ask: (node: string) => Promise<unknown>
): Promise<SlowReport<NodeSlowRequest>> {
  const [unreachable, olderNodes]: [string[], string[]] = [[], []]
  const requestsOf = async (node: string): Promise<NodeSlowRequest[]> => {
    try {
      const slowRequests = decodeSlowRequests(await ask(node))
      if (slowRequests === undefined) olderNodes.push(node)
      return (slowRequests ?? []).map(request => ({ node, ...request }))
    } catch (error) {
      if (!(error instanceof StoreError) || isRefusal(error)) throw error
      unreachable.push(node)
      return []
    }
  }
  const requests = slowestOf((await Promise.all(members.map(requestsOf))).flat())
  return { requests, unreachable: unreachable.sort(), olderNodes: olderNodes.sort() }
}

const isRefusal = ({ code }: StoreError): boolean => code === 'STORE_FORBIDDEN' || code === 'STORE_UNAUTHENTICATED'

export function listedRequest({ key, tag, ...rest }: NodeSlowRequest): ListedRequest {
  const queue = key && queueOfKey(key)
  if (queue !== undefined) return { ...rest, queue: queue.toString() }
  return { ...rest, ...(key && jsonField('key', asBuffer(key))), ...(tag && jsonField('tag', asBuffer(tag))) }
}
