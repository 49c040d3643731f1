// Decodes the text form of a PeerId. The first script of a page only encodes ids, so this is a file of its own.

import { BASE32_ALPHABET, checkPeerId, PEER_ID_BYTES } from './peer-id.ts'

/** Throws if the text is no peer id. */
export function parsePeerId(text: string): Uint8Array {
  checkPeerId(text)
  return unbase32(text.slice(1)).slice(-PEER_ID_BYTES)
}

function unbase32(text: string): Uint8Array {
  const bytes: number[] = []
  let bits = 0
  let held = 0
  for (const letter of text) {
    held = (held << 5) | BASE32_ALPHABET.indexOf(letter)
    bits += 5
    if (bits >= 8) {
      bits -= 8
      bytes.push((held >>> bits) & 255)
      held &= (1 << bits) - 1
    }
  }
  return Uint8Array.from(bytes)
}
