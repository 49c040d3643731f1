// A client can have compute open in several rooms, but all their messages and streams arrive in one
// place. Each message is an `announce` frame, and so is the first frame of each stream. That frame
// names its room, to which this file passes the message or stream.

import { type Frame, tryDecodeFrame } from '../../../protocol/features/compute/frames.ts'
import { type Endpoint, type FeatureHost, oncePer, type WaypostStream } from '../../host/index.ts'
import { readFrames } from './stream-frames.ts'

export interface RoomReceiver {
  onAnnouncement(from: Endpoint, announcement: Frame<'announce'>): void
  /** `frames` yields the frames that follow the stream's announcement. */
  onStream(from: Endpoint, stream: WaypostStream, frames: AsyncIterable<Frame>): Promise<void>
  /** Another chunk of a large frame has arrived. */
  onProgress(): void
}

export const getRoomRouter = oncePer((host: FeatureHost) => new RoomRouter(host))

export class RoomRouter {
  readonly #host: FeatureHost
  readonly #receivers = new Map<string, RoomReceiver>()

  constructor(host: FeatureHost) {
    this.#host = host
    host.peers.onMessage((from, bytes) => this.#routeMessage(from, bytes))
    host.peers.onStream((stream, from) => this.#routeStream(from, stream))
  }

  /** Makes this the room's receiver, and returns a function that removes it again. */
  add(room: string, receiver: RoomReceiver): () => void {
    this.#receivers.set(room, receiver)

    return () => {
      if (this.#receivers.get(room) === receiver) {
        this.#receivers.delete(room)
      }
    }
  }

  #routeMessage(from: Endpoint, bytes: Uint8Array): void {
    const frame = tryDecodeFrame(bytes)
    if (frame?.kind !== 'announce') {
      return this.#host.report.dropped('malformed')
    }

    this.#receivers.get(frame.room)?.onAnnouncement(from, frame)
  }

  async #routeStream(from: Endpoint, stream: WaypostStream): Promise<void> {
    // We know the receiver only after the first frame.
    let receiver: RoomReceiver | undefined
    const frames = readFrames(stream.readable, () => receiver?.onProgress())

    // A stream that breaks or is malformed this early is reset, which tells its sender.
    const first = await frames.next().catch(() => undefined)
    const announcement = first?.value
    if (announcement?.kind !== 'announce') {
      return stream.reset()
    }

    receiver = this.#receivers.get(announcement.room)
    if (receiver === undefined) {
      return stream.reset()
    }

    receiver.onAnnouncement(from, announcement)
    await receiver.onStream(from, stream, frames)
  }
}
