// The limits and timeouts of agreements. An agreement is a log of decisions on which a room's
// members vote. A *validator* is a member who may vote.

import { KIB, MIB } from '../core/base/units.ts'

/**
 * Maximum number of members. The member list must fit into one proposal's value, at 32 bytes per
 * member. A longer list throws a RangeError.
 */
export const MEMBERS_MAX = 500
/**
 * Maximum number of members that vote. A certificate holds the signatures of over two thirds of
 * them, which is 226 kB at this size, and every peer downloads it.
 */
export const VALIDATORS_MAX = 64

export const VALUE_BYTES_MAX = 16 * KIB
/**
 * Maximum encoded size of an owner, ban or role value. These values are held in memory in decoded
 * form, which can be 200 times larger.
 */
export const RULE_VALUE_BYTES_MAX = 128
/** Maximum number of open proposals per validator. A further proposal replaces its oldest. */
export const OPEN_PROPOSALS_MAX = 8

/**
 * How long members wait for the leader of a round. This is enough for many round trips, but is
 * still a tolerable delay for a user.
 */
export const LEADER_TIMEOUT_MS = 5_000
/** The leader timeout grows while no progress is made, up to this maximum. */
export const LEADER_TIMEOUT_MAX_MS = 60_000

/**
 * Maximum frame size, which is large enough for any decision's certificate. The edge closes a
 * socket that sends a larger frame, and clients drop such frames.
 */
export const AGREEMENT_FRAME_BYTES_MAX = 600 * KIB
/** Number of checkpoint decisions in one `sync` response. Each decision can be up to 27 kB. */
export const CHECKPOINT_PAGE_DECISIONS = 16
/**
 * Maximum number of sockets per peer. A peer opens one socket per tab, and exceeding the limit
 * closes its oldest socket.
 */
export const PEER_SOCKETS_MAX = 8
/**
 * Maximum number of bytes that an object buffers for slow readers before it closes sockets. This is
 * half of a Durable Object's memory.
 */
export const AGREEMENT_UNREAD_BYTES_MAX = 64 * MIB
export const AGREEMENT_PING_MS = 20_000
