// Proves that a live edit comes from a writer. Stored
// edits are signed by their author, but an ML-DSA signature is too large and too slow for every
// keystroke. A live edit therefore proves only that it was made with the write key, which all
// writers of the document share.
//
// Writers check that with a MAC. Readers must be able to check it without being able to forge it,
// so they get the public half of an Ed25519 key that is derived from the write key. That check is
// the only part of documents that is not post-quantum.

import { concat } from '../../../core/base/formats/bytes.ts'
import { lazy } from '../../../core/base/promises.ts'
import { NO_BYTES } from '../../../core/base/units.ts'
import { SIZES, type Suite } from '../../../core/crypto/suite.ts'
import { deriveDocumentKey } from './member-keys.ts'

/** On the wire, these fields follow one byte with the signature's length. */
interface LiveFrame {
  /** Empty if the document has no readers. */
  readonly signature: Uint8Array
  /** The encrypted edit. */
  readonly sealed: Uint8Array
  readonly mac: Uint8Array
}

export function joinLiveFrame({ signature, sealed, mac }: LiveFrame): Uint8Array {
  return concat([Uint8Array.of(signature.length), signature, sealed, mac])
}

/** Never throws. A malformed frame yields fields that fail to verify. */
export function splitLiveFrame(frame: Uint8Array): LiveFrame {
  const signatureLength = frame[0] ?? 0
  const signature = frame.subarray(1, 1 + signatureLength)
  const sealed = frame.subarray(1 + signature.length, -SIZES.tag)

  return { signature, sealed, mac: frame.slice(-SIZES.tag) }
}

export class WriteKeyProofs {
  readonly #suite: Suite
  readonly #writeKey: Uint8Array
  readonly #macKey = lazy(async () => {
    const key = await deriveDocumentKey(this.#suite, this.#writeKey, 'live mac')
    return this.#suite.gcm.key(key)
  })
  readonly #signingKey = lazy(async () => {
    const seed = await deriveDocumentKey(this.#suite, this.#writeKey, 'live signing')
    // WebKitGTK refuses a seed that begins with a zero byte (2026-12, https://webkit.org/b/307095).
    return this.#suite.ed25519.signingKey(seed.fill(1, 0, 1))
  })

  constructor(suite: Suite, writeKey: Uint8Array) {
    this.#suite = suite
    this.#writeKey = writeKey
  }

  /** The MAC is GMAC: a GCM tag over an empty plaintext, with the edit as its associated data. */
  async computeMac(nonce: Uint8Array, update: Uint8Array): Promise<Uint8Array> {
    const key = await this.#macKey()
    return key.seal(nonce, update, NO_BYTES)
  }

  async verifyMac(nonce: Uint8Array, update: Uint8Array, mac: Uint8Array): Promise<boolean> {
    const key = await this.#macKey()
    return (await key.open(nonce, update, mac)) !== undefined
  }

  async sign(sealed: Uint8Array): Promise<Uint8Array> {
    const key = await this.#signingKey()
    return key.sign(sealed)
  }

  /** Resolves to the public key with which readers check what `sign` returns. */
  async verifyKey(): Promise<Uint8Array> {
    const key = await this.#signingKey()
    return key.publicKey
  }
}
