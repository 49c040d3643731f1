// Derives the keys of a document, following the section "Keys" of protocol/documents/README.md.

import { createHash, createHmac, pbkdf2Sync } from 'node:crypto'
import { chacha20poly1305 } from '@noble/ciphers/chacha.js'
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
    if (at > bytes.length) throw new Error('a field is truncated')
    return bytes.subarray(at - length, at)
  }
  const number = (length: number) => take(length).readUIntBE(0, length)
  const list = <Item>(item: () => Item) => Array.from({ length: number(2) }, item)
  return { take, number, list }
}

export const memberId = (signingKey: Uint8Array) => sha256(Uint8Array.of(0x91, 0x24), signingKey)
export const documentId = (creator: Uint8Array, salt: Uint8Array) =>
  sha256('waypost/1 document id', creator, salt)

export function passwordSeed(network: string, name: string, password: string): Buffer {
  const salt = `waypost/1 document password${JSON.stringify([network, name])}`
  return pbkdf2Sync(password.normalize('NFKC'), salt, 600_000, 32, 'sha256')
}

export function memberOf(seed: Uint8Array) {
  const signing = ml_dsa65.keygen(derive(seed, 'signing'))
  const sealing = xWing.keygen(derive(seed, 'sealing'))
  const [id, accessKey] = [memberId(signing.publicKey), derive(seed, 'access')]
  return {
    id,
    accessKey,
    signingKey: signing.publicKey,
    record: join(id, signing.publicKey, sealing.publicKey, sha256(accessKey)),
    sign: (context: string, message: Uint8Array) =>
      ml_dsa65.sign(message, signing.secretKey, { context: join(context) }),
    envelopeOf(keys: Uint8Array): Buffer {
      const { cipherText, sharedSecret } = xWing.encapsulate(sealing.publicKey)
      return join(cipherText, chacha20poly1305(sharedSecret, zeros(12)).encrypt(keys))
    },
    openEnvelope(envelope: Buffer): Uint8Array {
      const secret = xWing.decapsulate(envelope.subarray(0, 1120), sealing.secretKey)
      return chacha20poly1305(secret, zeros(12)).decrypt(envelope.subarray(1120))
    },
  }
}

export type Member = ReturnType<typeof memberOf>

export const isSigned = (key: Uint8Array, context: string, message: Uint8Array, signature: Uint8Array) =>
  signature.length === 3309 && ml_dsa65.verify(signature, message, key, { context: join(context) })

export const unseal = (readKey: Uint8Array, use: string, sealed: Buffer) =>
  chacha20poly1305(derive(readKey, 'content'), sealed.subarray(0, 12), join(use)).decrypt(sealed.subarray(12))
