// A PeerId: 32 bytes on the wire; as text the multibase base32 form of its SHA-256 multihash, as IPFS tools print it.

declare const peerIdBrand: unique symbol
/** The text form. Only `peerIdText` and `parsePeerId` make one. */
export type PeerId = string & { readonly [peerIdBrand]: true }

export const PEER_ID_BYTES = 32
const MULTIHASH_SHA256 = [0x12, 0x20] as const
const ALPHABET = 'abcdefghijklmnopqrstuvwxyz234567'
/** `bciq` and the next letter hold the multihash prefix. The last letter ends in three zero bits, so an id has one spelling. */
const TEXT_FORM = /^bciq[a-p][a-z2-7]{50}[aiqy]$/

export function peerIdText(bytes: Uint8Array): PeerId {
  if (bytes.length !== PEER_ID_BYTES)
    throw new RangeError(`a peer id has ${PEER_ID_BYTES} bytes, not ${bytes.length}`)
  const multihash = new Uint8Array(MULTIHASH_SHA256.length + PEER_ID_BYTES)
  multihash.set(MULTIHASH_SHA256)
  multihash.set(bytes, MULTIHASH_SHA256.length)
  return `b${base32(multihash)}` as PeerId
}

/** Returns the bytes of a text form. Throws if it is no peer id. */
export function parsePeerId(text: string): Uint8Array {
  if (typeof text !== 'string') throw new TypeError('a peer id must be a string')
  if (!isPeerId(text)) throw new RangeError(`not a peer id: ${JSON.stringify(text)}`)
  return unbase32(text.slice(1)).slice(MULTIHASH_SHA256.length)
}

export function isPeerId(text: string): text is PeerId {
  return typeof text === 'string' && TEXT_FORM.test(text)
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
      codes.push(ALPHABET.charCodeAt((held >>> bits) & 31))
      held &= (1 << bits) - 1
    }
  }
  if (bits > 0) codes.push(ALPHABET.charCodeAt((held << (5 - bits)) & 31))
  return String.fromCharCode(...codes)
}

function unbase32(text: string): Uint8Array {
  const bytes: number[] = []
  let bits = 0
  let held = 0
  for (const letter of text) {
    held = (held << 5) | ALPHABET.indexOf(letter)
    bits += 5
    if (bits >= 8) {
      bits -= 8
      bytes.push((held >>> bits) & 255)
      held &= (1 << bits) - 1
    }
  }
  return Uint8Array.from(bytes)
}
