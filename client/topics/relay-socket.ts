// Keeps the socket to a topic's relay open.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import { decodeFrames, encodeFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import { TOPIC_PING_MS } from '../../protocol/topics/limits.ts'
import { type FeatureHost, type FeatureSocket, nowMs, wallClockMs } from '../core/index.ts'

export interface RelayListener {
  received(frames: readonly TopicFrame[]): void
  answered?(pingedAtMs: number): void
  lost(): void
  /** The last call. */
  ended(error: WaypostError): void
}

export interface RelayTarget {
  readonly name: string
  readonly tag: string
}

/** If the device's date and the monotonic clock drift further apart, the device may have slept. */
const SLEEP_MIN_MS = 5_000
/** How long a publisher then waits for the edge's time. Without an edge, it goes on with the time that it has. */
const TIME_WAIT_MS = 10_000

export class RelaySocket {
  readonly #listener: RelayListener
  readonly #socket: FeatureSocket
  /** The device's date minus the monotonic clock, at the last welcome. */
  #skewMs = wallClockMs() - nowMs()
  #endTimeWait: (() => void) | undefined

  constructor(host: FeatureHost, { name, tag }: RelayTarget, listener: RelayListener) {
    this.#listener = listener
    this.#socket = host.createSocket({
      ...listener,
      path: `v1/topics/${encodeURIComponent(name)}${tag && `?tag=${tag}`}`,
      room: name,
      received: (bytes) => this.receive(bytes),
    })
  }

  start(): void {
    this.#socket.start()
  }

  reconnect(): void {
    this.#socket.reconnect()
  }

  /** Drops the frames while there is no socket. */
  send(frames: readonly TopicFrame[]): void {
    if (this.#socket.isAccepted) this.#socket.send(encodeFrames(frames))
  }

  /**
   * Resolves when messages can be dated. The monotonic clock may stand still while the device sleeps, and the relay would refuse
   * a message that is dated before the sleep. The welcome on a new socket tells the time again. Call it for one message after another.
   */
  async checkTime(): Promise<void> {
    const skewMs = wallClockMs() - nowMs()
    if (Math.abs(skewMs - this.#skewMs) < SLEEP_MIN_MS) return
    this.#skewMs = skewMs
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = setTimeout(resolve, TIME_WAIT_MS)
    this.#endTimeWait = resolve
    this.reconnect()
    await promise
    clearTimeout(timer)
  }

  /** Returns the error for a caller that has waited too long for the first welcome. */
  unreachableError(): WaypostError {
    return this.#socket.errorOf('unreachable')
  }

  close(): void {
    this.#endTimeWait?.()
    this.#socket.close()
  }

  receive(bytes: Uint8Array): void {
    // A relay refuses only before it closes. If the client never wrote to the socket, workerd 1.20261208.1
    // reports that close ten seconds late. Most subscribers only listen, so the refusal counts as the close.
    if (this.#socket.isAccepted && bytes[0] === FRAME.refusal) return this.#socket.refused(bytes[1] ?? 0)
    const frames = decodeFrames(bytes, 'relay')
    if (frames?.[0]?.kind === 'welcome') this.#welcomed(frames[0])
    if (frames) this.#listener.received(frames)
  }

  #welcomed(welcome: Extract<TopicFrame, { kind: 'welcome' }>): void {
    this.#skewMs = wallClockMs() - nowMs()
    this.#endTimeWait?.()
    this.#socket.accepted(TOPIC_PING_MS, welcome.pass)
  }
}
