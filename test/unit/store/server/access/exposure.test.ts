/** A node that other machines could reach needs access control. The nodes beyond loopback here are never started. */
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { createNode, createSecret, type NodeOptions } from '../../../../../store/index.ts'
import { runInTerminal } from '../../cli/terminal.ts'

const folder = mkdtempSync(join(tmpdir(), 'coterie-exposure-'))
afterAll(() => rmSync(folder, { recursive: true }))
const directory = join(folder, 'data')

const EXPOSED: Partial<NodeOptions>[] = [
  { listen: '0.0.0.0:7000', advertise: '127.0.0.1:7000' },
  { listen: '[::]:7000', advertise: '127.0.0.1:7000', http: false },
  { listen: 'node.invalid:7000', secretFile: undefined },
  { http: '0.0.0.0:8000' }
]

test.each(EXPOSED)('a node with %j is created only with a secret or anonymous access', exposed => {
  const options = { directory, dev: true, ...exposed }
  expect(() => createNode(options)).toThrow(
    expect.objectContaining({
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringMatching(/--secret-file.*--anonymous all/)
    })
  )
  expect(createNode({ ...options, secret: createSecret() }).status().access).toMatchObject({ exposed: false })
  expect(createNode({ ...options, anonymous: 'all' }).status().access).toMatchObject({ exposed: true })
  expect(existsSync(directory)).toBe(false)
})

test.each(['127.0.0.1:0', '127.8.0.1:0', 'localhost:0', '[::1]:0'])('a node on %s needs no set-up', listen => {
  expect(createNode({ directory, dev: true, listen, http: listen }).status().access).toMatchObject({ exposed: false })
})

test.each([
  ['start', 'COTERIE_TLS_CERT'],
  ['config', 'COTERIE_TLS_VERIFY'],
  ['status', 'COTERIE_TLS_CA']
])('coterie %s exits with 2 if %s is empty', async (command, variable) => {
  const { code, errors } = await runInTerminal([command], { environment: { [variable]: '' } })
  expect([code, errors.join()]).toEqual([2, expect.stringContaining(`${variable} is empty`)])
})
