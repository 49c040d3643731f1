// Limits of mail for clients and edges: the sizes and lifetimes of envelopes, and how many keys a client keeps.

import { KIB } from '../core/base/units.ts'

/**
 * The sizes that an envelope can have. Each is four times the one before, so an observer learns one of four numbers. A page of text fits
 * the smallest. A first message needs the second, because it includes its sender's key and signature. Content that does not fit the largest
 * causes a RangeError.
 */
export const MAIL_ENVELOPE_CLASSES = [4 * KIB, 16 * KIB, 64 * KIB, 256 * KIB] as const
export const MAIL_ENVELOPE_BYTES_MAX = 256 * KIB
/**
 * How long a mailbox keeps an envelope by default: a week, because people are often away that long. A TTL outside the limits below is moved
 * to the nearest one, and the sender learns the result from `stored`.
 */
export const MAIL_TTL_MS = 604_800_000
export const MAIL_TTL_MIN_MS = 60_000
export const MAIL_TTL_MAX_MS = 2_592_000_000

/**
 * One-time prekeys in one publication: 89 KiB to publish, 0.2 s to make in JavaScript, and enough for one new contact a day for two months.
 */
export const MAIL_ONE_TIME_MAX = 64
/** How long a signed prekey is valid. New senders can reach a peer that is offline for up to a month. After it: `expired`. */
export const MAIL_PREKEY_MS = 30 * 24 * 3_600_000
/** How often an online owner publishes a new signed prekey. This limits for how long new sessions use a stolen one. */
export const MAIL_PREKEY_ROTATION_MS = 7 * 24 * 3_600_000
/** How late a message may arrive: as long as mailboxes keep it. Keys of skipped messages are deleted after this time. */
export const MAIL_LATE_MS = 30 * 24 * 3_600_000
/** How long a sender repeats its introduction while the peer does not answer. After it, the sender needs a new bundle. */
export const MAIL_REPEAT_MS = 7 * 24 * 3_600_000
/** How far clocks may differ. The most common mistake is a wrong time zone. Prekeys from further in the future are `too-early`. */
export const MAIL_CLOCK_SKEW_MS = 24 * 3_600_000
/**
 * Signed prekeys that an owner keeps. Weekly rotation needs seven, because introductions are repeated and arrive late. A forged envelope
 * costs one decapsulation for each. Above the limit the oldest is deleted.
 */
export const MAIL_SIGNED_KEPT_MAX = 8
/**
 * One-time prekeys that an owner keeps, 44 bytes each: those of as many publications as it keeps signed prekeys. Above the limit the oldest
 * are deleted.
 */
export const MAIL_ONE_TIME_KEPT_MAX = MAIL_SIGNED_KEPT_MAX * MAIL_ONE_TIME_MAX
/**
 * Sessions that began without a one-time prekey, 20 bytes each. They are remembered until their signed prekey is erased, because they
 * reveal replays. Above the limit new ones are refused as `too-much-held`.
 */
export const MAIL_REMEMBERED_MAX = 8_192
/** The same for one sender. Four devices that begin a session each week need 40. Above the limit: `too-much-held`. */
export const MAIL_REMEMBERED_OF_PEER_MAX = 64
/**
 * Sessions with one peer: two if both sides wrote first at the same time, and two more after a lost state. Above the limit the least
 * recently used one is deleted.
 */
export const MAIL_SESSIONS_MAX = 4
/**
 * Keys kept for late messages of one peer, 45 KB. Above the limit the oldest are deleted. Also the number of messages that may be missing
 * in a row, which costs 2,000 hashes. Above it: `too-far`.
 */
export const MAIL_SKIPPED_MAX = 1_000
/**
 * Turns of a session that may still get late messages. Each costs one HMAC for every envelope that arrives. Above the limit the oldest is
 * deleted.
 */
export const MAIL_CHAINS_MAX = 6
/** Devices of one identity. Each costs a sender one more envelope. Above the limit a new device evicts the least recently seen one. */
export const MAIL_DEVICES_MAX = 4
/** A device gets no new mail if another one was seen this much later. Its envelopes would expire unread. */
export const MAIL_DEVICE_IDLE_MS = 30 * 24 * 3_600_000
