// Decides which of the peers that are linked to a topic's subscriber count as its *neighbours*,
// with which it exchanges messages. On an edge that admits everyone, they all do.
//
// An edge that requires tokens gives each subscriber a signed *permit*, and a new one whenever it
// has checked that subscriber's access again. A linked peer is then a neighbour only while it has
// shown a current permit, so a user who loses access cannot go on reading over direct links.
//
// Nobody gets a new permit during an outage, which is when the links matter most. We therefore do
// not compare a permit's expiry with the clock, but with the time at which *our own* was issued.
// The edge was issuing permits then, so a peer that still had access would have renewed in time.
// An accepted socket proves less, because the edge accepts it before it has checked our access.

import { RateLimiter } from '../../core/base/rate-limiter.ts'
import type { Rate } from '../../core/base/token-bucket.ts'
import type { TopicFrame } from '../frames.ts'
import type { Permit } from '../permit.ts'
import type { Mode } from './mode.ts'
import { Neighbour } from './neighbour.ts'
import type { Emit, PermitCheck } from './types.ts'

/** Limits how often one peer can make us verify its permit, or send ours. */
const PERMIT_RATE: Rate = { perSecond: 4, burst: 20 }

type PermitFrame = Extract<TopicFrame, { kind: 'permit' | 'wantPermit' }>

interface Ports {
  /** By connection id. Only this class adds and removes entries. */
  readonly neighbours: Map<string, Neighbour>
  /** Builds the `hello` frame with which we greet a new neighbour. */
  readonly mode: Mode
  readonly emit: Emit
}

interface NewEdgeKey {
  readonly arePermitsRequired: boolean
  /** The edge's time when it told us the key. */
  readonly edgeMs: number
}

interface LinkedPeer {
  readonly peer: string
  readonly limiter: RateLimiter
  /** The expiry of the peer's newest verified permit, or 0 if it has shown none. */
  permittedUntilMs: number
}

export class Permits {
  readonly #ports: Ports
  /** All linked peers by connection id, whether or not they are neighbours. */
  readonly #linked = new Map<string, LinkedPeer>()
  #areRequired = false
  #ownPermit: Permit | undefined
  /** The edge's time when it issued our permit. Until we have one, the time of the last `reset`. */
  #admittedAtMs = 0

  constructor(ports: Ports) {
    this.#ports = ports
  }

  // ---- what the edge tells us -------------------------------------------------------------------

  /** Starts over, because the edge's signing key has changed and earlier permits are worthless. */
  reset({ arePermitsRequired, edgeMs }: NewEdgeKey, nowMs: number): void {
    this.#areRequired = arePermitsRequired
    this.#ownPermit = undefined
    this.#admittedAtMs = edgeMs

    for (const [connectionId, { peer }] of [...this.#linked]) {
      this.onLinked(connectionId, peer, nowMs)
    }
  }

  /** Shows our new permit to all linked peers, and drops the neighbours whose own has expired. */
  onOwnPermit(permit: Permit): void {
    this.#ownPermit = permit
    this.#admittedAtMs = permit.issuedAtMs

    for (const [connectionId, linked] of this.#linked) {
      if (!this.#isPermitted(linked)) {
        this.#ports.neighbours.delete(connectionId)
      }

      this.#showOwnPermit(connectionId)
    }
  }

  // ---- linked peers -----------------------------------------------------------------------------

  onLinked(connectionId: string, peer: string, nowMs: number): void {
    // A permit that was shown on an earlier link does not carry over.
    this.onUnlinked(connectionId)
    this.#linked.set(connectionId, { peer, limiter: new RateLimiter(), permittedUntilMs: 0 })

    if (!this.#areRequired) {
      return this.#addNeighbour(connectionId, peer, nowMs)
    }

    // The peer may have shown its permit before we were listening, so we ask for it.
    this.#showOwnPermit(connectionId)
    this.#send(connectionId, { kind: 'wantPermit' })
  }

  onUnlinked(connectionId: string): void {
    this.#linked.delete(connectionId)
    this.#ports.neighbours.delete(connectionId)
  }

  receive(from: string, frame: PermitFrame, nowMs: number): void {
    const linked = this.#linked.get(from)
    if (linked === undefined || !this.#areRequired) {
      return
    }

    if (!linked.limiter.take(PERMIT_RATE, 1, nowMs).ok) {
      return this.#ports.emit({ kind: 'drop', reason: 'rate-limited' })
    }

    if (frame.kind === 'wantPermit') {
      return this.#showOwnPermit(from)
    }

    const { permit } = frame
    if (permit.expiresAtMs > linked.permittedUntilMs) {
      this.#ports.emit({ kind: 'checkPermit', from, peer: linked.peer, permit })
    }
  }

  /** Handles a permit whose signature has been verified. */
  onVerified({ from, peer, permit }: PermitCheck, nowMs: number): void {
    // The link may have been closed or replaced during the check.
    const linked = this.#linked.get(from)
    if (linked?.peer !== peer) {
      return
    }

    linked.permittedUntilMs = Math.max(linked.permittedUntilMs, permit.expiresAtMs)

    if (this.#isPermitted(linked) && !this.#ports.neighbours.has(from)) {
      this.#addNeighbour(from, peer, nowMs)
    }
  }

  #isPermitted({ permittedUntilMs }: LinkedPeer): boolean {
    return !this.#areRequired || permittedUntilMs > this.#admittedAtMs
  }

  /** The greeting makes both sides announce their recent messages, so that they catch up. */
  #addNeighbour(connectionId: string, peer: string, nowMs: number): void {
    this.#ports.neighbours.set(connectionId, new Neighbour(peer, nowMs))
    this.#send(connectionId, this.#ports.mode.toFrame('hello'))
  }

  #showOwnPermit(to: string): void {
    if (this.#ownPermit !== undefined) {
      this.#send(to, { kind: 'permit', permit: this.#ownPermit })
    }
  }

  #send(to: string, frame: TopicFrame): void {
    this.#ports.emit({ kind: 'send', to, frames: [frame] })
  }
}
