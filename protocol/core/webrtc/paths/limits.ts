// Limits for choosing paths: prices, how often a link compares its paths, and when it moves.

import { KIB } from '../../base/units.ts'

/** Cents per GB. A direct path is free, and so is a TURN server that the operator runs. */
export const RELAY_CENTS = 0.1
export const CLOUDFLARE_TURN_CENTS = 5
/** The default of the setting. It excludes no path. */
export const PATH_CENTS_MAX = 5

/** A percent of loss counts like this much round trip. */
export const LOSS_PERCENT_MS = 20
/** A pong that is this much later than the previous one was sent twice. TCP and SCTP wait at least this long before they retransmit. */
export const RETRANSMITTED_MS = 200
/** The loss is an average over about this many comparisons. */
export const LOSS_COMPARISONS = 32

/** The cheaper path wins if it is at most this much slower. */
export const CHEAPER_WITHIN_MS = 20
/** A link moves to the dearer path if that is better by this share, and by this time more than `CHEAPER_WITHIN_MS`. */
export const MOVE_GAIN = 0.2
export const MOVE_GAIN_MS = 10
/** A link moves after the other path has won this many comparisons in a row. */
export const MOVE_WINS = 3

/** Time between comparisons: after a win, on a busy link while a move is likely or the relay is chosen, and otherwise. */
export const COMPARE_SOON_MS = 300
export const COMPARE_OFTEN_MS = 2_000
export const COMPARE_EVERY_MS = 30_000
/**
 * Otherwise a link compares again only after it has carried this many messages. A comparison costs two relayed messages, so probing a
 * quiet link more often would cost more than relaying everything.
 */
export const COMPARE_AFTER_MESSAGES = 32
/** A missing pong counts as this round trip. */
export const COMPARE_TIMEOUT_MS = 2_000
/**
 * A link that carries more in a second takes WebRTC, because a room limits the bytes of its members. It compares nothing meanwhile,
 * because pings would measure its own queue.
 */
export const BULK_BYTES_PER_SECOND = 128 * KIB

/** A client waits this long for STUN and TURN servers. Without a timeout, the browser retries a silent one for half a minute. */
export const PROBE_TIMEOUT_MS = 3_000
/** The next attempt measures the NAT or a TURN server again if the last measurement is older. */
export const PROBE_VALID_MS = 600_000
/** TURN servers that a pair times. */
export const TURN_SERVERS_TIMED = 3
/** TURN servers that a pair can choose from. Above: the edge names the nearest. */
export const TURN_SERVERS_NAMED = 32
/** Enough for that many servers with long names. Above: `malformed`. */
export const PROFILE_BYTES_MAX = 16 * KIB

/** The share of links that make an attempt although its kind has rarely worked. Otherwise the edge would not notice a change. */
export const EXPLORED_SHARE = 1 / 20
/** Kinds of attempts that a client reports. Each report is a request. */
export const ATTEMPT_REPORTS_MAX = 3
