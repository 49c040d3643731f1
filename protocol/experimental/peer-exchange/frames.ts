// The wire format of peer exchange (PEX), which README.md describes. A peer answers a request with
// the URLs of its edges, and with the *announcements* (signed records in which peers describe
// themselves) that it knows. The answer repeats the request's random token. Messages larger than
// the largest valid one are rejected without being parsed.

import * as t from '../../core/base/formats/codec.ts'
import { EDGE_URL_LENGTH_MAX, OWN_EDGES_MAX } from '../../core/failover/limits.ts'
import { SIGNED_RECORD_BYTES_MAX } from '../../dht/records/signed-record.ts'

/**
 * Maximum number of announcements in one answer. An announcement takes 5 to 7 KB, mostly for its
 * public key and signature, so a full answer takes about a second on a slow connection.
 */
export const PEX_ANSWERED_MAX = 8
/**
 * Maximum number of announcements that a request may list as already known, so that the answer can
 * omit them.
 */
export const PEX_KNOWN_MAX = 32

/**
 * The type byte of each message. It is followed by these fields, whose sizes are in bytes:
 *
 *   request  token (4), digest prefix (8) of each known announcement
 *   answer   token (4), number of edges (1), each edge's URL, each announcement
 *
 * Each URL and announcement is preceded by its length (2). Trailing bytes are not allowed.
 */
export const PEX_FRAME = {
  request: 0xe0,
  answer: 0xe1,
} as const

/**
 * Length of the digest prefix that identifies a known announcement. A peer that crafts two with the
 * same prefix gains nothing, because it only hides one of its own.
 */
export const KNOWN_BYTES = 8

/** The type, the token and the number of edges. */
const ANSWER_HEADER_BYTES = 6
const LENGTH_PREFIX_BYTES = 2

export const ANSWER_BYTES_MAX =
  ANSWER_HEADER_BYTES +
  OWN_EDGES_MAX * (LENGTH_PREFIX_BYTES + EDGE_URL_LENGTH_MAX) +
  PEX_ANSWERED_MAX * (LENGTH_PREFIX_BYTES + SIGNED_RECORD_BYTES_MAX.announcement)

/** Writes only the start of a digest, so reading it back yields just that prefix. */
const digestPrefix = t.mapped(
  t.bytes(KNOWN_BYTES),
  (prefix) => prefix,
  (digest) => digest.subarray(0, KNOWN_BYTES),
)
const edgeUrl = t.sized(
  t.text,
  t.checked(t.u16, (length) => length > 0 && length <= EDGE_URL_LENGTH_MAX),
)
const announcement = t.checked(t.sized(t.rest), ({ length }) => length > 0)

const FRAME = t.union(
  {
    request: { token: t.u32, known: t.list(digestPrefix, { max: PEX_KNOWN_MAX }) },
    answer: {
      token: t.u32,
      edges: t.list(edgeUrl, { count: t.u8, max: OWN_EDGES_MAX }),
      records: t.list(announcement, { max: PEX_ANSWERED_MAX }),
    },
  },
  { numbers: PEX_FRAME },
)

export type PexFrame = t.Infer<typeof FRAME>

export function encodePex(frame: PexFrame): Uint8Array<ArrayBuffer> {
  return t.encode(FRAME, frame)
}

export function tryDecodePex(bytes: Uint8Array): PexFrame | undefined {
  return bytes.length > ANSWER_BYTES_MAX ? undefined : t.tryDecode(FRAME, bytes)
}
