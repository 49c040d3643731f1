// base64url without padding, for bytes that travel in a header. Strict: one spelling for each value.

export const BASE64URL_ALPHABET = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_'

export function toBase64url(bytes: Uint8Array): string {
  let text = ''
  for (let i = 0; i < bytes.length; i += 3) {
    const left = bytes.length - i
    const word = ((bytes[i] ?? 0) << 16) | ((bytes[i + 1] ?? 0) << 8) | (bytes[i + 2] ?? 0)
    for (let letter = 0; letter <= Math.min(left, 3); letter++)
      text += BASE64URL_ALPHABET[(word >>> (18 - 6 * letter)) & 63]
  }
  return text
}
