// The state machine of peer exchange. It asks a few connected peers which other peers and edges
// they know, answers the same request from them, and keeps a bounded table of the results. Peers
// are described by their *announcements*, which are records that they have signed themselves. The
// peer that supplied an entry is called its *referrer*.
//
// The host (client/experimental/peer-exchange/peer-exchange.ts) sends the messages and verifies the
// announcements, one at a time. README.md has the details.
//
// Invariants
// 1. An announcement is stored only after it has been verified, and is passed on exactly as its
//    owner signed it.
// 2. A peer that passes on a forged announcement is never asked again, and the entries that it
//    supplied are removed.
// 3. An unsolicited answer changes nothing.

import { shuffled } from '../../core/base/containers/collections.ts'
import { equalBytes } from '../../core/base/formats/bytes.ts'
import { type Machine, randomU32 } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { OWN_EDGES_MAX } from '../../core/failover/limits.ts'
import { PexContact } from './contact.ts'
import { EdgeTable } from './edge-table.ts'
import {
  encodePex,
  KNOWN_BYTES,
  PEX_ANSWERED_MAX,
  PEX_KNOWN_MAX,
  type PexFrame,
  tryDecodePex,
} from './frames.ts'
import type { AnnouncedPeer } from './peer-table.ts'
import { PeerTable } from './peer-table.ts'
import type {
  PeerExchangeConfig,
  PeerExchangeEffect,
  PeerExchangeInput,
  PexDrop,
  Verification,
} from './types.ts'
import { VerificationQueue } from './verification-queue.ts'

/**
 * Number of peers that are queried as soon as they connect. Querying four keeps any single peer
 * from supplying most of the table.
 */
const PEERS_ASKED_AT_ONCE = 4
/** After those first queries, one more peer is queried at this interval, with 25% jitter. */
export const PEX_EVERY_MS = 15 * 60_000
/**
 * Maximum number of peers that the machine tracks. It is higher than a client's maximum number of
 * links. At the limit, a disconnected peer is forgotten to make room.
 */
export const PEX_LINKS_MAX = 2_048

/**
 * The referrer name used for announcements that came from the edge. The edge is trusted no more
 * than a peer.
 */
const THE_EDGE = 'the edge'

export class PeerExchangeMachine implements Machine<PeerExchangeInput, PeerExchangeEffect> {
  readonly #config: PeerExchangeConfig
  readonly #contacts = new Map<string, PexContact>()
  readonly #peers: PeerTable
  readonly #edges: EdgeTable
  readonly #unverified = new VerificationQueue()
  /** When to make the next periodic query, or NEVER if none is scheduled. */
  #nextQueryAtMs = NEVER
  #effects: PeerExchangeEffect[] = []

  constructor(config: PeerExchangeConfig) {
    this.#config = config
    this.#peers = new PeerTable(config.random)
    this.#edges = new EdgeTable(config.random)
  }

  /** True if there are no outstanding requests or verifications. */
  get isSettled(): boolean {
    const hasPendingRequest = [...this.#contacts.values()].some((peer) => peer.isAwaitingAnswer)
    return !this.#unverified.isBusy && !hasPendingRequest
  }

  get wakeAtMs(): number | undefined {
    let atMs = this.#nextQueryAtMs
    for (const contact of this.#contacts.values()) {
      atMs = Math.min(atMs, contact.answerDeadlineMs)
    }

    return atMs === NEVER ? undefined : atMs
  }

  /** Returns a sample of announced peers, spread across regions and referrers. */
  sample(max: number, nowMs: number): readonly AnnouncedPeer[] {
    return this.#peers.sample(max, this.#toWallClock(nowMs), () => true)
  }

  receive(input: PeerExchangeInput, nowMs: number): readonly PeerExchangeEffect[] {
    this.#effects = []

    switch (input.kind) {
      case 'edgesRestored':
        this.#edges.restore(input.edges, this.#toWallClock(nowMs))
        break
      case 'linked':
        this.#onLinked(input, nowMs)
        break
      case 'unlinked':
        this.#contacts.get(input.peer)?.onUnlinked()
        break
      case 'message':
        this.#onMessage(input.peer, input.bytes, nowMs)
        break
      case 'sampleReceived':
        this.#queueForVerification(THE_EDGE, input.records)
        break
      case 'verified':
        this.#onVerified(input.task, input.result)
        break
      case 'queryNow':
        for (const contact of this.#candidates(nowMs).slice(0, PEERS_ASKED_AT_ONCE)) {
          this.#ask(contact, nowMs)
        }
        break
      case 'wake':
        this.#wake(nowMs)
    }

    return this.#effects
  }

  #toWallClock(nowMs: number): number {
    return this.#config.toWallClockMs?.(nowMs) ?? nowMs
  }

  // ---- connected peers --------------------------------------------------------------------------

  #onLinked(input: Extract<PeerExchangeInput, { kind: 'linked' }>, nowMs: number): void {
    const { peer, isInCrowd = false } = input
    const contact = this.#contacts.get(peer) ?? this.#addContact(peer)
    if (contact === undefined) {
      return
    }

    contact.onLinked()

    // The first few peers are asked as soon as they connect. Later ones wait for the periodic
    // query. So does a relayed peer in a large room (`isInCrowd`), to keep joining that room cheap.
    const wasAskedRecently = (other: PexContact) => other.wasAskedWithin(PEX_EVERY_MS, nowMs)
    const recentlyAsked = [...this.#contacts.values()].filter(wasAskedRecently)
    const mayAsk = !isInCrowd && !wasAskedRecently(contact) && !contact.isDistrusted
    if (mayAsk && recentlyAsked.length < PEERS_ASKED_AT_ONCE) {
      this.#ask(contact, nowMs)
    }

    const isQueryScheduled = this.#nextQueryAtMs !== NEVER
    if (!isQueryScheduled) {
      this.#scheduleNextQuery(nowMs)
    }
  }

  /** Returns undefined if the table is full of peers that are all still connected. */
  #addContact(peer: string): PexContact | undefined {
    if (this.#contacts.size >= PEX_LINKS_MAX) {
      const disconnected = [...this.#contacts.values()].find(({ isLinked }) => !isLinked)
      if (disconnected === undefined) {
        return undefined
      }

      this.#contacts.delete(disconnected.peer)
    }

    const contact = new PexContact(peer)
    this.#contacts.set(peer, contact)
    return contact
  }

  // ---- asking peers -----------------------------------------------------------------------------

  /**
   * Returns the peers that may be asked now, least recently asked first. Ties are broken at random.
   */
  #candidates(nowMs: number): PexContact[] {
    const ready = [...this.#contacts.values()].filter((contact) => contact.mayBeAsked(nowMs))
    return shuffled(ready, this.#config.random).sort(PexContact.byLastAsked)
  }

  #ask(contact: PexContact, nowMs: number): void {
    const token = randomU32(this.#config.random)
    contact.recordOurRequest(token, nowMs)

    const known = this.#peers.digests(PEX_KNOWN_MAX)
    this.#send(contact.peer, { kind: 'request', token, known })
  }

  #scheduleNextQuery(nowMs: number): void {
    this.#nextQueryAtMs = nowMs + PEX_EVERY_MS * (0.75 + this.#config.random() / 2)
  }

  /** Expires entries and unanswered requests, and makes the periodic query if it is due. */
  #wake(nowMs: number): void {
    this.#peers.expire(this.#toWallClock(nowMs))
    this.#edges.expire(this.#toWallClock(nowMs))

    for (const contact of this.#contacts.values()) {
      contact.expireOurRequest(nowMs)
    }

    if (nowMs < this.#nextQueryAtMs) {
      return
    }

    const [next] = this.#candidates(nowMs)
    if (next !== undefined) {
      this.#ask(next, nowMs)
    }

    const hasLinkedPeer = [...this.#contacts.values()].some(({ isLinked }) => isLinked)
    if (hasLinkedPeer) {
      this.#scheduleNextQuery(nowMs)
    } else {
      this.#nextQueryAtMs = NEVER
    }
  }

  // ---- incoming messages ------------------------------------------------------------------------

  #onMessage(peer: string, bytes: Uint8Array, nowMs: number): void {
    const contact = this.#contacts.get(peer)
    if (contact === undefined || !contact.isLinked) {
      return this.#drop('unknown-peer')
    }

    const frame = tryDecodePex(bytes)
    if (frame === undefined) {
      return this.#drop('malformed')
    }

    if (frame.kind === 'request') {
      return this.#onRequest(contact, frame, nowMs)
    }

    if (!contact.acceptAnswer(frame.token)) {
      return this.#drop('unexpected')
    }

    this.#addEdges(contact.peer, frame.edges, nowMs)
    this.#queueForVerification(contact.peer, frame.records)
  }

  #onRequest(contact: PexContact, frame: PexFrame & { kind: 'request' }, nowMs: number): void {
    if (!contact.admitRequest(nowMs)) {
      return this.#drop('rate-limited')
    }

    const isKnownToPeer = ({ digest }: { readonly digest: Uint8Array }) =>
      frame.known.some((known) => equalBytes(known, digest.subarray(0, KNOWN_BYTES)))
    const isNewsToPeer = (announced: AnnouncedPeer, referrer: string) =>
      announced.peer !== contact.peer && referrer !== contact.peer && !isKnownToPeer(announced)

    // Our own announcement comes first.
    const ownAnnouncement = this.#config.ownAnnouncement()
    const records =
      ownAnnouncement === undefined || isKnownToPeer(ownAnnouncement) ? [] : [ownAnnouncement.bytes]
    const othersMax = PEX_ANSWERED_MAX - records.length
    const others = this.#peers.sample(othersMax, this.#toWallClock(nowMs), isNewsToPeer)
    records.push(...others.map(({ bytes }) => bytes))

    const edges = this.#config.ownEdges().slice(0, OWN_EDGES_MAX)
    this.#send(contact.peer, { kind: 'answer', token: frame.token, edges, records })
  }

  /**
   * Adds the edges that the referrer itself uses. Edges listed in announcements are ignored,
   * because any stranger can publish an announcement.
   */
  #addEdges(referrer: string, edges: readonly string[], nowMs: number): void {
    const ownEdges = new Set(this.#config.ownEdges())
    let hasChanged = false

    for (const edge of edges) {
      const url = this.#config.parseEdgeUrl(edge)
      if (url === undefined || ownEdges.has(url)) {
        continue
      }

      if (this.#edges.add(url, referrer, this.#toWallClock(nowMs))) {
        hasChanged = true
      }
    }

    if (hasChanged) {
      this.#emitEdges()
    }
  }

  // ---- verifying announcements ------------------------------------------------------------------

  #queueForVerification(referrer: string, records: readonly Uint8Array[]): void {
    for (const bytes of records) {
      this.#unverified.add({ referrer, bytes })
    }

    this.#verifyNext()
  }

  #verifyNext(): void {
    const next = this.#unverified.startNext()
    if (next !== undefined) {
      this.#effects.push({ kind: 'verify', task: next.task, bytes: next.record.bytes })
    }
  }

  #onVerified(task: number, result: Verification): void {
    const record = this.#unverified.finish(task)
    if (record === undefined) {
      return
    }

    this.#applyVerification(record.referrer, result)
    this.#verifyNext()
  }

  #applyVerification(referrer: string, result: Verification): void {
    if (result === 'invalid') {
      return this.#distrust(referrer)
    }

    // An expired announcement may be due to clock skew, so the referrer is not penalized.
    if (result === 'expired') {
      return this.#drop('expired')
    }

    if (result.peer === this.#config.self) {
      return
    }

    this.#peers.add(result, referrer)
  }

  /** Discards everything that came from a referrer that has passed on a forgery. */
  #distrust(referrer: string): void {
    this.#drop('unverified')
    this.#unverified.forgetReferrer(referrer)
    this.#peers.forgetReferrer(referrer)
    this.#contacts.get(referrer)?.distrust()

    if (this.#edges.forgetReferrer(referrer)) {
      this.#emitEdges()
    }
  }

  // ---- effects ----------------------------------------------------------------------------------

  #emitEdges(): void {
    this.#effects.push({ kind: 'edgesChanged', edges: this.#edges.all })
  }

  #send(peer: string, frame: PexFrame): void {
    this.#effects.push({ kind: 'send', peer, bytes: encodePex(frame) })
  }

  #drop(reason: PexDrop): void {
    this.#effects.push({ kind: 'drop', reason })
  }
}
