// Estimates whether an overdue handshake message is still queued rather than lost, in which case it
// should not be sent again yet. All key exchanges of one room share this estimate.
//
// A member that sends to each peer of a large room individually starts a handshake with them all.
// These handshakes wait for each other in that member's uplink, downlink and CPU, where
// retransmissions would only lengthen the queue. The member itself can see that its other
// handshakes are advancing. Its peers cannot, so they go by the size of the room
// (docs/decisions/0005-handshake.md).

import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'

/**
 * The time that one step of a handshake may take, which is enough to upload its largest message at
 * about 200 kbit/s.
 */
const STEP_MS = 250
/**
 * Retransmissions resume at most this long after the last step. Steps come in bursts, because the
 * socket batches up to 64 KiB.
 */
const BUSY_MAX_MS = 5_000
/** Beyond this time a message counts as lost, however large or busy the room is. */
const QUEUED_MAX_MS = 60_000

interface RoomSize {
  /** The number of members that are in the room now. */
  readonly presentCount: number
}

export class HandshakeLoad {
  readonly #roster: RoomSize
  /** Until this time, our own handshakes probably occupy our connection and our CPU. */
  #busyUntilMs = 0

  constructor(roster: RoomSize) {
    this.#roster = roster
  }

  /** Records that one of our handshakes has advanced by a step. Retransmissions do not count. */
  recordProgress(nowMs: number): void {
    const stepEndsAtMs = Math.max(this.#busyUntilMs, nowMs) + STEP_MS
    this.#busyUntilMs = Math.min(stepEndsAtMs, nowMs + BUSY_MAX_MS)
  }

  /**
   * True if the answer to a message could still be queued behind a handshake with every member. It
   * is never true in a small room.
   */
  mayBeQueued(sentAtMs: number, nowMs: number): boolean {
    const extraMembers = this.#roster.presentCount - SMALL_ROOM_PEERS_MAX
    const queueMs = Math.min(2 * STEP_MS * extraMembers, QUEUED_MAX_MS)
    return nowMs - sentAtMs < queueMs
  }

  /** True if a message, or the answer to it, is probably queued behind our own handshakes. */
  isBehindOurOwn(sentAtMs: number, nowMs: number): boolean {
    return nowMs < this.#busyUntilMs && this.mayBeQueued(sentAtMs, nowMs)
  }
}
