// The limits that document-log.ts applies to a document's sockets and to the frames that they send.

import type { Rate } from '../../protocol/core/base/token-bucket.ts'
import { KIB, MIB } from '../../protocol/core/base/units.ts'
import type { DocumentFrame } from '../../protocol/documents/frames.ts'

/**
 * Maximum size of a frame. It is large enough for the largest possible roster entry that removes a
 * member. A larger frame closes the socket with `too-large`.
 */
export const DOCUMENT_FRAME_BYTES_MAX = 640 * KIB

/**
 * Maximum number of sockets per document, which limits how many copies of a relayed frame are sent.
 * It is enough for all peers of a full room and the application's server. At the limit, an
 * unauthenticated socket is closed with `edge-busy` to make room. If there is none, the member with
 * the most sockets loses one.
 */
export const DOCUMENT_SOCKETS_MAX = 1_024

/**
 * The object restarts if its sockets have this many unread bytes in total. An individual slow
 * socket is closed much earlier.
 */
export const DOCUMENT_UNREAD_BYTES_MAX = 32 * MIB

/**
 * The rate limit of one socket, in tokens. A socket that exceeds it is closed with `rate-limited`,
 * and its client reconnects.
 */
export const DOCUMENT_RATE: Rate = { perSecond: 200, burst: 2_000 }

/** How many tokens of `DOCUMENT_RATE` each kind of frame costs, and each of its bytes. */
export const DOCUMENT_COST = { request: 4, append: 20, live: 1, perByte: 1 / (32 * KIB) } as const

/**
 * When a client requests a sweep, sockets that have not pinged for this long are closed. The
 * remaining clients then remove the presence of the closed sockets.
 */
export const DOCUMENT_SILENCE_MS = 30_000

/** Returns the tokens that a frame costs regardless of its length. */
export function baseCost({ kind }: DocumentFrame): number {
  switch (kind) {
    case 'edit':
    case 'presence':
      return DOCUMENT_COST.live

    case 'append':
    case 'appendRun':
      return DOCUMENT_COST.append

    default:
      return DOCUMENT_COST.request
  }
}
