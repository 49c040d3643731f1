// The limits and timeouts of agreements. An agreement is a log of decisions on which a room's
// members vote. A *validator* is a member who may vote.

import { KIB, MIB } from '../../core/base/units.ts'

/**
 * Maximum number of members. The member list must fit into one proposal's value, at 32 bytes per
 * member. A longer list throws a RangeError.
 */
export const MEMBERS_MAX = 500
/**
 * Maximum number of validators. Every peer downloads each decision's *certificate*, which holds the
 * signatures of over two thirds of the validators. With 64 of them, that is 226 kB.
 */
export const VALIDATORS_MAX = 64

/** Maximum encoded size of the value that a proposal sets for a key. */
export const VALUE_BYTES_MAX = 16 * KIB
/**
 * A stricter limit for the keys that hold a room's rules: its owner, bans and roles. Their values
 * are held in memory in decoded form, which can be 200 times larger.
 */
export const RULE_VALUE_BYTES_MAX = 128
/** Maximum number of open proposals per validator. A further proposal replaces its oldest. */
export const OPEN_PROPOSALS_MAX = 8
/**
 * How many withdrawals of each member are remembered. Its proposals from before those have expired.
 * This is enough for all of a member's open proposals to be rejected together.
 */
export const WITHDRAWALS_MAX = OPEN_PROPOSALS_MAX
/**
 * This many of the newest decisions are kept even if later ones have replaced them. A peer that is
 * further behind skips to the current state. Four busy DAGs can each supply the batches of 32
 * decisions. With four validators these decisions take 2.7 MB, and with 64 they take 30 MB.
 */
export const RECENT_DECISIONS = 128

/**
 * Each round of voting has a leader. After this long without progress, the validators move on to
 * the next round. This is enough for many round trips, but is still a tolerable delay for a user.
 */
export const LEADER_TIMEOUT_MS = 5_000
/** The leader timeout grows while no progress is made, up to this maximum. */
export const LEADER_TIMEOUT_MAX_MS = 60_000

/**
 * Maximum frame size, which is large enough for any decision's certificate. The edge closes a
 * socket that sends a larger frame, and clients drop such frames.
 */
export const AGREEMENT_FRAME_BYTES_MAX = 600 * KIB
/**
 * An answer to `sync` ends with the decision that takes it to this size. Together with the largest
 * decision, it still fits into one frame.
 */
export const PAGE_BYTES = 256 * KIB
/**
 * The memory for unfinished snapshots at a peer, which is enough for the largest state that an edge
 * stores, and at the edge, where it is a quarter of a Durable Object's memory. Beyond that, the
 * largest download is cancelled.
 */
export const PEER_SNAPSHOT_BYTES_MAX = 256 * MIB
export const EDGE_SNAPSHOT_BYTES_MAX = 32 * MIB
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
/** How often a client pings the edge, which closes sockets that stay silent. */
export const AGREEMENT_PING_MS = 20_000
