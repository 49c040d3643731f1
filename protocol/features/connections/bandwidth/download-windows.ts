// Holds one sender to its part of our download limit, whether or not it has heard of that limit.
// Every sender obeys the window in a link's acknowledgements, so we make that window as small as
// the rate requires, and close it while the sender is ahead. We still answer it at once, so the
// link looks alive, and nothing is sent twice.
//
// Each sequence of the link is counted by itself, and those in use share the rate. A chat message
// or a critical one therefore never waits for a file.

import { FRAGMENT_BYTES_MAX } from '../../../core/link/limits.ts'

/**
 * A link can send 256 KiB before it learns of a window. At a low rate we forgive some of that,
 * because a longer pause would make its transfers time out.
 */
const PAUSE_MAX_MS = 15_000

export type DownloadWindow =
  | { readonly kind: 'open'; readonly bytes: number }
  | { readonly kind: 'closed'; readonly untilMs: number }

interface Rate {
  readonly kbps: number
  readonly burstMs: number
}

export class DownloadWindows {
  /** For each sequence, when its bytes so far would have arrived at the allowed rate. */
  readonly #paidUntilMs = new Map<string, number>()

  isInUse(nowMs: number): boolean {
    return [...this.#paidUntilMs.values()].some((untilMs) => untilMs > nowMs)
  }

  /** Counts the bytes that have arrived in a sequence, and returns what it may send now. */
  update(sequence: string, bytes: number, { kbps, burstMs }: Rate, nowMs: number): DownloadWindow {
    const others = [...this.#paidUntilMs].filter(
      ([name, untilMs]) => name !== sequence && untilMs > nowMs,
    )
    const bytesPerMs = kbps / 8 / (others.length + 1)

    const fullAtMs = Math.max(nowMs, this.#paidUntilMs.get(sequence) ?? 0) + bytes / bytesPerMs
    const pauseMaxMs = Math.max(PAUSE_MAX_MS, FRAGMENT_BYTES_MAX / bytesPerMs)
    const paidUntilMs = Math.min(fullAtMs, nowMs + burstMs + pauseMaxMs)
    this.#paidUntilMs.set(sequence, paidUntilMs)

    const opensAtMs = paidUntilMs - burstMs
    return opensAtMs <= nowMs
      ? { kind: 'open', bytes: Math.floor((nowMs - opensAtMs) * bytesPerMs) + 1 }
      : { kind: 'closed', untilMs: opensAtMs }
  }
}
