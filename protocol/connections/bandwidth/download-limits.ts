// Enforces this client's download limits. Only a sender can control its rate, so we tell each peer
// its part of the limit. That rate holds until it is replaced, so that it also covers a burst after
// a long silence. The same `limit` message says whether we have *live* traffic, such as a call, to
// which the peer's bulk streams should give way. A rate of `Infinity` means no limit.

import { LIVE_MS } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import type { Limit } from './types.ts'

/**
 * A sender yields to a receiver's live traffic only for `LIVE_MS` after the receiver's last `limit`
 * message. While data arrives, the receiver therefore repeats that message at this interval.
 */
const REPEAT_INTERVAL_MS = LIVE_MS / 3
/**
 * A sender's rate is measured over this time, and it counts as busy for this long afterwards. It
 * covers the time until the limits are next divided.
 */
const ACTIVITY_WINDOW_MS = REPEAT_INTERVAL_MS
/**
 * The download limit is divided only among peers that stream, or whose messages use more than this
 * fraction of it. Otherwise each line of a chat would halve the speed of a file.
 */
const BUSY_SENDER_FRACTION = 0.02

interface Ports {
  readonly settings: ConnectionSettings
  isLive(): boolean
  send(peer: string, limit: Limit): void
}

interface Sender {
  /** When the peer last used enough of our download to get a part of the limit. */
  busyAtMs: number
  /** The bytes of the messages that the peer has sent us recently. */
  received: { readonly sinceMs: number; bytes: number }
  /** The rate that we last asked this peer to observe. */
  sentLimit: { readonly kbps: number; readonly atMs: number } | undefined
}

export class DownloadLimits {
  readonly #ports: Ports
  readonly #senders = new Map<string, Sender>()
  /** True once we have asked any peer to keep to a finite rate. */
  #hasLimitedAnyPeer = false

  constructor(ports: Ports) {
    this.#ports = ports
  }

  /**
   * True if we have a download limit, or have ever sent one. A peer that was unreachable when the
   * limit was lifted may still observe it, so we must keep telling senders the current value.
   */
  get hasLimitToAnnounce(): boolean {
    const { downloadKbps: totalKbps, peerDownloadKbps: perPeerKbps } = this.#ports.settings
    return this.#hasLimitedAnyPeer || Number.isFinite(totalKbps) || Number.isFinite(perPeerKbps)
  }

  recordStreamData(peer: string, nowMs: number): void {
    this.#getOrAddSender(peer).busyAtMs = nowMs
    this.#sendLimitIfDue(peer, nowMs)
  }

  /** Counts a message. A peer that sends enough of them gets a part of the download limit. */
  recordMessage(peer: string, bytes: number, nowMs: number): void {
    const sender = this.#getOrAddSender(peer)
    if (nowMs >= sender.received.sinceMs + ACTIVITY_WINDOW_MS) {
      sender.received = { sinceMs: nowMs, bytes: 0 }
    }

    sender.received.bytes += bytes

    const kbps = (sender.received.bytes * 8) / ACTIVITY_WINDOW_MS
    if (kbps > BUSY_SENDER_FRACTION * this.#ports.settings.downloadKbps) {
      sender.busyAtMs = nowMs
    }

    this.#sendLimitIfDue(peer, nowMs)
  }

  sendLimitIfChanged(peer: string, nowMs: number): void {
    const kbps = this.#kbpsFor(peer, nowMs)
    if (kbps !== this.#getOrAddSender(peer).sentLimit?.kbps) {
      this.#sendLimit(peer, kbps, nowMs)
    }
  }

  forget(peer: string): void {
    this.#senders.delete(peer)
  }

  /** Repeats our limit to a peer that is sending to us, at most once per `REPEAT_INTERVAL_MS`. */
  #sendLimitIfDue(peer: string, nowMs: number): void {
    const { sentLimit } = this.#getOrAddSender(peer)
    if (sentLimit !== undefined && nowMs < sentLimit.atMs + REPEAT_INTERVAL_MS) {
      return
    }

    if (this.#ports.isLive() || this.hasLimitToAnnounce) {
      this.#sendLimit(peer, this.#kbpsFor(peer, nowMs), nowMs)
    }
  }

  #sendLimit(peer: string, kbps: number, nowMs: number): void {
    this.#hasLimitedAnyPeer ||= Number.isFinite(kbps)
    this.#getOrAddSender(peer).sentLimit = { kbps, atMs: nowMs }
    this.#ports.send(peer, { isLive: this.#ports.isLive(), kbps })
  }

  /** Divides our download limit equally between this peer and the other busy senders. */
  #kbpsFor(peer: string, nowMs: number): number {
    const { downloadKbps: totalKbps, peerDownloadKbps: perPeerKbps } = this.#ports.settings
    const otherSenders = [...this.#senders].filter(
      ([other, { busyAtMs }]) => other !== peer && nowMs < busyAtMs + ACTIVITY_WINDOW_MS,
    )

    return Math.min(perPeerKbps, totalKbps / (otherSenders.length + 1))
  }

  #getOrAddSender(peer: string): Sender {
    const sender = this.#senders.get(peer) ?? {
      busyAtMs: Number.NEGATIVE_INFINITY,
      received: { sinceMs: Number.NEGATIVE_INFINITY, bytes: 0 },
      sentLimit: undefined,
    }
    this.#senders.set(peer, sender)

    return sender
  }
}
