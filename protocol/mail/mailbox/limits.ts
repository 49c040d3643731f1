// Limits of a mailbox and of its owner's socket. Each comment says why, and what happens above the limit.

import { KIB, MIB } from '../../core/base/units.ts'
import { MAIL_ENVELOPE_BYTES_MAX, MAIL_TTL_MS } from '../limits.ts'

/** Bytes of a put, or of a message on a mailbox socket: the largest envelope and its other fields. Above: `too-large`. */
export const MAILBOX_MESSAGE_BYTES_MAX = MAIL_ENVELOPE_BYTES_MAX + KIB

/**
 * Envelopes and bytes in one mailbox. The metadata of 10,000 envelopes takes 2 MB of memory. Above:
 * `over-quota`.
 */
export const MAILBOX_LETTERS_MAX = 10_000
export const MAILBOX_BYTES_MAX = 64 * MIB
/**
 * The share of a mailbox that a priority and all lower ones can fill together. The rest is reserved for more urgent messages. Stored
 * envelopes are never evicted.
 */
export const MAILBOX_SHARES = { critical: 1, high: 0.9, normal: 0.75, low: 0.5 } as const
/** The share that all strangers can fill, whatever priority they choose. Three quarters are left for contacts. */
export const MAILBOX_STRANGERS_SHARE = 0.25
/** The part of the strangers' space that one network address can fill. Above: `over-quota`. */
export const MAILBOX_SOURCE_SHARE = 0.25
/** The part of the strangers' rate limits that one network address can use. Above: `rate-limited`. */
export const MAILBOX_SOURCE_RATE_SHARE = 0.5
/** A short first message has this size. Envelopes above it count as large. */
export const MAILBOX_SMALL_BYTES_MAX = 16 * KIB
/** The part of the strangers' space that large envelopes can fill. Above: `over-quota`. */
export const MAILBOX_LARGE_SHARE = 0.5
/** A large envelope of a stranger lives at most as long as the default. A longer TTL is shortened. */
export const MAILBOX_LARGE_TTL_MS = MAIL_TTL_MS

/**
 * Envelopes and bytes per second from all contacts, and their bursts. A busy conversation causes a burst, and so does a queue that filled
 * during an outage. Above: `rate-limited`.
 */
export const MAILBOX_CONTACTS_PER_SECOND = 100
export const MAILBOX_CONTACTS_BURST = 1_000
export const MAILBOX_CONTACTS_BYTES_PER_SECOND = 2 * MIB
export const MAILBOX_CONTACTS_BYTES_BURST = 16 * MIB
/**
 * The same for strangers. Each envelope costs its sender a second of proof of work. So the mailbox accepts fifty at once, then one per
 * second.
 */
export const MAILBOX_STRANGERS_PER_SECOND = 1
export const MAILBOX_STRANGERS_BURST = 50
export const MAILBOX_STRANGERS_BYTES_PER_SECOND = 64 * KIB
export const MAILBOX_STRANGERS_BYTES_BURST = 2 * MIB

/** A sender waits this long after `over-quota`. The owner may make room at any time. */
export const MAILBOX_FULL_RETRY_MS = 60_000
/** The pause after the store failed. Another attempt at once would probably fail too. */
export const MAILBOX_STORE_RETRY_MS = 5_000

/** Envelopes and bytes in flight to an owner: pushed, but not acknowledged. First the defaults, then the most that an owner can ask for. */
export const MAILBOX_WINDOW_ENVELOPES = 64
export const MAILBOX_WINDOW_BYTES = MIB
export const MAILBOX_WINDOW_ENVELOPES_MAX = 1_024
export const MAILBOX_WINDOW_BYTES_MAX = 4 * MIB
/**
 * Windows of envelopes that a client holds before it acknowledges them. After a reconnect the
 * mailbox sends the envelopes in flight again, perhaps after more urgent ones. Above: dropped as
 * `over-window`, and requested again when there is room.
 */
export const MAILBOX_HELD_WINDOWS = 2
/**
 * Ids of acknowledged envelopes that a client remembers, about 500 KB. `ack` has no answer, so each broken socket can lose a window of
 * acknowledgements. Above: the oldest id is forgotten. If its envelope comes again, the client hands it over again.
 */
export const MAILBOX_ACKED_IDS_KEPT = 4_096
/** Envelopes and bytes on one page over HTTP. */
export const MAILBOX_PAGE_ENVELOPES_MAX = 100
export const MAILBOX_PAGE_BYTES_MAX = MIB
/** Envelopes acknowledged in one request or frame. */
export const MAILBOX_ACK_IDS_MAX = 1_024
/**
 * Ids of deleted envelopes that a mailbox remembers, to recognize a repeated put. Above: the oldest is forgotten. Clients remember ids too.
 */
export const MAILBOX_DELETED_IDS_MAX = 4_096

/** Access keys of an owner: the current one, and old ones during a rotation. */
export const MAILBOX_ACCESS_KEYS_MAX = 4
/** One-time prekeys in a mailbox: those of two publications. A new publication replaces the older one. */
export const MAILBOX_PREKEYS_MAX = 128
/** One-time prekeys that strangers can draw per second, and their burst. Above: they get only the signed prekey. */
export const MAILBOX_DRAWS_PER_SECOND = 1 / 10
export const MAILBOX_DRAWS_BURST = 32
/** One-time prekeys for one network address between two publications. Above: only the signed prekey. */
export const MAILBOX_SOURCE_DRAWS_MAX = 8
/** One-time prekeys that need no work after a publication. Above: each needs a proof of work. */
export const MAILBOX_FREE_DRAWS = 16
/** The mailbox notifies the owner when a draw leaves this many one-time prekeys or fewer. */
export const MAILBOX_PREKEYS_LOW = 16

/** An empty mailbox is deleted if its owner was away for this long. Its prekeys expired two months before. */
export const MAILBOX_ABANDONED_MS = 90 * 24 * 3_600_000
/** The owner's last visit is stored with this precision, because each write costs a row. */
export const MAILBOX_VISIT_PRECISION_MS = 7 * 24 * 3_600_000
