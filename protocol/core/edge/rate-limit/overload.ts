// Limits each address while an isolate is overloaded, to what a page needs to open. A flood comes from fewer addresses than real users do.
// Refused requests count as well, because they cost time, too.

import { BucketTable } from './bucket-table.ts'
import {
  PRESSED_ADDRESS_BURST,
  PRESSED_ADDRESS_PER_SECOND,
  PRESSED_FOR_MS,
  PRESSED_PEER_BURST,
  PRESSED_PEER_PER_SECOND,
  RATE_BUCKETS_MAX,
} from './request-limits.ts'

const OF_ADDRESS = { perSecond: PRESSED_ADDRESS_PER_SECOND, burst: PRESSED_ADDRESS_BURST }
const OF_PEER = { perSecond: PRESSED_PEER_PER_SECOND, burst: PRESSED_PEER_BURST }
const SECOND_MS = 1_000

/** 0: no wait. */
type WaitMs = number

export class OverloadLimit {
  readonly #addresses = new BucketTable(RATE_BUCKETS_MAX)
  readonly #peers = new BucketTable(RATE_BUCKETS_MAX)
  #second = 0
  #asked = 0
  #untilMs = 0

  /** Counts a request. Returns true while the isolate is overloaded: it received more than `most` in a second. 0: no limit. */
  ask(most: number, nowMs: number): boolean {
    const second = Math.floor(nowMs / SECOND_MS)
    if (second !== this.#second) {
      this.#second = second
      this.#asked = 0
    }
    if (++this.#asked > most) this.#untilMs = nowMs + PRESSED_FOR_MS
    return most > 0 && nowMs < this.#untilMs
  }

  addressWaitMs(address: string, nowMs: number): WaitMs {
    const taken = this.#addresses.take(address, OF_ADDRESS, nowMs)
    return taken.ok ? 0 : taken.retryAfterMs
  }

  /** Peers with a pass have a limit of their own, because they may share an address with a flood. */
  peerWaitMs(peer: string, nowMs: number): WaitMs {
    const taken = this.#peers.take(peer, OF_PEER, nowMs)
    return taken.ok ? 0 : taken.retryAfterMs
  }
}
