// Exchanges missed decisions of an agreement, on behalf of the member machine (machine.ts).
// Decisions are numbered, and a `sync` message requests those from one number on. We normally ask
// the edge. We ask peers if the edge has not delivered, and upload what the edge itself has missed.
// If those decisions have been pruned, the answer is a snapshot (../history.ts).
//
// A member that is behind is usually just slow, and already has those decisions in its queue. If
// every peer that noticed sent them again, the copies would slow it down further. Peers therefore
// only announce their decision number in a `head` message, and the member asks one at a time.

import { backoffMs } from '../../../core/base/backoff.ts'
import { KeyedRateLimiter } from '../../../core/base/token-bucket.ts'
import { NEVER } from '../../../core/base/units.ts'
import type { History } from '../history.ts'
import type { Ledger } from '../ledger.ts'
import { MEMBERS_MAX, PEER_SNAPSHOT_BYTES_MAX } from '../limits.ts'
import { type PageOutcome, Snapshots } from '../snapshots.ts'
import { EDGE, type Message, type SnapshotPage, type SyncRequest } from '../types.ts'
import { PeersAhead } from './peers-ahead.ts'
import type { Send } from './types.ts'

/** How many `sync` requests of one peer we answer. The burst covers all recent decisions of a small group. */
const SYNC_REPLY_RATE = { perSecond: 1, burst: 12 }

/** The bounds of the wait before we start an upload again, which doubles each time. */
const UPLOAD_RETRY_MIN_MS = 5_000
const UPLOAD_RETRY_MAX_MS = 3_600_000

const NO_UPLOAD = { start: 0, atMs: 0, retries: 0 }

type NumberedMessage = Extract<Message, { kind: 'vote' | 'status' | 'sync' | 'head' }>

export class CatchUp {
  readonly snapshots: Snapshots
  readonly #ledger: Ledger
  readonly #history: History
  readonly #send: Send
  readonly #peersAhead = new PeersAhead()
  /** One rate limit for each member, and one for everybody else. */
  readonly #answerLimiter = new KeyedRateLimiter(MEMBERS_MAX + 1)
  /** The last page that we uploaded to the edge, and how often we have had to go back. */
  #lastUpload = NO_UPLOAD
  /** When we next ask an edge that is behind how far it has got. */
  #edgeCheckAtMs = NEVER
  /** Where the last page began that we requested from the edge. */
  #lastDownloadStart = 0

  constructor(history: History, send: Send) {
    this.snapshots = new Snapshots(history, PEER_SNAPSHOT_BYTES_MAX)
    this.#ledger = history.ledger
    this.#history = history
    this.#send = send
  }

  get wakeAtMs(): number {
    return Math.min(this.#peersAhead.dueAtMs, this.#edgeCheckAtMs)
  }

  // ---- with the edge ----------------------------------------------------------------------------

  syncWithEdge(): void {
    this.requestFrom(EDGE)
  }

  /** Requests the next page from an edge that is working on a later decision than we are. */
  downloadFromEdge(edgeNumber: number): void {
    // An edge that has been restored from a backup may be unable to finish its snapshot.
    if (edgeNumber <= this.snapshots.nextRequest(EDGE).number) {
      this.snapshots.cancel(EDGE)
    }

    // If the last page got us no further, it was a duplicate or a forgery, so we do not ask again.
    const request = this.snapshots.nextRequest(EDGE)
    if (request.number > this.#lastDownloadStart) {
      this.#lastDownloadStart = request.number
      this.#send(EDGE, request)
    }
  }

  /**
   * Uploads a page of the decisions that were made without the edge. If that is the task of other
   * peers, we only keep checking whether they have done it.
   */
  uploadToEdge(request: SyncRequest, isOurTask: boolean, nowMs: number): void {
    // An edge that wants no later page has refused our last one, or has not got to it yet. It may
    // also have lost the earlier pages in hibernation, so after a while we start again.
    const { start, retries } = this.#lastUpload
    const isRetry = request.number <= start
    if (isRetry && nowMs < this.#retryAtMs) {
      this.#edgeCheckAtMs = this.#retryAtMs
      return
    }

    this.#lastUpload = { start: request.number, atMs: nowMs, retries: retries + Number(isRetry) }
    if (isOurTask) {
      this.#sendPage(EDGE, request)
    }

    // The edge answers with how far it has got, which triggers the next page if it lacks any.
    this.syncWithEdge()
  }

  get #retryAtMs(): number {
    const { atMs, retries } = this.#lastUpload
    return atMs + backoffMs(retries, UPLOAD_RETRY_MIN_MS, UPLOAD_RETRY_MAX_MS)
  }

  /** Called when the edge has all of our decisions. */
  finishUpload(): void {
    this.#lastUpload = { ...this.#lastUpload, retries: 0 }
    this.#edgeCheckAtMs = NEVER
  }

  checkEdgeIfDue(nowMs: number): void {
    if (nowMs >= this.#edgeCheckAtMs) {
      this.#edgeCheckAtMs = NEVER
      this.syncWithEdge()
    }
  }

  /** Called when the socket to the edge opens or closes, because a page may have been lost. */
  forgetEdgePages(): void {
    this.#lastUpload = NO_UPLOAD
    this.#edgeCheckAtMs = NEVER
    this.#lastDownloadStart = 0
  }

  // ---- with peers -------------------------------------------------------------------------------

  /**
   * Handles a message about an earlier or later decision than our current one, which shows that
   * either we or the sender have fallen behind.
   */
  receiveForOtherDecision(peer: string, message: NumberedMessage, nowMs: number): void {
    const { kind, number } = message

    // Late votes are normal. The machine compares itself with the edge separately.
    if (peer === EDGE || kind === 'vote') {
      return
    }

    if (number > this.#ledger.nextNumber) {
      this.#notePeerAhead(peer, number)
      this.#peersAhead.finishAnswer(peer, this.#ledger.nextNumber)
    } else if (kind === 'status') {
      // The peer reports on a vote that is already over.
      this.#announceOurNumber(peer)
    } else if (kind === 'sync') {
      this.#answerSync(peer, message, nowMs)
    }
  }

  /**
   * Called after each input. If it is time, requests decisions from the next peer that is ahead.
   */
  askNextPeer(nowMs: number): void {
    const peer = this.#peersAhead.takeIfDue(this.#ledger.nextNumber, nowMs)
    if (peer !== undefined) {
      this.requestFrom(peer)
    }
  }

  /** Requests any decisions that the peer has and we lack. */
  requestFrom(peer: string): void {
    this.#send(peer, this.snapshots.nextRequest(peer))
  }

  /** Collects a page of a snapshot, from the edge or a validator. */
  receivePage(from: string, page: SnapshotPage): PageOutcome {
    if (from !== EDGE && !this.#ledger.epoch.isValidator(from)) {
      return { kind: 'ignored' }
    }

    // The sender follows its page with a `head`, which makes us ask again.
    return this.snapshots.receive(from, page)
  }

  /** Called after each decision, with which we may have caught up with some peers. */
  forgetPeersNotAhead(): void {
    this.#peersAhead.forgetUpTo(this.#ledger.nextNumber)
    this.snapshots.cancelOvertaken()

    // If that was the edge's download, we have to ask for its first page again.
    this.#lastDownloadStart = 0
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

  #answerSync(peer: string, request: SyncRequest, nowMs: number): void {
    // Every member needs the decisions, whether or not it votes, and has its own rate limit. All
    // other peers share one, because anyone can create such identities cheaply.
    const requester = this.#ledger.epoch.isMember(peer) ? peer : 'non-members'
    if (this.#answerLimiter.take(requester, SYNC_REPLY_RATE, 1, nowMs).ok) {
      this.#sendPage(peer, request)

      // The peer asks again if the page has not taken it this far.
      this.#announceOurNumber(peer)
    }
  }

  #sendPage(to: string, request: SyncRequest): void {
    for (const message of this.#history.answer(request)) {
      this.#send(to, message)
    }
  }
}
