// Encrypts the chunks of an attachment, and links them in a hash chain:
//
//   chunk i  AES-256-GCM(key, nonce: i, associated data: label ‖ size, hash of chunk i + 1 ‖ bytes)
//
// The last chunk has zeros in place of a hash. The hash of the first chunk is in the file's
// reference. GCM alone would let anyone who has the key write other content. With the chain, a
// reference stands for exactly one file, and a reader can verify each chunk before it passes it on.
//
// A chunk depends on the next one, so a file is encrypted and uploaded from its end. That takes a
// single pass, and no list of hashes.

import { concat, equalBytes, utf8 } from '../../../core/base/formats/bytes.ts'
import { encode, u32 } from '../../../core/base/formats/codec.ts'
import { type AeadKey, type Hash, SIZES, type Suite } from '../../../core/crypto/suite.ts'
import { sealedLength } from '../limits.ts'

const CHUNK_LABEL = /* @__PURE__ */ utf8('waypost/1 attachment chunk')

export const END_OF_CHAIN: Uint8Array = /* @__PURE__ */ new Uint8Array(SIZES.hash)

export interface SealedChunk {
  readonly sealed: Uint8Array
  readonly hash: Uint8Array
}

export interface OpenedChunk {
  readonly bytes: Uint8Array
  readonly nextHash: Uint8Array
}

/** The cipher of one file. Its key must be random, because the nonces are the chunks' indexes. */
export class ChunkCipher {
  readonly #hash: Hash
  readonly #key: AeadKey
  readonly #size: number
  readonly #associatedData: Uint8Array

  static async create(suite: Pick<Suite, 'gcm' | 'hash'>, key: Uint8Array, size: number) {
    return new ChunkCipher(suite.hash, await suite.gcm.key(key), size)
  }

  constructor(hash: Hash, key: AeadKey, size: number) {
    this.#hash = hash
    this.#key = key
    this.#size = size
    this.#associatedData = concat([CHUNK_LABEL, encode(u32, size)])
  }

  async seal(index: number, { bytes, nextHash }: OpenedChunk): Promise<SealedChunk> {
    const plaintext = concat([nextHash, bytes])
    const sealed = await this.#key.seal(chunkNonce(index), this.#associatedData, plaintext)
    return { sealed, hash: await this.#hash.sha256(sealed) }
  }

  /** `hash` is the one that the chain expects. Returns undefined if this is any other chunk. */
  async open(index: number, { sealed, hash }: SealedChunk): Promise<OpenedChunk | undefined> {
    if (sealed.length !== sealedLength(this.#size, index)) {
      return undefined
    }

    const [actualHash, plaintext] = await Promise.all([
      this.#hash.sha256(sealed),
      this.#key.open(chunkNonce(index), this.#associatedData, sealed),
    ])
    if (plaintext === undefined || !equalBytes(actualHash, hash)) {
      return undefined
    }

    // The hash is copied, because the reader of `bytes` may transfer their buffer.
    const nextHash = new Uint8Array(plaintext.subarray(0, SIZES.hash))
    return { nextHash, bytes: plaintext.subarray(SIZES.hash) }
  }
}

function chunkNonce(index: number): Uint8Array {
  const counter = encode(u32, index)
  return concat([new Uint8Array(SIZES.nonce - counter.length), counter])
}
