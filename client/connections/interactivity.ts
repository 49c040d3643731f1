// Detects whether a client is in a call, a game or a chat. Those are sensitive to latency, so bulk
// streams must make way for them.

import { LIVE_MS } from '../../protocol/connections/limits.ts'
import { type FeatureHost, nowMs } from '../core/index.ts'
import { getLinkTuning } from '../core/internals.ts'

/** A chat counts as going on for this long after each message, because people pause. */
const CHAT_MS = 60_000

export class Interactivity {
  readonly #host: FeatureHost
  /** The number of features that currently want reliable messages to count as a chat. */
  #chatRequests = 0

  constructor(host: FeatureHost) {
    this.#host = host
  }

  get isActive(): boolean {
    const { messageAtMs, datagramAtMs, isRealtime } = getLinkTuning(this.#host).activity
    const isChatting = this.#chatRequests > 0 && nowMs() < messageAtMs + CHAT_MS

    // We take recent unreliable messages (datagrams) as the sign of a game.
    const isPlaying = nowMs() < datagramAtMs + LIVE_MS

    return isRealtime || isPlaying || isChatting
  }

  /** Treats the application's reliable messages as a chat, until the signal is aborted. */
  countReliableMessages(signal: AbortSignal): void {
    if (signal.aborted) {
      return
    }

    this.#chatRequests++
    signal.addEventListener('abort', () => this.#chatRequests--, { once: true })
  }
}
