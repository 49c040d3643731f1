// Limits of handshakes and keys: how often a message is repeated, how many handshakes are answered, and what waits for keys.

import { MIB } from '../../base/units.ts'
import { MESSAGE_BYTES_MAX } from '../../wire/limits.ts'

/** The first message of a handshake is repeated after this time. It doubles up to the maximum. */
export const KEYING_RESEND_MS = 1_000
export const KEYING_RESEND_MAX_MS = 8_000
/** If both peers start a handshake, the winner's goes on alone for this many tries. Then its messages may be getting lost. */
export const KEYING_CROSSED_TRIES = 2
/** After this many tries (1 + 2 + 4 s) the handshake moves to another room, if there is one. This room may lose messages. */
export const KEYING_DIAL_TRIES = 3
/** A path is given up after this many unanswered joins: 1 + 2 + 4 s. */
export const KEYING_JOIN_TRIES = 3
/** Peers make a new handshake after this time. A stolen session is useless from then on. */
export const SESSION_LIFE_MS = 24 * 3_600_000
/** If the peer has joined no path after this time, and messages wait, the client starts a handshake itself. */
export const KEYING_STRANDED_MS = 3_000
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
