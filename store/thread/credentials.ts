/**
 * Gives the host's clients the TLS options and the secret of the node. The host already has those that were passed as
 * arguments. Those from the user's module exist only in the thread, which posts each new value.
 *
 * Owns a timer in the thread.
 */
import { isDeepStrictEqual } from 'node:util'
import { createRealClock, type Log, silentLog } from '../../membership/environment/index.ts'
import type { TlsSource } from '../../membership/index.ts'
import { createWebSocketTransport, reloadingTls } from '../../membership/transport/index.ts'
import { resolveNodeAccess, transportOptionsOf } from '../server/access/node-access.ts'
import type { NodeOptions } from '../server/node/setup/options.ts'
import type { ClientAccess } from '../launch/node-clients.ts'
import { optionChecks } from '../base/validation.ts'
import type { Credentials } from './messages.ts'
import type { PluginModule } from './plugin-module.ts'
import { plainCopy } from './setup.ts'

/** As often as files with certificates and secrets are checked. */
const CHECK_INTERVAL_MS = 1000

/** In the thread: posts the module's credentials now, and whenever they change. */
export function shareCredentials(
  { tls, secret }: PluginModule,
  post: (credentials: Credentials) => void,
  log: Log
): void {
  const clock = createRealClock({ unref: true })
  const share = (name: keyof Credentials, source: unknown): void => {
    let posted: unknown
    const check = (): void => {
      const value = plainCopy(typeof source === 'function' ? source() : source, name)
      if (!isDeepStrictEqual(value, posted)) post({ [name]: (posted = value) })
    }
    const recheck = (): void => {
      clock.setTimer(CHECK_INTERVAL_MS, recheck)
      try {
        check()
      } catch (error) {
        // The node calls the same function, and logs its failure as an error.
        log.debug({ error }, `the clients of this node keep the previous ${name}`)
      }
    }
    check()
    if (typeof source === 'function') clock.setTimer(CHECK_INTERVAL_MS, recheck)
  }
  share('tls', tls)
  share('secret', secret)
}

/**
 * In the host: returns the credentials for `connect()`.
 * @param shared updated in place whenever the thread posts new values
 */
export function hostAccess(
  options: NodeOptions,
  { tls: given, log }: { readonly tls: TlsSource | undefined; readonly log: Log },
  shared: Credentials
): Omit<ClientAccess, 'hasTransportPlugin'> {
  const source = shared.tls === undefined ? given : () => shared.tls!
  // The node logs each rotation already.
  const tls = source && reloadingTls(source, silentLog, optionChecks)
  const isText = shared.secret?.startsWith('file:') === false
  const secret = isText ? () => shared.secret! : (shared.secret ?? options.secret)
  const access = resolveNodeAccess({ ...options, secret }, { log: silentLog, tls })
  return {
    tls,
    hasAccessControl: access.keyring !== undefined || access.nodeCertificateName !== undefined,
    createOwnTransport: clock => createWebSocketTransport({ clock, log, tls, ...transportOptionsOf(access) })
  }
}
