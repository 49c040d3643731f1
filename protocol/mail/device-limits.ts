// Limits of mail on a client's device: its outbox, its inbox, and the state that it keeps.

import { KIB, MIB } from '../core/base/units.ts'

/** A message is stored on the device if a link has not delivered it within this time. Nearly all acknowledgements are faster. */
export const MAIL_KEEP_AFTER_MS = 250
/**
 * Messages that wait for a link are mailed as well once it has delivered none of them for this long. The peer may have crashed, which
 * takes longer to find out than `send()` waits by default.
 */
export const MAIL_LINK_STALL_MS = 5_000
/** Messages that are encrypted or sent to a mailbox at the same time. The other connections of the browser are left for the page. */
export const MAIL_PUTS_MAX = 4
/** Delay before a failed request is retried. It doubles up to the maximum, with jitter. */
export const MAIL_RETRY_BASE_MS = 1_000
export const MAIL_RETRY_MAX_MS = 300_000
/** Refused proofs after which a message fails: an old access key, an expired challenge, and one more. */
export const MAIL_PROOFS_MAX = 3
/** Messages in the outbox, and their bytes. Above either: `queue-full`. */
export const MAIL_OUTBOX_MESSAGES_MAX = 1_000
export const MAIL_OUTBOX_BYTES_MAX = 32 * MIB
/** Size of one mailed message: it fits four of the largest envelopes. Larger data needs a stream. Above it: `too-large`. */
export const MAIL_MESSAGE_BYTES_MAX = 900 * KIB
/**
 * Parts of one message. Other implementations may use envelopes of 64 KiB, and need 15 of them for the largest message in a session that
 * the peer has answered. Above it: `too-large`.
 */
export const MAIL_PARTS_MAX = 16
/** Incomplete messages from one peer, and from all peers. Above either the oldest is dropped (`too-much-held`). */
export const MAIL_PARTIALS_OF_PEER_MAX = 4
export const MAIL_PARTIALS_MAX = 16
/**
 * Messages that the application has not handled, and their bytes. Above either the client reads no more envelopes. They stay in the
 * mailbox, which has room for ten times as many messages.
 */
export const MAIL_INBOX_MESSAGES_MAX = 1_000
export const MAIL_INBOX_BYTES_MAX = 32 * MIB
/** Unsent receipts kept for one peer: about a day's conversation. Above the limit the oldest is dropped. */
export const MAIL_UNSENT_RECEIPTS_MAX = 256
/**
 * Peers whose sessions are kept, a few KiB each. Above the limit the client deletes the least recently used peer that it never wrote to. If
 * it wrote to all of them, it drops messages from new peers (`too-much-held`).
 */
export const MAIL_PEERS_MAX = 4_096
/**
 * Minimum time between two batches of one-time prekeys, even if the mailbox reports that few are left. Strangers cannot use up 48 prekeys
 * faster than this. A batch costs 0.2 s of JavaScript, and a mailbox that reports wrong numbers could make the client replace all its
 * prekeys.
 */
export const MAIL_REPLENISH_MS = 120_000
/**
 * Size of an HTTP answer that the client accepts. The largest valid one has prekeys, 11 KiB as text. The client treats a larger one as no
 * answer.
 */
export const MAIL_ANSWER_BYTES_MAX = 64 * KIB
/** Envelopes that are decrypted and stored in one commit. */
export const MAIL_HANDLING_MAX = 64
/** Message ids that the client remembers, to drop a message that arrives twice, by link or by mail. Enough for a busy month, 1 MB. */
export const MAIL_IDS_REMEMBERED = 32_768
/** Receipts wait this long, so that they can share an envelope with other receipts or with the next message to the peer. */
export const MAIL_RECEIPT_DELAY_MS = 2_000
/** Receipts in one envelope. */
export const MAIL_RECEIPTS_MAX = 100
/** Messages over a link use a peer's device list for this long. A request for each of them would cost more than the message. */
export const MAIL_DEVICE_CACHE_MS = 60_000
/** A device that stays connected tells the edge this often that it is in use. */
export const MAIL_DEVICE_REFRESH_MS = 24 * 3_600_000
