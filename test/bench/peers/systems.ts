/**
 * Clusters of three servers that the `peers` benchmark compares: ours, etcd, and Redis Cluster. Each has its data on the disk of this machine, syncs
 * every write before it answers, and is used through a client library for Node.js.
 */
import { Etcd3 } from 'etcd3'
import { Cluster as RedisClient, Redis } from 'ioredis'
import { connect } from '../../../store/index.ts'
import { eventually, PATIENCE_MS } from '../../../store/verify/eventually.ts'
import { ProcessCluster } from '../../../store/verify/process-cluster.ts'
import { freePorts, isInstalled, Server } from './server.ts'

export interface System {
  readonly name: string
  /** What it promises of a write that it has answered. */
  readonly promise: string
  /** The processes of its servers. */
  readonly pids: readonly number[]
  put (key: string, value: Buffer): Promise<unknown>
  get (key: string): Promise<unknown>
  close (): Promise<void>
}

const NODES = 3
const HOST = '127.0.0.1'
const REDIS_SLOTS = 16_384

async function coterie (partitions: number): Promise<System> {
  const cluster = await ProcessCluster.form({ nodes: NODES, partitions })
  const client = await connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view' })
  return {
    name: 'coterie',
    promise: 'linearizable, on the disks of a majority',
    pids: Array.from({ length: NODES }, (_, index) => cluster.node(index).pid),
    put: (key, value) => client.put(key, value),
    get: key => client.get(key),
    close: async () => { await client.close(); await cluster.close() }
  }
}

/** The client talks to the leader: a follower would pass every request on to it. */
async function etcd (): Promise<System> {
  const ports = await freePorts(2 * NODES)
  const url = (index: number): string => `http://${HOST}:${ports[index]}`
  const cluster = Array.from({ length: NODES }, (_, index) => `node${index}=${url(NODES + index)}`).join(',')
  const servers = Array.from({ length: NODES }, (_, index) => new Server('etcd', [
    '--name', `node${index}`, '--data-dir', 'data', '--logger', 'zap', '--log-level', 'error',
    '--listen-client-urls', url(index), '--advertise-client-urls', url(index),
    '--listen-peer-urls', url(NODES + index), '--initial-advertise-peer-urls', url(NODES + index), '--initial-cluster', cluster
  ]))
  const clients = Array.from({ length: NODES }, (_, index) => new Etcd3({ hosts: url(index) }))
  const close = async (): Promise<void> => {
    for (const client of clients) client.close()
    await Promise.all(servers.map(server => server.close()))
  }
  try {
    let leader = clients[0]!
    await eventually(PATIENCE_MS, async () => {
      try {
        const statuses = await Promise.all(clients.map(client => client.maintenance.status()))
        const index = statuses.findIndex(({ leader: id, header }) => id !== '0' && id === header.member_id)
        if (index < 0) return 'etcd has no leader'
        leader = clients[index]!
        return undefined
      } catch (error) {
        return `etcd does not answer: ${String(error)}`
      }
    })
    return {
      name: 'etcd',
      promise: 'linearizable, on the disks of a majority',
      pids: servers.map(({ pid }) => pid),
      put: (key, value) => leader.put(key).value(value).exec(),
      get: key => leader.get(key).buffer(),
      close
    }
  } catch (error) {
    await close()
    throw new Error(`etcd did not start: ${servers[0]!.output}`, { cause: error })
  }
}

async function redis (): Promise<System> {
  const ports = await freePorts(2 * NODES)
  const servers = Array.from({ length: NODES }, (_, index) => new Server('redis-server', [
    '--port', String(ports[index]), '--bind', HOST, '--cluster-enabled', 'yes', '--cluster-port', String(ports[NODES + index]),
    '--appendonly', 'yes', '--appendfsync', 'always', '--save', ''
  ]))
  const nodes = ports.slice(0, NODES).map(port => ({ host: HOST, port }))
  const closing: (() => void)[] = []
  const close = async (): Promise<void> => {
    for (const end of closing) end()
    await Promise.all(servers.map(server => server.close()))
  }
  try {
    const share = Math.ceil(REDIS_SLOTS / NODES)
    const admins: Redis[] = []
    for (const [index, node] of nodes.entries()) {
      const admin = new Redis(node)
      admins.push(admin)
      closing.push(() => { admin.disconnect() })
      // It connects again until the server listens.
      admin.on('error', () => {})
      await admin.call('CLUSTER', 'ADDSLOTSRANGE', index * share, Math.min(REDIS_SLOTS, (index + 1) * share) - 1)
      if (index > 0) await admin.call('CLUSTER', 'MEET', HOST, ports[0]!, ports[NODES]!)
    }
    await eventually(PATIENCE_MS, async () => {
      const states = await Promise.all(admins.map(admin => admin.call('CLUSTER', 'INFO')))
      return states.every(state => String(state).includes('cluster_state:ok')) ? undefined : 'Redis Cluster is still forming'
    })
    // Not earlier: this client closes its connections to a cluster that is still forming.
    const client = new RedisClient(nodes, { enableAutoPipelining: true })
    closing.push(() => { client.disconnect() })
    return {
      name: 'redis cluster',
      promise: 'on one disk: a key is lost with its server, and without that server nobody can use it',
      pids: servers.map(({ pid }) => pid),
      put: (key, value) => client.set(key, value),
      get: key => client.getBuffer(key),
      close
    }
  } catch (error) {
    await close()
    throw new Error(`redis-server did not start: ${servers[0]!.output}`, { cause: error })
  }
}

/** Starts ours, and the others as far as their programs are installed. @param partitions of our store */
export async function startSystems (partitions: number): Promise<System[]> {
  const systems = [await coterie(partitions)]
  try {
    if (isInstalled('etcd')) systems.push(await etcd())
    if (isInstalled('redis-server')) systems.push(await redis())
    return systems
  } catch (error) {
    await Promise.all(systems.map(system => system.close()))
    throw error
  }
}
