// Estimates whether an overdue handshake message is still queued rather than lost, in which case it
// should not be sent again yet. All key exchanges of one room share this estimate.
//
// A member that sends to each peer of a large room individually starts a handshake with them all.
// These handshakes wait for each other in that member's uplink, downlink and CPU, where
// retransmissions would only lengthen the queue. The member itself can see that its other
// handshakes are advancing. Its peers cannot, so they go by the size of the room.

import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'

/**
 * A *step* is the sending or the handling of one handshake message. We allow this much time for
 * each, which is enough to upload the largest message at about 200 kbit/s.
 */
const STEP_MS = 250
/**
 * How long we count as busy after the last step, at most. This is much longer than one step,
 * because the socket sends messages in batches, with pauses between them.
 */
const BUSY_MAX_MS = 5_000
/** Beyond this time a message counts as lost, however large or busy the room is. */
const QUEUED_MAX_MS = 60_000

interface RoomSize {
  /** The number of members that are in the room now. */
  readonly presentCount: number
}

export class HandshakeLoad {
  readonly #room: RoomSize
  /** Until this time, our own handshakes probably occupy our connection and our CPU. */
  #busyUntilMs = 0

  constructor(room: RoomSize) {
    this.#room = room
  }

  /**
   * Records that one of our handshakes has advanced by a step. We assume that steps are served one
   * after another, so each adds `STEP_MS` to the busy time. Retransmissions do not count.
   */
  recordProgress(nowMs: number): void {
    const stepEndsAtMs = Math.max(this.#busyUntilMs, nowMs) + STEP_MS
    this.#busyUntilMs = Math.min(stepEndsAtMs, nowMs + BUSY_MAX_MS)
  }

  /**
   * True if the room is so large that an answer can take longer than `waitedMs` without being lost.
   * This depends only on the room's size, so it also works for the peers of a busy member.
   */
  mayBeQueued(waitedMs: number): boolean {
    // We allow two steps for each member beyond the size of a small room. A small room therefore
    // gets no allowance, and the result is always false there.
    const extraMembers = this.#room.presentCount - SMALL_ROOM_PEERS_MAX
    const queueMs = Math.min(2 * STEP_MS * extraMembers, QUEUED_MAX_MS)
    return waitedMs < queueMs
  }

  /**
   * A stricter test than `mayBeQueued`: we must also be busy ourselves. The message, or the answer
   * to it, is then probably queued behind our own handshakes.
   */
  isBehindOurHandshakes(sentAtMs: number, nowMs: number): boolean {
    return nowMs < this.#busyUntilMs && this.mayBeQueued(nowMs - sentAtMs)
  }
}
