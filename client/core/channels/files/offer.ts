// The wire format of a file transfer.
//
// A file is a channel's stream (../transfers.ts) whose header also holds a `FileOffer`. To accept
// the file, the receiver writes the offset from which it wants the contents, as CBOR, and closes
// its half. To decline, it resets the stream with `DECLINED`. When an outage has ended the stream,
// the sender opens another one with the same offer, and the receiver answers with the number of
// bytes that it has.

import { inertType, safeFileName } from '../../../../protocol/core/base/file-labels.ts'

/** The reset code with which a receiver declines a file. */
export const DECLINED = 1
/** Files are hashed, and stored while they are incomplete, in parts of this size. */
export const PART_BYTES = 4 * 1_024 * 1_024

const SHA256_HEX = /^[0-9a-f]{64}$/

export interface FileOffer {
  readonly name: string
  readonly type: string
  readonly size: number
  readonly metadata: unknown
  /**
   * A hash of the contents, in hexadecimal. The receiver uses it only to recognize a file of which
   * it already has a part, and does not check it against the bytes.
   */
  readonly hash: string
  /** Identifies the call of `sendFile` among those of the sending endpoint. */
  readonly call: number
  /** True if the receiving endpoint has accepted the offer before. */
  readonly isResumed: boolean
}

/** Throws a RangeError if the value is not an offer. The name and the type are made harmless. */
export function parseOffer(value: unknown): FileOffer {
  const offer = (value ?? {}) as FileOffer
  const { name, type, size, hash, call } = offer
  const hasStrings = [name, type, hash].every((text) => typeof text === 'string')
  const hasNumbers = isOffset(size) && isOffset(call)
  if (!hasStrings || !hasNumbers || !SHA256_HEX.test(hash)) {
    throw new RangeError('the header does not describe a file')
  }

  const withoutDirectory = name.replace(/^.*[\\/]/s, '')
  return { ...offer, name: safeFileName(withoutDirectory), type: inertType(type) }
}

/** True for a whole number from 0 to `max`. */
export function isOffset(value: unknown, max = Number.MAX_SAFE_INTEGER): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0 && (value as number) <= max
}
