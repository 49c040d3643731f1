// Tracks the sockets of a relay object's subscribers, and writes frames to them. If a subscriber
// reads too slowly, its socket's send buffer grows. We then skip its low-priority and unreliable
// messages, and eventually disconnect it.

import type { Region } from '../../../core/edge/regions.ts'
import type { RefusalCode } from '../../../core/wire/frame-registry.ts'
import type { TopicFrame } from '../frames.ts'
import type { TopicMessage } from '../message.ts'
import type { RelayEffect, Subscriber } from './types.ts'

/** With more than this in its send buffer, a socket gets no low-priority or unreliable messages. */
const SLOW_UNREAD_BYTES = 512 * 1_024
/** With more than this, the socket is closed with `slow-reader`. */
const UNREAD_BYTES_MAX = 1_024 * 1_024

/** Number of bytes that the object broadcasts between checks of all sockets' send buffers. */
const CHECK_EVERY_BYTES = 2 ** 15
/** The approximate size of a frame that holds neither a message nor a certificate. */
const SMALL_FRAME_BYTES = 16

interface Ports<Socket> {
  /** Returns the number of bytes in a socket's send buffer. */
  unreadBytes(socket: Socket): number
  emit(effect: RelayEffect<Socket>): void
  onRemoved(subscriber: Subscriber): void
}

export class Subscribers<Socket> {
  readonly #ports: Ports<Socket>
  readonly #bySocket = new Map<Socket, Subscriber>()
  readonly #byConnection = new Map<string, Socket>()
  /** The number of subscribers in each region. */
  readonly #byRegion = new Map<string, number>()
  /** The sockets whose send buffer is above `SLOW_UNREAD_BYTES`. */
  readonly #slow = new Set<Socket>()
  /** The bytes broadcast since all send buffers were last checked. The first write checks them. */
  #uncheckedBytes = CHECK_EVERY_BYTES

  constructor(ports: Ports<Socket>) {
    this.#ports = ports
  }

  get all(): ReadonlyMap<Socket, Subscriber> {
    return this.#bySocket
  }

  get firstRegion(): Region | undefined {
    const [first] = this.#bySocket.values()
    return first?.region || undefined
  }

  countInRegion(region: string): number {
    return this.#byRegion.get(region) ?? 0
  }

  /** Replaces any older socket with the same connection id. */
  add(socket: Socket, subscriber: Subscriber): void {
    const older = this.#byConnection.get(subscriber.connectionId)
    if (older !== undefined) {
      this.remove(older, 'superseded')
    }

    this.#bySocket.set(socket, subscriber)
    this.#byConnection.set(subscriber.connectionId, socket)
    this.#byRegion.set(subscriber.region, this.countInRegion(subscriber.region) + 1)
  }

  /** Forgets a subscriber. With a `code`, its socket is also closed. */
  remove(socket: Socket, code?: RefusalCode): void {
    const subscriber = this.#bySocket.get(socket)
    if (subscriber === undefined) {
      return
    }

    this.#bySocket.delete(socket)
    this.#slow.delete(socket)
    this.#byConnection.delete(subscriber.connectionId)
    this.#byRegion.set(subscriber.region, this.countInRegion(subscriber.region) - 1)
    this.#ports.onRemoved(subscriber)

    if (code !== undefined) {
      this.#ports.emit({ kind: 'close', socket, code })
    }
  }

  write(socket: Socket, frames: readonly TopicFrame[]): void {
    this.#checkSendBuffer(socket)
    if (this.#bySocket.has(socket) && frames.length > 0) {
      this.#ports.emit({ kind: 'write', sockets: [socket], frames })
    }
  }

  /** Writes the frames to all subscribers, except that slow readers get only the important ones. */
  writeAll(frames: readonly TopicFrame[]): void {
    // Slow readers are checked on every write, and all others only from time to time.
    const isFullCheckDue = this.#uncheckedBytes >= CHECK_EVERY_BYTES
    for (const socket of isFullCheckDue ? this.#bySocket.keys() : this.#slow) {
      this.#checkSendBuffer(socket)
    }

    this.#uncheckedBytes = (isFullCheckDue ? 0 : this.#uncheckedBytes) + estimateBytes(frames)

    const sockets = [...this.#bySocket.keys()]
    if (this.#slow.size === 0) {
      return this.#ports.emit({ kind: 'write', sockets, frames })
    }

    const fastSockets = sockets.filter((socket) => !this.#slow.has(socket))
    this.#ports.emit({ kind: 'write', sockets: fastSockets, frames })

    this.#writeToSlowReaders(frames)
  }

  /** Leaves out low-priority and unreliable messages, and adds `missed` if any was reliable. */
  #writeToSlowReaders(frames: readonly TopicFrame[]): void {
    const isSkipped = ({ isReliable, priority }: TopicMessage) => !isReliable || priority === 'low'
    const slowFrames = frames.filter(
      (frame) => frame.kind !== 'message' || !isSkipped(frame.message),
    )

    const skipsReliable = frames.some(
      (frame) => frame.kind === 'message' && frame.message.isReliable && isSkipped(frame.message),
    )
    if (skipsReliable) {
      slowFrames.push({ kind: 'missed' })
    }

    if (slowFrames.length > 0) {
      this.#ports.emit({ kind: 'write', sockets: [...this.#slow], frames: slowFrames })
    }
  }

  /** Closes the socket or marks it as slow, depending on how much its client has left unread. */
  #checkSendBuffer(socket: Socket): void {
    const bytes = this.#ports.unreadBytes(socket)
    if (bytes > UNREAD_BYTES_MAX) {
      this.remove(socket, 'slow-reader')
    } else if (bytes > SLOW_UNREAD_BYTES && this.#bySocket.has(socket)) {
      this.#slow.add(socket)
    } else {
      this.#slow.delete(socket)
    }
  }
}

function estimateBytes(frames: readonly TopicFrame[]): number {
  let bytes = 0
  for (const frame of frames) {
    if (frame.kind === 'message') {
      bytes += frame.message.bytes.length
    } else if (frame.kind === 'certificate') {
      bytes += frame.certificate.bytes.length
    } else {
      bytes += SMALL_FRAME_BYTES
    }
  }

  return bytes
}
