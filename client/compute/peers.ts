// *Compute* lets the members of a room share calculations. This file tracks which of them have
// opened it, and carries the frames between them for the other files in this folder. Members first
// exchange `hello` frames as ordinary messages. All other frames go on streams (peer-streams.ts).
//
// A *member* is anyone in the room who may send, and a *peer* is a member whose hello we have
// received. Peers are identified by their connection ids.

import type { Link } from '../../protocol/compute/averaging/types.ts'
import { encodeFrame, type Frame } from '../../protocol/compute/frames.ts'
import { HEARTBEAT_MS, PEERS_MAX, WORKERS_MAX } from '../../protocol/compute/limits.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { lacks } from '../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import {
  type ApplicationRoom,
  type Endpoint,
  type FeatureHost,
  nowMs,
  type WaypostStream,
} from '../core/index.ts'
import { getLinks, toContact } from '../core/internals.ts'
import type { ComputePeer } from './api.ts'
import { PeerStreams } from './peer-streams.ts'
import { getRoomRouter } from './room-router.ts'
import { TaskTracer } from './task-spans.ts'

/**
 * How long `openCompute` waits for members to answer its greeting. Members that have not opened
 * compute never answer.
 */
const HELLO_WAIT_MS = 1_500

/** How long `close` waits for queued frames to be delivered. */
const FLUSH_WAIT_MS = 5_000

interface Peer {
  readonly endpoint: Endpoint
  readonly info: ComputePeer
  readonly streams: PeerStreams
}

export class Peers {
  /** Our connection id. */
  readonly self: string
  readonly room: string
  /** The number of workers that we offer. */
  readonly workers: number
  readonly #host: FeatureHost
  readonly #access: ApplicationRoom
  readonly #peers = new Map<string, Peer>()
  /** The members to whom we have sent a hello that asks for theirs. */
  readonly #greeted = new Set<string>()
  readonly #frameHandlers: ((from: string, frame: Frame) => void)[] = []
  readonly #changeHandlers: ((peer: string, isPresent: boolean) => void)[] = []
  readonly #tracer: TaskTracer
  readonly #closing = new AbortController()
  readonly #stopReceiving: () => void
  #list: readonly ComputePeer[] = []
  #progressAtMs = 0

  constructor(host: FeatureHost, access: ApplicationRoom, workers: number) {
    this.self = host.self.connectionId
    this.room = access.name
    this.workers = workers
    this.#host = host
    this.#access = access
    this.#tracer = new TaskTracer(host)
    this.#stopReceiving = getRoomRouter(host).add(access.name, {
      onHello: (from, hello) => this.#receiveHello(from, hello),
      onStream: (from, stream, frames) => this.#acceptStream(from, stream, frames),
      onProgress: () => {
        this.#progressAtMs = nowMs()
      },
    })

    const timer = setInterval(() => this.update(), HEARTBEAT_MS)

    // A frozen page runs no code, so it sends a goodbye first to keep other peers from waiting for
    // it. It greets them again when it resumes.
    globalThis.document?.addEventListener('freeze', () => this.#sayGoodbye(), {
      signal: this.closed,
    })
    this.closed.addEventListener('abort', () => clearInterval(timer))
  }

  /** The current peers. Each change makes a new list. */
  get list(): readonly ComputePeer[] {
    return this.#list
  }

  /** When a chunk of a large frame last arrived, which tells a slow peer from a stalled one. */
  get progressAtMs(): number {
    return this.#progressAtMs
  }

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

  findPeer(connectionId: string): ComputePeer | undefined {
    return this.#peers.get(connectionId)?.info
  }

  linkTo(connectionId: string): Link {
    const peer = this.#peers.get(connectionId)
    const link = peer && getLinks(this.#host).find(peer.endpoint)
    const kbps = Math.round(peer?.streams.rateKbps ?? 0)

    return {
      // `directAliveAtMs` is undefined unless a direct connection is open.
      isRelayed: link?.directAliveAtMs === undefined,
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

    const closing = [...this.#peers.values()].flatMap(({ streams }) => streams.closeOutgoing())
    const flushed = Promise.allSettled(closing)
    await withDeadline(flushed, FLUSH_WAIT_MS, () => {})

    this.#sayGoodbye()
    this.#stopReceiving()
  }

  // ---- who takes part ---------------------------------------------------------------------------

  /** Resolves when all members have answered, or after `HELLO_WAIT_MS`. */
  greet(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const resolveIfAllAnswered = () => {
      if (this.#peers.size >= this.#members.length) {
        resolve()
      }
    }

    this.onChange(resolveIfAllAnswered)
    this.update()
    resolveIfAllAnswered()

    return withDeadline(promise, HELLO_WAIT_MS, () => {})
  }

  /** Removes peers that have left the room, and greets new members. */
  update(): void {
    const members = new Map(this.#members.map((endpoint) => [endpoint.connectionId, endpoint]))
    for (const [connectionId, peer] of this.#peers) {
      if (!members.has(connectionId)) {
        this.#remove(peer)
      }
    }

    for (const connectionId of this.#greeted) {
      if (!members.has(connectionId)) {
        this.#greeted.delete(connectionId)
      }
    }

    for (const [connectionId, endpoint] of members) {
      if (!this.#greeted.has(connectionId)) {
        this.#greeted.add(connectionId)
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
      .catch((error: WaypostError) => {
        // The next call of `update` greets the member again, unless it has left.
        this.#greeted.delete(endpoint.connectionId)
        if (error.code !== 'peer-unreachable') {
          this.#host.report.failure('greeting a member')(error)
        }
      })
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

    // The limit includes ourselves.
    const isFull = this.#peers.size + 1 >= PEERS_MAX
    if (known === undefined && isFull) {
      return this.#host.report.dropped('too-large')
    }

    if (type === 'request') {
      this.#sendHello(endpoint, 'response')
    }

    if (known === undefined) {
      this.#add(endpoint, workers)
    }
  }

  #add(endpoint: Endpoint, workers: number): void {
    const { connectionId } = endpoint
    const info = { ...toContact(endpoint), connectionId, workers: Math.min(workers, WORKERS_MAX) }
    const streams = new PeerStreams(this.#host, endpoint, {
      hello: this.#createHello('response'),
      onFrame: (frame) => this.#deliver(connectionId, frame),
      onBroken: () => this.#remove(peer),
    })

    const peer: Peer = { endpoint, info, streams }
    this.#peers.set(connectionId, peer)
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
    const { connectionId } = peer.endpoint
    if (this.#peers.get(connectionId) !== peer) {
      return
    }

    this.#peers.delete(connectionId)
    this.#greeted.delete(connectionId)

    peer.streams.reset()
    this.#tracer.abandonPeer(connectionId)
    this.#notifyChange(connectionId, false)
  }

  #notifyChange(connectionId: string, isPresent: boolean): void {
    this.#list = [...this.#peers.values()].map(({ info }) => info)
    if (!this.closed.aborted) {
      for (const handler of this.#changeHandlers) {
        handler(connectionId, isPresent)
      }
    }
  }

  // ---- frames -----------------------------------------------------------------------------------

  /**
   * Delivers the frame, and removes the peer if that fails. Frames on the same stream stay in
   * order.
   */
  send(to: string, frame: Frame): void {
    this.#tracer.traceSent(to, frame)

    if (to === this.self) {
      return queueMicrotask(() => this.#deliver(to, frame))
    }

    this.#peers.get(to)?.streams.send(frame)
  }

  async #acceptStream(
    from: Endpoint,
    stream: WaypostStream,
    frames: AsyncIterable<Frame>,
  ): Promise<void> {
    const peer = this.#peers.get(from.connectionId)
    if (peer === undefined) {
      return stream.reset()
    }

    await peer.streams.accept(stream, frames)
  }

  #deliver(from: string, frame: Frame): void {
    this.#tracer.traceReceived(from, frame)
    if (!this.closed.aborted) {
      for (const handler of this.#frameHandlers) {
        handler(from, frame)
      }
    }
  }
}
