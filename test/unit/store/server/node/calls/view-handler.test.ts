/**
 * A node responds to a view request immediately or at the next view change, and limits the number of waiting requests.
 *
 * Mutations caught: no request waits; there is no limit; closed connections count; a request gets two responses; the
 * response has the previous view; a client gets a view that it already knows.
 */
import { expect, test } from 'vitest'
import type { Remote } from '../../../../../../membership/environment/environment.ts'
import type { ClusterView } from '../../../../../../store/protocol/client-messages.ts'
import { ViewHandler } from '../../../../../../store/server/node/calls/view-handler.ts'
import { FakeCluster } from '../../../client/fixture.ts'

const WAITING_MAX = 1000

interface Told {
  readonly connection: number
  readonly request: number
  readonly epoch: number | undefined
  readonly code?: string
}

interface Asked {
  readonly service: ViewHandler
  readonly cluster: FakeCluster
  readonly told: Told[]
  readonly ask: (connection: number, request: number, after?: number) => void
}

function service(): Asked {
  const cluster = new FakeCluster(['a', 'b', 'c'])
  const made = new ViewHandler()
  const told: Told[] = []
  made.changeView(cluster.configuration, cluster.state)
  const ask = (connection: number, request: number, after?: number): void => {
    const reply = (message: unknown): void => {
      const { request, view, code } = message as { request: number; view?: ClusterView; code?: string }
      told.push({ connection, request, epoch: view?.epoch, ...(code === undefined ? {} : { code }) })
    }
    const remote: Remote = { address: undefined, connectionId: connection, reply, queuedBytes: () => 0 }
    made.handle({ kind: 'view', request, cluster: 0, protocol: 1, ...(after === undefined ? {} : { after }) }, remote)
  }
  return { service: made, cluster, told, ask }
}

test('responds immediately to a request with no epoch or a past epoch, and otherwise once at the next view change', () => {
  const { service: made, cluster, told, ask } = service()
  const { epoch } = cluster
  ask(1, 10)
  ask(2, 20, epoch - 1)
  expect(told).toEqual([
    { connection: 1, request: 10, epoch },
    { connection: 2, request: 20, epoch }
  ])
  told.length = 0
  ask(1, 11, epoch)
  ask(2, 21, epoch)
  expect(told).toEqual([])
  cluster.change(['d'], [])
  made.changeView(cluster.configuration, cluster.state)
  expect(told).toEqual([
    { connection: 1, request: 11, epoch: epoch + 1 },
    { connection: 2, request: 21, epoch: epoch + 1 }
  ])
  cluster.change(['e'], [])
  made.changeView(cluster.configuration, cluster.state)
  expect(told).toHaveLength(2)
})

test("holds a request until there is a newer view than the client's, even on a lagging node", () => {
  const { service: made, cluster, told, ask } = service()
  const { epoch } = cluster
  ask(1, 10, epoch + 1)
  cluster.change(['d'], [])
  made.changeView(cluster.configuration, cluster.state)
  expect(told).toEqual([])
  cluster.change(['e'], [])
  made.changeView(cluster.configuration, cluster.state)
  expect(told).toEqual([{ connection: 1, request: 10, epoch: epoch + 2 }])
})

test('holds one request per connection, and sends the oldest request the current view when the limit is reached', () => {
  const { service: made, cluster, told, ask } = service()
  const { epoch } = cluster
  ask(0, 1, epoch)
  ask(0, 2, epoch)
  for (let connection = 1; connection < WAITING_MAX; connection++) ask(connection, 1, epoch)
  expect(told).toEqual([])
  ask(WAITING_MAX, 1, epoch)
  expect(told).toEqual([{ connection: 0, request: 2, epoch }])
  cluster.change(['d'], [])
  made.changeView(cluster.configuration, cluster.state)
  expect(told).toHaveLength(1 + WAITING_MAX)
})

test('fails all waiting requests when the node fails', () => {
  const { service: made, cluster, told, ask } = service()
  ask(1, 10, cluster.epoch)
  made.fail({ kind: 'error', code: 'STORE_FAILED', message: '', definite: true, epoch: 0 })
  expect(told).toEqual([{ connection: 1, request: 10, epoch: undefined, code: 'STORE_FAILED' }])
})

test('does not count closed connections against the limit', () => {
  const { service: made, cluster, told, ask } = service()
  for (let connection = 0; connection < WAITING_MAX; connection++) ask(connection, 1, cluster.epoch)
  made.connectionClosed(7)
  ask(WAITING_MAX, 1, cluster.epoch)
  expect(told).toEqual([])
  ask(WAITING_MAX + 1, 1, cluster.epoch)
  expect(told).toHaveLength(1)
})
