// A peer id is a SHA-256 hash of the peer's public signing keys. It takes 32 bytes on the wire. As
// text, it is the multibase base32 form of that multihash, which is how IPFS tools print it.

import { concat } from '../base/formats/bytes.ts'

declare const peerIdBrand: unique symbol
/**
 * A peer id in its text form. Applications use the unbranded type of the same name.
 * @hidden
 */
export type PeerId = string & { readonly [peerIdBrand]: true }

export const PEER_ID_BYTES = 32
const MULTIHASH_SHA256 = /* @__PURE__ */ Uint8Array.of(0x12, 0x20)
export const BASE32_ALPHABET = 'abcdefghijklmnopqrstuvwxyz234567'
/**
 * Matches a peer id. `bciq` and the next character encode the multihash prefix. The last character
 * must end in three zero bits, so that each id has only one valid text form.
 */
export const PEER_ID_FORM = /^bciq[a-p][a-z2-7]{50}[aiqy]$/

export function peerIdText(bytes: Uint8Array): PeerId {
  if (bytes.length !== PEER_ID_BYTES) {
    throw new RangeError(`a peer id has ${PEER_ID_BYTES} bytes, not ${bytes.length}`)
  }

  const multihash = concat([MULTIHASH_SHA256, bytes])
  return `b${toBase32(multihash)}` as PeerId
}

/** `advice` is appended to the message if the text is malformed. */
export function checkPeerId(
  text: string,
  advice?: (text: string) => string,
): asserts text is PeerId {
  if (typeof text !== 'string') {
    throw new TypeError('a peer id must be a string')
  }

  if (!isPeerId(text)) {
    const problem = `not a peer id: ${JSON.stringify(text)}`
    throw new RangeError(advice ? `${problem}. ${advice(text)}` : problem)
  }
}

export function isPeerId(text: string): text is PeerId {
  return typeof text === 'string' && PEER_ID_FORM.test(text)
}

/**
 * Builds the string in one step, because appending each character would allocate a new string every
 * time.
 */
function toBase32(multihash: Uint8Array): string {
  const codes: number[] = []
  let bits = 0
  let pending = 0

  for (const byte of multihash) {
    // Add eight bits to `pending`, and take a character out for every five that it holds.
    pending = (pending << 8) | byte
    bits += 8

    while (bits >= 5) {
      bits -= 5
      codes.push(BASE32_ALPHABET.charCodeAt(pending >>> bits))
      pending &= (1 << bits) - 1
    }
  }

  // A multihash of 34 bytes leaves two bits over, which we pad with zeros.
  codes.push(BASE32_ALPHABET.charCodeAt(pending << (5 - bits)))

  return String.fromCharCode(...codes)
}
