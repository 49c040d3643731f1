// The limits and times of agreements.

import { KIB, MIB } from '../core/base/units.ts'

/** A list of members must fit into the value of one vertex, at 32 bytes each. Above: a RangeError. */
export const MEMBERS_MAX = 500
/** Up to this many members vote in two phases, and can go on without the edge. More members vote in three phases. */
export const TWO_PHASE_MEMBERS_MAX = 64
/** Signers drawn for each decision of a large agreement. Their certificate has 353 kB. */
export const SIGNERS_MAX = 100

export const KEY_BYTES_MAX = 255
export const VALUE_BYTES_MAX = 16 * KIB
/** The values of owners, bans and roles are kept decoded, which can take 200 times their size. */
export const RULE_VALUE_BYTES_MAX = 128
/** Open proposals of each member. A further one replaces the member's oldest. */
export const openProposalsMax = (members: number): number => (members > TWO_PHASE_MEMBERS_MAX ? 2 : 8)

/** Members wait this long for a leader: many round trips, and still bearable for a user. */
export const LEADER_TIMEOUT_MS = 5_000
/** The wait grows while nothing happens, up to this time. */
export const LEADER_TIMEOUT_MAX_MS = 60_000
/** If the last approvals come late, the edge gets this much more time for its offer. */
export const EDGE_GRACE_MS = 1_000
/** A new leader waits this long for the locks of slow members before it offers. */
export const LOCK_WAIT_MS = 500
/** Decisions sent over a link to a member that is behind, at most once a second. */
export const CATCH_UP_DECISIONS = 4
/** Members asked whether they know a later decision, or another offer of the edge. */
export const GOSSIP_PEERS = 3
/** Members of a large agreement leave the edge this much time before they use their links. Earlier help would swamp members that are only slow. */
export const LARGE_GOSSIP_DELAY_MS = 60_000

/** A peer's frame holds the certificate of any decision. The edge closes the socket for a larger one, and a client drops it. */
export const AGREEMENT_FRAME_BYTES_MAX = 600 * KIB
/** The edge adds decisions to its answer to `sync` until it has this size. */
export const SYNC_BYTES = 512 * KIB
/** Decisions of a checkpoint in one such answer, at up to 27 kB each. */
export const CHECKPOINT_PAGE = 16
/** Bytes that a socket may send and ask for. Above this rate it is closed, and its client reconnects. */
export const AGREEMENT_RATE = { perSecond: 2 * MIB, burst: 16 * MIB }
/** Each frame also counts as this many bytes, for the time to check it. */
export const AGREEMENT_FRAME_COST = 16 * KIB
/** Sockets of one agreement. Above this, only members may connect. */
export const AGREEMENT_SOCKETS_MAX = 1_000
/** Sockets of one peer: one for each tab. A further one closes the oldest. */
export const PEER_SOCKETS_MAX = 8
/** Bytes that wait for slow readers: half the memory of an object. Above this, sockets are closed. */
export const AGREEMENT_UNREAD_MAX = 64 * MIB
export const OUTBOX = {
  /** Frames up to this size never wait for other sockets. */
  smallFrameBytes: 32 * KIB,
  /** Larger frames wait while this many of their bytes are unread, in all or at the socket's address. */
  unreadMax: 24 * MIB,
  addressUnreadMax: 12 * MIB,
  /** A frame that is unread for this time no longer holds up others. */
  waitMaxMs: 4_000,
  checkEveryMs: 20,
  /** Bytes that wait for one socket. Above: `slow-reader`. */
  queueBytesMax: 8 * MIB,
} as const
/** Frames of one peer that wait for their check in a client. Further ones are dropped. */
export const UNCHECKED_FRAMES_MAX = 64
export const AGREEMENT_PING_MS = 20_000

/** A network's first list needs this many members, the fewest that tolerate a malicious one. */
export const NETWORK_MEMBERS_MIN = 4
/** Each new list is a decision that the edge stores, and a small agreement goes on without the edge. */
export const NETWORK_MEMBERS_MAX = TWO_PHASE_MEMBERS_MAX
/** Members of a network from one address block, unless tokens name their users. */
export const BLOCK_MEMBERS_MAX = 4
