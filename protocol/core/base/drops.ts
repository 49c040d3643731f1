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
  | 'stale' // belongs to an attempt or a key that has been replaced
  | 'over-window' // more than the sender was allowed to send
  | 'unknown-peer' // the sender is not in the roster
  | 'not-allowed' // the sender lacks the right to send this
  | 'stranger' // an application message from a peer that only a feature is connected to

  // Cards, keys and frames
  | 'not-a-key' // an invalid encapsulation key or ciphertext
  | 'wrong-peer' // a card that is not the endpoint's
  | 'signature' // a card, key, broadcast or presence has an invalid signature
  | 'unopened' // decryption failed: the frame was modified, or encrypted with another key
  | 'no-key' // we lack the frame's key
  | 'overloaded' // frames arrive faster than they can be opened

  // Rooms
  | 'wrong-room' // a message for a room that we are not in
  | 'not-a-member' // the sender did not appear in the room's roster in time, or lacks the password
  | 'too-much-held' // too many messages are waiting for a listener, or for their sender to join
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
