// Loads the implementation of the connections feature (connections.ts) only once it is needed: when
// the application calls it, when a peer sends us one of its frames, or when a stream transfers data
// during a call or a game.

import { LIVE_MS } from '../../protocol/connections/limits.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import {
  type FeatureHost,
  getFeatureHost,
  loadCode,
  nowMs,
  oncePer,
  type Waypost,
} from '../core/index.ts'
import { extendCore, getLinkTuning, type StreamShaper } from '../core/internals.ts'

/**
 * While `yieldToChat` is active, bulk streams keep yielding for this long after each reliable
 * message, because people pause while they chat.
 */
const CHAT_MS = 60_000

/** Returns the client's loader. The first call creates it, which installs the feature. */
export const getLoader = oncePer(
  (waypost: Waypost) => new Loader(getFeatureHost(waypost, 'connections')),
)

export class Loader {
  readonly #host: FeatureHost
  /** The number of `yieldToChat` requests that have not been aborted. */
  #chatRequests = 0
  readonly load = lazy(() =>
    loadCode(() => import('./connections.ts')).then(
      ({ Connections }) => new Connections(this.#host, () => this.#isLive()),
      (error) => {
        this.#host.report.failure('loading')(error)
        throw error
      },
    ),
  )

  constructor(host: FeatureHost) {
    this.#host = host
    host.peers.onMessage((from, bytes) => {
      this.load().then((connections) => connections.receive(from, bytes), ignoreLoadFailure)
    })
    extendCore(host, { streamShaper: this.#createStandInShaper() })
  }

  yieldToChat(signal: AbortSignal): void {
    this.#chatRequests++
    signal.addEventListener('abort', () => this.#chatRequests--, { once: true })
  }

  /**
   * The core asks a *shaper* for a turn before a stream sends data, and tells it how much data has
   * moved. This one stands in for the implementation, which replaces it once it has loaded. If
   * loading fails, streams are not limited.
   */
  #createStandInShaper(): StreamShaper {
    return {
      waitForTurn: (to, share, bytes) => {
        if (!this.#isShapingNeeded()) {
          return undefined
        }

        return this.load().then(
          ({ traffic }) => traffic.waitForTurn(to, share, bytes) ?? bytes,
          () => bytes,
        )
      },
      countStreamData: (peer, direction, bytes) => {
        if (this.#isShapingNeeded()) {
          this.load().then(
            ({ traffic }) => traffic.countStreamData(peer, direction, bytes),
            ignoreLoadFailure,
          )
        }
      },
    }
  }

  #isShapingNeeded(): boolean {
    const hasStartedLoading = this.load.promise !== undefined
    return hasStartedLoading || this.#isLive()
  }

  /** Returns true during a call, a game or a chat, which bulk streams must not delay. */
  #isLive(): boolean {
    const { messageAtMs, datagramAtMs, isRealtime } = getLinkTuning(this.#host).activity
    const isChatting = this.#chatRequests > 0 && nowMs() < messageAtMs + CHAT_MS
    const hasRecentDatagrams = nowMs() < datagramAtMs + LIVE_MS

    return isChatting || isRealtime || hasRecentDatagrams
  }
}

/** `load` has already reported the failure. */
const ignoreLoadFailure = () => {}
