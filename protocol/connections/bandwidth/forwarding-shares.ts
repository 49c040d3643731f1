// Divides a relay's forwarding limit among the members that send through it, so that a flood from one of them cannot starve the others.
// A sender gets the whole limit until records are refused. Then the limit is divided equally among the senders that were refused recently.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import type { ConnectionSettings } from '../settings.ts'
import { Bucket } from './bucket.ts'

/** A refused sender keeps its share for this long, which is longer than a link's longest wait before it resends. */
const SHARE_MS = 10_000
const SENDERS_MAX = 256

export class ForwardingShares {
  readonly #buckets = new BoundedMap<string, Bucket>(SENDERS_MAX)
  readonly #refusedAtMs = new BoundedMap<string, number>(SENDERS_MAX)

  /** Charges the bytes to the sender's share. Returns false, and charges nothing, if that share is used up. */
  take(sender: string, bytes: number, settings: ConnectionSettings, nowMs: number): boolean {
    const senders = [...this.#refusedAtMs.values()].filter((atMs) => nowMs - atMs < SHARE_MS).length
    const kbps = Math.min(settings.forwardKbps, settings.peerForwardKbps) / Math.max(1, senders)
    const bucket = this.#buckets.get(sender) ?? new Bucket()
    const fits = bucket.readyAtMs(bytes, kbps, settings.burstMs) <= nowMs
    this.#buckets.set(sender, bucket)
    if (fits) bucket.take(bytes, kbps, nowMs)
    else this.refused(sender, nowMs)
    return fits
  }

  refused(sender: string, nowMs: number): void {
    this.#refusedAtMs.set(sender, nowMs)
  }
}
