// Protects an isolate from a *flood*, in which too many requests arrive. Refused requests count
// too, because they also cost CPU time. A flood usually comes from fewer IP addresses than real
// traffic does, so while it lasts each address is limited to the requests that loading a page
// takes.

import { BucketTable } from './bucket-table.ts'
import { RATE_BUCKETS_MAX } from './limits.ts'

/** An isolate counts as flooded for this long after the request rate last exceeded the limit. */
export const FLOOD_HOLD_MS = 5_000
/**
 * The burst size for one IP address during a flood. Loading a page takes about four requests,
 * so this allows five page loads at once.
 */
export const FLOOD_ADDRESS_BURST = 20
/**
 * The burst size during a flood for a peer that has been admitted before. Such a peer only needs to
 * reconnect and make a few writes.
 */
export const FLOOD_PEER_BURST = 10
const ADDRESS_RATE = { perSecond: 1, burst: FLOOD_ADDRESS_BURST }
const PEER_RATE = { perSecond: 1, burst: FLOOD_PEER_BURST }

export class FloodLimiter {
  readonly #addresses = new BucketTable(RATE_BUCKETS_MAX)
  readonly #peers = new BucketTable(RATE_BUCKETS_MAX)
  /** The current second, and the number of requests that have arrived in it. */
  #currentSecond = 0
  #arrivals = 0
  #floodedUntilMs = 0

  /**
   * Counts an arriving request, and returns true during a flood. A limit of 0 disables the check.
   */
  countAndCheckFlood(perSecondMax: number, nowMs: number): boolean {
    const currentSecond = Math.floor(nowMs / 1_000)
    if (currentSecond !== this.#currentSecond) {
      this.#currentSecond = currentSecond
      this.#arrivals = 0
    }

    this.#arrivals++
    if (this.#arrivals > perSecondMax) {
      this.#floodedUntilMs = nowMs + FLOOD_HOLD_MS
    }

    return perSecondMax > 0 && nowMs < this.#floodedUntilMs
  }

  /** Admits a request during a flood and returns 0, or returns how long its address must wait. */
  admitAddressOrWaitMs(address: string, nowMs: number): number {
    return this.#addresses.takeOrWaitMs(address, ADDRESS_RATE, nowMs)
  }

  /**
   * Does the same for a peer that has proved its identity. Such a peer is limited individually,
   * because it may share its IP address with the source of the flood.
   */
  admitPeerOrWaitMs(peer: string, nowMs: number): number {
    return this.#peers.takeOrWaitMs(peer, PEER_RATE, nowMs)
  }
}
