// Exchanges missed decisions of an agreement, on behalf of the member machine (machine.ts).
// Decisions are numbered, and a `sync` message requests those from one number on. We normally ask
// the edge. We ask peers if the edge has not delivered, and upload what the edge itself has missed.
//
// A member that is behind is usually just slow, and already has those decisions in its queue. If
// every peer that noticed sent them again, the copies would slow it down further. Peers therefore
// only announce their decision number with `head`, and the member asks one of them at a time.
//
// The *ledger* is our state of the agreement. Its `number` is that of the decision in progress.

import { KeyedRateLimiter } from '../../core/base/rate-limiter.ts'
import { NEVER } from '../../core/base/units.ts'
import type { Ledger } from '../ledger.ts'
import { MEMBERS_MAX } from '../limits.ts'
import { type Certificate, EDGE, type Message } from '../types.ts'
import type { Send } from './types.ts'

/** How long a peer has to answer before we ask the next one. */
const ANSWER_WAIT_MS = 2_000
/** How often we answer a peer that has fallen behind. */
const ANSWER_RATE = { perSecond: 1, burst: 1 }
/** Number of decisions that we send at a time. */
const DECISIONS_PER_BATCH = 4

type NumberedMessage = Extract<Message, { number: number }>

export class CatchUp {
  readonly #ledger: Ledger
  readonly #decisions: readonly Certificate[]
  readonly #send: Send
  /** The peers that claim to be ahead, with their decision numbers, in the order of asking. */
  readonly #peersAhead = new Map<string, number>()
  #nextRequestAtMs = 0
  /** One rate limit for each member, and one for everybody else. */
  readonly #answerLimiter = new KeyedRateLimiter(MEMBERS_MAX + 1)
  /** The first decision of the last batch that we uploaded to an edge that was behind. */
  #lastUploadStart = 0
  /** The number of the last decision that we got in a checkpoint (see `followCheckpoint`). */
  #checkpointEnd = 0

  /** `decisions` is the machine's own list, which grows with each decision. */
  constructor(ledger: Ledger, decisions: readonly Certificate[], send: Send) {
    this.#ledger = ledger
    this.#decisions = decisions
    this.#send = send
  }

  get wakeAtMs(): number {
    return this.#peersAhead.size > 0 ? this.#nextRequestAtMs : NEVER
  }

  // ---- with the edge ----------------------------------------------------------------------------

  syncWithEdge(): void {
    const { number, takesCheckpoint } = this.#ledger
    this.#send(EDGE, { kind: 'sync', number, takesCheckpoint })
  }

  /**
   * Called for each decision from the edge. A new peer of a network's agreement starts from a
   * *checkpoint*, which holds only the newest decision for each key. Its numbers have gaps, so we
   * move the ledger ahead to each one that arrives.
   */
  followCheckpoint(number: number): void {
    if (this.#ledger.takesCheckpoint && number >= this.#ledger.number) {
      this.#ledger.skipTo(number)
      this.#checkpointEnd = number
    }
  }

  /** Uploads decisions that were made without the edge, from the number `first` on. */
  uploadToEdge(first: number): void {
    // If the edge did not accept our last batch, we do not send that batch again.
    if (first <= this.#lastUploadStart) {
      return
    }

    this.#lastUploadStart = first
    this.#sendDecisions(EDGE, first)
    this.syncWithEdge()
  }

  /** Called when the socket to the edge opens or closes, because an upload may have been lost. */
  forgetUploads(): void {
    this.#lastUploadStart = 0
  }

  // ---- with peers -------------------------------------------------------------------------------

  /**
   * Handles a message about an earlier or later decision than our current one, which shows that
   * either we or the sender have fallen behind.
   */
  receiveForOtherDecision(peer: string, { kind, number }: NumberedMessage, nowMs: number): void {
    if (peer === EDGE || kind === 'vote' || kind === 'certificate') {
      return
    }

    if (number > this.#ledger.number) {
      // Only voting members get a place in the queue, so that others cannot fill it with false
      // claims. A new member gets its place only once we have the decision that appointed it.
      if (this.#ledger.epoch.isValidator(peer)) {
        this.#peersAhead.set(peer, number)
      }
    } else if (kind === 'status') {
      // The sender is still working on an earlier decision, so we tell it how far we are.
      this.#send(peer, { kind: 'head', number: this.#ledger.number, isFull: false })
    } else if (kind === 'sync') {
      this.#answerSync(peer, number, nowMs)
    }
  }

  /** If it is time, asks the next peer that is ahead, and removes it from the queue. */
  askNextPeer(nowMs: number): void {
    if (nowMs < this.wakeAtMs) {
      return
    }

    const [peer] = this.#peersAhead.keys()
    if (peer !== undefined) {
      this.#peersAhead.delete(peer)
      this.#nextRequestAtMs = nowMs + ANSWER_WAIT_MS
      this.requestFrom(peer)
    }
  }

  requestFrom(peer: string): void {
    this.#send(peer, { kind: 'sync', number: this.#ledger.number, takesCheckpoint: false })
  }

  forgetPeersNotAhead(): void {
    for (const [peer, claimed] of this.#peersAhead) {
      if (claimed <= this.#ledger.number) {
        this.#peersAhead.delete(peer)
      }
    }
  }

  #answerSync(peer: string, first: number, nowMs: number): void {
    // Anyone can create non-member identities cheaply, so all non-members share one rate limit.
    const requester = this.#ledger.epoch.isMember(peer) ? peer : 'non-members'
    if (this.#answerLimiter.take(requester, ANSWER_RATE, 1, nowMs).ok) {
      this.#sendDecisions(peer, first)
    }
  }

  /** Sends a batch of decisions from the number `first` on. */
  #sendDecisions(to: string, first: number): void {
    // Only new peers accept the certificates of a checkpoint, so we never forward them.
    if (first <= this.#checkpointEnd) {
      return
    }

    // Our list can have gaps before the checkpoint's end, so we count back from its last entry.
    const missedCount = this.#ledger.number - first
    const missed = this.#decisions.slice(-missedCount)

    for (const message of missed.slice(0, DECISIONS_PER_BATCH)) {
      this.#send(to, message)
    }
  }
}
