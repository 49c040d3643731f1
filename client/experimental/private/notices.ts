// The socket on which the edge's directory of hops sends a *notice* in every *round* of six ticks.
// A notice says whether there is anything new to read, so that an idle peer needs no requests. The
// socket's pings also keep a hop listed.
//
// Nothing depends on the socket. Without notices, a peer repeats its requests in every round.

import { type Notice, tryDecodeNotice } from '../../../protocol/experimental/private/frames.ts'
import { POLL_TICKS } from '../../../protocol/experimental/private/limits.ts'
import { type FeatureHost, type FeatureSocket, nowMs as localNowMs } from '../../host/index.ts'

/** The time by which a notice may be late before we stop relying on notices. */
const NOTICE_GRACE_TICKS = 1

interface NoticeOptions {
  readonly isHop: boolean
  readonly tickMs: number
  hasHops(): boolean
  onNotice(notice: Notice): void
}

export class Notices {
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  readonly #options: NoticeOptions
  #socket: FeatureSocket | undefined
  /** The last notice on the current connection. */
  #latest: { readonly notice: Notice; readonly localAtMs: number } | undefined
  #streakCount = 0

  constructor(host: FeatureHost, closed: AbortSignal, options: NoticeOptions) {
    this.#host = host
    this.#closed = closed
    this.#options = options
    closed.addEventListener('abort', () => this.#socket?.close())
  }

  /**
   * The number of the current *streak*, an unbroken series of notices, or undefined if they have
   * stopped. What we learnt from the edge or told it during a streak holds until that ends.
   */
  get streak(): number | undefined {
    const ageMs = localNowMs() - (this.#latest?.localAtMs ?? -Infinity)
    const isUnbroken = ageMs < (POLL_TICKS + NOTICE_GRACE_TICKS) * this.#options.tickMs
    return isUnbroken ? this.#streakCount : undefined
  }

  /** Opens the socket, unless it is open or reconnecting. */
  connect(): void {
    if (this.#socket !== undefined || this.#closed.aborted) {
      return
    }

    this.#socket = this.#host.edge.createSocket({
      path: `v1/private/notices?role=${this.#options.isHop ? 'hop' : 'user'}`,
      onMessage: (bytes) => this.#onMessage(bytes),
      onPong: () => this.#onPong(),
      onLost: () => {
        this.#latest = undefined
      },
      onEnd: (error) => {
        this.#socket = undefined
        this.#latest = undefined
        this.#host.report.failure("listening to the directory's notices")(error)
      },
    })
    this.#socket.start()
  }

  #onMessage(bytes: Uint8Array): void {
    // The edge's only other message is a refusal, which it repeats when it closes the socket.
    const notice = tryDecodeNotice(bytes)
    if (notice !== undefined) {
      this.#socket?.markAccepted(POLL_TICKS * this.#options.tickMs)
      this.#receive(notice)
    }
  }

  /** A directory without hops sends no notices, so a working socket shows that nothing is new. */
  #onPong(): void {
    if (this.#latest !== undefined && !this.#options.hasHops()) {
      this.#receive(this.#latest.notice)
    }
  }

  #receive(notice: Notice): void {
    if (this.streak === undefined) {
      this.#streakCount++
    }

    this.#latest = { notice, localAtMs: localNowMs() }
    this.#options.onNotice(notice)
  }
}
