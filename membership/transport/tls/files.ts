/**
 * Reloads certificate files that are replaced while the process runs, as cert-manager, certbot and Kubernetes do.
 *
 * The files are checked when a connection starts, at most once a second, so there is no timer and nothing to close.
 */
import { X509Certificate } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import type { Clock } from '../../environment/environment.ts'
import { createSystemClock } from '../../environment/system.ts'
import { describeValue } from '../../base/validation.ts'
import { decodeText } from '../../environment/text-file.ts'
import { optionChecks } from '../../base/option-validation.ts'
import { checkTlsNames, type TransportTls } from './options.ts'

/** The argument of {@link tlsFromFiles}: the paths of PEM files, and any other TLS options. */
export interface TlsFiles extends Omit<TransportTls, 'ca' | 'cert' | 'key' | 'pfx' | 'crl'> {
  /** The file with the certificates of the authorities to trust. */
  readonly ca?: string | undefined
  /** The file with this process's certificate, followed by any intermediate certificates. */
  readonly cert?: string | undefined
  /** The file with the certificate's private key. */
  readonly key?: string | undefined
}

/** Minimum time between two checks of the files. */
const CHECK_INTERVAL_MS = 1000

const sources = new WeakMap<() => TransportTls, TlsFiles>()

const pathOf = (file: string | URL | undefined): string | undefined =>
  file instanceof URL ? fileURLToPath(file) : file

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

function readPem(path: string): string {
  const bytes = readFileSync(path)
  try {
    return decodeText(bytes, 'the file')
  } catch (cause) {
    return optionChecks.fail(`${path} is not in PEM format: ${(cause as Error).message}`, cause)
  }
}

/** Reads and parses the certificates of authorities, because `node:tls` silently ignores damaged certificates. */
function readAuthorities(path: string): string {
  const text = readPem(path)
  const certificates = text.match(CERTIFICATE) ?? []
  if (certificates.length === 0) optionChecks.fail(`${path} has no certificate in PEM format`)
  try {
    for (const certificate of certificates) new X509Certificate(certificate)
  } catch (cause) {
    optionChecks.fail(`${path} has a damaged certificate: ${(cause as Error).message}`, cause)
  }
  return text
}

/** Validates the paths, but not yet the contents of the files. */
function checkFiles(files: TlsFiles): void {
  optionChecks.record(files, 'files')
  checkTlsNames(files)
  for (const name of ['ca', 'cert', 'key'] as const) {
    const path: unknown = files[name]
    if (path === undefined || path instanceof URL) continue
    if (typeof path !== 'string' || path === '')
      optionChecks.fail(`${name} must be the path of a PEM file, not ${describeValue(path)}`)
    else if (path.includes('-----BEGIN'))
      optionChecks.fail(
        `${name} must be the path of a PEM file, not its text: to pass PEM text, set the option tls without tlsFromFiles`
      )
  }
}

/** Changes when a file is written or replaced, including through a symbolic link. */
function stampOf(path: string): string {
  const { ino, size, mtimeNs, ctimeNs } = statSync(path, { bigint: true })
  return `${ino} ${size} ${mtimeNs} ${ctimeNs}`
}

/**
 * Creates TLS options from files, for `startNode`, `connect` and transports. New connections use the current contents
 * of the files.
 * @returns a function that returns the same object until a file changes. It throws if a file is unreadable or has no
 * certificate.
 * @throws {MembershipError} MEMBERSHIP_INVALID_OPTIONS if a path is not a string
 */
export function tlsFromFiles(files: TlsFiles, clock: Pick<Clock, 'now'> = createSystemClock()): () => TransportTls {
  checkFiles(files)
  const { ca, cert, key, ...others } = files
  const paths = [ca, cert, key].filter(path => path !== undefined)
  let checkedAt = -Infinity
  let stamps: string | undefined
  let options: TransportTls
  const read = (): TransportTls => {
    if (stamps !== undefined && clock.now() - checkedAt < CHECK_INTERVAL_MS) return options
    checkedAt = clock.now()
    const now = paths.map(stampOf).join()
    if (now === stamps) return options
    options = {
      ...others,
      ...(ca === undefined ? {} : { ca: readAuthorities(ca) }),
      ...(cert === undefined ? {} : { cert: readFileSync(cert) }),
      ...(key === undefined ? {} : { key: readFileSync(key) })
    }
    stamps = now
    return options
  }
  sources.set(read, { ...others, ca: pathOf(ca), cert: pathOf(cert), key: pathOf(key) })
  return read
}

/** The argument of `tlsFromFiles` that gave this function, from which another thread can create its own. */
export const filesOfTls = (source: () => TransportTls): TlsFiles | undefined => sources.get(source)
