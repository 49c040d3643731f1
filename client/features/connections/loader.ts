// Loads the implementation of the connections feature (connections.ts) only once it is needed: when
// the application calls it, when a peer sends us one of its frames, or when a stream transfers data
// while the client has interactive traffic, such as a video call, that the stream could delay.

import { lazy } from '../../../protocol/core/base/promises.ts'
import { LIVE_MS } from '../../../protocol/features/connections/limits.ts'
import {
  type BaseWaypost,
  extendCore,
  type FeatureHost,
  getFeatureHost,
  getLinkTuning,
  loadCode,
  nowMs,
  oncePer,
  type StreamShaper,
} from '../../host/index.ts'
import { Probes } from './paths/probes.ts'

/** Returns the client's loader. The first call creates it, which installs the feature. */
export const getLoader = oncePer(
  (waypost: BaseWaypost) => new Loader(getFeatureHost(waypost, 'connections')),
)

/** A chat counts as going on for this long after each message, because people pause. */
const CHAT_MS = 60_000

class Loader {
  readonly #host: FeatureHost
  /** These must see a link's first attempt to connect, so they are not loaded later. */
  readonly #probes: Probes
  /**
   * Loads the implementation once. `load.promise` is set from the first call on. A failure clears
   * it, so that the next call tries again.
   */
  readonly load = lazy(() =>
    loadCode(() => import('./connections.ts')).then(
      ({ Connections }) => new Connections(this.#host, this.#probes, () => this.#isInteractive),
      (error) => {
        this.#host.report.failure('loading')(error)
        throw error
      },
    ),
  )
  /** The number of features that currently want reliable messages to count as a chat. */
  #chatRequests = 0
  /** The feature `media` replaces this, because its traffic does not pass through the links. */
  isInCall = () => false

  constructor(host: FeatureHost) {
    this.#host = host
    this.#probes = new Probes(host)
    host.peers.onMessage((from, bytes) => {
      this.load().then((connections) => connections.receive(from, bytes), ignoreLoadFailure)
    })
    extendCore(host, { probes: this.#probes })
    getLinkTuning(host).configure({ streamShaper: this.#createStandInShaper() })
  }

  /**
   * The core asks a shaper for a turn before a stream sends data, and tells it how much data has
   * moved. This one stands in for the implementation, which replaces it once it has loaded. If
   * loading fails, streams are not limited.
   */
  #createStandInShaper(): StreamShaper {
    return {
      // A shaper returns undefined if the stream need not wait. Otherwise it returns a promise of
      // the number of bytes that the stream may send.
      waitForTurn: (to, share, bytes) => {
        if (!this.#isShapingNeeded()) {
          return undefined
        }

        // The stream now waits for a number. It gets all of its bytes if the real shaper does not
        // delay it, or fails to load.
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
    // Whoever has started the download may be about to set limits, which streams must not escape.
    const hasStartedLoading = this.load.promise !== undefined
    return hasStartedLoading || this.#isInteractive
  }

  /** True in a call, a game or a chat, for which bulk streams must make way. */
  get #isInteractive(): boolean {
    const { messageAtMs, datagramAtMs } = getLinkTuning(this.#host).activity
    const isChatting = this.#chatRequests > 0 && nowMs() < messageAtMs + CHAT_MS

    // We take recent unreliable messages (datagrams) as the sign of a game.
    const isPlaying = nowMs() < datagramAtMs + LIVE_MS

    return this.isInCall() || isPlaying || isChatting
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

/** `load` has already reported the failure. */
const ignoreLoadFailure = () => {}
