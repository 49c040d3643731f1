// The deadlines of room keys, and the limits on what other members can make a client hold or do.
//
// An *epoch* is a series of keys (a *chain*) that begins with a fresh secret, and is announced by a
// *record* in the room's log. A key's *holders* are the members that may have it. A *fetch* is one
// attempt to obtain a key from them.

import type { Rate } from '../../base/token-bucket.ts'
import { KIB, MIB, MINUTE_MS } from '../../base/units.ts'

// Deadlines that protect secrecy. They are fixed, and nothing that others send can extend them.

/** We stop sending under a key this long after one of its holders has left. */
export const FORMER_HOLDER_MS = 30_000

/** We stop sending under the keys of an epoch this long after we first saw one of them in use. */
export const EPOCH_USE_MS = 10 * MINUTE_MS

/** An epoch is due this long before either deadline, so that senders do not have to wait for it. */
export const EPOCH_LEAD_MS = 10_000

/**
 * How long we keep the keys of an epoch that has been replaced. The log replays 90 seconds, and the
 * member that reads them then needs time to fetch their keys from us.
 */
export const RETIRED_KEY_MS = 120_000

// Waits for other members. They are multiples of the *patience*, which is one second on a device
// that keeps up, and longer on one that is overloaded.

export const PATIENCE_MIN_MS = 1_000
export const PATIENCE_MAX_MS = 16_000

/** A handshake, a request and its answer take about this many cryptographic operations. */
export const OPERATIONS_PER_FETCH = 50

/** A fetch that has had no valid answer after this many patiences fails. */
export const FETCH_PATIENCES = 32

/** The longest that a fetch can take, even on an overloaded device. */
export const FETCH_DURATION_MAX_MS = FETCH_PATIENCES * PATIENCE_MAX_MS

/** A newcomer starts its own epoch after this many patiences if nobody has received its request. */
export const SILENCE_PATIENCES = 8

/** We wait this many patiences for an announced epoch's key, or for the log to take our record. */
export const EPOCH_PATIENCES = 6

/** A member that still uses another key after this many patiences disagrees with us. */
export const DISAGREEMENT_PATIENCES = 10

// Limits on memory, traffic and computation.

/** Members form a tree, and ask their parent for keys. Each has at most this many children. */
export const CHILDREN_PER_MEMBER = 8

/** The most members in a room when an epoch begins, which is the largest possible room's size. */
export const FOUNDERS_MAX = 30_000

/** The most joins in one epoch. It bounds the hashing that one answer can cause. */
export const STEPS_MAX = 4_096

/** The most chains that we keep. Beyond that, the oldest is erased early. */
export const CHAINS_MAX = 32

/**
 * The most former members that we remember. One that we have forgotten counts as a holder that we
 * never saw.
 */
export const FORMER_MEMBERS_MAX = 4_096

/**
 * Each epoch has a separate key that encrypts the members' presence. One answer holds at most this
 * many of them, and the asker fetches any others one by one.
 */
export const PRESENCE_KEYS_PER_GRANT = 64

/**
 * The room's member list keeps each member's presence as it was encrypted, so reading the list
 * would need ever more old keys. Each member therefore encrypts its presence again after between
 * one and two times this many epochs. Doing so in every epoch would make all n members send it to
 * all others whenever one leaves.
 */
export const PRESENCE_EPOCHS = 24

/**
 * The most keys that we fetch at once in order to decrypt received frames. A fetch stops counting
 * after `FRAME_FETCH_PATIENCES`, so that keys which nobody has cannot hold up the others for long.
 */
export const FRAME_FETCHES_MAX = 2
export const FRAME_FETCH_PATIENCES = 4

/** How often the frames of one sender can start a fetch. Later ones wait. */
export const FETCH_RATE: Rate = { perSecond: 0.1, burst: 4 }

/**
 * How often we fetch an announced key although we see no need for a new epoch. Beyond this rate, we
 * wait until a frame uses the key.
 */
export const UNEXPECTED_EPOCH_RATE: Rate = { perSecond: 0.05, burst: 2 }

/** How often one member can start an epoch. We ignore its further records. */
export const RECORD_RATE: Rate = { perSecond: 0.2, burst: 10 }

/** How long we ignore the records of a member whose last one led to no usable key. */
export const DISTRUST_MS = MINUTE_MS

/** How often we answer one member. Further requests are dropped. */
export const ANSWER_RATE: Rate = { perSecond: 1, burst: 16 }

/** Limits on the requests that wait for a key that we do not have yet. The oldest is dropped. */
export const WAITING_ASKERS_MAX = 256
export const WAITING_REQUESTS_PER_ASKER = 4

/** Limits on the reliable frames that wait to be decrypted. Further frames are dropped. */
export const WAITING_BYTES_PER_PEER = 4 * MIB
export const WAITING_BYTES_MAX = 32 * MIB

/** Each peer may use this much even beyond the shared limit, so that others cannot silence it. */
export const RESERVED_BYTES_PER_PEER = 128 * KIB

/** The most unreliable frames that are being decrypted at once. Further ones are dropped. */
export const UNRELIABLE_FRAMES_MAX = 256
