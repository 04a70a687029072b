/**
 * A PostgreSQL primary and two standbys on loopback. A commit waits until the primary and one standby have synced it,
 * which is the promise of a majority of three. Linux only.
 *
 * Owns: the servers.
 */
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { PostgresServer, programIn } from './postgres-server.ts'
import { freePorts, isInstalled } from './server.ts'

const PROGRAMS = ['initdb', 'postgres', 'pg_basebackup', 'psql']
const STANDBYS = ['standby1', 'standby2']
/** The connections of one run of the driver may still be closing when the next run connects. */
const CONNECTIONS_PER_WORKER = 2
const SPARE_CONNECTIONS = 20
/** Keys compare as bytes, as they do in the other systems. */
export const TABLE =
  'CREATE TABLE items (key text COLLATE "C" PRIMARY KEY, value bytea NOT NULL, version bigint DEFAULT 1)'
const BACKGROUND_PIDS = "SELECT pid FROM pg_stat_activity WHERE backend_type IN ('checkpointer', 'startup')"

/** Returns the path of a program that the directory lacks. */
export const missingProgram = (programs: string): string | undefined =>
  PROGRAMS.map(name => programIn(programs, name)).find(program => !isInstalled(program))

export class PostgresCluster {
  /** The processes that still work when a load has ended: they write checkpoints, and replay the log. */
  readonly pids: number[] = []
  /** The primary is the first. */
  readonly #servers: PostgresServer[] = []

  private constructor() {}

  /** @param workers the most operations in flight. Everything but the limit of connections is left at its default */
  static async start(programs: string, workers: number): Promise<PostgresCluster> {
    const cluster = new PostgresCluster()
    try {
      await cluster.#form(programs, workers)
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    }
  }

  async #form(programs: string, workers: number): Promise<void> {
    const [port, ...standbyPorts] = await freePorts(1 + STANDBYS.length)
    const settings = {
      max_connections: CONNECTIONS_PER_WORKER * workers + SPARE_CONNECTIONS,
      synchronous_commit: 'on',
      synchronous_standby_names: `ANY 1 (${STANDBYS.join(', ')})`
    }
    const primary = await PostgresServer.start({ programs, port: port!, settings })
    this.#servers.push(primary)
    for (const [index, name] of STANDBYS.entries())
      this.#servers.push(await primary.startStandby(name, standbyPorts[index]!))
    await eventually(WAIT_TIMEOUT_MS, async () => {
      const { length } = await primary.query("SELECT pid FROM pg_stat_replication WHERE sync_state = 'quorum'")
      return length === STANDBYS.length ? undefined : `${length} of ${STANDBYS.length} standbys can confirm a commit`
    })
    await primary.query(TABLE)
    for (const server of this.#servers) this.pids.push(...(await server.query(BACKGROUND_PIDS)).map(Number))
  }

  endpoint(): Promise<string> {
    return Promise.resolve(this.#servers[0]!.url)
  }

  /** The CPU time of each server so far. */
  cpuMs(): number[] {
    return this.#servers.map(server => server.cpuMs)
  }

  async close(): Promise<void> {
    await Promise.all(this.#servers.map(server => server.close()))
  }
}
