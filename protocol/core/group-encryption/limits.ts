// Limits of encrypted broadcasts: how long keys are used, and what can wait for them.

import { MIB } from '../base/units.ts'
import { SIZES } from '../crypto/suite.ts'
import { DEPARTED_GRACE_MS } from '../link/limits.ts'
import { PAYLOAD_AT } from '../wire/frame-registry.ts'
import { MESSAGE_BYTES_MAX } from '../wire/limits.ts'

/** The header of a sealed frame: type, key id and counter. */
export const SEALED_HEADER_BYTES = 13
/** The space in the largest frame of a room. */
export const PADDED_BYTES_MAX = MESSAGE_BYTES_MAX - PAYLOAD_AT - SEALED_HEADER_BYTES - SIZES.tag
/** The length in front of the padded bytes. */
export const LENGTH_BYTES = 2
/** The largest broadcast. Above this: links carry it to each member. */
export const BROADCAST_BYTES_MAX = PADDED_BYTES_MAX - LENGTH_BYTES

/**
 * A sender's key is replaced after this time, or after this many broadcasts: three minutes of the busiest sender. After that, a stolen key
 * is useless. The new key costs a message to each member.
 */
export const BROADCAST_GENERATION_MS = 3_600_000
export const BROADCAST_GENERATION_MAX = 2 ** 14
/**
 * Lost broadcasts in a row that a receiver can skip. Each takes a hash: together 8 ms in JavaScript, or 40 ms with a slow WebCrypto. Above:
 * `too-far`, and the receiver asks for a newer key. Each frame that cannot be decrypted halves the number, so forged frames cost little
 * more than real ones.
 */
export const BROADCAST_STEPS_MAX = 256
export const BROADCAST_STEPS_MIN = 8
/** Keys of one sender that are kept for late frames, and ids of erased ones. Above: the oldest is erased. */
export const BROADCAST_GENERATIONS_KEPT = 8
/**
 * How long a receiver keeps a key after its replacement arrived. Frames that use it may still be in transit, because clients hold
 * broadcasts for 3 s after a reconnect. Later frames are dropped as `key-erased`.
 */
export const BROADCAST_REPLACED_MS = 5_000
/**
 * How long a frame waits for its key, which takes another path and may be a little slower. Then the frame is dropped as `no-key`, and the
 * receiver asks for the key. The wait is short because the host cannot repair the loss before it sees the drop.
 */
export const BROADCAST_HELD_MS = 2_000
/** How long a service message waits for the room to announce its sender. After that: `not-a-member`. */
export const BROADCAST_EARLY_MS = 30_000
/** Frames of one sender that wait for keys: the burst of a busy sender while a link is made. */
export const BROADCAST_HELD_MAX = 128
/** All waiting bytes in one room: half of what one socket can send at once. */
export const BROADCAST_HELD_BYTES_MAX = 4 * MIB
/** Frames that wait for decryption: a second of one socket at its full rate. Above: `overloaded`. */
export const BROADCAST_OPENING_BYTES_MAX = 4 * MIB
/** The shortest time between two key requests to the same sender. The answer can take as long as the key itself. */
export const BROADCAST_ASK_AGAIN_MS = 10_000
/**
 * The shortest time between two answers to the key requests of one member. Faster requests are dropped as `unwanted`. A member that lost
 * our last answer is never refused, because even a new session waits `BROADCAST_HELD_MS` before it asks.
 */
export const BROADCAST_ANSWER_AGAIN_MS = BROADCAST_HELD_MS / 2
/** Messages of a member that left are accepted for this long, because its link may still deliver some. */
export const BROADCAST_DEPARTED_MS = DEPARTED_GRACE_MS
