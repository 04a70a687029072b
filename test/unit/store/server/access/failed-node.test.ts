/** Tests the HTTP routes of a node that has failed, and so no longer learns of revocations. */
import type { EventEmitter } from 'node:events'
import { expect, onTestFinished, test } from 'vitest'
import { SecuredCluster } from './cluster.ts'

test('a failed node serves no keys to tokens, and still serves its metrics', async () => {
  const cluster = new SecuredCluster()
  onTestFinished(() => cluster.close())
  await cluster.form(1)
  const token = cluster.token('leaked', { write: ['a/'], monitor: true })
  const put = (): Promise<Response> => cluster.fetch('/kv/a/1', token, { method: 'PUT', body: 'x' })
  expect((await put()).status).toBe(204)
  const stream = await cluster.fetch('/changes?prefix=a/', token)

  ;(cluster.nodes[0]!.membership as EventEmitter).emit('halted', new Error('the disk is broken'))

  const refused = await put()
  expect(refused.status).toBe(503)
  expect(await refused.json()).toMatchObject({ code: 'NOT_READY', definite: true })
  await expect(stream.text()).rejects.toThrow()
  expect((await cluster.fetch('/metrics', token)).status).toBe(200)
})
