// The reasons for which the core ignores something that a peer sent. Drops are counted, never thrown. Features define
// their own reasons, and count them with `DropCounts` too.

export type DropReason =
  | 'malformed' // not a known frame, or not in that frame's layout
  | 'unexpected' // a valid frame that the sender may not send here
  | 'too-large' // exceeds a size limit
  | 'rate-limited' // the socket has used up its tokens
  | 'no-such-member' // the recipient has left, or another member now has its slot
  | 'slow-receiver' // the recipient has not read its earlier messages
  | 'duplicate' // already received
  | 'stale' // belongs to an attempt or epoch that has ended
  | 'over-window' // more than the sender was allowed to send
  | 'unknown-peer' // the sender is not in the roster
  | 'not-allowed' // the sender lacks the right to send this
  | 'stranger' // an application message from a peer that only a feature is connected to

  // Handshakes. protocol/core/session/handshake/session.ts explains each reason.
  | 'not-a-key'
  | 'wrong-peer'
  | 'signature'
  | 'mac'

  // Records. See protocol/core/session/records/receiver.ts.
  | 'unopened'
  | 'replayed'
  | 'closed'
  | 'epoch'
  | 'out-of-order'

  // Encrypted broadcasts. See protocol/core/group-encryption/frames.ts.
  | 'wrong-room'
  | 'not-a-member'
  | 'no-key'
  | 'too-much-held'
  | 'overloaded'
  | 'earlier'
  | 'passed'
  | 'too-far'
  | 'key-erased'
  | 'key-known'
  | 'unwanted'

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
