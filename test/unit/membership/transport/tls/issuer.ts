/** Creates certificates for 127.0.0.1 with any validity, which `openssl` can do only from version 3.4. */
import { generateKeyPairSync, type KeyObject, randomBytes, sign, X509Certificate } from 'node:crypto'

export interface Issued {
  readonly name: string
  readonly keys: { readonly publicKey: KeyObject; readonly privateKey: KeyObject }
  readonly cert: string
  readonly key: string
}

function element(tag: number, ...content: (Uint8Array | readonly number[])[]): Buffer {
  const body = Buffer.concat(content.map(part => Uint8Array.from(part)))
  const { length } = body
  const size = length < 0x80 ? [length] : length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.from([tag, ...size, ...body])
}

const sequence = (...content: Uint8Array[]): Buffer => element(0x30, ...content)
const oid = (...bytes: number[]): Buffer => element(0x06, bytes)
const commonName = (name: string): Buffer =>
  sequence(element(0x31, sequence(oid(0x55, 4, 3), element(0x0c, Buffer.from(name)))))
const generalizedTime = (ms: number): Buffer =>
  element(0x18, Buffer.from(new Date(ms).toISOString().replace(/[-:T]|\.\d+/g, '')))

const ECDSA_SHA256 = sequence(oid(0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2))
const IS_AUTHORITY = sequence(oid(0x55, 0x1d, 19), element(0x04, sequence(element(0x01, [0xff]))))
const LOOPBACK = sequence(oid(0x55, 0x1d, 17), element(0x04, sequence(element(0x87, [127, 0, 0, 1]))))

/** Without `by`, the certificate is self-signed. With `keys`, it renews the certificate that has them. */
export function issue(
  name: string,
  [from, to]: readonly [number, number],
  { by, keys = generateKeyPairSync('ec', { namedCurve: 'P-256' }) }: { by?: Issued; keys?: Issued['keys'] } = {}
): Issued {
  const body = sequence(
    element(0xa0, element(0x02, [2])),
    element(0x02, [1], randomBytes(8)),
    ECDSA_SHA256,
    commonName(by?.name ?? name),
    sequence(generalizedTime(from), generalizedTime(to)),
    commonName(name),
    keys.publicKey.export({ type: 'spki', format: 'der' }),
    element(0xa3, sequence(IS_AUTHORITY, LOOPBACK))
  )
  const signature = element(0x03, [0], sign('sha256', body, (by?.keys ?? keys).privateKey))
  const cert = new X509Certificate(sequence(body, ECDSA_SHA256, signature)).toString()
  return { name, keys, cert, key: keys.privateKey.export({ type: 'pkcs8', format: 'pem' }) as string }
}
