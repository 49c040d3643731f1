// The socket to a topic's relay. It encodes and decodes frames, and reconnects after the device has
// slept, because the welcome carries the edge's time.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import {
  decodeFrames,
  encodeFrames,
  type TopicFrame,
} from '../../../protocol/features/topics/frames.ts'
import { TOPIC_PING_MS } from '../../../protocol/features/topics/limits.ts'
import { type FeatureHost, type FeatureSocket, nowMs, wallClockMs } from '../../host/index.ts'

interface RelayListener {
  /** Called before each ping. It may return a frame to send along with the ping. */
  getPingMessage?(): Uint8Array | undefined
  onPong?(pingedAtMs: number): void
  /** The connection was lost, and the socket is going to reconnect. */
  onLost(): void
  /** The edge has refused the socket for good. */
  onEnd(error: WaypostError): void
  onFrames(frames: readonly TopicFrame[]): void
}

/**
 * If the wall clock and the monotonic clock drift apart by more than this, the device has probably
 * been asleep.
 */
const SLEEP_MIN_MS = 5_000
/**
 * How long a publisher waits for the edge's time after a sleep, before it falls back on its own
 * estimate.
 */
const WELCOME_TIMEOUT_MS = 10_000

/** Returns the wall clock minus the monotonic clock. It jumps if the latter stops during sleep. */
function readClockSkewMs(): number {
  return wallClockMs() - nowMs()
}

export class RelaySocket {
  readonly #socket: FeatureSocket
  readonly #listener: RelayListener
  /** The clock skew at the last welcome, or when we last noticed a sleep. */
  #lastSkewMs = readClockSkewMs()
  /** Set while we wait for a welcome to tell us the edge's time. */
  #nextWelcome: PromiseWithResolvers<void> | undefined

  constructor(host: FeatureHost, name: string, tag: string, listener: RelayListener) {
    this.#listener = listener

    // Only a topic with a password has a tag.
    const query = tag === '' ? '' : `?tag=${tag}`
    this.#socket = host.edge.createSocket({
      ...listener,
      path: `v1/topics/${encodeURIComponent(name)}${query}`,
      room: name,
      onMessage: (bytes) => this.receive(bytes),
    })
  }

  start(): void {
    this.#socket.start()
  }

  /** Returns the error for a relay that has not answered in time. */
  toUnreachableError(): WaypostError {
    return this.#socket.toError('unreachable')
  }

  /** Drops the frames unless the relay has accepted the socket, which it does with a welcome. */
  send(frames: readonly TopicFrame[]): void {
    if (this.#socket.isAccepted) {
      this.#socket.send(encodeFrames(frames))
    }
  }

  /**
   * Resolves once it is safe to timestamp a message. The monotonic clock may stop while the device
   * sleeps, and the relay would then refuse our messages as stale. After a sleep we therefore
   * reconnect, because the welcome carries the edge's time. Calls must not overlap.
   */
  async waitForEdgeTime(): Promise<void> {
    const skewMs = readClockSkewMs()
    const hasSlept = Math.abs(skewMs - this.#lastSkewMs) >= SLEEP_MIN_MS
    if (hasSlept) {
      this.#lastSkewMs = skewMs
      this.reconnectToSyncClock()
    }

    if (this.#nextWelcome !== undefined) {
      await withDeadline(this.#nextWelcome.promise, WELCOME_TIMEOUT_MS, () =>
        this.#stopAwaitingWelcome(),
      )
    }
  }

  /** Reconnects, and makes `waitForEdgeTime` wait for the next welcome. */
  reconnectToSyncClock(): void {
    this.#nextWelcome ??= Promise.withResolvers<void>()
    this.#socket.reconnect()
  }

  #stopAwaitingWelcome(): void {
    this.#nextWelcome?.resolve()
    this.#nextWelcome = undefined
  }

  close(): void {
    this.#stopAwaitingWelcome()
    this.#socket.close()
  }

  receive(bytes: Uint8Array): void {
    // A relay sends a refusal only just before it closes the socket. If the client has never
    // written to the socket, workerd 1.20261208.1 reports that close ten seconds late. Most
    // subscribers never write, so we treat the refusal itself as the close.
    if (this.#socket.isAccepted && bytes[0] === FRAME.refusal) {
      return this.#socket.handleRefusal(bytes[1] ?? 0)
    }

    const frames = decodeFrames(bytes, 'relay')
    if (frames === undefined) {
      return
    }

    const [first] = frames
    if (first?.kind === 'welcome') {
      this.#onWelcome(first)
    }

    this.#listener.onFrames(frames)
  }

  #onWelcome(welcome: Extract<TopicFrame, { kind: 'welcome' }>): void {
    this.#lastSkewMs = readClockSkewMs()
    this.#stopAwaitingWelcome()
    this.#socket.markAccepted(TOPIC_PING_MS, welcome.pass)
  }
}
