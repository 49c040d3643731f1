// The reasons for which the core ignores something that a peer sent. Such input is dropped and
// counted, and never causes an exception. Features define their own reasons, and count them with
// `DropCounts` too.

export type DropReason =
  | 'malformed' // not a known frame, or not in that frame's layout
  | 'unexpected' // a valid frame that the sender may not send here
  | 'too-large' // exceeds a size limit
  | 'rate-limited' // the sender has exceeded its rate limit
  | 'no-such-member' // the recipient has left, or another member now has its slot
  | 'slow-receiver' // the recipient has not read its earlier messages
  | 'duplicate' // already received
  | 'stale' // belongs to an attempt or epoch that has ended
  | 'over-window' // more than the sender was allowed to send
  | 'unknown-peer' // the sender is not in the roster
  | 'not-allowed' // the sender lacks the right to send this
  | 'stranger' // an application message from a peer that only a feature is connected to

  // Handshakes
  | 'not-a-key' // an invalid encapsulation key, ciphertext or room key
  | 'wrong-peer' // a different peer answered
  | 'signature' // a handshake, broadcast or presence has an invalid signature
  | 'mac' // a request to add a path has the wrong MAC

  // Handshakes, records and a room's frames
  | 'unopened' // decryption failed: the message was modified, or encrypted with other keys
  | 'replayed' // a repeated path number or record, or a record older than the replay window

  // Records
  | 'closed' // the path or the link has been closed
  | 'epoch' // the record's keys are not known yet, or have been erased
  | 'out-of-order' // not the next record on an ordered channel

  // Rooms and their keys
  | 'wrong-room' // a message for a room that we are not in
  | 'not-a-member' // the sender did not appear in the room's roster in time, or lacks the password
  | 'no-key' // an unreliable frame could not be sent, because we have no acceptable key yet
  | 'too-much-held' // too many messages are waiting for a key, or for their sender to join
  | 'overloaded' // frames arrive faster than they can be decrypted
  | 'passed' // a later presence of the same member has already arrived
  | 'key-unsent' // our key request or our answer did not reach the member
  | 'resignation-unsent' // a member did not get our notice that we cannot be the room's host
  | 'unwanted' // the sender is blocked, or nobody here wants its message

/** Counts dropped input by reason. */
export class DropCounts {
  readonly #counts = new Map<string, number>()

  count(reason: string, times = 1): void {
    if (times > 0) {
      this.#counts.set(reason, (this.#counts.get(reason) ?? 0) + times)
    }
  }

  /** Returns how many inputs have been dropped for this reason. */
  of(reason: string): number {
    return this.#counts.get(reason) ?? 0
  }

  all(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#counts)
  }
}
