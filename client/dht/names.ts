// Converts between the names and values that applications see and the bytes of a name's record.

import { utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { decodeCbor } from '../../protocol/core/base/formats/cbor.ts'
import { DHT_SALT_BYTES_MAX } from '../../protocol/dht/limits.ts'

/** Encodes a name as the salt that is hashed into its DHT key. */
export function nameToSalt(method: string, name: unknown): Uint8Array {
  if (typeof name !== 'string') {
    throw new TypeError(`${method}: the name must be a string`)
  }

  const salt = utf8(name)
  if (salt.length === 0 || salt.length > DHT_SALT_BYTES_MAX || !name.isWellFormed()) {
    throw new RangeError(`${method}: the name must be 1 to ${DHT_SALT_BYTES_MAX} bytes of text`)
  }

  return salt
}

/**
 * Decodes the value of a name. The record is authentic, but its owner may have put arbitrary bytes
 * in it.
 */
export function decodeNameValue(value: Uint8Array): string | Uint8Array {
  try {
    const [data] = decodeCbor(value)
    if (typeof data === 'string' || data instanceof Uint8Array) {
      return data
    }
  } catch {
    // The value was not written by this SDK, so return the raw bytes.
  }

  return value.slice()
}
