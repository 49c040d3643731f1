// SHA-256 and HMAC for machines, which cannot wait for WebCrypto.
//
// They are built on the compression function that every page has for the proof of work. Noble keeps
// SHA-256 in one module with SHA-512, so importing it would cost each page about 6 kB.

import { sha256Block } from '../admission/proof-of-work-solver.ts'
import { concat } from '../base/bytes.ts'

const BLOCK_BYTES = 64
const DIGEST_BYTES = 32
/** The padding consists of at least the byte 0x80 and a 64-bit length. */
const PADDING_BYTES_MIN = 9
const INNER_PAD = 0x36
const OUTER_PAD = 0x5c

const block = sha256Block()

/** Computes SHA-256 as defined in FIPS 180-4. */
export function sha256(message: Uint8Array): Uint8Array {
  const { initial, w: words, compress } = block
  const { length } = message
  const state = initial.slice()

  for (let start = 0; start < length + PADDING_BYTES_MIN; start += BLOCK_BYTES) {
    for (let at = start; at < start + BLOCK_BYTES && at <= length; at++) {
      const byte = at === length ? 0x80 : (message[at] as number)
      const index = (at - start) >> 2
      words[index] = (words[index] as number) | (byte << shiftOf(at))
    }

    const isLast = start + BLOCK_BYTES >= length + PADDING_BYTES_MIN
    if (isLast) {
      words[14] = (8 * length) / 2 ** 32
      words[15] = 8 * length
    }

    compress(state, state)
    // The next block starts from zeros, and no part of a secret stays behind.
    words.fill(0)
  }

  const digest = new Uint8Array(DIGEST_BYTES)
  for (let at = 0; at < DIGEST_BYTES; at++) {
    digest[at] = (state[at >> 2] as number) >>> shiftOf(at)
  }
  state.fill(0)
  return digest
}

/** Returns the position of a byte within its big-endian word, in bits. */
function shiftOf(offset: number): number {
  return 24 - 8 * (offset % 4)
}

/** Computes HMAC-SHA-256 as defined in RFC 2104. */
export function hmacSha256(key: Uint8Array, message: Uint8Array): Uint8Array {
  const shortKey = key.length > BLOCK_BYTES ? sha256(key) : key
  return hashWithKey(shortKey, OUTER_PAD, hashWithKey(shortKey, INNER_PAD, message))
}

function hashWithKey(key: Uint8Array, pad: number, message: Uint8Array): Uint8Array {
  const input = concat([new Uint8Array(BLOCK_BYTES), message])
  input.set(key)
  for (let at = 0; at < BLOCK_BYTES; at++) {
    input[at] = (input[at] as number) ^ pad
  }

  const digest = sha256(input)
  input.fill(0)
  return digest
}
