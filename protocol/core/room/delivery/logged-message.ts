// Encodes the plaintext of a reliable frame in the room's log.

import { unlessMalformed } from '../../base/basic-codecs.ts'
import { decodeCbor, encodeCbor } from '../../base/cbor.ts'
import { isCount, type LoggedMessage } from './messages.ts'

export function encodeLogged({ previous, copiedTo, data }: LoggedMessage): Uint8Array {
  return encodeCbor([previous, copiedTo, data], 'message')
}

/** Returns undefined if the bytes are malformed. */
export function decodeLogged(bytes: Uint8Array): LoggedMessage | undefined {
  const values = unlessMalformed(() => decodeCbor(bytes)) ?? []
  const [previous, copiedTo, data] = values

  const hasValidData = data === undefined || data instanceof Uint8Array
  const isValid = isCount(previous) && Array.isArray(copiedTo) && hasValidData

  return isValid ? { previous, copiedTo, data } : undefined
}
