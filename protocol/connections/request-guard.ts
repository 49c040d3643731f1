// Protects a client from the requests for circuits that other peers pass on to it. A *circuit* is a
// path between two peers through a third one, the *forwarder*. Each request is signed, so checking
// it is expensive, and the forwarder could also keep it and send it again later.
//
// Peers and forwarders are identified by their endpoint keys (`toEndpointKey`).

import { BoundedMap } from '../core/base/bounded-map.ts'
import { KeyedRateLimiter } from '../core/base/rate-limiter.ts'
import type { CircuitRequestKind } from './frames.ts'

/** Maximum number of peers whose requests are remembered. */
const PEERS_MAX = 1_000
/**
 * Limits the requests that one forwarder may pass on for one member of our rooms. An honest member
 * repeats its request once a second.
 */
const ROOM_REQUEST_RATE = { perSecond: 1, burst: 2 }
/** In an overlay we do not know the peers, so all requests through one forwarder share a limit. */
const OVERLAY_REQUEST_RATE = { perSecond: 2, burst: 8 }

export class RequestGuard {
  readonly #limiter = new KeyedRateLimiter(PEERS_MAX)
  /** For each peer in an overlay, the lowest request number that we still accept. */
  readonly #sequenceMin = new BoundedMap<string, number>(PEERS_MAX)

  /** Returns false if the forwarder has made us verify too many requests. */
  chargeRequest(kind: CircuitRequestKind, forwarder: string, peer: string, nowMs: number): boolean {
    const isFromRoom = kind === 'roomRequest'
    const limitKey = isFromRoom ? forwarder + peer : forwarder
    const rate = isFromRoom ? ROOM_REQUEST_RATE : OVERLAY_REQUEST_RATE

    return this.#limiter.take(limitKey, rate, 1, nowMs).ok
  }

  /**
   * Returns false if the request is a replay. In an overlay, each request is valid only once. Room
   * members repeat theirs, so forwarder-table.ts checks those.
   */
  acceptOverlayRequest(peer: string, sequence: number): boolean {
    if (sequence < (this.#sequenceMin.get(peer) ?? 0)) {
      return false
    }

    this.#sequenceMin.set(peer, sequence + 1)
    return true
  }
}
