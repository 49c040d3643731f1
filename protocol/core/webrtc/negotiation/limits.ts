// Limits of direct connections: their number, their messages, and the timeouts for making and repairing them.

import { KIB, MIB } from '../../base/units.ts'

/** Bytes of a datagram, which is not split. Above: `too-large`. */
export const DATAGRAM_BYTES_MAX = 16 * KIB

/** The client stops sending when this many bytes wait in a data channel, and goes on below the second value. */
export const CHANNEL_HIGH_BYTES = MIB
export const CHANNEL_LOW_BYTES = 256 * KIB

/** An offer without an answer is sent again after this time. The room may have been reconnecting. */
export const SIGNAL_RESEND_MS = 3_000
/** An attempt fails if no channel is open after this time. Chromium reports no failure if it can resolve none of the candidates. */
export const ATTEMPT_TIMEOUT_MS = 16_000
/**
 * New connections that a peer can start, per second and at once. Chromium allows 500 for a page, and counts closed ones until it collects
 * them. Above: dropped, and the peer offers again.
 */
export const OFFERS_PER_SECOND = 1 / 2
export const OFFERS_BURST = 8
/** ICE restarts if an open connection is disconnected for this long. */
export const ICE_RESTART_AFTER_MS = 1_500
/** ICE restarts this long after the link found a path silent, which takes the link a second. */
export const ICE_RESTART_SILENT_MS = 1_000
/** A restart has failed after this time. A new connection may still work. */
export const RESTART_TIMEOUT_MS = 8_000
/**
 * If peers were connected directly within `RECOVERY_MS`, the next attempts follow after these times, the first value doubled up to the
 * second. So they are connected again within ten seconds of the path working again.
 */
export const RECOVERY_MS = 600_000
export const RECOVERY_RETRY_MS = 1_000
export const RECOVERY_RETRY_MAX_MS = 8_000
/** Otherwise the next attempt waits this long. The time doubles up to the maximum. */
export const ATTEMPT_RETRY_MS = 15_000
export const ATTEMPT_RETRY_MAX_MS = 300_000
/**
 * A direct connection begins when the relay has brought the first messages, or after this time. Its code would compete with them for the
 * network and the processor.
 */
export const DIRECT_WAITS_MS = 2_000
/** Candidates found within this time share a frame. */
export const CANDIDATE_GATHER_MS = 20

/** In rooms up to this size, all members connect to each other. In larger ones, peers connect when they first exchange messages. */
export const SMALL_ROOM_PEERS_MAX = 10
/** Direct connections to peers of the application. Above: further peers are reached by the relay. */
export const CONNECTIONS_MAX = 20
/**
 * A client with more direct connections declines those that only a feature wants. Features close some of theirs before that, for newcomers.
 */
export const FEATURE_LINKS_MAX = 28
