// The algorithms of links and rooms from `node:crypto`, with which the golden tests check our
// bytes. Nothing here shares code with Waypost or with noble.

import * as node from 'node:crypto'

type Part = Uint8Array | string

export const join = (...parts: Part[]) => Buffer.concat(parts.map((part) => Buffer.from(part)))

export const uint = (length: number, value: number) =>
  Buffer.from(value.toString(16).padStart(2 * length, '0'), 'hex')

export const sha256 = (...parts: Part[]) => node.hash('sha256', join(...parts), 'buffer')

export const hmac = (key: Uint8Array, ...parts: Part[]) =>
  node
    .createHmac('sha256', key)
    .update(join(...parts))
    .digest()

export function sealGcm(key: Uint8Array, nonce: Uint8Array, aad: Part, plaintext: Part): Buffer {
  const cipher = node.createCipheriv('aes-256-gcm', key, nonce).setAAD(join(aad))
  return join(cipher.update(join(plaintext)), cipher.final(), cipher.getAuthTag())
}

/** What precedes a raw key in its DER encoding. */
const DER_PREFIX = {
  ed25519Public: '302a300506032b6570032100',
  x25519Public: '302a300506032b656e032100',
  x25519Private: '302e020100300506032b656e04220420',
  mlKemSeed: '3054020100300b060960864801650304040204428040',
  mlDsaPublic: '308207b2300b0609608648016503040312038207a100',
}

const toDer = (kind: keyof typeof DER_PREFIX, raw: Uint8Array) =>
  ({ key: join(Buffer.from(DER_PREFIX[kind], 'hex'), raw), format: 'der' }) as const

const importPublic = (kind: keyof typeof DER_PREFIX, raw: Uint8Array) =>
  node.createPublicKey({ ...toDer(kind, raw), type: 'spki' })

const importPrivate = (kind: keyof typeof DER_PREFIX, raw: Uint8Array) =>
  node.createPrivateKey({ ...toDer(kind, raw), type: 'pkcs8' })

const exportPublic = (key: node.KeyObject, length: number) =>
  node.createPublicKey(key).export({ format: 'der', type: 'spki' }).subarray(-length)

/** Checks an Ed25519 signature of an identity, or of one of its connection keys. */
export function isCompactSignature(
  { preimage, publicKey }: { preimage: Uint8Array; publicKey: Uint8Array },
  context: string,
  message: Uint8Array,
  signature: Uint8Array,
): boolean {
  const signed = join(uint(1, context.length), context, preimage, message)
  return node.verify(null, signed, importPublic('ed25519Public', publicKey), signature)
}

/** Checks the ML-DSA signature of a persistent identity, whose public key has a 33-byte header. */
export function isMlDsaSignature(
  publicKey: Uint8Array,
  context: string,
  message: Uint8Array,
  signature: Uint8Array,
): boolean {
  const key = { key: importPublic('mlDsaPublic', publicKey.subarray(33)), context: join(context) }
  return node.verify(null, join(publicKey.subarray(0, 33), message), key, signature)
}

export function xWingKeyPair(seed: Uint8Array) {
  const seeds = node.createHash('shake256', { outputLength: 96 }).update(seed).digest()
  const mlKem = importPrivate('mlKemSeed', seeds.subarray(0, 64))
  const x25519 = importPrivate('x25519Private', seeds.subarray(64))
  const x25519Public = exportPublic(x25519, 32)

  function decapsulate(ciphertext: Uint8Array): Buffer {
    const point = ciphertext.subarray(1088)
    const secrets = join(
      node.decapsulate(mlKem, ciphertext.subarray(0, 1088)),
      node.diffieHellman({ privateKey: x25519, publicKey: importPublic('x25519Public', point) }),
    )

    return node.hash('sha3-256', join(secrets, point, x25519Public, '\\.//^\\'), 'buffer')
  }

  return { publicKey: join(exportPublic(mlKem, 1184), x25519Public), decapsulate }
}
