// The deadlines of room keys, and the limits on what other members can make a client hold or do.
//
// An *epoch* is a series of keys that begins with a fresh secret, and is announced by a *record* in
// the room's log. Each join hashes its key one step further. A key's *holders* are the members that
// may have it, and from which the others fetch it.

import type { Rate } from '../../base/token-bucket.ts'
import { KIB, MIB, MINUTE_MS } from '../../base/units.ts'

// Deadlines that protect secrecy. They are fixed, and nothing that others send can extend them.

/** We stop sending under a key this long after one of its holders has left. */
export const FORMER_HOLDER_MS = 30_000

/** We stop sending under the keys of an epoch this long after we first saw one of them in use. */
export const EPOCH_USE_MS = 10 * MINUTE_MS

/** We start the next epoch this long before either deadline, so that senders need not wait. */
export const EPOCH_LEAD_MS = 10_000

/**
 * How long we keep the keys of an epoch that has been replaced. The log replays 90 seconds, and the
 * member that reads them then needs time to fetch their keys from us.
 */
export const RETIRED_KEY_MS = 120_000

// Waits for other members. An overloaded device multiplies all of them by its *slowdown*: the time
// that its cryptography needs for one fetch, divided by `RESPONSE_TIME_MS`, and at least 1.

/** How long another member normally takes to answer, including the handshake with it. */
export const RESPONSE_TIME_MS = 1_000
/** A handshake, a request and its answer take about this many cryptographic operations. */
export const OPERATIONS_PER_FETCH = 50
export const SLOWDOWN_MAX = 16

/** A fetch that has had no valid answer for this long fails. */
export const FETCH_TIMEOUT_MS = 32_000
/** Even the slowest device has given up on a fetch after this time. */
export const FETCH_DURATION_MAX_MS = FETCH_TIMEOUT_MS * SLOWDOWN_MAX

/** A newcomer starts its own epoch if nobody has received its request after this time. */
export const UNDELIVERED_TIMEOUT_MS = 8_000

/** How long we wait for an announced epoch's key, or for the log to take our own record. */
export const ANNOUNCEMENT_TIMEOUT_MS = 6_000

/** If a member still uses another epoch after this time, we start a new one to reunite the room. */
export const EPOCH_SWITCH_MS = 10_000

// Limits on memory, traffic and computation.

/** Members form a tree, and ask their parent for keys. Each has at most this many children. */
export const CHILDREN_PER_MEMBER = 8

/**
 * The most *founders*: members at the start of an epoch. It is the largest possible room's size.
 */
export const FOUNDERS_MAX = 30_000

/** The most joins in one epoch. Each costs the receiver of its key a few hashes. */
export const STEPS_MAX = 4_096

/** The most epochs whose keys we keep. Beyond that, an old one is erased early. */
export const KEPT_EPOCHS_MAX = 32

/**
 * The most former members that we remember. If a key names one that we have forgotten, we assume
 * that it left when we first entered the room, and so replace that key sooner.
 */
export const FORMER_MEMBERS_MAX = 4_096

/**
 * Each epoch has a separate key that encrypts the members' presence. A `grant` message holds at
 * most this many older ones, and its receiver fetches any others one by one.
 */
export const PRESENCE_KEYS_PER_GRANT = 64

/**
 * The room's member list keeps each member's presence as it was encrypted, so reading the list
 * would need ever more old keys. Each member therefore encrypts its presence again after between
 * one and two times this many epochs. Doing so in every epoch would make all n members send it to
 * all others whenever one leaves.
 */
export const RESEAL_PRESENCE_AFTER_EPOCHS = 24

/** How often the frames of one sender can start a fetch. Later ones wait. */
export const FETCH_RATE_PER_SENDER: Rate = { perSecond: 0.1, burst: 4 }

/**
 * How often we fetch an announced key although we see no need for a new epoch. Beyond this rate, we
 * wait until a frame uses the key.
 */
export const UNEXPECTED_EPOCH_RATE: Rate = { perSecond: 0.05, burst: 2 }

/** How often one member can start an epoch. We ignore its further records. */
export const RECORD_RATE: Rate = { perSecond: 0.2, burst: 10 }

/** How long we ignore the records of a member whose announced keys have not come. */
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
