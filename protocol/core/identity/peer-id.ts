// A PeerId: 32 bytes on the wire; as text the multibase base32 form of its SHA-256 multihash, as IPFS tools print it.

declare const peerIdBrand: unique symbol
/** The text form. */
export type PeerId = string & { readonly [peerIdBrand]: true }

export const PEER_ID_BYTES = 32
const MULTIHASH_SHA256 = [0x12, 0x20] as const
export const BASE32_ALPHABET = 'abcdefghijklmnopqrstuvwxyz234567'
/** `bciq` and the next letter hold the multihash prefix. The last letter ends in three zero bits, so an id has one spelling. */
export const PEER_ID_FORM = /^bciq[a-p][a-z2-7]{50}[aiqy]$/

export function peerIdText(bytes: Uint8Array): PeerId {
  if (bytes.length !== PEER_ID_BYTES)
    throw new RangeError(`a peer id has ${PEER_ID_BYTES} bytes, not ${bytes.length}`)
  const multihash = new Uint8Array(MULTIHASH_SHA256.length + PEER_ID_BYTES)
  multihash.set(MULTIHASH_SHA256)
  multihash.set(bytes, MULTIHASH_SHA256.length)
  return `b${base32(multihash)}` as PeerId
}

export function checkPeerId(text: string): asserts text is PeerId {
  if (typeof text !== 'string') throw new TypeError('a peer id must be a string')
  if (!isPeerId(text)) throw new RangeError(`not a peer id: ${JSON.stringify(text)}`)
}

export function isPeerId(text: string): text is PeerId {
  return typeof text === 'string' && PEER_ID_FORM.test(text)
}

/** Makes the string at once. Adding letter by letter makes a string for each. */
function base32(bytes: Uint8Array): string {
  const codes: number[] = []
  let bits = 0
  let held = 0
  for (let at = 0; at < bytes.length; at++) {
    held = (held << 8) | (bytes[at] as number)
    bits += 8
    while (bits >= 5) {
      bits -= 5
      codes.push(BASE32_ALPHABET.charCodeAt((held >>> bits) & 31))
      held &= (1 << bits) - 1
    }
  }
  if (bits > 0) codes.push(BASE32_ALPHABET.charCodeAt((held << (5 - bits)) & 31))
  return String.fromCharCode(...codes)
}
