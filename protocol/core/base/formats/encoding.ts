// Text encodings of bytes: hexadecimal, and base64url without padding.

const BASE64URL_ALPHABET = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_'

export function toBase64url(bytes: Uint8Array): string {
  // Appending to a string would leave a tree of pieces, which takes thirty times the memory.
  const digits: string[] = []
  for (let i = 0; i < bytes.length; i += 3) {
    const word = ((bytes[i] ?? 0) << 16) | ((bytes[i + 1] ?? 0) << 8) | (bytes[i + 2] ?? 0)

    // Three bytes make four digits. A shorter last group also has one digit more than bytes.
    const digitCount = Math.min(bytes.length - i, 3) + 1
    for (let digit = 0; digit < digitCount; digit++) {
      digits.push(BASE64URL_ALPHABET.charAt((word >>> (18 - 6 * digit)) & 63))
    }
  }

  return digits.join('')
}

const NOT_A_DIGIT = 255
/**
 * Maps character codes to base64url digits. Decoding must be fast, because the edge decodes 7,000
 * characters of each new client's request before it can validate anything.
 */
const DIGIT_VALUES = new Uint8Array(128).fill(NOT_A_DIGIT)
for (let value = 0; value < BASE64URL_ALPHABET.length; value++) {
  DIGIT_VALUES[BASE64URL_ALPHABET.charCodeAt(value)] = value
}

/**
 * Returns undefined unless the text is exactly what `toBase64url` would produce. Every value
 * therefore has only one valid encoding.
 */
export function fromBase64url(text: string): Uint8Array | undefined {
  const bytes = new Uint8Array((text.length * 3) >>> 2)

  // Each digit adds six bits to `pending`, and we take a byte out whenever it holds eight or more.
  let pending = 0
  let pendingBits = 0
  let length = 0

  for (let i = 0; i < text.length; i++) {
    const value = DIGIT_VALUES[text.charCodeAt(i)] ?? NOT_A_DIGIT
    if (value === NOT_A_DIGIT) {
      return undefined
    }

    pending = (pending << 6) | value
    pendingBits += 6

    if (pendingBits >= 8) {
      pendingBits -= 8
      bytes[length++] = pending >>> pendingBits
      pending &= (1 << pendingBits) - 1
    }
  }

  // An encoder never leaves a whole digit unused, and fills the last one with zeros.
  const isCanonical = pendingBits !== 6 && pending === 0
  return isCanonical ? bytes : undefined
}

const HEX = /* @__PURE__ */ Array.from({ length: 256 }, (_, byte) =>
  byte.toString(16).padStart(2, '0'),
)

export function toHex(bytes: Uint8Array): string {
  const pairs: string[] = []
  for (const byte of bytes) {
    pairs.push(HEX[byte] as string)
  }

  return pairs.join('')
}

/** Does not validate the text, so use it only on the output of `toHex`. */
export function fromHex(text: string): Uint8Array {
  return Uint8Array.from(text.match(/../g) ?? [], (pair) => Number.parseInt(pair, 16))
}

/**
 * Converts a few bytes to a Map key, with one character per byte, so that keys sort in the same
 * order as their bytes. Spreading the bytes into the call would run a slow iterator.
 */
export function toMapKey(bytes: Uint8Array): string {
  return Reflect.apply(String.fromCharCode, undefined, bytes)
}
