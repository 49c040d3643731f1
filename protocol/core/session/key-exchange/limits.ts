// Limits of handshakes and keys: how often a message is repeated, how many handshakes are answered, and what waits for keys.

import { MIB } from '../../base/units.ts'
import { MESSAGE_BYTES_MAX } from '../../wire/batch.ts'

/**
 * Handshakes answered for all peers, per second and at once. Each takes a phone 20 ms where lattices are computed in JavaScript. A room of
 * 50 that meets at once is answered within a second. Above: dropped, and the peer tries again.
 */
export const HANDSHAKES_PER_SECOND = 20
export const HANDSHAKES_BURST = 50
/** The same for one peer, so it cannot use up the limit for all. It is enough for a page that reloads repeatedly. */
export const HANDSHAKES_OF_PEER_PER_SECOND = 1
export const HANDSHAKES_OF_PEER_BURST = 5
/** Records of a link that arrived before their keys: their number, and their bytes. Above: dropped. */
export const HELD_RECORDS_MAX = 64
export const HELD_RECORDS_BYTES_MAX = MIB
/**
 * Bytes of a link's records that wait for decryption, and the overhead counted for each. It is more than an honest peer sends while a page
 * sleeps. Above: dropped.
 */
export const OPENING_BYTES_MAX = 10 * MIB
export const OPENING_OVERHEAD_BYTES = 256
/** The largest record that link frames share. It fits into one relayed frame. */
export const RECORD_BODY_BYTES_MAX = MESSAGE_BYTES_MAX - 5 - 24
/** Datagrams that wait for a new link: their number, and how long they wait. */
export const DATAGRAMS_HELD_MAX = 32
export const DATAGRAMS_HELD_MS = 3_000
/** Keys are replaced after this time, or after this many bytes in both directions. Stolen keys decrypt nothing after that. */
export const REKEY_MS = 600_000
export const REKEY_BYTES = 64 * MIB
