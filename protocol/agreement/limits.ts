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

export const KEY_BYTES_MAX = 255
export const VALUE_BYTES_MAX = 16 * KIB
/** The values of owners, bans and roles are kept decoded, which can take 200 times their size. */
export const RULE_VALUE_BYTES_MAX = 128
/** How many proposals each member may have open. A further proposal replaces that member's oldest. */
export const openProposalsMax = (members: number): number => (members > TWO_PHASE_MEMBERS_MAX ? 2 : 8)

/** How long members wait for a leader. It allows for many round trips, yet is still tolerable for a user. */
export const LEADER_TIMEOUT_MS = 5_000
/** The leader timeout grows while no progress is made, up to this limit. */
export const LEADER_TIMEOUT_MAX_MS = 60_000
/** If the last approvals come late, the edge gets this much more time for its offer. */
export const EDGE_GRACE_MS = 1_000
/** A new leader waits this long for the locks of slow members before it offers. */
export const LOCK_WAIT_MS = 500
/** How many decisions are sent at a time to a peer that has fallen behind, at most once per second. */
export const CATCH_UP_DECISIONS = 4
/** How many members are asked whether they know of a later decision or a conflicting offer from the edge. */
export const GOSSIP_PEERS = 3
/**
 * How long members of a large agreement leave the edge to deliver a decision before they use their links.
 * Helping sooner would swamp members that are merely slow.
 */
export const LARGE_GOSSIP_DELAY_MS = 60_000

/**
 * Large enough for any decision's certificate. The edge closes a socket that sends a larger frame, and
 * clients drop such frames.
 */
export const AGREEMENT_FRAME_BYTES_MAX = 600 * KIB
/** The edge adds decisions to a `sync` response until the response reaches this size. */
export const SYNC_BYTES = 512 * KIB
/** How many checkpoint decisions, of up to 27 kB each, go into one `sync` response. */
export const CHECKPOINT_PAGE = 16
/**
 * Limits the bytes that a socket sends and requests. A socket that exceeds it is closed, and its client
 * reconnects.
 */
export const AGREEMENT_RATE = { perSecond: 2 * MIB, burst: 16 * MIB }
/** Each frame is charged this many extra bytes for the CPU time of verifying it. */
export const AGREEMENT_FRAME_COST = 16 * KIB
/** Once an agreement has this many sockets, only members may connect. */
export const AGREEMENT_SOCKETS_MAX = 1_000
/** The most sockets per peer, which has one for each tab. Opening another closes the oldest. */
export const PEER_SOCKETS_MAX = 8
/** The most bytes buffered for slow readers before sockets are closed. It is half of an object's memory. */
export const AGREEMENT_UNREAD_MAX = 64 * MIB
export const OUTBOX = {
  /** Frames up to this size never wait for other sockets. */
  smallFrameBytes: 32 * KIB,
  /**
   * Larger frames wait while this many bytes of large frames are unread, in total or at the socket's address.
   */
  unreadMax: 24 * MIB,
  addressUnreadMax: 12 * MIB,
  /** A frame that is unread for this time no longer holds up others. */
  waitMaxMs: 4_000,
  checkEveryMs: 20,
  /** The most bytes queued for one socket before it is closed with `slow-reader`. */
  queueBytesMax: 8 * MIB,
} as const
/** The most frames from one peer that may wait for verification in a client. Further frames are dropped. */
export const UNCHECKED_FRAMES_MAX = 64
export const AGREEMENT_PING_MS = 20_000

/** A network's first list needs this many members, the fewest that tolerate a malicious one. */
export const NETWORK_MEMBERS_MIN = 4
/**
 * Networks are kept small, because the edge stores every new member list, and small agreements can continue
 * without the edge.
 */
export const NETWORK_MEMBERS_MAX = TWO_PHASE_MEMBERS_MAX
/** The most network members from one IP address block, unless tokens identify their users. */
export const BLOCK_MEMBERS_MAX = 4
