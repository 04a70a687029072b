/**
 * A temporary PostgreSQL server with its default settings, on a Unix socket, and one session of `psql`. Linux only.
 *
 * Owns both until it is disposed of.
 */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { PostgresServer } from '../peers/postgres-server.ts'

const END = 'end of the output'

export class Postgres {
  readonly #server: PostgresServer
  readonly #psql: ChildProcessWithoutNullStreams
  readonly #lines: AsyncIterator<string>

  /** @param programs the directory of `initdb`, `postgres` and `psql`, or '' for those on the PATH */
  static async start(programs: string): Promise<Postgres> {
    return new Postgres(await PostgresServer.start({ programs }))
  }

  private constructor(server: PostgresServer) {
    this.#server = server
    this.#psql = spawn(...server.psql)
    this.#lines = createInterface(this.#psql.stdout)[Symbol.asyncIterator]()
    this.#psql.stderr.pipe(process.stderr)
  }

  /** The CPU time of all processes of the server so far. */
  get cpuMs(): number {
    return this.#server.cpuMs
  }

  /** Returns the lines of the result. */
  async run(sql: string): Promise<string[]> {
    this.#psql.stdin.write(`${sql}\n\\echo ${END}\n`)
    const lines: string[] = []
    for (;;) {
      const line = await this.#lines.next()
      if (line.done === true) throw new Error('psql has ended')
      if (line.value === END) return lines
      lines.push(line.value)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#psql.stdin.end()
    await this.#server.close()
  }
}
