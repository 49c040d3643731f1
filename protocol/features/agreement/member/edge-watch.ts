// Detects an edge that lies to the members of an agreement, on behalf of the member machine
// (machine.ts). The edge could hide a decision from some members, so members tell a few others
// how far they have got. We call that *gossip*. The machine plans and sends it, and this class
// keeps its due time and picks the recipients. A decision that arrives first cancels it.
//
// For each decision, the edge also signs an *offer*, which names the proposal to vote on. An honest
// edge offers the same proposal to all members, so two different offers with its signature prove
// that it misbehaves. Members therefore compare their offers when a vote does not go smoothly.
//
// A decision may take several *rounds*. The edge makes the offer of round 0, and members make the
// later ones.

import { NEVER } from '../../../core/base/units.ts'
import { LEADER_TIMEOUT_MS } from '../limits.ts'
import { type Certificate, EDGE, EDGE_ROUND, VALIDATORS } from '../types.ts'
import type { MemberContext, Send } from './types.ts'

/** Number of members with which we gossip or compare offers at a time. */
const GOSSIP_PEERS = 3

export class EdgeWatch {
  hasGossiped = false
  readonly #context: MemberContext
  readonly #send: Send
  /** The offers for the decision in progress, and for the one before. */
  #currentOffer: Certificate | undefined
  #previousOffer: Certificate | undefined
  #lastSharedOffer: Certificate | undefined
  #hasAccused = false
  #gossipAtMs = NEVER

  constructor(context: MemberContext, send: Send) {
    this.#context = context
    this.#send = send
  }

  /** When the planned gossip is due. */
  get wakeAtMs(): number {
    return this.#gossipAtMs
  }

  planGossip(nowMs: number): void {
    this.#gossipAtMs = Math.min(this.#gossipAtMs, nowMs + LEADER_TIMEOUT_MS)
  }

  /** Marks the planned gossip as done, and returns the peers to send it to. */
  beginGossip(): readonly string[] {
    this.#gossipAtMs = NEVER
    this.hasGossiped = true
    return this.#pickPeers()
  }

  /** Remembers the edge's offer, and accuses the edge if it has signed a conflicting one. */
  compareOffer(from: string, offer: Certificate): void {
    const known = [this.#currentOffer, this.#previousOffer].find(
      (earlier) => earlier?.number === offer.number && earlier.round === offer.round,
    )

    if (known === undefined) {
      this.#remember(offer)
    } else if (known.proposal.id !== offer.proposal.id && !this.#hasAccused) {
      this.#accuse(from, known, offer)
    }
  }

  /** Sends the current offer to a few members, in case they got a different one, but only once. */
  shareOffer(): void {
    const offer = this.#currentOffer
    if (offer === undefined || offer === this.#lastSharedOffer) {
      return
    }

    this.#lastSharedOffer = offer

    for (const peer of this.#pickPeers()) {
      this.#send(peer, offer)
    }
  }

  /** Moves on to the next decision, and cancels the gossip that was planned for this one. */
  finishDecision(decision: Certificate): void {
    // The edge may have offered the winning proposal to other members. Sharing the offer that we
    // received lets them prove that the edge made conflicting offers.
    const offer = this.#currentOffer
    if (offer !== undefined && offer.proposal.id !== decision.proposal.id) {
      this.#send(VALIDATORS, offer)
    }

    this.#previousOffer = offer
    this.#currentOffer = undefined
    this.#gossipAtMs = NEVER
  }

  /** Keeps an offer only if it is the edge's offer for the decision in progress. */
  #remember(offer: Certificate): void {
    const isSignedByEdge = offer.round === EDGE_ROUND
    if (isSignedByEdge && offer.number === this.#context.ledger.nextNumber) {
      this.#currentOffer = offer
    }
  }

  /** Reports both offers to the application, to the sender of the second, and to a few others. */
  #accuse(sender: string, first: Certificate, second: Certificate): void {
    this.#hasAccused = true
    this.#context.emit({ kind: 'conflictingOffers', offers: [first, second] })

    for (const peer of [sender, ...this.#pickPeers()]) {
      if (peer !== EDGE) {
        this.#send(peer, first)
        this.#send(peer, second)
      }
    }
  }

  /** Draws `GOSSIP_PEERS` other validators that are present, or all of them if there are fewer. */
  #pickPeers(): readonly string[] {
    const { self, ledger, absent, random } = this.#context
    const others = ledger.epoch.validators.filter((peer) => peer !== self && !absent.includes(peer))
    const picked: string[] = []

    for (let draw = 0; draw < GOSSIP_PEERS; draw++) {
      const index = Math.floor(random() * others.length)
      picked.push(...others.splice(index, 1))
    }

    return picked
  }
}
