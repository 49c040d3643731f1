// The limits and the parser for sockets that carry JSON. The clients of other libraries use them.

import type { Rate } from './rate-limit/token-bucket.ts'
import { KIB } from './units.ts'

/** Leaves room for a session description with video. A longer message closes its socket. */
export const JSON_LENGTH_MAX = 64 * KIB
/** Each started KiB of a message costs one token. A faster socket is closed. */
export const JSON_RATE: Rate = { perSecond: 100, burst: 1_000 }
/** In one object, which reads them all when it wakes. Above: `edge-busy`. */
export const JSON_SOCKETS_MAX = 5_000

export type JsonFields = Readonly<Record<string, unknown>>

/** Returns no fields if the value is not an object. */
export function jsonFields(value: unknown): JsonFields {
  return typeof value === 'object' && value !== null ? (value as JsonFields) : {}
}

/** Returns no fields if the text is invalid. */
export function parseJsonFields(text: string): JsonFields {
  try {
    return jsonFields(JSON.parse(text))
  } catch {
    return {}
  }
}
