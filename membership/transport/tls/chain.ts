/**
 * Finds the certificates that a process's own certificate depends on: its intermediates and its authority.
 *
 * A CA file may hold many authorities. Only the one that signed the chain counts, so a replaced or unrelated authority
 * can expire without a warning. If another node still depends on it, that node reports it.
 *
 * Pure, except for a TLS handshake in memory.
 */
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { duplexPair, PassThrough } from 'node:stream'
import { connect, createSecureContext, type DetailedPeerCertificate, TLSSocket } from 'node:tls'
import { warningTime } from '../../base/expiry.ts'
import type { TransportTls } from './options.ts'

export interface ChainLink {
  readonly kind: 'certificate' | 'intermediate' | 'authority'
  readonly subject: string
  /** Wall-clock times in milliseconds. */
  readonly warnAt: number
  readonly expiresAt: number
}

/** One certificate of this process, followed by any others that come with it. */
type Presented = readonly X509Certificate[]

const PEM = /-----BEGIN ((?:TRUSTED |X509 )?CERTIFICATE)-----[^-]+-----END \1-----/g

const textOf = (pem: string | ArrayBufferView): string =>
  typeof pem === 'string' ? pem : Buffer.from(pem.buffer, pem.byteOffset, pem.byteLength).toString()

const listOf = <Item>(given: Item | Item[] | undefined): Item[] => ([given].flat() as Item[]).filter(Boolean)

function parse(pem: string | ArrayBufferView): X509Certificate[] {
  const certificates: X509Certificate[] = []
  try {
    for (const text of textOf(pem).match(PEM) ?? []) certificates.push(new X509Certificate(text))
  } catch {
    // `node:tls` also uses only the certificates before a damaged one.
  }
  return certificates
}

const expiryOf = (certificate: X509Certificate): number => Date.parse(certificate.validTo)

const isSignedBy = (certificate: X509Certificate, issuer: X509Certificate): boolean =>
  certificate.checkIssued(issuer) && certificate.verify(issuer.publicKey)

/** `checkIssued` fails for a certificate whose key may not sign others. */
const isSelfSigned = (certificate: X509Certificate): boolean =>
  certificate.subject === certificate.issuer && certificate.verify(certificate.publicKey)

const linkOf = (kind: ChainLink['kind'], certificate: X509Certificate): ChainLink => ({
  kind,
  // A certificate with alternative names needs no subject.
  subject: ((certificate.subject as string | undefined) ?? certificate.subjectAltName ?? '').replaceAll('\n', ', '),
  warnAt: warningTime(Date.parse(certificate.validFrom), expiryOf(certificate)),
  expiresAt: expiryOf(certificate)
})

/** Of several issuers, follows the one that lasts longest. Like OpenSSL, it prefers those in the CA file. */
function issuersOf(certificate: X509Certificate, presented: Presented, trusted: Presented): ChainLink[] {
  if (isSelfSigned(certificate)) return []
  const lastOf = (candidates: Presented): X509Certificate | undefined =>
    candidates.filter(issuer => isSignedBy(certificate, issuer)).sort((a, b) => expiryOf(b) - expiryOf(a))[0]
  const issuer = lastOf(trusted) ?? lastOf(presented)
  if (issuer === undefined) return []
  // Authorities may have signed each other.
  const rest = (candidates: Presented): Presented => candidates.filter(other => other !== issuer)
  const above = issuersOf(issuer, rest(presented), rest(trusted))
  const isTop = above.length === 0 && (trusted.includes(issuer) || isSelfSigned(issuer))
  return [linkOf(isTop ? 'authority' : 'intermediate', issuer), ...above]
}

/** The options for each single certificate. There may be one for each type of key. */
const identitiesOf = ({ cert, pfx, ...rest }: TransportTls): TransportTls[] => [
  ...listOf(cert).map(one => ({ ...rest, cert: one })),
  ...listOf(pfx).map(one => ({ ...rest, key: undefined, pfx: [one] }))
]

function presentedBy(identity: TransportTls): Presented {
  if (identity.pfx === undefined) return parse(identity.cert as string | Buffer)
  const socket = new TLSSocket(new PassThrough(), { isServer: true, secureContext: createSecureContext(identity) })
  const certificate = socket.getX509Certificate()
  socket.destroy()
  return listOf(certificate)
}

/**
 * Returns the chain of each certificate in the options.
 * @param hidden the result of `hiddenIssuers`
 */
export function chainOf(options: TransportTls, hidden: Presented = []): ChainLink[] {
  const trusted = listOf(options.ca).flatMap(parse)
  const links = identitiesOf(options).flatMap(identity => {
    const [own, ...others] = presentedBy(identity)
    if (own === undefined) return []
    const issuers = issuersOf(own, [...others, ...hidden], trusted)
    if (trusted.length === 0 || isSelfSigned(own) || issuers.at(-1)?.kind === 'authority')
      return [linkOf('certificate', own), ...issuers]
    // The CA file is only for the certificates of others. None of them is accepted once its last authority has expired.
    const last = trusted.reduce((a, b) => (expiryOf(b) > expiryOf(a) ? b : a))
    return [linkOf('certificate', own), ...issuers, linkOf('authority', last)]
  })
  return [...new Map(links.map(link => [JSON.stringify(link), link])).values()]
}

/**
 * Returns the issuers that are not among the options as PEM: those in a `pfx`, and without `ca` those that Node.js
 * trusts by default. Only a handshake reveals them.
 */
export async function hiddenIssuers(options: TransportTls): Promise<X509Certificate[]> {
  const identities = identitiesOf(options).filter(({ pfx, ca }) => pfx !== undefined || !ca)
  return (await Promise.all(identities.map(issuersInHandshake))).flat()
}

async function issuersInHandshake({ cert, key, pfx, passphrase, ca }: TransportTls): Promise<X509Certificate[]> {
  const [serverEnd, clientEnd] = duplexPair()
  const secureContext = createSecureContext({ cert, key, pfx, passphrase })
  const server = new TLSSocket(serverEnd, { isServer: true, secureContext })
  const client = connect({ socket: clientEnd, ca, rejectUnauthorized: false })
  // Destroying one side also fails the other, after the outcome is known.
  server.on('error', error => client.destroy(error))
  client.on('error', () => server.destroy())
  try {
    await once(client, 'secureConnect')
    const chain = new Set<DetailedPeerCertificate>()
    let next: DetailedPeerCertificate | undefined = client.getPeerCertificate(true).issuerCertificate
    for (; next !== undefined && !chain.has(next); next = next.issuerCertificate) chain.add(next)
    return [...chain].map(({ raw }) => new X509Certificate(raw))
  } finally {
    client.destroy()
    server.destroy()
  }
}
