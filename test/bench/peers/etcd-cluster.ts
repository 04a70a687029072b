/**
 * Three etcd servers on loopback.
 *
 * Owns: the servers, their directories and a Node.js client for each.
 */
import { Etcd3 } from 'etcd3'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { cpuTimesMs } from '../store/cpu-time.ts'
import { freePorts, Server } from './server.ts'

const SERVERS = 3
/**
 * etcd's defaults allow neither batches of 1,000 puts nor more than 2 GB of data. Everything else is left at its
 * default.
 */
const LIMITS = ['--max-txn-ops', '1000', '--quota-backend-bytes', '8000000000']

export class EtcdCluster {
  readonly #urls: readonly string[]
  readonly #servers: readonly Server[]
  readonly #clients: readonly Etcd3[]
  #leader = 0

  private constructor(ports: readonly number[]) {
    const urls = ports.map(port => `http://127.0.0.1:${port}`)
    const peerUrls = urls.slice(SERVERS)
    this.#urls = urls.slice(0, SERVERS)
    this.#servers = this.#urls.map(
      (url, index) =>
        new Server('etcd', [
          '--name',
          `node${index}`,
          '--data-dir',
          'data',
          '--logger',
          'zap',
          '--log-level',
          'error',
          ...LIMITS,
          '--listen-client-urls',
          url,
          '--advertise-client-urls',
          url,
          '--listen-peer-urls',
          peerUrls[index]!,
          '--initial-advertise-peer-urls',
          peerUrls[index]!,
          '--initial-cluster',
          peerUrls.map((peerUrl, other) => `node${other}=${peerUrl}`).join(',')
        ])
    )
    this.#clients = this.#urls.map(hosts => new Etcd3({ hosts }))
  }

  static async start(): Promise<EtcdCluster> {
    const cluster = new EtcdCluster(await freePorts(2 * SERVERS))
    try {
      await cluster.findLeader()
      return cluster
    } catch (error) {
      await cluster.close()
      throw new Error(`etcd did not start: ${cluster.#servers[0]!.output}`, { cause: error })
    }
  }

  get pids(): number[] {
    return this.#servers.map(({ pid }) => pid)
  }
  get directories(): string[] {
    return this.#servers.map(({ directory }) => directory)
  }

  /** Clients talk to the leader, because a follower would forward every request to it. */
  get leaderUrl(): string {
    return this.#urls[this.#leader]!
  }
  get leader(): Etcd3 {
    return this.#clients[this.#leader]!
  }

  /** The CPU time of each server so far. */
  cpuMs(): number[] {
    return cpuTimesMs(this.pids)
  }

  /** Finds the leader again, because heavy load can cause an election, and returns its URL. */
  async endpoint(): Promise<string> {
    await this.findLeader()
    return this.leaderUrl
  }

  /** Waits until there is a leader, and updates `leader` and `leaderUrl`. */
  async findLeader(): Promise<void> {
    await eventually(WAIT_TIMEOUT_MS, async () => {
      try {
        const statuses = await Promise.all(this.#clients.map(client => client.maintenance.status()))
        const index = statuses.findIndex(({ leader, header }) => leader !== '0' && leader === header.member_id)
        if (index < 0) return 'etcd has no leader'
        this.#leader = index
        return undefined
      } catch (error) {
        return `etcd does not respond: ${String(error)}`
      }
    })
  }

  async close(): Promise<void> {
    for (const client of this.#clients) client.close()
    await Promise.all(this.#servers.map(server => server.close()))
  }
}
