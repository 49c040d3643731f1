// The limits of the user directory.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB } from '../../core/base/units.ts'

/**
 * Some changes need a token that was issued at most this long ago. The margin allows for a wrong
 * clock on the application's server.
 */
export const TOKEN_FRESH_MS = 300_000

/**
 * Maximum age of a Worker's copy of a user's entry, and so the longest delay before it refuses a
 * revoked token or a replaced identity.
 */
export const ENTRY_CACHE_MS = 10_000

/**
 * Part of a user's allowance is reserved for recovering from a theft. For this long after a
 * replacement, all of the user's writes may use it, so that the new identity can set itself up.
 */
export const RESERVE_AFTER_REPLACEMENT_MS = 600_000

/**
 * In how many Durable Objects a user can have sockets at once. Further sockets are closed with
 * `too-many-open`. A revocation calls each object at most twice, and the Free plan allows a thousand calls.
 */
export const OBJECTS_PER_USER_MAX = 480
/** One login can take this many of those, so that it cannot keep the user's other devices out. */
export const OBJECTS_PER_LOGIN_MAX = 400
/**
 * How fast a user's sockets can move on to other objects, each of which writes a row. This allows
 * for 5,000 rooms with their documents in a day.
 */
export const NEW_OBJECTS_RATE: Rate = { perSecond: 10_000 / 86_400, burst: 10_000 }
/** Ending the other logins gives this many back, for moving documents to a new identity. */
export const OBJECTS_PER_REFILL = 500
/** This is more often than one stolen login can end the others. */
export const OBJECT_REFILLS_RATE: Rate = { perSecond: 8 / 86_400, burst: 8 }

/** Maximum size of the note that a replacement leaves for the user's other devices. */
export const NOTE_BYTES_MAX = 4 * KIB

/**
 * How many replaced identities are remembered for a user. An older one is treated like an identity
 * that the directory has never seen.
 */
export const PREVIOUS_IDS_MAX = 32
