/** Parsed batches and calls count against a memory limit, because they take far more room than their JSON. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { WAIT_MS_MAX } from '../../../../store/http/base/byte-budget.ts'
import { CALLS } from '../../../../store/http/data/calls.ts'
import { type ByteClient, KeyRoutes } from '../../../../store/http/data/keys.ts'
import { errorResponse } from '../../../../store/http/base/responses.ts'
import { BodyStream } from '../../../../store/http/base/body-stream.ts'
import { ManualClock } from '../client/fixture.ts'
import { eventually } from '../server/access/cluster.ts'

const MIB = 1024 * 1024

test.each([
  ['batch', { operations: new Array(400).fill({ type: 'del', key: 'k' }) }],
  ['call', { tag: 't', input: new Array(1600).fill(0) }]
])('a %s is not parsed while another fills the limit', async (kind, json) => {
  const clock = new ManualClock()
  const commits: (() => void)[] = []
  const commit = (): Promise<unknown> => new Promise(resolve => commits.push(() => resolve([])))
  const client = { batchEntries: commit, runEntry: commit }
  const routes = new KeyRoutes(
    { connect: async () => client as unknown as ByteClient, clock, closing: new AbortController().signal },
    { uploadBytesMax: MIB, operationBytesMax: MIB, downloadBytesMax: MIB }
  )
  const server = createServer((request, response) => {
    const bodyStream = new BodyStream(request, response, clock)
    const given = [new URLSearchParams(), bodyStream, () => {}] as const
    const served = kind === 'batch' ? routes.serveBatch(...given) : routes.serveCall(CALLS['/run/']('c'), ...given)
    served.catch((error: unknown) => bodyStream.refuse(errorResponse(error)))
  })
  onTestFinished(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/batch`
  const body = JSON.stringify(json)
  const statuses: number[] = []
  const post = async (): Promise<number> =>
    statuses.push((await fetch(url, { method: 'POST', headers: { 'coterie-write': '1' }, body })).status)

  const first = post()
  await eventually(() => expect(commits).toHaveLength(1))
  const second = post()
  await eventually(async () => {
    await clock.advance(WAIT_MS_MAX)
    expect(statuses.length + commits.length).toBe(2)
  })
  expect([statuses, commits.length]).toEqual([[503], 1])
  commits[0]!()
  await Promise.all([first, second])
  const third = post()
  await eventually(() => expect(commits).toHaveLength(2))
  commits[1]!()
  await third
  expect(statuses).toEqual([503, 200, 200])
})
