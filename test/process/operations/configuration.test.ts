/** End-to-end tests of a node configured through environment variables and a file, with commands and TLS. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { run } from '../../../store/cli/run.ts'
import { NodeProcess } from '../../../store/testing/verify/node-process.ts'
import { fakeTerminal } from '../../unit/store/cli/terminal.ts'
import { launchCli } from '../harness/cli.ts'

const folder = mkdtempSync(join(tmpdir(), 'coterie-configuration-'))
afterAll(() => {
  rmSync(folder, { recursive: true })
})

const path = (name: string): string => join(folder, name)
const coterie = (args: readonly string[], environment: Record<string, string> = {}) =>
  launchCli(args, { env: { ...process.env, ...environment } }).result

test('config prints the options that start would use, with their sources', async () => {
  writeFileSync(path('node.json'), JSON.stringify({ listen: '127.0.0.1:7999', zone: 'rack-7', seed: ['127.0.0.1:1'] }))
  const { code, stdout } = await coterie(['config', '--config', path('node.json'), '--zone', 'rack-8', '--json'], {
    COTERIE_EXPECT: '3'
  })
  expect(code).toBe(0)
  expect(JSON.parse(stdout)).toEqual({
    ok: true,
    settings: [
      { name: 'zone', value: 'rack-8', source: 'command line' },
      { name: 'expect', value: '3', source: 'environment' },
      { name: 'listen', value: '127.0.0.1:7999', source: 'file' },
      { name: 'seed', value: '127.0.0.1:1', source: 'file' }
    ]
  })
})

test('a misspelt variable fails the start and suggests the right name', async () => {
  const { code, stderr } = await coterie(['start'], { COTERIE_DIRECTORYY: path('x') })
  expect(code).toBe(2)
  expect(stderr).toContain('unknown variable COTERIE_DIRECTORYY; did you mean COTERIE_DIRECTORY?')
})

test('a node loads the commands module named in its file, and coterie run calls them', async () => {
  writeFileSync(
    path('commands.mjs'),
    `
    export async function add (store, { key, by }) {
      const sum = Number(await store.get(key) ?? 0) + by
      if (sum < 0) throw Object.assign(new Error('too little'), { code: 'TOO_LITTLE' })
      store.put(key, sum)
      return { sum, before: Buffer.from([0xff]) }
    }`
  )
  writeFileSync(
    path('commands.json'),
    JSON.stringify({ commands: path('commands.mjs'), partitions: 8, found: true, listen: '127.0.0.1:0' })
  )
  const node = new NodeProcess(['--directory', path('commands-data'), '--config', path('commands.json')])
  try {
    const { address } = (await node.event('ready')) as { address: string }
    const { terminal, out } = fakeTerminal({ input: () => Promise.resolve(Buffer.from('\uFEFF{"key":"a","by":-3}')) })
    const asked = ['--tag', 'a', '--node', address]
    expect(await run(['run', 'add', '{"key":"a","by":2}', ...asked], terminal)).toBe(0)
    expect(await run(['run', 'add', '--stdin', '--json', ...asked], terminal)).toBe(1)
    expect(out[0]).toBe('{"sum":2,"before":{"base64":"/w=="}}')
    expect(JSON.parse(out[1]!)).toMatchObject({
      code: 'COMMAND_FAILED',
      definite: true,
      cause: { name: 'Error', message: 'too little', code: 'TOO_LITTLE' }
    })
  } finally {
    await node.kill()
  }
})

test('with mutual TLS, the node serves only clients that trust its CA and present a certificate', async () => {
  const openssl = spawnSync(
    'openssl',
    [
      'req',
      '-x509',
      '-newkey',
      'ec',
      '-pkeyopt',
      'ec_paramgen_curve:prime256v1',
      '-nodes',
      '-days',
      '2',
      '-subj',
      '/CN=coterie',
      '-addext',
      'subjectAltName=IP:127.0.0.1',
      '-keyout',
      path('key.pem'),
      '-out',
      path('cert.pem')
    ],
    { encoding: 'utf8' }
  )
  expect(openssl.status, openssl.stderr).toBe(0)
  const files = ['--tls-ca', path('cert.pem'), '--tls-cert', path('cert.pem'), '--tls-key', path('key.pem')]
  const node = new NodeProcess([
    '--directory',
    path('data'),
    '--listen',
    '127.0.0.1:0',
    '--found',
    '--partitions',
    '8',
    ...files,
    '--tls-verify'
  ])
  try {
    const { address } = (await node.event('ready')) as { address: string }
    expect(await coterie(['put', 'a', 'secret', '--node', address, ...files])).toMatchObject({ code: 0 })
    expect(await coterie(['get', 'a', '--node', address, ...files])).toMatchObject({ code: 0, stdout: 'secret\n' })
    expect((await coterie(['status', '--node', address, ...files])).stdout).toContain(
      'All keys can be read and written'
    )
    const variables = {
      COTERIE_TLS_CA: path('cert.pem'),
      COTERIE_TLS_CERT: path('cert.pem'),
      COTERIE_TLS_KEY: path('key.pem')
    }
    expect(await coterie(['get', 'a', '--node', address], variables)).toMatchObject({ code: 0, stdout: 'secret\n' })
    expect(
      (await coterie(['get', 'a', '--node', address, '--tls-ca', path('cert.pem'), '--deadline', '3s'])).code
    ).toBe(1)
    expect((await coterie(['get', 'a', '--node', address, '--deadline', '3s'])).code).toBe(1)
  } finally {
    await node.kill()
  }
})
