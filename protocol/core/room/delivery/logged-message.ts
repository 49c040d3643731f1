// Encodes the plaintext of a reliable frame in the room's log.

import { unlessMalformed } from '../../base/basic-codecs.ts'
import { decodeCbor, encodeCbor } from '../../base/cbor.ts'
import { isCount, type LoggedMessage } from './messages.ts'

export function encodeLogged({ previous, byLink, data, presence }: LoggedMessage): Uint8Array {
  return encodeCbor([previous, byLink, data, presence], 'message')
}

/** Returns undefined if the bytes are malformed. */
export function decodeLogged(bytes: Uint8Array): LoggedMessage | undefined {
  const values = unlessMalformed(() => decodeCbor(bytes)) ?? []
  const [previous, byLink, data, presence] = values

  const isValid =
    isCount(previous) &&
    Array.isArray(byLink) &&
    isBytesOrUndefined(data) &&
    isBytesOrUndefined(presence)

  return isValid ? { previous, byLink, data, presence } : undefined
}

function isBytesOrUndefined(value: unknown): value is Uint8Array | undefined {
  return value === undefined || value instanceof Uint8Array
}
