// The limits and timeouts of agreements.

import { KIB, MIB } from '../core/base/units.ts'

/**
 * The member list must fit into one vertex's value, at 32 bytes per member. A longer list throws a
 * RangeError.
 */
export const MEMBERS_MAX = 500
/**
 * Agreements of up to this size vote in two phases, and can continue without the edge. Larger ones vote in
 * three phases.
 */
export const TWO_PHASE_MEMBERS_MAX = 64
/** How many signers are drawn for each decision of a large agreement. Their certificate takes 353 kB. */
export const SIGNERS_MAX = 100

export const VALUE_BYTES_MAX = 16 * KIB
/** The values of owners, bans and roles are kept decoded, which can take 200 times their size. */
export const RULE_VALUE_BYTES_MAX = 128
/** How many proposals each member may have open. A further proposal replaces that member's oldest. */
export const openProposalsMax = (members: number): number => (members > TWO_PHASE_MEMBERS_MAX ? 2 : 8)

/** How long members wait for a leader. It allows for many round trips, yet is still tolerable for a user. */
export const LEADER_TIMEOUT_MS = 5_000
/** The leader timeout grows while no progress is made, up to this limit. */
export const LEADER_TIMEOUT_MAX_MS = 60_000

/**
 * Large enough for any decision's certificate. The edge closes a socket that sends a larger frame, and
 * clients drop such frames.
 */
export const AGREEMENT_FRAME_BYTES_MAX = 600 * KIB
/** How many checkpoint decisions, of up to 27 kB each, go into one `sync` response. */
export const CHECKPOINT_PAGE = 16
/** The most sockets per peer, which has one for each tab. Opening another closes the oldest. */
export const PEER_SOCKETS_MAX = 8
/** The most bytes buffered for slow readers before sockets are closed. It is half of an object's memory. */
export const AGREEMENT_UNREAD_MAX = 64 * MIB
export const AGREEMENT_PING_MS = 20_000
