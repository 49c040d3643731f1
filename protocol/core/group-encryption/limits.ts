// Size limits of encrypted broadcasts, and limits that several of their modules share.

import { SIZES } from '../crypto/suite.ts'
import { MESSAGE_BYTES_MAX } from '../wire/batch.ts'
import { PAYLOAD_AT } from '../wire/frame-registry.ts'

/** The size of an Ed25519 signature. */
export const SIGNATURE_BYTES = 64

/**
 * What a sealed frame adds to its padded payload: a header of 13 bytes (type, key id and counter),
 * the tag and the signature.
 */
export const SEALED_OVERHEAD_BYTES = 13 + SIZES.tag + SIGNATURE_BYTES
/** Maximum size of a padded payload, chosen so that it fits into one room frame. */
export const PADDED_BYTES_MAX = MESSAGE_BYTES_MAX - PAYLOAD_AT - SEALED_OVERHEAD_BYTES
/** The size of the length prefix inside the padding. */
export const LENGTH_BYTES = 2
/** Maximum size of a broadcast. Larger messages are sent to each member over its link. */
export const BROADCAST_BYTES_MAX = PADDED_BYTES_MAX - LENGTH_BYTES

/**
 * How long a frame waits for its key. The key travels over the link, and may arrive a little later
 * than the frame. After this time, the frame is dropped as `no-key`, and the receiver requests the
 * key. The wait is short because the host cannot repair the loss until it sees the drop.
 */
export const BROADCAST_HELD_MS = 2_000
