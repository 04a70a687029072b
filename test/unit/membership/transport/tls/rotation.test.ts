/**
 * Certificate rotation while nodes and clients run, with real files and sockets.
 *
 * Mutations caught: a server or dialler keeps its first certificate; a half-written pair replaces the good pair,
 * crashes the process, or is logged for every connection; connections close when the files change.
 */
import { execFileSync } from 'node:child_process'
import { createPrivateKey, generateKeyPairSync } from 'node:crypto'
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect as connectTls } from 'node:tls'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../../../../membership/index.ts'
import { reloadingTls, type TransportTls } from '../../../../../membership/transport/tls/options.ts'
import { connect, type CoterieNode, startNode, tlsFromFiles } from '../../../../../store/index.ts'
import { findProgram } from '../../../../programs.ts'

const HAS_OPENSSL = findProgram('openssl') !== undefined

const directory = mkdtempSync(join(tmpdir(), 'coterie-rotation-'))
const at = (name: string): string => join(directory, name)
const openssl = (...args: string[]): void => {
  execFileSync('openssl', args, { cwd: directory, stdio: 'pipe' })
}

/** LibreSSL, the `openssl` of macOS, would otherwise spell out the curve's parameters, which TLS rejects. */
const NEW_KEY = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-pkeyopt', 'ec_param_enc:named_curve']

/** Creates a certificate authority. */
function authority(name: string): void {
  openssl(
    'req',
    '-x509',
    ...NEW_KEY,
    '-nodes',
    '-days',
    '2',
    '-subj',
    `/CN=${name}`,
    '-keyout',
    `${name}.key`,
    '-out',
    `${name}.pem`
  )
}

function certificate(name: string, issuer: string): void {
  writeFileSync(at('names'), 'subjectAltName=IP:127.0.0.1,DNS:nodes.test')
  openssl('req', ...NEW_KEY, '-nodes', '-subj', `/CN=${name}`, '-keyout', `${name}.key`, '-out', `${name}.csr`)
  openssl(
    'x509',
    '-req',
    '-in',
    `${name}.csr`,
    '-CA',
    `${issuer}.pem`,
    '-CAkey',
    `${issuer}.key`,
    '-CAcreateserial',
    '-days',
    '2',
    '-extfile',
    'names',
    '-out',
    `${name}.pem`
  )
}

/** Installs a certificate and its key in the files that the nodes and clients watch. */
function install(name: string): void {
  copyFileSync(at(`${name}.pem`), at('tls.crt'))
  copyFileSync(at(`${name}.key`), at('tls.key'))
}

beforeAll(() => {
  if (!HAS_OPENSSL) return
  authority('old')
  authority('new')
  certificate('first', 'old')
  certificate('second', 'old')
  certificate('third', 'new')
})
afterAll(() => {
  rmSync(directory, { recursive: true, force: true })
})

/** Connects, and returns the common name in the server's certificate. */
function presentedName(address: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connectTls(
      { host: '127.0.0.1', port: Number(address.split(':')[1]), rejectUnauthorized: false, ...readPair('first') },
      () => {
        resolve(String(socket.getPeerCertificate().subject.CN))
        socket.destroy()
      }
    ).on('error', reject)
  })
}

const readPair = (name: string) => ({ cert: readFileSync(at(`${name}.pem`)), key: readFileSync(at(`${name}.key`)) })

test('a cluster rotates its certificates and its authority without a restart, and ignores a mismatched pair', async context => {
  context.skip(!HAS_OPENSSL)
  install('first')
  copyFileSync(at('old.pem'), at('ca.crt'))
  const log: string[] = []
  const logger = {
    ...silentLog,
    info: (_: unknown, text: string) => {
      log.push(text)
    },
    error: (fields: object, text: string) => {
      log.push(`${text} ${JSON.stringify(fields)}`)
    }
  }
  const files = { cert: at('tls.crt'), key: at('tls.key'), ca: at('ca.crt'), requestCert: true }
  const start = async (name: string, options: object): Promise<CoterieNode> => {
    const node = await startNode(
      { directory: at(name), partitions: 16, membership: { preset: 'test' }, ...options },
      { tls: tlsFromFiles(files), log: name === 'a' ? logger : silentLog }
    )
    onTestFinished(() => node.close())
    return node
  }
  const first = await start('a', { found: true })
  const early = await connect([first.address], { tls: tlsFromFiles(files) })
  onTestFinished(() => early.close())
  expect(await presentedName(first.address)).toBe('first')

  install('second')
  await expect.poll(() => presentedName(first.address)).toBe('second')
  expect(log.filter(text => text.includes('new certificates'))).toEqual(['new connections use the new certificates'])

  // The new key is written, but not yet its certificate.
  copyFileSync(at('third.key'), at('tls.key'))
  await expect
    .poll(async () => {
      await presentedName(first.address)
      return log.filter(text => text.includes('cannot be used'))
    })
    .toHaveLength(1)
  expect(await presentedName(first.address)).toBe('second')
  writeFileSync(at('tls.crt'), readFileSync(at('third.pem')).subarray(0, 100))
  await expect
    .poll(async () => {
      await presentedName(first.address)
      return log.filter(text => text.includes('cannot be used'))
    })
    .toHaveLength(2)
  expect(await presentedName(first.address)).toBe('second')

  // The new authority must be trusted before its certificates are used.
  install('second')
  writeFileSync(at('ca.crt'), readFileSync(at('old.pem'), 'utf8') + readFileSync(at('new.pem'), 'utf8'))
  await expect
    .poll(async () => {
      await presentedName(first.address)
      return log.filter(text => text.includes('use the new certificates')).length
    })
    .toBe(2)
  install('third')
  await expect.poll(() => presentedName(first.address)).toBe('third')
  const second = await start('b', { seeds: [first.address] })
  expect(second.status().members).toBe(2)
  await early.put('k', 'v')
  const late = await connect([second.address], { tls: tlsFromFiles({ ...files, servername: 'nodes.test' }) })
  onTestFinished(() => late.close())
  expect(await late.get('k')).toBe('v')
  expect(log.filter(text => text.includes('BEGIN'))).toEqual([])
})

test('throws the first error of a TLS function, but keeps the previous options after a later error', context => {
  context.skip(!HAS_OPENSSL)
  const errors: unknown[] = []
  const log = {
    ...silentLog,
    error: (fields: unknown) => {
      errors.push(fields)
    }
  }
  expect(() =>
    reloadingTls(() => {
      throw new Error('no vault')
    }, log)()
  ).toThrow('no vault')
  expect(() => reloadingTls(() => ({ cert: 'x', key: 'y' }), log)()).toThrow()
  let broken = false
  const good = readPair('first')
  const latest = reloadingTls(() => {
    if (broken) throw new Error('no vault')
    return good
  }, log)
  expect(latest()).toBe(good)
  broken = true
  expect(latest()).toBe(good)
  expect(latest()).toBe(good)
  expect(errors).toEqual([{ reason: 'no vault' }])
})

test('rejects a missing key or a key of the wrong type, at the start and in a rotation', context => {
  context.skip(!HAS_OPENSSL)
  const good = readPair('first')
  const other = generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' })
  expect(() => reloadingTls({ ...good, key: other }, silentLog)).toThrow(
    'the key (ed25519) does not belong to the certificate (ec)'
  )
  for (const wrong of [
    { ...good, key: other },
    { ...good, key: [{ pem: other }] },
    { ...good, key: '' },
    { key: good.key }
  ]) {
    const errors: unknown[] = []
    let given: TransportTls = good
    const latest = reloadingTls(() => given, {
      ...silentLog,
      error: fields => {
        errors.push(fields)
      }
    })
    latest()
    given = wrong
    expect([latest(), latest()]).toEqual([good, good])
    expect(errors).toHaveLength(1)
  }
})

test('accepts encrypted keys, lists of keys, and one file with both key and certificate', context => {
  context.skip(!HAS_OPENSSL)
  const { cert, key } = readPair('first')
  const pem = createPrivateKey(key).export({
    type: 'pkcs8',
    format: 'pem',
    cipher: 'aes-128-cbc',
    passphrase: 'secret'
  })
  const both = Buffer.concat([key, cert])
  const forms = [
    { cert, key: pem, passphrase: 'secret' },
    { cert: [cert], key: [{ pem, passphrase: 'secret' }] },
    { cert: both, key: both }
  ]
  for (const options of forms) expect(reloadingTls(options, silentLog)()).toBe(options)
})

test('names a file that is unreadable or has no certificate', () => {
  expect(() => tlsFromFiles({ ca: at('none.pem') })()).toThrow('none.pem')
  writeFileSync(at('empty.pem'), 'hello')
  expect(() => tlsFromFiles({ ca: at('empty.pem') })()).toThrow('empty.pem has no certificate in PEM format')
})
