// Decodes base64url. The first script of a page only encodes, so this is a file of its own.

import { BASE64URL_ALPHABET as ALPHABET } from './base64url.ts'

/** By character code. Fast, because the edge decodes 7,000 characters of each first visitor before any check. */
const NO_VALUE = 255
const VALUES = new Uint8Array(128).fill(NO_VALUE)
for (let value = 0; value < ALPHABET.length; value++) VALUES[ALPHABET.charCodeAt(value)] = value

/** Returns undefined unless the text is exactly what `toBase64url` makes. */
export function fromBase64url(text: string): Uint8Array | undefined {
  const bytes = new Uint8Array((text.length * 3) >>> 2)
  let held = 0
  let bits = 0
  let at = 0
  for (let i = 0; i < text.length; i++) {
    const value = VALUES[text.charCodeAt(i)] ?? NO_VALUE
    if (value === NO_VALUE) return undefined
    held = ((held << 6) | value) & 0xffff
    bits += 6
    if (bits >= 8) {
      bits -= 8
      bytes[at++] = (held >>> bits) & 255
      held &= (1 << bits) - 1
    }
  }
  return bits === 6 || held !== 0 ? undefined : bytes
}
