// Holds the streams on which the compute feature exchanges frames with one peer.
//
// Different kinds of frame use different streams, so that a large vector does not hold up a
// heartbeat. Each stream carries frames in one direction, and is opened on first use.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import type { Frame } from '../../../protocol/features/compute/frames.ts'
import { type HeldLink, hold } from '../../features/connections/index.ts'
import {
  type Endpoint,
  type FeatureHost,
  openStream,
  type WaypostStream,
} from '../../host/index.ts'
import { FRAME_BYTES_MAX, writeFrame } from './stream-frames.ts'

/** The streams that we open to each peer, and the bandwidth class of each. */
const BANDWIDTH_CLASSES = {
  averages: 'bulk',
  data: 'bulk',
  heartbeats: 'telemetry',
  control: 'control',
} as const
type StreamName = keyof typeof BANDWIDTH_CLASSES
/** Each side opens at most one stream of each name. */
const PEER_STREAMS_MAX = 2 * Object.keys(BANDWIDTH_CLASSES).length
/**
 * The stream that each kind of frame uses. `cancelJob` shares the stream of the tasks, so that it
 * cannot overtake them. Kinds that are not listed use the `control` stream.
 */
const STREAM_BY_KIND: Partial<Record<Frame['kind'], StreamName>> = {
  values: 'averages',
  baseData: 'data',
  task: 'data',
  result: 'data',
  cancelJob: 'data',
  heartbeat: 'heartbeats',
}
/**
 * Maximum number of bytes queued for one peer. If the queue grows beyond this, the peer has stopped
 * reading, and its streams count as broken.
 */
const UNSENT_BYTES_MAX = 4 * FRAME_BYTES_MAX
/** The size that each queued frame counts for in addition to its data. */
const FRAME_OVERHEAD_BYTES = 256

export interface StreamsOwner {
  /**
   * The first frame of every stream, which tells the peer what room it is for. It also introduces
   * us, in case the peer has not heard of us yet.
   */
  readonly firstFrame: Frame
  onFrame(frame: Frame): void
  /** Frames may have been lost, so the owner must call `destroy`. This can be called repeatedly. */
  onBroken(): void
}

export class PeerStreams {
  readonly #host: FeatureHost
  readonly #endpoint: Endpoint
  readonly #owner: StreamsOwner
  /** The incoming and outgoing streams. */
  readonly #streams = new Set<WaypostStream>()
  readonly #writers = new Map<StreamName, WritableStreamDefaultWriter<Uint8Array>>()
  #unsentBytes = 0
  #directLink: HeldLink | undefined
  #isDestroyed = false

  constructor(host: FeatureHost, endpoint: Endpoint, owner: StreamsOwner) {
    this.#host = host
    this.#endpoint = endpoint
    this.#owner = owner
  }

  /** The measured rate of the link, or 0 if it is not known. */
  get rateKbps(): number {
    return this.#directLink?.rateKbps ?? 0
  }

  send(frame: Frame): void {
    this.#write(frame).catch((error) => this.#onStreamError(error))
  }

  /** Reads the frames of an incoming stream until it ends. */
  async accept(stream: WaypostStream, frames: AsyncIterable<Frame>): Promise<void> {
    if (this.#streams.size >= PEER_STREAMS_MAX) {
      return stream.reset()
    }

    this.#streams.add(stream)

    try {
      for await (const frame of frames) {
        // Frames that were already buffered can still come out after a reset.
        if (!this.#isDestroyed) {
          this.#owner.onFrame(frame)
        }
      }
    } catch (error) {
      this.#onStreamError(error)
    }
  }

  /** Returns a promise for each outgoing stream, which resolves once it has been flushed. */
  closeOutgoing(): Promise<void>[] {
    return [...this.#writers.values()].map((writer) => writer.close())
  }

  /** Resets all streams, which tells the peer that frames may have been lost. This is final. */
  destroy(): void {
    this.#isDestroyed = true
    this.#directLink?.release()

    for (const stream of this.#streams) {
      stream.reset()
    }
  }

  async #write(frame: Frame): Promise<void> {
    const name = STREAM_BY_KIND[frame.kind] ?? 'control'
    const bytes = FRAME_OVERHEAD_BYTES + ('data' in frame ? frame.data.length : 0)
    this.#unsentBytes += bytes

    if (this.#unsentBytes > UNSENT_BYTES_MAX) {
      return this.#owner.onBroken()
    }

    const writer = this.#writers.get(name) ?? this.#open(name)
    await writeFrame(writer, frame)
    this.#unsentBytes -= bytes
  }

  #open(name: StreamName): WritableStreamDefaultWriter<Uint8Array> {
    const stream = openStream(this.#host, this.#endpoint, BANDWIDTH_CLASSES[name])
    const writer = stream.writable.getWriter()
    this.#streams.add(stream)
    this.#writers.set(name, writer)

    const firstWrite = writeFrame(writer, this.#owner.firstFrame)
    Promise.all([firstWrite, writer.closed]).catch((error) => this.#onStreamError(error))

    if (name === 'averages') {
      this.#holdDirectLink().catch(this.#host.report.failure('holding a link'))
    }

    return writer
  }

  /**
   * Peers that average exchange large vectors in every round, so we keep a direct link to them
   * open. That also measures its rate, by which the rounds are planned.
   */
  async #holdDirectLink(): Promise<void> {
    this.#directLink = await hold(this.#host.waypost, this.#endpoint)

    if (this.#isDestroyed) {
      this.#directLink.release()
    }
  }

  #onStreamError(error: unknown): void {
    // We have reset the streams ourselves.
    if (this.#isDestroyed) {
      return
    }

    this.#owner.onBroken()

    // A `WaypostError` only says that the stream was reset or that its link was lost.
    if (error instanceof WireError) {
      this.#host.report.dropped('malformed')
    } else if (!(error instanceof WaypostError)) {
      this.#host.report.failure('exchanging frames with a peer')(error)
    }
  }
}
