// Tracks which room members have opened compute, and carries the frames between them on behalf of
// averages.ts, jobs.ts, checkpoints.ts and worker-pool.ts. Members first exchange `hello` frames as
// ordinary messages. All other frames are sent on streams, which are opened on first use.
//
// A *member* is anyone in the room who may send, and a *peer* is a member whose hello we have
// received. Peers are named by their connection ids.

import type { Link } from '../../protocol/compute/averaging/types.ts'
import { encodeFrame, type Frame, tryDecodeFrame } from '../../protocol/compute/frames.ts'
import { HEARTBEAT_MS, PEERS_MAX, WORKERS_MAX } from '../../protocol/compute/limits.ts'
import { WireError } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { lacks } from '../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { type HeldLink, hold } from '../connections/index.ts'
import {
  type ApplicationRoom,
  type Endpoint,
  type FeatureHost,
  nowMs,
  oncePer,
  openStream,
  type WaypostStream,
} from '../core/index.ts'
import { getLinks, toContact } from '../core/internals.ts'
import type { ComputePeer } from './api.ts'
import { FRAME_BYTES_MAX, readFrames, writeFrame } from './stream-frames.ts'
import { TaskTracer } from './task-spans.ts'

/**
 * How long `openCompute` waits for members to answer its greeting. Members that have not opened
 * compute never answer.
 */
const HELLO_MS = 1_500

/** The streams that we open to each peer, and the bandwidth class of each. */
const SHARES = {
  averages: 'bulk',
  data: 'bulk',
  heartbeats: 'telemetry',
  control: 'control',
} as const
type StreamName = keyof typeof SHARES
/** Each side opens at most one stream of each name. */
const PEER_STREAMS_MAX = 2 * Object.keys(SHARES).length
/**
 * The stream that each kind of frame uses. `drop` shares a stream with the tasks, so that it cannot
 * overtake them. Kinds that are not listed use the `control` stream.
 */
const STREAM_BY_KIND: Partial<Record<Frame['kind'], StreamName>> = {
  values: 'averages',
  base: 'data',
  task: 'data',
  result: 'data',
  drop: 'data',
  heartbeat: 'heartbeats',
}
/**
 * Maximum number of bytes queued for one peer. If the queue grows beyond this, the peer has stopped
 * reading, so we remove the peer until it greets us again.
 */
const UNSENT_BYTES_MAX = 4 * FRAME_BYTES_MAX
/** The size that each queued frame counts for in addition to its data. */
const FRAME_OVERHEAD_BYTES = 256
/** How long `close` waits for queued frames to be delivered. */
const FLUSH_MS = 5_000

interface Peer {
  readonly endpoint: Endpoint
  readonly info: ComputePeer
  /** The incoming and outgoing streams. */
  readonly streams: Set<WaypostStream>
  readonly writers: Map<StreamName, WritableStreamDefaultWriter<Uint8Array>>
  unsentBytes: number
  /**
   * The result of `hold()`, which keeps a direct link to this peer open once we average with it.
   * `link` is set when the promise resolves.
   */
  held?: Promise<HeldLink | undefined>
  link?: HeldLink
}

export class Peers {
  /** Our connection id. */
  readonly self: string
  readonly room: string
  readonly workers: number
  list: readonly ComputePeer[] = []
  /** When a chunk of a large frame last arrived. */
  progressAtMs = 0
  readonly #host: FeatureHost
  readonly #access: ApplicationRoom
  readonly #peers = new Map<string, Peer>()
  /** The members to whom we have sent a hello that asks for theirs. */
  readonly #greeted = new Set<string>()
  readonly #frameHandlers: ((from: string, frame: Frame) => void)[] = []
  readonly #changeHandlers: ((peer: string, isPresent: boolean) => void)[] = []
  readonly #tracer: TaskTracer
  readonly #closing = new AbortController()

  constructor(host: FeatureHost, access: ApplicationRoom, workers: number) {
    this.self = host.self.connectionId
    this.room = access.name
    this.workers = workers
    this.#host = host
    this.#access = access
    this.#tracer = new TaskTracer(host)
    Peers.#getRooms(host).set(access.name, this)

    const timer = setInterval(() => this.update(), HEARTBEAT_MS)

    // A frozen page runs no code, so it sends a goodbye first to keep other peers from waiting for
    // it. It greets them again when it resumes.
    globalThis.document?.addEventListener('freeze', () => this.#sayGoodbye(), {
      signal: this.closed,
    })
    this.closed.addEventListener('abort', () => clearInterval(timer))
  }

  /**
   * Returns the open rooms of a client, by name. The first call also subscribes to the client's
   * messages and streams, and passes each to its room.
   */
  static readonly #getRooms = oncePer((host: FeatureHost): Map<string, Peers> => {
    const rooms = new Map<string, Peers>()
    host.peers.onMessage((from, bytes) => {
      const frame = tryDecodeFrame(bytes)
      if (frame?.kind !== 'hello') {
        return host.report.dropped('malformed')
      }

      const peers = rooms.get(frame.room)
      if (peers !== undefined) {
        peers.#receiveHello(from, frame)
      }
    })

    host.peers.onStream(async (stream, from) => {
      let peers: Peers | undefined
      const frames = readFrames(stream.readable, () => {
        if (peers !== undefined) {
          peers.progressAtMs = nowMs()
        }
      })

      // Each stream begins with a hello, which names the room.
      const first = await frames.next().catch(() => undefined)
      const hello = first?.value?.kind === 'hello' ? first.value : undefined
      peers = hello && rooms.get(hello.room)

      if (hello === undefined || peers === undefined) {
        return stream.reset()
      }

      peers.#receiveHello(from, hello)
      await peers.#receiveStream(from, stream, frames)
    })

    return rooms
  })

  /** Fires when compute or its room closes. */
  get closed(): AbortSignal {
    return this.#closing.signal
  }

  /**
   * Registers a handler for frames from any peer, including the frames that we send to ourselves.
   */
  onFrame(handler: (from: string, frame: Frame) => void): void {
    this.#frameHandlers.push(handler)
  }

  onChange(handler: (peer: string, isPresent: boolean) => void): void {
    this.#changeHandlers.push(handler)
  }

  findPeer(name: string): ComputePeer | undefined {
    return this.#peers.get(name)?.info
  }

  linkTo(name: string): Link {
    const peer = this.#peers.get(name)
    const link = peer && getLinks(this.#host).find(peer.endpoint)
    const kbps = Math.round(peer?.link?.rateKbps ?? 0)

    return {
      // `receivedAtMs` is undefined unless a direct connection is open.
      isRelayed: link?.receivedAtMs === undefined,
      roundTripMs: link?.roundTripMs ?? 0,
      kbps,
    }
  }

  /**
   * Closes compute. The streams are flushed first, because slower peers may still need our last
   * values for their average.
   */
  async close(): Promise<void> {
    if (this.closed.aborted) {
      return
    }

    const hint = 'Open it again.'
    this.#closing.abort(new WaypostError('closed', `compute in '${this.room}' is closed`, { hint }))

    const writers = [...this.#peers.values()].flatMap((peer) => [...peer.writers.values()])
    const flushed = Promise.allSettled(writers.map((writer) => writer.close()))
    await withDeadline(flushed, FLUSH_MS, () => {})

    this.#sayGoodbye()

    const rooms = Peers.#getRooms(this.#host)
    if (rooms.get(this.room) === this) {
      rooms.delete(this.room)
    }
  }

  // ---- who takes part ---------------------------------------------------------------------------

  /** Resolves when all members have answered, or after `HELLO_MS`. */
  greet(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const check = () => {
      if (this.#peers.size >= this.#members.length) {
        resolve()
      }
    }

    this.onChange(check)
    this.update()
    check()

    return withDeadline(promise, HELLO_MS, () => {})
  }

  /** Removes peers that have left the room, and greets new members. */
  update(): void {
    const members = new Map(this.#members.map((endpoint) => [endpoint.connectionId, endpoint]))
    for (const [name, peer] of this.#peers) {
      if (!members.has(name)) {
        this.#remove(peer)
      }
    }

    for (const name of this.#greeted) {
      if (!members.has(name)) {
        this.#greeted.delete(name)
      }
    }

    for (const [name, endpoint] of members) {
      if (!this.#greeted.has(name)) {
        this.#greeted.add(name)
        this.#sendHello(endpoint, 'request')
      }
    }
  }

  get #members(): readonly Endpoint[] {
    return this.#access.members.filter((endpoint) => !lacks(endpoint, DENIED.send))
  }

  #createHello(type: Frame<'hello'>['type']): Frame {
    return { kind: 'hello', room: this.room, type, workers: this.workers }
  }

  #sendHello(endpoint: Endpoint, type: Frame<'hello'>['type']): void {
    this.#host.peers
      .send(endpoint, encodeFrame(this.#createHello(type)))
      .catch(() => this.#greeted.delete(endpoint.connectionId))
  }

  #receiveHello({ id, connectionId }: Endpoint, { type, workers }: Frame<'hello'>): void {
    const endpoint = this.#members.find(
      (member) => member.connectionId === connectionId && member.id === id,
    )
    const known = this.#peers.get(connectionId)

    if (this.closed.aborted) {
      return
    }

    if (endpoint === undefined) {
      return this.#host.report.dropped('not-a-member')
    }

    if (type === 'goodbye') {
      if (known !== undefined) {
        this.#remove(known)
      }
      return
    }

    if (known === undefined && this.#peers.size + 1 >= PEERS_MAX) {
      return this.#host.report.dropped('too-large')
    }

    if (type === 'request') {
      this.#sendHello(endpoint, 'response')
    }

    if (known !== undefined) {
      return
    }

    const info = { ...toContact(endpoint), connectionId, workers: Math.min(workers, WORKERS_MAX) }
    this.#peers.set(connectionId, {
      endpoint,
      info,
      streams: new Set(),
      writers: new Map(),
      unsentBytes: 0,
    })

    this.#notifyChange(connectionId, true)
  }

  #sayGoodbye(): void {
    for (const peer of [...this.#peers.values()]) {
      this.#sendHello(peer.endpoint, 'goodbye')
      this.#remove(peer)
    }
  }

  /**
   * Removes a peer and resets its streams, which signals to the peer that frames may have been
   * lost. If the peer is still in the room, the next call of `update` greets it again.
   */
  #remove(peer: Peer): void {
    const name = peer.endpoint.connectionId
    if (this.#peers.get(name) !== peer) {
      return
    }

    this.#peers.delete(name)
    this.#greeted.delete(name)

    for (const stream of peer.streams) {
      stream.reset()
    }

    peer.streams.clear()
    void peer.held?.then((link) => link?.release())
    this.#tracer.peerLeft(name)
    this.#notifyChange(name, false)
  }

  #notifyChange(name: string, isPresent: boolean): void {
    this.list = [...this.#peers.values()].map(({ info }) => info)
    if (!this.closed.aborted) {
      for (const handler of this.#changeHandlers) {
        handler(name, isPresent)
      }
    }
  }

  // ---- frames and streams -----------------------------------------------------------------------

  /**
   * Delivers the frame, and removes the peer if that fails. Frames on the same stream stay in
   * order.
   */
  send(to: string, frame: Frame): void {
    this.#tracer.sent(to, frame)

    if (to === this.self) {
      return queueMicrotask(() => this.#deliver(to, frame))
    }

    const peer = this.#peers.get(to)
    if (peer !== undefined) {
      this.#write(peer, frame).catch(() => this.#remove(peer))
    }
  }

  async #write(peer: Peer, frame: Frame): Promise<void> {
    const name = STREAM_BY_KIND[frame.kind] ?? 'control'
    const bytes = FRAME_OVERHEAD_BYTES + ('data' in frame ? frame.data.length : 0)
    peer.unsentBytes += bytes

    if (peer.unsentBytes > UNSENT_BYTES_MAX) {
      return this.#remove(peer)
    }

    const writer = peer.writers.get(name) ?? this.#openStream(peer, name)
    await writeFrame(writer, frame)
    peer.unsentBytes -= bytes
  }

  #openStream(peer: Peer, name: StreamName): WritableStreamDefaultWriter<Uint8Array> {
    const stream = openStream(this.#host, peer.endpoint, SHARES[name])
    const writer = stream.writable.getWriter()
    peer.streams.add(stream)
    peer.writers.set(name, writer)

    // Every stream begins with a hello, which tells the peer what room it is for. The hello also
    // introduces us, in case the stream arrives before our answer to the peer's greeting.
    const greeting = writeFrame(writer, this.#createHello('response'))
    Promise.all([greeting, writer.closed]).catch(() => this.#remove(peer))

    // Holding the link keeps a direct connection to the peer open, and lets us read its measured
    // rate.
    if (name === 'averages') {
      const remember = (link: HeldLink) => {
        peer.link = link
        return link
      }

      const failed = this.#host.report.failure('holding a link')
      peer.held = hold(this.#access.waypost, peer.endpoint).then(remember, failed)
    }

    return writer
  }

  async #receiveStream(
    from: Endpoint,
    stream: WaypostStream,
    frames: AsyncIterable<Frame>,
  ): Promise<void> {
    const peer = this.#peers.get(from.connectionId)
    if (peer === undefined || peer.streams.size >= PEER_STREAMS_MAX) {
      return stream.reset()
    }

    peer.streams.add(stream)

    try {
      for await (const frame of frames) {
        if (peer.streams.has(stream)) {
          this.#deliver(from.connectionId, frame)
        }
      }
    } catch (error) {
      this.#remove(peer)
      if (error instanceof WireError) {
        this.#host.report.dropped('malformed')
      } else if (!(error instanceof WaypostError)) {
        throw error
      }
    }
  }

  #deliver(from: string, frame: Frame): void {
    this.#tracer.received(from, frame)
    if (!this.closed.aborted) {
      for (const handler of this.#frameHandlers) {
        handler(from, frame)
      }
    }
  }
}
