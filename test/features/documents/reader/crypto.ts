// Derives the keys of a document, following the section "Keys" of
// protocol/features/documents/README.md.

import { createHash, createHmac, pbkdf2Sync } from 'node:crypto'
import { gcm } from '@noble/ciphers/aes.js'
import { chacha20poly1305 } from '@noble/ciphers/chacha.js'
import { ed25519 } from '@noble/curves/ed25519.js'
import { ml_kem768_x25519 as xWing } from '@noble/post-quantum/hybrid.js'
import { ml_dsa65 } from '@noble/post-quantum/ml-dsa.js'

type Part = Uint8Array | string

export const join = (...parts: Part[]) => Buffer.concat(parts.map((part) => Buffer.from(part)))
export const zeros = (length: number) => Buffer.alloc(length)
export const sha256 = (...parts: Part[]) =>
  createHash('sha256')
    .update(join(...parts))
    .digest()
export const derive = (secret: Uint8Array, label: string) =>
  createHmac('sha256', secret).update(`waypost/1 document ${label}`).digest()

export function uint(length: number, value: number): Buffer {
  const bytes = zeros(length)
  bytes.writeUIntBE(value, 0, length)
  return bytes
}

/** Returns a reader for consecutive fields, which throws if it runs out of bytes. */
export function fieldsOf(bytes: Buffer) {
  let at = 0
  const take = (length = bytes.length - at) => {
    at += length

    if (at > bytes.length) {
      throw new Error('a field is truncated')
    }

    return bytes.subarray(at - length, at)
  }

  const number = (length: number) => take(length).readUIntBE(0, length)
  const list = <Item>(item: () => Item) => Array.from({ length: number(2) }, item)
  return { take, number, list }
}

/** A public signing key begins with the kind and the Ed25519 key. The ML-DSA key follows. */
const headerOf = (signingKey: Uint8Array) => signingKey.subarray(0, 33)
const mlDsaKeyOf = (signingKey: Uint8Array) => signingKey.subarray(33)

/** An ephemeral identity has zeros in place of an ML-DSA key, and signs with Ed25519. */
const isEphemeral = (key: Uint8Array) => key[0] === 0 && zeros(1952).equals(mlDsaKeyOf(key))

function signingKeys(seed: Uint8Array) {
  const expand = (label: string) =>
    createHmac('sha256', seed)
      .update(join(label, uint(1, 1)))
      .digest()
  const mlDsa = ml_dsa65.keygen(expand('waypost/1 ml-dsa seed'))
  const ed25519Seed = expand('waypost/1 ed25519 seed')
  ed25519Seed[0] ||= 1

  const publicKey = join(uint(1, 1), ed25519.getPublicKey(ed25519Seed), mlDsa.publicKey)
  return { publicKey, secretKey: mlDsa.secretKey }
}

export const memberId = (signingKey: Uint8Array) =>
  sha256(
    'waypost/1 peer id',
    headerOf(signingKey),
    isEphemeral(signingKey) ? zeros(32) : sha256(mlDsaKeyOf(signingKey)),
  )
export const documentId = (creator: Uint8Array, salt: Uint8Array) =>
  sha256('waypost/1 document id', creator, salt)

const RANDOM_UUID = /^#?[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/

export function passwordSeed(network: string, room: string, password: string): Buffer {
  const salt = `waypost/1 document password${JSON.stringify([network, { room }])}`
  const rounds = RANDOM_UUID.test(password) ? 1 : 600_000
  return pbkdf2Sync(password.normalize('NFKC'), salt, rounds, 32, 'sha256')
}

/**
 * The key schedule of HPKE in base mode (RFC 9180, section 5.1). No output is longer than one hash.
 */
function hpkeCipher(sharedSecret: Uint8Array, info: Buffer) {
  const prefix = join('HPKE-v1HPKE', uint(2, 0x647a), uint(2, 1), uint(2, 3))
  const hmac = (key: Part, ...parts: Part[]) =>
    createHmac('sha256', key)
      .update(join(...parts))
      .digest()
  const context = join(
    zeros(1),
    hmac('', prefix, 'psk_id_hash'),
    hmac('', prefix, 'info_hash', info),
  )

  const secret = hmac(sharedSecret, prefix, 'secret')
  const expand = (label: string, length: number) =>
    hmac(secret, uint(2, length), prefix, label, context, uint(1, 1)).subarray(0, length)
  return chacha20poly1305(expand('key', 32), expand('base_nonce', 12))
}

export function memberOf(seed: Uint8Array) {
  const signing = signingKeys(derive(seed, 'signing'))
  const sealing = xWing.keygen(derive(seed, 'sealing'))
  const [id, accessKey] = [memberId(signing.publicKey), derive(seed, 'access')]
  const info = (previous: Buffer, role: number) =>
    join('waypost/1 document keys', previous, id, uint(1, role))

  return {
    id,
    accessKey,
    signingKey: signing.publicKey,
    record: join(id, signing.publicKey, sealing.publicKey, sha256(accessKey)),
    sign: (context: string, message: Uint8Array) =>
      ml_dsa65.sign(join(headerOf(signing.publicKey), message), signing.secretKey, {
        context: join(context),
      }),
    envelopeOf(keys: Uint8Array, previous: Buffer, role: number): Buffer {
      const { cipherText, sharedSecret } = xWing.encapsulate(sealing.publicKey)
      return join(cipherText, hpkeCipher(sharedSecret, info(previous, role)).encrypt(keys))
    },
    openEnvelope(envelope: Buffer, previous: Buffer, role: number): Uint8Array {
      const secret = xWing.decapsulate(envelope.subarray(0, 1120), sealing.secretKey)
      return hpkeCipher(secret, info(previous, role)).decrypt(envelope.subarray(1120))
    },
  }
}

export type Member = ReturnType<typeof memberOf>

export function isSigned(
  key: Uint8Array,
  context: string,
  message: Uint8Array,
  signature: Uint8Array,
) {
  if (signature.length !== 3309) {
    return false
  }

  if (!isEphemeral(key)) {
    return ml_dsa65.verify(signature, join(headerOf(key), message), mlDsaKeyOf(key), {
      context: join(context),
    })
  }

  const signed = join(uint(1, context.length), context, uint(1, 0xff), headerOf(key), message)
  const isPadded = zeros(3245).equals(signature.subarray(64))
  return isPadded && ed25519.verify(signature.subarray(0, 64), signed, key.subarray(1, 33))
}

export const unseal = (readKey: Uint8Array, use: string, sealed: Buffer) =>
  gcm(derive(readKey, 'content'), sealed.subarray(0, 12), join(use)).decrypt(sealed.subarray(12))
