// Forward error correction for the datagrams on a direct connection. A relay needs none, because it
// runs over TCP. It is off by default, because WebRTC retransmits a lost datagram twice, and we
// have measured no gain on top of that (docs/measurements.md).
//
// As in RFC 2198, copies of a datagram travel with later ones. The receiver needs nothing for this,
// since a link drops every datagram that it has had before.

import type { PartOf } from '../core/link/frames.ts'

/** With two copies, a loss of 10% becomes one of 0.1%. */
const COPIES = 2
/** A larger datagram would need several packets together with its copies. */
const REPEATED_BYTES_MAX = 300
/** Datagrams that are sent closer together probably share a packet, and would be lost together. */
const SPACING_MS = 4
/** An older datagram is out of date. */
const AGE_MAX_MS = 500
/** A link remembers only its last 64 datagrams, and drops any copy of an earlier one. */
const RECENT_MAX = 32

interface RecentDatagram {
  readonly part: PartOf<'datagram'>
  readonly untilMs: number
  /** When the original or its latest copy was sent. */
  sentAtMs: number
  copiesLeft: number
}

export class Repeater {
  #recent: RecentDatagram[] = []

  /** Call this for each new datagram. Returns the copies of earlier ones to send with it. */
  copiesWith(part: PartOf<'datagram'>, nowMs: number): PartOf<'datagram'>[] {
    this.#recent = this.#recent
      .filter(({ copiesLeft, untilMs }) => copiesLeft > 0 && nowMs < untilMs)
      .slice(-RECENT_MAX)

    const due = this.#recent.filter(({ sentAtMs }) => nowMs >= sentAtMs + SPACING_MS)
    for (const recent of due) {
      recent.sentAtMs = nowMs
      recent.copiesLeft--
    }

    if (part.data.length <= REPEATED_BYTES_MAX) {
      this.#recent.push({ part, untilMs: nowMs + AGE_MAX_MS, sentAtMs: nowMs, copiesLeft: COPIES })
    }

    return due.map((recent) => recent.part)
  }
}
