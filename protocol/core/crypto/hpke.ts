// Single-shot HPKE (RFC 9180) with one cipher suite, in base mode and PSK mode.

import { concat, utf8 } from '../base/formats/bytes.ts'
import { type KemKeyPair, SIZES, type Suite } from './suite.ts'

/** The ids of X-Wing (0x647a), HKDF-SHA256 (0x0001) and ChaCha20-Poly1305 (0x0003). */
const SUITE_ID = concat([utf8('HPKE'), Uint8Array.of(0x64, 0x7a, 0x00, 0x01, 0x00, 0x03)])
const VERSION = utf8('HPKE-v1')
const MODE = { base: 0, psk: 1 } as const
const EMPTY = new Uint8Array()

/** A pre-shared key, which the recipient needs in addition to its private key. */
export interface Psk {
  readonly id: Uint8Array
  /** The key must have at least 32 bytes of entropy. */
  readonly key: Uint8Array
}

/** The context of a message. It must be the same for `seal` and `open`. */
export interface MessageContext {
  readonly info: Uint8Array
  readonly aad?: Uint8Array
  readonly psk?: Psk | undefined
}

/**
 * Returns the encapsulated key followed by the ciphertext, or undefined if the recipient's key is
 * invalid.
 */
export async function seal(
  suite: Suite,
  recipient: Uint8Array,
  plaintext: Uint8Array,
  options: MessageContext,
): Promise<Uint8Array | undefined> {
  const encapsulated = await suite.kem.encapsulate(recipient)
  if (encapsulated === undefined) {
    return undefined
  }

  const { key, nonce } = await schedule(suite, encapsulated.sharedSecret, options)
  encapsulated.sharedSecret.fill(0)

  const ciphertext = await key.seal(nonce, options.aad ?? EMPTY, plaintext)
  return concat([encapsulated.ciphertext, ciphertext])
}

/**
 * Returns undefined if the bytes were not encrypted to this key with the same info, aad and psk.
 */
export async function open(
  suite: Suite,
  recipient: KemKeyPair,
  sealed: Uint8Array,
  options: MessageContext,
): Promise<Uint8Array | undefined> {
  const sharedSecret = await recipient.decapsulate(sealed.subarray(0, SIZES.kemCiphertext))
  if (sharedSecret === undefined) {
    return undefined
  }

  const { key, nonce } = await schedule(suite, sharedSecret, options)
  sharedSecret.fill(0)
  return key.open(nonce, options.aad ?? EMPTY, sealed.subarray(SIZES.kemCiphertext))
}

/**
 * The key schedule of RFC 9180, section 5.1, without the exporter. It erases what it derives, and
 * the caller erases `sharedSecret`.
 */
export async function schedule(
  suite: Suite,
  sharedSecret: Uint8Array,
  { info, psk }: MessageContext,
) {
  const { hash, aead } = suite

  const labeledExtract = (salt: Uint8Array, label: string, secret: Uint8Array) => {
    const labeledSecret = concat([VERSION, SUITE_ID, utf8(label), secret])
    return hash.extract(salt, labeledSecret).finally(() => labeledSecret.fill(0))
  }

  const labeledExpand = (prk: Uint8Array, label: string, context: Uint8Array, length: number) => {
    const lengthField = Uint8Array.of(length >>> 8, length)
    const labeledInfo = concat([lengthField, VERSION, SUITE_ID, utf8(label), context])
    return hash.expand(prk, labeledInfo, length)
  }

  const mode = Uint8Array.of(psk === undefined ? MODE.base : MODE.psk)
  const pskIdHash = await labeledExtract(EMPTY, 'psk_id_hash', psk?.id ?? EMPTY)
  const infoHash = await labeledExtract(EMPTY, 'info_hash', info)
  const context = concat([mode, pskIdHash, infoHash])

  const secret = await labeledExtract(sharedSecret, 'secret', psk?.key ?? EMPTY)
  const keyBytes = await labeledExpand(secret, 'key', context, SIZES.aeadKey)
  const nonce = await labeledExpand(secret, 'base_nonce', context, SIZES.nonce)
  const key = await aead.key(keyBytes)

  secret.fill(0)
  keyBytes.fill(0)
  return { key, nonce }
}
