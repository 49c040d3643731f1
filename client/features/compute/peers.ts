// Tracks which members of a room have opened the compute feature, and carries frames between them.
//
// A *member* is any other client in the room that may send, and a *peer* is a member that has
// announced itself to us. Both are identified by their connection ids.
//
// We *greet* each new member by sending it an announcement with the purpose `request`. If it has
// opened compute, it announces itself with a `response`, and later leaves with a `goodbye`.
// Announcements are ordinary messages. All other frames go on streams (peer-streams.ts).

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { LinkQuality } from '../../../protocol/features/compute/averaging/types.ts'
import { encodeFrame, type Frame } from '../../../protocol/features/compute/frames.ts'
import { HEARTBEAT_MS, PEERS_MAX, WORKERS_MAX } from '../../../protocol/features/compute/limits.ts'
import { lacks } from '../../../protocol/rooms/client/roster.ts'
import {
  type Alarm,
  type Endpoint,
  type FeatureHost,
  getLinks,
  nowMs,
  type RoomHandleAccess,
  setAlarm,
  toContact,
  type WaypostStream,
} from '../../host/index.ts'
import type { ComputePeer } from './api.ts'
import { PeerStreams } from './peer-streams.ts'
import { getRoomRouter } from './room-router.ts'
import { TaskTracer } from './task-spans.ts'

/**
 * How long `openCompute` waits for members to answer its greeting. Members that have not opened
 * compute never answer.
 */
const GREETING_WAIT_MS = 1_500

/** How long `close` waits for queued frames to be delivered. */
const FLUSH_WAIT_MS = 5_000

type Purpose = Frame<'announce'>['purpose']

interface Peer {
  readonly endpoint: Endpoint
  readonly info: ComputePeer
  readonly streams: PeerStreams
}

export class Peers {
  /** Our connection id. */
  readonly self: string
  readonly roomName: string
  /** The number of workers that we offer. */
  readonly workers: number
  readonly #host: FeatureHost
  readonly #room: RoomHandleAccess
  readonly #peers = new Map<string, Peer>()
  /** The members that we have greeted, whether or not they have answered. */
  readonly #greeted = new Set<string>()
  readonly #frameHandlers: ((from: string, frame: Frame) => void)[] = []
  readonly #changeHandlers: ((peer: string, isPresent: boolean) => void)[] = []
  readonly #tracer: TaskTracer
  readonly #closing = new AbortController()
  readonly #stopReceiving: () => void
  #list: readonly ComputePeer[] = []
  #progressAtMs = 0
  #syncAlarm: Alarm | undefined

  constructor(host: FeatureHost, room: RoomHandleAccess, workers: number) {
    this.self = host.self.connectionId
    this.roomName = room.name
    this.workers = workers
    this.#host = host
    this.#room = room
    this.#tracer = new TaskTracer(host)
    this.#stopReceiving = getRoomRouter(host).add(room.name, {
      onAnnouncement: (from, frame) => this.#receiveAnnouncement(from, frame),
      onStream: (from, stream, frames) => this.#acceptStream(from, stream, frames),
      onProgress: () => {
        this.#progressAtMs = nowMs()
      },
    })

    this.#syncRegularly()

    // A frozen page runs no code, so it sends a goodbye first to keep other peers from waiting for
    // it. When the page resumes, `syncWithRoom` greets them again.
    globalThis.document?.addEventListener('freeze', () => this.#sayGoodbye(), {
      signal: this.closeSignal,
    })
    this.closeSignal.addEventListener('abort', () => this.#syncAlarm?.cancel())
  }

  /** The current peers. Each change makes a new list. */
  get list(): readonly ComputePeer[] {
    return this.#list
  }

  /** When a chunk of a large frame last arrived, which tells a slow peer from a stalled one. */
  get progressAtMs(): number {
    return this.#progressAtMs
  }

  /** Aborted as soon as `close` is called. */
  get closeSignal(): AbortSignal {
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

  /** Returns the measured quality of our connection to a peer. Unknown numbers are 0. */
  linkTo(connectionId: string): LinkQuality {
    const peer = this.#peers.get(connectionId)
    const connection = peer && getLinks(this.#host).find(peer.endpoint)
    const kbps = Math.round(peer?.streams.rateKbps ?? 0)

    return {
      isRelayed: !connection?.isDirectOpen,
      roundTripMs: connection?.roundTripMs ?? 0,
      kbps,
    }
  }

  /**
   * Closes compute. The streams are flushed first, because slower peers may still need our last
   * values for their average.
   */
  async close(): Promise<void> {
    if (this.closeSignal.aborted) {
      return
    }

    const hint = 'Open it again.'
    this.#closing.abort(
      new WaypostError('closed', `compute in '${this.roomName}' is closed`, { hint }),
    )

    const closing = [...this.#peers.values()].flatMap(({ streams }) => streams.closeOutgoing())
    const flushed = Promise.allSettled(closing)
    await waitAtMost(flushed, FLUSH_WAIT_MS)

    this.#sayGoodbye()
    this.#stopReceiving()
  }

  // ---- who takes part ---------------------------------------------------------------------------

  /** Greets all members. Resolves when they have answered, or after `GREETING_WAIT_MS`. */
  greetAndWait(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const resolveIfAllAnswered = () => {
      if (this.#peers.size >= this.#members.length) {
        resolve()
      }
    }

    this.onChange(resolveIfAllAnswered)
    this.syncWithRoom()
    resolveIfAllAnswered()

    return waitAtMost(promise, GREETING_WAIT_MS)
  }

  /** Removes peers that have left the room, and greets new members. */
  syncWithRoom(): void {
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
        this.#announce(endpoint, 'request')
      }
    }
  }

  /** Greets members again whose greeting or streams have failed, even in a hidden tab. */
  #syncRegularly(): void {
    this.#syncAlarm = setAlarm(nowMs() + HEARTBEAT_MS, () => {
      this.#syncRegularly()
      this.syncWithRoom()
    })
  }

  get #members(): readonly Endpoint[] {
    return this.#room.members.filter(maySend)
  }

  #createAnnouncement(purpose: Purpose): Frame {
    return { kind: 'announce', room: this.roomName, purpose, workerCount: this.workers }
  }

  #announce(endpoint: Endpoint, purpose: Purpose): void {
    this.#host.peers
      .send(endpoint, encodeFrame(this.#createAnnouncement(purpose)))
      .catch((error: WaypostError) => {
        // The next `syncWithRoom` greets the member again, unless it has left.
        this.#greeted.delete(endpoint.connectionId)
        if (error.code !== 'peer-unreachable') {
          this.#host.report.failure('announcing ourselves to a member')(error)
        }
      })
  }

  #receiveAnnouncement(from: Endpoint, { purpose, workerCount }: Frame<'announce'>): void {
    if (this.closeSignal.aborted) {
      return
    }

    const sender = this.#room.findSender(from)
    if (sender === undefined) {
      return this.#host.report.dropped('not-a-member')
    }

    const existingPeer = this.#peers.get(sender.connectionId)
    if (purpose === 'goodbye') {
      if (existingPeer !== undefined) {
        this.#remove(existingPeer)
      }
      return
    }

    const isNewPeer = existingPeer === undefined
    const countWithSelf = this.#peers.size + 1
    if (isNewPeer && countWithSelf >= PEERS_MAX) {
      return this.#host.report.dropped('too-large')
    }

    if (purpose === 'request') {
      this.#announce(sender, 'response')
    }

    if (isNewPeer) {
      this.#add(sender, workerCount)
    }
  }

  #add(endpoint: Endpoint, workers: number): void {
    const { connectionId } = endpoint
    const info = { ...toContact(endpoint), connectionId, workers: Math.min(workers, WORKERS_MAX) }
    const streams = new PeerStreams(this.#host, endpoint, {
      // Each stream begins with an announcement too, because that names its room.
      firstFrame: this.#createAnnouncement('response'),
      onFrame: (frame) => this.#deliver(connectionId, frame),
      onBroken: () => this.#remove(peer),
    })

    const peer: Peer = { endpoint, info, streams }
    this.#peers.set(connectionId, peer)
    this.#notifyChange(connectionId, true)
  }

  #sayGoodbye(): void {
    for (const peer of [...this.#peers.values()]) {
      this.#announce(peer.endpoint, 'goodbye')
      this.#remove(peer)
    }
  }

  /**
   * Removes a peer and resets its streams, which signals to the peer that frames may have been
   * lost. If the peer is still in the room, the next `syncWithRoom` greets it again.
   */
  #remove(peer: Peer): void {
    const { connectionId } = peer.endpoint
    if (this.#peers.get(connectionId) !== peer) {
      return
    }

    this.#peers.delete(connectionId)
    this.#greeted.delete(connectionId)

    peer.streams.destroy()
    this.#tracer.abandonPeer(connectionId)
    this.#notifyChange(connectionId, false)
  }

  #notifyChange(connectionId: string, isPresent: boolean): void {
    this.#list = [...this.#peers.values()].map(({ info }) => info)
    if (!this.closeSignal.aborted) {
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
    if (!this.closeSignal.aborted) {
      for (const handler of this.#frameHandlers) {
        handler(from, frame)
      }
    }
  }
}

function maySend(member: Endpoint): boolean {
  return !lacks(member, DENIED.send)
}

/** Resolves when the promise does, or after `ms`. */
async function waitAtMost(promise: Promise<unknown>, ms: number): Promise<void> {
  await withDeadline(promise, ms, () => undefined)
}
