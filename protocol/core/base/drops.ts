// Why the core ignored something that a peer sent. Drops are counted, never thrown. Features have reasons of their own, and count
// them here too.

export type DropReason =
  | 'malformed' // no frame of the registry, or not of its layout
  | 'unexpected' // a good frame, but not one the sender may send here
  | 'too-large' // over a bound
  | 'rate-limited' // the socket spent its tokens
  | 'no-such-member' // the addressed member left, or another has its slot
  | 'slow-receiver' // the receiver has not read what it was sent before
  | 'duplicate' // already had it
  | 'stale' // of an attempt or epoch that is over
  | 'over-window' // more than the sender was allowed to send
  | 'unknown-peer' // the sender is not in the roster
  | 'not-allowed' // the sender lacks the right to send this
  | 'stranger' // to the application, from a peer that only a feature is connected to

  // A handshake's (protocol/core/session/handshake/session.ts says more of each)
  | 'not-a-key'
  | 'wrong-peer'
  | 'signature'
  | 'mac'

  // A record's (protocol/core/session/records/receiver.ts)
  | 'unopened'
  | 'replayed'
  | 'closed'
  | 'epoch'
  | 'out-of-order'

  // A sealed broadcast's (protocol/core/group-encryption/frames.ts)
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
