// Limits of shared documents, at the edge and in the client.

import type { Rate } from '../core/rate-limit/token-bucket.ts'
import { integer } from '../core/settings/setting-types.ts'
import { KIB, MIB } from '../core/units.ts'

export const DOCUMENT_BYTES_MAX = integer(
  'bytes in the log of one shared document. Above: edits stay on their devices, with `over-quota`. 0: the edge stores no edits',
  { otherwise: 32 * MIB, least: 0, most: 1024 * MIB },
)
/** Each entry counts this much more against the quota, so that tiny entries cannot fill the database. */
export const LOG_ROW_BYTES = 64
/** An entry must fit into one row. A larger update is split. */
export const ENTRY_BYTES_MAX = MIB
/** One update must not fill the log. A larger update stays on its device, with `over-quota`. */
export const EDIT_BYTES_MAX = 16 * MIB
/** Larger updates travel only through the log. Larger awareness states are not sent. */
export const LIVE_BYTES_MAX = 64 * KIB
/** A page of the log, or a batch of updates, ends at this size. A slow network must carry it before a ping times out. */
export const LOG_BATCH_BYTES = 128 * KIB
/** Each live frame goes to all sockets. Above: `edge-busy`. */
export const DOCUMENT_SOCKETS_MAX = 256

/** Tokens of one socket. Above, the socket closes with `rate-limited`, and its client connects again. */
export const DOCUMENT_RATE: Rate = { perSecond: 200, burst: 1_000 }
export const DOCUMENT_COST = { live: 1, read: 10, append: 40, perByte: 1 / (4 * KIB) } as const

export const DOCUMENT_PING_MS = 10_000
/** A socket without a ping for this long is closed when another socket opens. */
export const DOCUMENT_SILENCE_MS = 90_000
/** Edits of this period share one entry, because each entry costs a row. */
export const APPEND_DELAY_MS = 1_000
/** A client appends live edits of other clients after one to two times this period, if the log still lacks them. */
export const ADOPT_DELAY_MS = 4_000
/** The shortest times between live frames. They keep a client below `DOCUMENT_RATE`. */
export const LIVE_PERIOD_MS = { edit: 20, awareness: 100 } as const
