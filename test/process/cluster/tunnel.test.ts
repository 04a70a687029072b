/**
 * The CLI and a client behind a tunnel to one node. The nodes run in this process. The others run in processes whose
 * connections to any port but the tunnel's are refused.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect as connectTcp, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'vitest'
import { parseAddress, silentLog } from '../../../membership/environment/index.ts'
import { createSecret, type TlsSource } from '../../../membership/transport/index.ts'
import type { Health } from '../../../store/health/cluster-health.ts'
import { findWitness } from '../../../store/cli/cluster/connection.ts'
import { backup, createToken, type NodeOptions, type NodeStatus, startNode } from '../../../store/index.ts'
import { CLUSTER } from '../../unit/membership/transport/tls/certificates.ts'
import { launchCli, resultOf } from '../harness/cli.ts'

const firewall = (port: number): string => `
import { Socket } from 'node:net'
const { connect } = Socket.prototype
Socket.prototype.connect = function (...args) {
  if (Number(args.flat()[0].port) === ${port}) return connect.apply(this, args)
  process.nextTick(() => this.destroy(Object.assign(new Error('connect ECONNREFUSED'), { code: 'ECONNREFUSED' })))
  return this
}`

const WAITER = `
import { connect } from 'coterie/client'
const [seed, goal, options] = JSON.parse(process.argv[1])
const db = await connect([seed], options)
const ended = new AbortController()
// Reports a state that waiting does not change, instead of waiting for the deadline.
const onProgress = ({ health }) => /^(unknown|unavailable)$/.test(health.state) && ended.abort(health.state)
const result = db.waitFor(goal, { onProgress, signal: ended.signal })
console.log(await result.then(({ state }) => state, error => error.cause ?? error.code))
await db.close()`

const ADVICE = 'run the command on a machine that reaches every node'

async function behindTunnel(
  { expect, onTestFinished }: TestContext,
  size: number,
  { tls, ...options }: Partial<NodeOptions> & { readonly tls?: TlsSource } = {}
) {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-tunnel-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  const start = async (name: string, more: Partial<NodeOptions>) => {
    const settings = { directory: join(directory, name), partitions: 8, ...options, ...more }
    const node = await startNode(settings, { log: silentLog, tls })
    onTestFinished(() => node.kill())
    return node
  }
  const first = await start('0', { found: true })
  const others = Array.from({ length: size - 1 }, (_, index) => start(`${index + 1}`, { seeds: [first.address] }))
  const nodes = [first, ...(await Promise.all(others))]
  const isSettled = ({ partitions: { leading, settled, busy } }: NodeStatus): boolean =>
    leading > 0 && settled === leading && busy === 0
  await expect.poll(() => nodes.every(node => isSettled(node.status()))).toBe(true)

  let sent = ''
  const tunnel = createServer(socket => {
    const remote = connectTcp(parseAddress(first.address))
    for (const [from, to] of [
      [socket, remote],
      [remote, socket]
    ] as const)
      from.on('error', () => to.destroy()).pipe(to)
    socket.on('data', (bytes: Buffer) => (sent += bytes.toString('latin1')))
  })
  await once(tunnel.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void tunnel.close())
  const { port } = tunnel.address() as AddressInfo

  const nodeArgs = ['--import', `data:text/javascript,${encodeURIComponent(firewall(port))}`]
  const coterie = (...args: string[]) => launchCli([...args, '--node', `127.0.0.1:${port}`], { nodeArgs }).result
  return {
    nodes,
    coterie,
    /** The addresses of the nodes that the CLI cannot reach. */
    hidden: nodes
      .slice(1)
      .map(({ address }) => address)
      .sort(),
    sent: () => sent,
    /** Resolves with the state of the health that a client's `waitFor` sees, or with its error code. */
    async waitFor(goal: string, connectOptions: object = {}): Promise<string> {
      const input = JSON.stringify([`127.0.0.1:${port}`, goal, connectOptions])
      const args = [...nodeArgs, '--input-type=module', '--eval', WAITER, input]
      const { stdout, stderr } = await resultOf(spawn(process.execPath, args))
      return stdout.trim() + stderr
    },
    path: (name: string) => join(directory, name),
    async status(...args: string[]) {
      const { code, stdout } = await coterie('status', '--json', '--all', '--exit-code', ...args)
      return { ...(JSON.parse(stdout) as { ok: boolean; health: Health; nodes: { state?: string }[] }), code }
    }
  }
}

describe.concurrent('behind a tunnel to one node', () => {
  test('commands report on the whole cluster, and name the cause if they need every node', async context => {
    const { expect } = context
    const { nodes, coterie, status, hidden, path } = await behindTunnel(context, 4)
    const db = await nodes[0]!.connect()
    context.onTestFinished(() => db.close())
    await db.batch(Array.from({ length: 20 }, (_, index) => ({ type: 'put', key: `key ${index}`, value: 'value' })))

    const report = await status('--wait', 'balanced')
    expect(report).toMatchObject({ code: 0, ok: true, health: { state: 'healthy', nodes: { present: 4 } } })
    expect(report.health.findings).toMatchObject([{ kind: 'out-of-reach', severity: 'note', nodes: hidden }])
    expect(report.nodes.map(({ state }) => state)).toEqual(['ready', 'ready', 'ready', 'ready'])

    const plan = await coterie('plan', '--join', '1', '--json')
    const { stores } = JSON.parse(plan.stdout) as { stores: { space: unknown }[] }
    expect(stores.filter(({ space }) => space !== null)).toHaveLength(4)

    const [upgrade, refused, exported, backedUp, check, force] = await Promise.all([
      coterie('upgrade', '--json'),
      coterie('export'),
      coterie('export', '--inconsistent'),
      coterie('backup', path('backup')),
      coterie('check'),
      coterie('force', '--lost', hidden[0]!)
    ])
    expect(JSON.parse(upgrade.stdout)).toMatchObject({ ok: true, nodes: { length: 4 } })
    expect([refused.code, refused.stdout]).toEqual([1, ''])
    expect(refused.stderr).toMatch(/SNAPSHOT_FAILED.*reaches every node, or pass --inconsistent/s)
    expect([exported.code, exported.stdout.trim().split('\n').length]).toEqual([0, 20])
    expect(exported.stderr).toMatch(/cannot reach .*, and a snapshot needs a direct connection to every leader/)
    expect(backedUp.stderr).toContain('SNAPSHOT_FAILED: this machine cannot reach')
    for (const { code, stderr } of [backedUp, check, force]) {
      expect([code, stderr]).toEqual([1, expect.stringContaining(`next: ${ADVICE}`)])
      expect(stderr).toContain(`this machine cannot reach ${hidden[0]}, ${hidden[1]} and ${hidden[2]}, although`)
    }

    await backup(db, path('backup'))
    await db.clear()
    expect((await coterie('restore', path('backup'))).stdout).toContain('restored 20 keys')
    expect(await coterie('replicas', '2')).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('2 replicas') as string
    })
  })

  test('waitFor sees the whole cluster, even if that is one node', async context => {
    const [three, one] = await Promise.all([behindTunnel(context, 3), behindTunnel(context, 1, { replicas: 1 })])
    const states = await Promise.all([three.waitFor('available'), three.waitFor('balanced'), one.waitFor('balanced')])
    context.expect(states).toEqual(['healthy', 'healthy', 'healthy'])
  })

  test('status still reports nodes that are down', async context => {
    const { expect } = context
    const { nodes, status } = await behindTunnel(context, 3)
    await nodes[2]!.kill()
    await expect.poll(() => nodes[0]!.status().members).toBe(2)
    await expect
      .poll(async () => (await status()).health.findings.map(({ kind }) => kind))
      .toEqual(['missing', 'out-of-reach'])
    expect((await status()).code).toBe(4)
    await nodes[1]!.kill()
    await expect.poll(() => nodes[0]!.status().membership).toBe('isolated')
    expect(await status()).toMatchObject({ code: 5, health: { state: 'unavailable' } })
  })

  test('health is unknown if the node serves no HTTP there', async context => {
    const { expect } = context
    const { coterie, status, hidden } = await behindTunnel(context, 3, { http: false })
    const { code, health } = await status()
    expect([code, health.state, health.partitions.unavailable]).toEqual([1, 'unknown', 0])
    expect(health.findings).toMatchObject([{ kind: 'out-of-reach', nodes: hidden }])
    for (const failed of await Promise.all([coterie('upgrade'), coterie('replicas', '2')]))
      expect([failed.code, failed.stderr]).toEqual([1, expect.stringContaining(`next: ${ADVICE}`)])
  })

  test('a node that has been removed does not count as out of reach', async context => {
    const { expect } = context
    const { nodes } = await behindTunnel(context, 3, { http: false })
    const [named, removed] = [[nodes[0]!.address], nodes[2]!.address]
    await nodes[2]!.kill()
    await expect.poll(() => nodes[0]!.status().members).toBe(2)
    expect(await findWitness([removed], { nodes: named, named, deadlineMs: 10_000 })).toBeUndefined()
  })

  test("without TLS, the user's token is not sent", async context => {
    const { expect } = context
    const secret = createSecret()
    const { status, waitFor, sent, path } = await behindTunnel(context, 3, { secret })
    const token = createToken('operator', { secret, admin: true })
    expect((await status('--token', token)).health.state).toBe('unknown')
    expect(await waitFor('healthy', { token })).toBe('unknown')
    expect(await waitFor('healthy', { token: createToken('reader', { secret, read: [''] }) })).toBe('STORE_FORBIDDEN')
    expect(sent()).not.toMatch(/bearer/i)

    writeFileSync(path('secret'), secret)
    await expect.poll(async () => (await status('--secret-file', path('secret'))).health.state).toBe('healthy')
    const claims = Buffer.from(/Bearer coterie-token-([\w-]+)/.exec(sent())![1]!, 'base64url').toString()
    const { permissions, expiresAt } = JSON.parse(claims) as Record<string, unknown>
    expect([permissions, typeof expiresAt]).toEqual([{ monitor: true }, 'number'])
  })

  test('with TLS, a token is enough', async context => {
    const { expect } = context
    const secret = createSecret()
    const { status, waitFor, path } = await behindTunnel(context, 3, { secret, tls: { ...CLUSTER, ca: CLUSTER.cert } })
    writeFileSync(path('ca.pem'), CLUSTER.cert)
    const token = createToken('operator', { secret, monitor: true })
    expect((await status('--token', token, '--tls-ca', path('ca.pem'), '--wait', 'healthy')).code).toBe(0)
    expect(await waitFor('healthy', { token, tls: { ca: CLUSTER.cert } })).toBe('healthy')
  })
})
