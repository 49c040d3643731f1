// Limits of shared documents, at the edge and in the client.

import type { Rate } from '../core/base/token-bucket.ts'
import { KIB, MIB } from '../core/base/units.ts'
import { integer } from '../core/edge/settings/setting-types.ts'

export const DAY_MS = 86_400_000

export const DOCUMENT_BYTES_MAX = /* @__PURE__ */ integer(
  'bytes of one shared document, with its members and its checkpoint. Above: edits stay on their devices, with `over-quota`. 0: the edge stores no documents',
  { default: 64 * MIB, min: 0, max: 1024 * MIB },
)
export const DOCUMENT_CHECKPOINT_ENTRIES = /* @__PURE__ */ integer(
  'entries in the log of a shared document at which the edge asks its members for a checkpoint',
  { default: 500, min: 2, max: 100_000 },
)
export const DOCUMENT_IDLE_MS = /* @__PURE__ */ integer(
  'an open edge deletes a shared document that no member has used for this long, in ms. Devices that have it upload it again. 0: never',
  { default: 180 * DAY_MS, min: 0, max: 3_650 * DAY_MS },
)

/** Besides its first entry, a new document writes its tables, an expiry with its alarm, and an entry in the list of backups. */
export const NEW_DOCUMENT_COST = { rows: 14, bytes: 24_576 } as const

/** Members and unused invitations. A new key costs 1.2 kB for each. Above: `invite` rejects. */
export const DOCUMENT_MEMBERS_MAX = 256
/** Invitations of a document in all its life, so that 16 bits can number its roster. Above: `invite` rejects. */
export const INVITATIONS_MAX = 10_000
export const INVITATION_LIFETIME_MS = 7 * DAY_MS
/** Entries of removed members that one removal lists as valid. Further ones become void, and writers append their content again. */
export const KEPT_ENTRIES_MAX = 8_192
/** After a stale removal, the edge takes no edits until the admin's next attempt, and at most for this long. */
export const REMOVAL_PAUSE_MS = 10_000
/** Yjs deletes nested types by recursion, and engines overflow from about 5,000 levels. Above: the entry that deletes them counts as empty. */
export const DELETED_DEPTH_MAX = 1_000
/** A checkpoint, or one large edit. A larger edit stays on its device, with `over-quota`. */
export const BLOB_BYTES_MAX = 16 * MIB
/** Pages of the log and parts of blobs end at this size. A slow network must carry it before a ping times out. */
export const CHUNK_BYTES = 128 * KIB
/** The largest removal fits. Above: `too-large`. */
export const DOCUMENT_FRAME_BYTES_MAX = 640 * KIB
/** Larger updates travel only through the log. Larger awareness states are not sent. */
export const LIVE_BYTES_MAX = 64 * KIB
/** Each live frame goes to all sockets. Above, a stranger or the member with the most sockets loses one: `edge-busy`. */
export const DOCUMENT_SOCKETS_MAX = 1_000
/** Bytes that the sockets of a document have not read. Above, the object restarts. Single slow sockets close long before. */
export const DOCUMENT_UNREAD_MAX = 32 * MIB
/** Documents in one `POST /v1/documents/sync`. Each wakes an object. Above: `too-large`. */
export const SYNC_DOCUMENTS_MAX = 50
/** Documents that an isolate checks for one address or user. Further ones count as changed, so each costs its caller a request of its own. */
export const SYNC_RATE: Rate = { perSecond: 200 / 3_600, burst: 200 }

/** Tokens of one socket. Above, the socket closes with `rate-limited`, and its client connects again. */
export const DOCUMENT_RATE: Rate = { perSecond: 200, burst: 2_000 }
export const DOCUMENT_COST = { request: 4, append: 20, live: 1, perByte: 1 / (32 * KIB) } as const

export const DOCUMENT_PING_MS = 10_000
/** A sweep closes sockets that sent no ping for this long, which ends their awareness. */
export const DOCUMENT_SILENCE_MS = 30_000
/** The clients of a document together ask for about one sweep in this time. */
export const DOCUMENT_SWEEP_MS = 15_000

/** The edge waits this long for a member's checkpoint before it asks another member. */
export const VOTE_TIMEOUT_MS = 60_000
/** A round without any vote starts again after this time. Its checkpoint may have been too large. */
export const EMPTY_ROUND_MS = 10 * 60_000
/** If no other member confirms a checkpoint for this long, the admin who made it may. */
export const SELF_CONFIRM_MS = 30 * DAY_MS
/** Unconfirmed votes that the edge stores. Above, it drops the oldest. */
export const VOTES_MAX = 8

/** The first edit after a pause is appended this soon. */
export const APPEND_DELAY_MS = 300
/** Edits of this period share one entry, because each entry costs a row and a signature of 3.3 kB. */
export const APPEND_PERIOD_MS = 5_000
/** A writer appends the live edits of others after one to two times this period, if the log still lacks them. */
export const ADOPT_DELAY_MS = 8_000
/** What an open document adopts in a day. Above the bytes, it ignores live edits. Above the entries, it adopts once in `ADOPT_BATCH_MS`. */
export const ADOPTED_PER_DAY = { bytes: 4 * MIB, entries: 120 } as const
export const ADOPT_BATCH_MS = 300_000
/** A client that the edge refused tries again after this time. */
export const DOCUMENT_RETRY_MS = 30_000
/** The shortest times between live frames. They keep a client below `DOCUMENT_RATE`. */
export const LIVE_PERIOD_MS = { edit: 10, awareness: 100 } as const
