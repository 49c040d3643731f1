// Exchanges missed decisions of an agreement, on behalf of the member machine (machine.ts).
// Decisions are numbered, and a `sync` message requests those from one number on. We normally ask
// the edge. We ask peers if the edge has not delivered, and upload what the edge itself has missed.
//
// A member that is behind is usually just slow, and already has those decisions in its queue. If
// every peer that noticed sent them again, the copies would slow it down further. Peers therefore
// only announce their decision number in a `head` message, and the member asks one at a time.

import { KeyedRateLimiter } from '../../../core/base/token-bucket.ts'
import type { Ledger } from '../ledger.ts'
import { MEMBERS_MAX } from '../limits.ts'
import { type Certificate, EDGE, type Message } from '../types.ts'
import { PeersAhead } from './peers-ahead.ts'
import type { Send } from './types.ts'

/** How many `sync` requests of one peer we answer. */
const SYNC_REPLY_RATE = { perSecond: 1, burst: 1 }
/** Number of decisions that we send at a time. */
const DECISIONS_PER_BATCH = 4

type NumberedMessage = Extract<Message, { kind: 'vote' | 'status' | 'sync' | 'head' }>

export class CatchUp {
  readonly #ledger: Ledger
  readonly #decisions: readonly Certificate[]
  readonly #send: Send
  readonly #peersAhead = new PeersAhead()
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
    return this.#peersAhead.dueAtMs
  }

  // ---- with the edge ----------------------------------------------------------------------------

  syncWithEdge(): void {
    const { nextNumber, acceptsCheckpoint } = this.#ledger
    this.#send(EDGE, { kind: 'sync', number: nextNumber, acceptsCheckpoint })
  }

  /**
   * Called for each decision from the edge. In an agreement of a whole network, a new peer does not
   * get the full history. It gets a *checkpoint*: the newest decision for each key, and finally the
   * member list. Until that list arrives, we let the ledger skip the numbers that are left out.
   */
  followCheckpoint(number: number): void {
    if (this.#ledger.acceptsCheckpoint && number >= this.#ledger.nextNumber) {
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

    // The edge answers with its new decision number, which triggers the next batch if it lacks any.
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
    // Late votes are normal. The machine compares itself with the edge separately.
    if (peer === EDGE || kind === 'vote') {
      return
    }

    if (number > this.#ledger.nextNumber) {
      this.#notePeerAhead(peer, number)
    } else if (kind === 'status') {
      // The peer reports on a vote that is already over.
      this.#announceOurNumber(peer)
    } else if (kind === 'sync') {
      this.#answerSync(peer, number, nowMs)
    }
  }

  /**
   * Called after each input. If it is time, requests decisions from the next peer that is ahead.
   */
  askNextPeer(nowMs: number): void {
    const peer = this.#peersAhead.takeIfDue(nowMs)
    if (peer !== undefined) {
      this.requestFrom(peer)
    }
  }

  /** Requests any decisions that the peer has and we lack. */
  requestFrom(peer: string): void {
    this.#send(peer, { kind: 'sync', number: this.#ledger.nextNumber, acceptsCheckpoint: false })
  }

  /** Called after each decision, with which we may have caught up with some peers. */
  forgetPeersNotAhead(): void {
    this.#peersAhead.forgetUpTo(this.#ledger.nextNumber)
  }

  #notePeerAhead(peer: string, number: number): void {
    // Only *validators*, the members that vote, get a place in the queue, so that others cannot
    // fill it with false claims. A new one gets its place once we have the decision that named it.
    if (this.#ledger.epoch.isValidator(peer)) {
      this.#peersAhead.add(peer, number)
    }
  }

  #announceOurNumber(peer: string): void {
    // `isFull` is about the edge's storage, so only the edge ever sets it.
    this.#send(peer, { kind: 'head', number: this.#ledger.nextNumber, isFull: false })
  }

  #answerSync(peer: string, first: number, nowMs: number): void {
    // Every member needs the decisions, whether or not it votes, and has its own rate limit. All
    // other peers share one, because anyone can create such identities cheaply.
    const requester = this.#ledger.epoch.isMember(peer) ? peer : 'non-members'
    if (this.#answerLimiter.take(requester, SYNC_REPLY_RATE, 1, nowMs).ok) {
      this.#sendDecisions(peer, first)
    }
  }

  /** Sends a batch of decisions from the number `first` on. */
  #sendDecisions(to: string, first: number): void {
    // A checkpoint leaves out decisions, so our history is complete only after its end.
    const hasAllRequested = first > this.#checkpointEnd
    if (!hasAllRequested) {
      return
    }

    const missedCount = this.#ledger.nextNumber - first
    if (missedCount <= 0) {
      return
    }

    // After a checkpoint, a decision's number is not its index in our list. But the missed
    // decisions are the newest ones, so they are at the end.
    const missed = this.#decisions.slice(-missedCount)

    for (const message of missed.slice(0, DECISIONS_PER_BATCH)) {
      this.#send(to, message)
    }
  }
}
