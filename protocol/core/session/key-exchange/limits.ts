// Limits for handshakes and keys: retransmission, rate limits, and how much data may wait for keys.

import { MIB } from '../../base/units.ts'
import { MESSAGE_BYTES_MAX } from '../../wire/batch.ts'

/**
 * The rate limit for answering handshakes from all peers together. A handshake takes 20 ms on a
 * phone if ML-KEM and ML-DSA run in JavaScript, so 50 peers that arrive at once are answered within
 * a second. Excess handshakes are dropped, and the peer retries.
 */
export const HANDSHAKES_PER_SECOND = 20
export const HANDSHAKES_BURST = 50
/**
 * The rate limit for a single peer, so that it cannot use up the shared limit. It is enough for a
 * page that reloads repeatedly.
 */
export const HANDSHAKES_OF_PEER_PER_SECOND = 1
export const HANDSHAKES_OF_PEER_BURST = 5
/**
 * Maximum number and total size of records that a link buffers when they arrive before their keys.
 * Further records are dropped.
 */
export const HELD_RECORDS_MAX = 64
export const HELD_RECORDS_BYTES_MAX = MIB
/**
 * Maximum number of bytes per link that may wait for decryption. Each record is counted with a
 * fixed overhead. The limit is more than an honest peer sends while a page is suspended. Further
 * records are dropped.
 */
export const DECRYPTING_BYTES_MAX = 10 * MIB
export const DECRYPTING_OVERHEAD_BYTES = 256
/**
 * Maximum size of a record body, chosen so that the record fits into one relayed frame. The frame's
 * header takes 5 bytes, and the record's header and tag take 24.
 */
export const RECORD_BODY_BYTES_MAX = MESSAGE_BYTES_MAX - 5 - 24
/**
 * Maximum number of datagrams that may wait for a new link's keys, and the maximum time that they
 * wait.
 */
export const DATAGRAMS_HELD_MAX = 32
export const DATAGRAMS_HELD_MS = 3_000
/**
 * Keys are replaced after this time, or after this number of bytes in both directions together.
 * Once the keys are replaced, an eavesdropper who has stolen the old keys cannot decrypt new
 * records.
 */
export const REKEY_MS = 600_000
export const REKEY_BYTES = 64 * MIB
