// Turns the text of a peer id back into bytes. This has its own file because only features need it,
// so a chat does not download it.

import type { Codec } from '../base/formats/basic-codecs.ts'
import { BASE32_ALPHABET, checkPeerId, PEER_ID_BYTES, type PeerId, peerIdText } from './peer-id.ts'

/** A peer id as a field of a binary format. */
export const peerIdCodec: Codec<PeerId> = {
  write: (id, to) => to.bytes(parsePeerId(id)),
  read: (from) => peerIdText(from.bytes(PEER_ID_BYTES)),
}

/** Returns the 32 bytes of a peer id. Throws if the text is not a peer id. */
export function parsePeerId(text: string): Uint8Array {
  checkPeerId(text)

  // The first character names the encoding, and the first bytes name the hash function.
  const multihash = fromBase32(text.slice(1))
  return multihash.slice(-PEER_ID_BYTES)
}

function fromBase32(text: string): Uint8Array {
  const bytes: number[] = []
  let bits = 0
  let pending = 0

  for (const digit of text) {
    pending = (pending << 5) | BASE32_ALPHABET.indexOf(digit)
    bits += 5

    if (bits >= 8) {
      bits -= 8
      bytes.push((pending >>> bits) & 255)
      pending &= (1 << bits) - 1
    }
  }

  return Uint8Array.from(bytes)
}
