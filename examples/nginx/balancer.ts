/**
 * Runs nginx with the backends of the current configuration as its upstream list. Copy this file to start your own.
 *
 * It needs no debouncing, because backends that fail together leave in one view change.
 */
import type { Membership } from 'coterie/membership'
import { type ChildProcess, spawn } from 'node:child_process'
import { renameSync, writeFileSync } from 'node:fs'
import { delimiter, join } from 'node:path'

/** The backends are the members that have the tag `http`. */
export const backendsOf = ({ configuration }: Membership): string[] =>
  configuration.members.flatMap(({ metadata }) => metadata.tags['http'] ?? []).sort()

export class Balancer {
  reloads = 0
  readonly #membership: Membership
  readonly #directory: string
  readonly #port: number
  #backends: readonly string[] = []

  /** @param directory nginx's prefix, which holds its configuration and its log */
  constructor(membership: Membership, directory: string, port: number) {
    this.#membership = membership
    this.#directory = directory
    this.#port = port
  }

  /** Starts nginx. Stop it with SIGTERM, because SIGKILL would leave its worker running. */
  start(): ChildProcess {
    this.#write(backendsOf(this.#membership))
    return spawn('nginx', ['-p', this.#directory, '-c', 'nginx.conf', '-e', 'error.log'], {
      // Debian installs nginx in /usr/sbin, which only root has on its PATH.
      env: { ...process.env, PATH: `${process.env['PATH']}${delimiter}/usr/sbin` },
      stdio: ['ignore', 'ignore', 'inherit']
    })
  }

  /** Reloads nginx whenever the backends change. Call it once nginx responds: an earlier SIGHUP would end it. */
  follow(nginx: ChildProcess): void {
    const update = (): void => {
      const backends = backendsOf(this.#membership)
      if (backends.join() === this.#backends.join()) return
      this.#write(backends)
      nginx.kill('SIGHUP')
      this.reloads++
    }
    this.#membership.on('view-change', update)
    update()
  }

  #write(backends: readonly string[]): void {
    this.#backends = backends
    // nginx refuses an empty upstream list.
    const servers = backends.length > 0 ? backends : ['127.0.0.1 down']
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(name => `${name}_temp_path ${name};`)
    const file = join(this.#directory, 'nginx.conf')
    writeFileSync(
      `${file}.new`,
      `daemon off; pid nginx.pid; error_log error.log; events {}
      http {
        access_log off; ${temporary.join(' ')}
        upstream backends { ${servers.map(server => `server ${server};`).join(' ')} }
        server {
          listen 127.0.0.1:${this.#port};
          add_header X-Backends ${backends.length};
          # Until the reload, nginx retries a GET on the next backend if one refuses the connection.
          location / { proxy_pass http://backends; }
        }
      }`
    )
    // An earlier reload may be reading the file.
    renameSync(`${file}.new`, file)
  }
}
