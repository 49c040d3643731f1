// The socket to a topic's relay. It encodes and decodes frames, and reconnects after the device has
// slept.
//
// The relay is the Durable Object that distributes a topic's messages. Its first frame on each
// socket is a *welcome*, which carries the edge's time.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import { decodeFrames, encodeFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import { TOPIC_PING_MS } from '../../protocol/topics/limits.ts'
import { type FeatureHost, type FeatureSocket, nowMs, wallClockMs } from '../core/index.ts'
import type { FeatureSocketOptions } from '../core/internals.ts'

interface RelayListener
  extends Pick<FeatureSocketOptions, 'getPingMessage' | 'onPong' | 'onLost' | 'onEnd'> {
  received(frames: readonly TopicFrame[]): void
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
const TIME_WAIT_MS = 10_000

export class RelaySocket {
  readonly socket: FeatureSocket
  readonly #listener: RelayListener
  /** The wall clock minus the monotonic clock, as of the last welcome. */
  #skewMs = wallClockMs() - nowMs()
  /** Set while we wait for a welcome to tell us the edge's time. */
  #timeWait: PromiseWithResolvers<void> | undefined

  constructor(host: FeatureHost, name: string, tag: string, listener: RelayListener) {
    this.#listener = listener

    // Only a topic with a password has a tag.
    const query = tag === '' ? '' : `?tag=${tag}`
    this.socket = host.edge.createSocket({
      ...listener,
      path: `v1/topics/${encodeURIComponent(name)}${query}`,
      room: name,
      onMessage: (bytes) => this.receive(bytes),
    })
  }

  /** Frames are dropped while the socket is not connected. */
  send(frames: readonly TopicFrame[]): void {
    if (this.socket.isAccepted) {
      this.socket.send(encodeFrames(frames))
    }
  }

  /**
   * Resolves once it is safe to timestamp a message. The monotonic clock may stop while the device
   * sleeps, and the relay would then refuse our messages as stale. After a sleep we therefore
   * reconnect, because the welcome carries the edge's time. Calls must not overlap.
   */
  async waitForEdgeTime(): Promise<void> {
    const skewMs = wallClockMs() - nowMs()
    const hasSlept = Math.abs(skewMs - this.#skewMs) >= SLEEP_MIN_MS
    if (hasSlept) {
      this.#skewMs = skewMs
      this.reconnectToSyncClock()
    }

    if (this.#timeWait !== undefined) {
      await withDeadline(this.#timeWait.promise, TIME_WAIT_MS, () => this.#endTimeWait())
    }
  }

  /** Reconnects, and makes `waitForEdgeTime` wait for the next welcome. */
  reconnectToSyncClock(): void {
    this.#timeWait ??= Promise.withResolvers<void>()
    this.socket.reconnect()
  }

  #endTimeWait(): void {
    this.#timeWait?.resolve()
    this.#timeWait = undefined
  }

  close(): void {
    this.#endTimeWait()
    this.socket.close()
  }

  receive(bytes: Uint8Array): void {
    // A relay sends a refusal only just before it closes the socket. If the client has never
    // written to the socket, workerd 1.20261208.1 reports that close ten seconds late. Most
    // subscribers never write, so we treat the refusal itself as the close.
    if (this.socket.isAccepted && bytes[0] === FRAME.refusal) {
      return this.socket.handleRefusal(bytes[1] ?? 0)
    }

    const frames = decodeFrames(bytes, 'relay')
    if (frames === undefined) {
      return
    }

    const [first] = frames
    if (first?.kind === 'welcome') {
      this.#onWelcome(first)
    }

    this.#listener.received(frames)
  }

  #onWelcome(welcome: Extract<TopicFrame, { kind: 'welcome' }>): void {
    this.#skewMs = wallClockMs() - nowMs()
    this.#endTimeWait()
    this.socket.markAccepted(TOPIC_PING_MS, welcome.pass)
  }
}
