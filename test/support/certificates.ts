import { createHash, generateKeyPairSync, type KeyObject, randomBytes, sign } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { isIPv4 } from 'node:net'
import { join } from 'node:path'

// Node.js can't create certificates, and `npm test` must work without openssl. So this file encodes them (RFC 5280).

/** Encodes a DER value of less than 64 KiB. */
const der = (tag: number, ...parts: readonly Uint8Array[]): Buffer => {
  const content = Buffer.concat(parts)
  const { length } = content
  const longForm = length < 256 ? [0x81, length] : [0x82, length >> 8, length & 255]
  return Buffer.concat([Buffer.from([tag]), Buffer.from(length < 128 ? [length] : longForm), content])
}

const sequence = (...parts: readonly Uint8Array[]): Buffer => der(0x30, ...parts)
const objectId = (hex: string): Buffer => der(0x06, Buffer.from(hex, 'hex'))

const ecdsaWithSha256 = sequence(objectId('2a8648ce3d040302'))
const version3 = der(0xa0, der(0x02, Buffer.of(2)))

const commonName = (name: string): Buffer =>
  sequence(der(0x31, sequence(objectId('550403'), der(0x0c, Buffer.from(name)))))

const utcTime = (ms: number): Buffer =>
  der(0x17, Buffer.from(new Date(ms).toISOString().replace(/^\d\d|[-T:]|\.\d+/g, '')))

const isTrue = der(0x01, Buffer.of(0xff))

/** The extensions of a CA: a critical `basicConstraints` with `CA:TRUE`, and `keyUsage` with `keyCertSign`. */
const isAuthority = Buffer.concat([
  sequence(objectId('551d13'), isTrue, der(0x04, sequence(isTrue))),
  sequence(objectId('551d0f'), der(0x04, der(0x03, Buffer.of(2, 0x04)))),
])

const toKeyId = (key: KeyObject): Buffer =>
  createHash('sha1')
    .update(key.export({ type: 'spki', format: 'der' }))
    .digest()

/** The extensions `subjectKeyIdentifier` and `authorityKeyIdentifier`, which strict verification requires. */
const identifyKeys = (subject: KeyObject, authority: KeyObject): Buffer =>
  Buffer.concat([
    sequence(objectId('551d0e'), der(0x04, der(0x04, toKeyId(subject)))),
    sequence(objectId('551d23'), der(0x04, sequence(der(0x80, toKeyId(authority))))),
  ])

const altName = (host: string): Buffer =>
  isIPv4(host) ? der(0x87, Buffer.from(host.split('.').map(Number))) : der(0x82, Buffer.from(host))

/** The extension `subjectAltName`. */
const isFor = (hosts: readonly string[]): Buffer =>
  sequence(objectId('551d11'), der(0x04, sequence(...hosts.map(altName))))

const newKeys = () => generateKeyPairSync('ec', { namedCurve: 'prime256v1' })

const dayMs = 86_400_000

/** Paths of PEM files. */
export interface Certificate {
  readonly cert: string
  readonly key: string
}

/** A CA and the certificate files that it signs. By default they are valid for two more days. */
export class Authority {
  readonly #keys = newKeys()
  readonly file: string

  constructor(
    readonly folder: string,
    readonly name: string,
  ) {
    this.file = this.#write(name, this.#keys.publicKey, isAuthority, 2)
  }

  get pem(): string {
    return readFileSync(this.file, 'utf8')
  }

  issue(name: string, hosts: readonly string[] = ['127.0.0.1'], days = 2): Certificate {
    const { publicKey, privateKey } = newKeys()
    const key = join(this.folder, `${name}.key`)
    writeFileSync(key, privateKey.export({ type: 'pkcs8', format: 'pem' }), { mode: 0o600 })
    return { cert: this.#write(name, publicKey, isFor(hosts), days), key }
  }

  #write(name: string, publicKey: KeyObject, extension: Buffer, days: number): string {
    const serialNumber = der(0x02, Buffer.of(1), randomBytes(8))
    const validity = sequence(utcTime(Date.now() - 7 * dayMs), utcTime(Date.now() + days * dayMs))
    const content = sequence(
      version3,
      serialNumber,
      ecdsaWithSha256,
      commonName(this.name),
      validity,
      commonName(name),
      publicKey.export({ type: 'spki', format: 'der' }),
      der(0xa3, sequence(extension, identifyKeys(publicKey, this.#keys.publicKey))),
    )
    const signature = der(0x03, Buffer.of(0), sign('sha256', content, this.#keys.privateKey))
    const lines = sequence(content, ecdsaWithSha256, signature)
      .toString('base64')
      .replace(/.{1,64}/g, '$&\n')
    const file = join(this.folder, `${name}.pem`)
    writeFileSync(file, `-----BEGIN CERTIFICATE-----\n${lines}-----END CERTIFICATE-----\n`)
    return file
  }
}
