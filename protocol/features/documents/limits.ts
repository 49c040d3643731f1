// Limits of shared documents, at the edge and in the client.

import { DAY_MS, KIB, MIB } from '../../core/base/units.ts'
import { integer } from '../../core/edge/settings/setting-types.ts'

// ---- settings, which the edge's operator can change ---------------------------------------------

export const DOCUMENT_BYTES_MAX = /* @__PURE__ */ integer(
  'Maximum size of a shared document in bytes, including its list of members and checkpoint but not its two backups. Further edits stay on their devices with the error `too-large`. 0 disables document storage',
  { default: 64 * MIB, min: 0, max: 1024 * MIB },
)
export const DOCUMENT_IDLE_MS = /* @__PURE__ */ integer(
  'Time in milliseconds after which an edge without logins deletes an unused document. Devices renew their documents at least every 90 days, and upload a deleted one again. 0 disables deletion',
  { default: 270 * DAY_MS, min: 0, max: 3_650 * DAY_MS },
)
export const FEED_RETENTION_MS = /* @__PURE__ */ integer(
  'Time in milliseconds for which the posts of all feeds are kept, with their files. It also applies to existing posts, once their document is next opened. 0 keeps them for as long as their document',
  { default: 0, min: 0, max: 3_650 * DAY_MS },
)

// ---- fixed limits -------------------------------------------------------------------------------

/**
 * The number of log entries after which the edge asks a writer for a checkpoint. It asks sooner if
 * they are large (see compaction.ts).
 */
export const DOCUMENT_CHECKPOINT_ENTRIES = 500
/**
 * A device renews each of its documents at the edge at least this often. With DOCUMENT_IDLE_MS at
 * its default of 270 days, a user can thus stay away for 180 days without losing one.
 */
export const DOCUMENT_KEEP_ALIVE_MS = 90 * DAY_MS

/**
 * Maximum number of members plus unused invitations. Each of them adds 1.2 kB to the ACL entry
 * that rotates the keys. `invite` rejects once the limit is reached.
 */
export const DOCUMENT_MEMBERS_MAX = 256
export const INVITATION_LIFETIME_MS = 7 * DAY_MS
/** How long the edge keeps a deleted document, so that an admin can undelete it. */
export const UNDELETE_PERIOD_MS = 7 * DAY_MS
/**
 * The edge rejects an admin's removal of a member as stale if the log has changed since the admin
 * read it. It then pauses edits for at most this long, so that the admin's retry can succeed.
 */
export const REMOVAL_PAUSE_MS = 10_000
/**
 * Maximum size of a checkpoint or a large edit. A larger edit stays on its device with the problem
 * `too-large`.
 */
export const BLOB_BYTES_MAX = 16 * MIB
/**
 * The size of log pages and blob parts. It must be small enough for a slow network to transfer one
 * chunk before a ping times out.
 */
export const CHUNK_BYTES = 128 * KIB
/** An edit up to this size surely fits into one frame, whatever its encryption adds. */
export const SINGLE_FRAME_EDIT_BYTES = CHUNK_BYTES / 2
/** Maximum size of a live frame. Larger updates are delivered only through the log. */
export const LIVE_BYTES_MAX = 64 * KIB
/** Maximum size of a member's presence, which must fit into a live frame. */
export const DOCUMENT_PRESENCE_BYTES_MAX = 60 * KIB

/**
 * If another client's live edit does not appear in the log, a writer adopts it: it appends the
 * edit on that client's behalf. The writer first waits for between one and two times this delay,
 * and longer while that client may still be typing.
 */
export const ADOPT_DELAY_MS = 8_000
/**
 * Daily limits on the edits that a client adopts in one document. Above the byte limit, it ignores
 * live edits and waits for them to appear in the log. Above the entry limit, it adopts edits in
 * batches, once per `ADOPT_BATCH_MS`.
 */
export const ADOPTED_PER_DAY = { bytes: 4 * MIB, entries: 120 } as const
export const ADOPT_BATCH_MS = 300_000
/**
 * Building a checkpoint is expensive, so a writer waits this long after one has failed. Editing
 * continues meanwhile, and the user sees an error only if the log becomes full.
 */
export const CHECKPOINT_RETRY_MS = 300_000
/** Delay before a client retries after the edge has refused it. */
export const DOCUMENT_RETRY_MS = 30_000
/** Minimum intervals between live frames. They keep a client within the edge's rate limit. */
export const LIVE_PERIOD_MS = { edit: 10, presence: 100 } as const
