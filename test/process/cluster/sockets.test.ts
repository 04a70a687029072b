/**
 * A node with more idle connections than file descriptors keeps writing, and still accepts nodes and clients.
 *
 * Mutations caught: sockets are counted only after the WebSocket upgrade; no descriptors are reserved for files.
 */
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtemp, rm } from 'node:fs/promises'
import { connect as connectTcp } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test } from 'vitest'
import { connect } from '../../../store/client/connect.ts'
import { CLI, type NodeEvent, NodeProcess } from '../../../store/testing/verify/node-process.ts'
import { POSIX } from '../../platform.ts'

const DESCRIPTORS = 160
const IDLE = 400
/** Enough data to fill a LevelDB log several times. */
const VALUES = 40
const VALUE_BYTES = 512 * 1024

test.runIf(POSIX)('idle connections beyond the open file limit affect neither the node nor its clients', async () => {
  const root = await mkdtemp(join(tmpdir(), 'coterie-sockets-'))
  onTestFinished(() => rm(root, { recursive: true, force: true }))
  const args = [
    'start',
    '--json',
    '--found',
    '--listen',
    '127.0.0.1:0',
    '--directory',
    join(root, 'a'),
    '--partitions',
    '8',
    '--replicas',
    '1'
  ]
  const child = spawn('sh', ['-c', `ulimit -n ${DESCRIPTORS}; exec "$0" "$@"`, process.execPath, CLI, ...args], {
    stdio: ['pipe', 'pipe', 'pipe']
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  let errors = ''
  child.stderr.on('data', (data: Buffer) => {
    errors += data.toString()
  })
  const address = await new Promise<string>((resolve, reject) => {
    child.once('exit', () => reject(new Error(`the node ended: ${errors}`)))
    createInterface({ input: child.stdout }).on('line', line => {
      const event = JSON.parse(line) as NodeEvent
      if (event.event === 'ready') resolve(event.address)
    })
  })
  const early = await connect([address])
  for (let index = 0; index < IDLE; index++) {
    const idle = connectTcp(Number(address.split(':')[1]), '127.0.0.1')
      .on('error', () => {})
      .resume()
    onTestFinished(() => void idle.destroy())
  }
  const values = Array.from({ length: VALUES }, () => randomBytes(VALUE_BYTES / 2).toString('hex'))
  for (const [index, value] of values.entries()) await early.put(`key ${index}`, value)
  const late = await connect([address])
  for (const [index, value] of values.entries())
    expect((await late.get(`key ${index}`)) === value, `key ${index}`).toBe(true)
  const second = new NodeProcess(['--seed', address, '--listen', '127.0.0.1:0', '--directory', join(root, 'b')])
  try {
    expect(await second.event('joined')).toMatchObject({ event: 'joined' })
  } finally {
    await second.kill()
  }
  await early.close()
  await late.close()
  expect(child.exitCode).toBeNull()
  expect(errors.match(/refusing connections/g)).toHaveLength(1)
})
