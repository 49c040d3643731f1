// Limits of mail for clients and edges: the sizes and lifetimes of envelopes, and how many keys a
// client keeps. crypto/README.md explains introductions and chains of keys.

import { DAY_MS, KIB, MIB, MINUTE_MS } from '../core/base/units.ts'

// ---- delivery -----------------------------------------------------------------------------------

/** Delay before a failed request is retried. It doubles up to the maximum, with jitter. */
export const MAIL_RETRY_BASE_MS = 1_000
export const MAIL_RETRY_MAX_MS = 2 * MINUTE_MS
/**
 * Maximum size of a mailed message. A message of this size fits in four of the largest envelopes,
 * even as a copy for `copyToSelf`, which also names the recipient. Sending a larger one fails with
 * `too-large`, so use a stream for such data.
 */
export const MAIL_MESSAGE_BYTES_MAX = 900 * KIB
/** A part of this size fits in the largest envelope, even with an introduction. */
export const MAIL_PART_BYTES_MAX = 240 * KIB
export const MAIL_PARTS_MAX = 4
/**
 * A message lists the earlier messages (predecessors) that must arrive or expire before it is
 * delivered. This is the maximum length of that list. It has more than one entry only if those
 * messages expire in a different order than they were sent (outbox/sequence.ts).
 */
export const MAIL_PREDECESSORS_MAX = 16
/**
 * Maximum total size of received messages that the application has not handled yet. Further
 * envelopes wait in the mailbox.
 */
export const MAIL_INBOX_BYTES_MAX = 32 * MIB
/**
 * Maximum number of peers with stored sessions. Each peer takes a few KiB. At the limit, the client
 * evicts a peer that it has never written to, or one that has long been unused. If there is none,
 * it drops messages from new peers as `too-much-held`.
 */
export const MAIL_PEERS_MAX = 4_096
/**
 * After this long without use, a contact's session can make way for another. By then no envelope of
 * it is on its way. If the contact writes again, it is asked to resend in a new session.
 */
export const MAIL_CONTACT_UNUSED_MS = 90 * DAY_MS
/**
 * An acknowledgement waits this long before it is mailed, so that one envelope covers a burst of
 * messages and their handling.
 */
export const MAIL_ACK_DELAY_MS = 2_000

// ---- envelopes ----------------------------------------------------------------------------------

/**
 * Envelopes are padded to one of these sizes, so an observer learns little about a message's
 * length. A page of text fits the smallest. A first message needs at least 16 KiB, because it
 * includes the sender's key and signature.
 */
export const MAIL_ENVELOPE_SIZES = [4 * KIB, 16 * KIB, 64 * KIB, 256 * KIB] as const
export const MAIL_ENVELOPE_BYTES_MAX = 256 * KIB
/**
 * Maximum number of envelopes in one request. This many of the smallest envelopes take no more
 * space than one of the largest, so batches need no higher limit on the size of a request. The edge
 * refuses a longer batch as `malformed`.
 */
export const MAIL_BATCH_ENVELOPES_MAX = 50
/**
 * The default, minimum and maximum time for which a mailbox stores an envelope. The default is a
 * week, because people are often offline that long. Values outside this range are clamped, and the
 * response tells the sender the actual expiry.
 */
export const MAIL_TTL_MS = 7 * DAY_MS
export const MAIL_TTL_MIN_MS = MINUTE_MS
export const MAIL_TTL_MAX_MS = 30 * DAY_MS

// ---- prekeys ------------------------------------------------------------------------------------

/**
 * How many one-time prekeys an owner publishes at once. Together they take 89 KiB, and generating
 * them in JavaScript takes 0.2 s. They last for two months if one new peer writes each day.
 */
export const MAIL_ONE_TIME_PREKEYS_MAX = 64
/**
 * How long a signed prekey is valid, and so how long a peer can be offline and still be written to.
 * An owner that is online replaces the key much sooner, and so can erase its secret half earlier.
 */
export const MAIL_PREKEY_MS = 365 * DAY_MS
/**
 * How often an online owner publishes a new signed prekey. If a prekey is stolen, rotation limits
 * how long new sessions keep using it.
 */
export const MAIL_PREKEY_ROTATION_MS = 7 * DAY_MS
/**
 * How late a message may arrive. This equals an envelope's maximum TTL. Keys for skipped messages
 * are deleted after this time.
 */
export const MAIL_LATE_ARRIVAL_MS = 30 * DAY_MS
/**
 * How long a sender keeps including its introduction while the peer has not replied. After that,
 * the sender has to fetch new prekeys.
 */
export const MAIL_INTRODUCTION_REPEAT_MS = 7 * DAY_MS
/**
 * The tolerated clock skew, which is large because a wrong time zone is a common mistake. Prekeys
 * with a timestamp further in the future are rejected as `too-early`.
 */
export const MAIL_CLOCK_SKEW_MS = DAY_MS
/**
 * Maximum number of signed prekeys that an owner retains. A replaced one is needed for 37 more
 * days (7 for repeated introductions, and 30 for late arrival). With weekly rotation that makes six
 * old keys and the current one. A forged envelope is tried with each of them.
 */
export const MAIL_SIGNED_PREKEYS_RETAINED_MAX = 8
/**
 * Maximum number of one-time prekeys that an owner retains, at 44 bytes each. This allows one full
 * batch for each retained signed prekey.
 */
export const MAIL_ONE_TIME_PREKEYS_RETAINED_MAX =
  MAIL_SIGNED_PREKEYS_RETAINED_MAX * MAIL_ONE_TIME_PREKEYS_MAX

// ---- sessions -----------------------------------------------------------------------------------

/**
 * A session that began without a one-time prekey is listed until its signed prekey is erased, so
 * that a replay can be detected. This is the maximum length of that list, at 20 bytes per entry. At
 * the limit, the owner publishes a new signed prekey, and the flooded one takes no more of them.
 */
export const MAIL_REPLAY_LIST_MAX = 8_192
/**
 * Maximum number of entries in that list for one sender. This leaves room for four devices that
 * each start a new session every week.
 */
export const MAIL_REPLAY_LIST_PER_SENDER_MAX = 64
/**
 * Maximum number of sessions with one peer: two if both sides started a session at the same time,
 * and two more if one of them lost its state. The least recently used is deleted first.
 */
export const MAIL_SESSIONS_MAX = 4
/** Maximum number of keys retained for one peer's late messages (45 KB). */
export const MAIL_SKIPPED_KEYS_MAX = 1_000
/**
 * How many consecutive messages may be missing, which is as many as can expire in a full mailbox.
 * Each costs a hash. A message after a longer gap is dropped as `too-far`, and its sender repeats
 * it in a new session.
 */
export const MAIL_GAP_MAX = 10_000
/**
 * Each run of messages that a peer sends between two of our replies has its own chain of keys. A
 * session keeps this many chains for late messages. Each costs one HMAC per incoming envelope.
 */
export const MAIL_RECEIVING_CHAINS_MAX = 6

// ---- devices ------------------------------------------------------------------------------------

/**
 * Maximum number of devices per identity. A sender has to encrypt one envelope for each device. At
 * the limit, a new device replaces one that is offline (mailbox/devices.ts).
 */
export const MAIL_DEVICES_MAX = 4
/** While mail to a peer is unconfirmed, its list of devices is refreshed at most this often. */
export const MAIL_DEVICE_CACHE_MS = 60_000
/**
 * How many ids of undecryptable envelopes the edge lists for an identity. A sender remembers as
 * many of its own latest ids for each device, in order to recognise them in that list.
 */
export const MAIL_UNREADABLE_IDS_MAX = 64

/** The size of an access key, which an owner gives to its contacts. */
export const ACCESS_KEY_BYTES = 32
/** The size of the key with which a device authenticates its acknowledgements. */
export const ACK_KEY_BYTES = 32
