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
  | 'not-a-key' // an invalid encapsulation key or ciphertext
  | 'wrong-peer' // a different peer answered
  | 'signature' // a handshake, broadcast or presence has an invalid signature
  | 'mac' // a request to add a path has the wrong MAC

  // Handshakes, records and encrypted broadcasts
  | 'unopened' // decryption failed: the message was modified, or encrypted with other keys
  | 'replayed' // a repeated path number or record, or a record older than the replay window

  // Records
  | 'closed' // the path or the link has been closed
  | 'epoch' // the record's keys are not known yet, or have been erased
  | 'out-of-order' // not the next record on an ordered channel

  // Encrypted broadcasts
  | 'wrong-room' // a key or key request for another room
  | 'not-a-member' // the sender did not appear in the room's roster in time
  | 'no-key' // the key did not arrive in time
  | 'too-much-held' // too many messages are waiting for a key, or for their sender to join
  | 'overloaded' // frames arrive faster than they can be decrypted
  | 'earlier' // sent before our copy of the key chain starts, probably before we joined
  | 'passed' // this frame or a later one has already been received
  | 'too-far' // too many preceding broadcasts were lost
  | 'key-erased' // the frame's key has been replaced and erased
  | 'key-unsent' // our own key or key request did not reach the member
  | 'key-known' // a key that we already have
  | 'unwanted' // a key request from a former member, or too soon, or while we have no key

export class DropCounts {
  readonly #counts = new Map<string, number>()

  count(reason: string, times = 1): void {
    if (times > 0) this.#counts.set(reason, (this.#counts.get(reason) ?? 0) + times)
  }

  of(reason: string): number {
    return this.#counts.get(reason) ?? 0
  }

  all(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#counts)
  }
}
