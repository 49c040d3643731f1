// Decides which endpoints receive which media streams. There is one `Call` (call.ts) for each
// endpoint that we send to or receive from.
//
// `share` registers a stream from `call.share()`, and `receive` routes a signal to its call.
// Whenever streams, tracks or members change, `updateCalls` brings all calls up to date.

import { KeyedRateLimiter } from '../../../protocol/core/base/token-bucket.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import {
  EarlySignals,
  RESTART_RATE,
  RESTARTING_PEERS_MAX,
} from '../../../protocol/features/media/signals.ts'
import { lacks } from '../../../protocol/rooms/client/roster.ts'
import {
  belongsTo,
  type Endpoint,
  type FeatureHost,
  getRooms,
  nowMs,
  parseRecipient,
  type To,
  watchNetwork,
} from '../../host/index.ts'
import { Call, type SharedStream } from './call.ts'

/**
 * How often we look for changed tracks. A `MediaStream` fires no event when a script adds or
 * removes one.
 */
const TRACK_CHECK_INTERVAL_MS = 100

/** An endpoint, and the streams that are meant for it. */
interface Receiver {
  readonly endpoint: Endpoint
  readonly streams: Map<MediaStream, SharedStream>
}

export class Calls {
  readonly #host: FeatureHost
  readonly #sharedStreams = new Set<SharedStream>()
  /** The active calls, keyed by connection id. */
  readonly #calls = new Map<string, Call>()
  readonly #earlySignals = new EarlySignals<Endpoint>()
  readonly #restarts = new KeyedRateLimiter(RESTARTING_PEERS_MAX)
  readonly #stopWatching: () => void

  constructor(host: FeatureHost) {
    this.#host = host
    this.#stopWatching = watchNetwork(() => {
      for (const call of this.#calls.values()) {
        call.onNetworkChanged()
      }
    })

    host.report.status(() => [...this.#calls.values()].map(({ status }) => status))

    // Signals that we sent while the link was interrupted are lost.
    host.peers.onChange(({ connectionId }, isConnected) => {
      if (isConnected) {
        this.#calls.get(connectionId)?.onLinkRestored()
      }
    })
  }

  /** Returns a function that stops sharing the stream. */
  share(shared: SharedStream): () => void {
    let tracks = shared.stream.getTracks()
    const timer = setInterval(() => {
      const previousTracks = tracks
      tracks = shared.stream.getTracks()

      const hasNewTrack = tracks.some((track) => !previousTracks.includes(track))
      if (hasNewTrack || tracks.length !== previousTracks.length) {
        this.updateCalls()
      }
    }, TRACK_CHECK_INTERVAL_MS)

    this.#sharedStreams.add(shared)
    this.updateCalls()
    return () => {
      clearInterval(timer)
      this.#sharedStreams.delete(shared)
      this.updateCalls()
    }
  }

  get isActive(): boolean {
    return [...this.#calls.values()].some(({ isActive }) => isActive)
  }

  receive(from: Endpoint, bytes: Uint8Array): void {
    // The endpoint has only now opened its side, and has missed whatever we have sent it.
    if (bytes.length === 0) {
      return this.#calls.get(from.connectionId)?.onLinkRestored()
    }

    if (this.#acceptsSignalsFrom(from)) {
      return this.#deliver(from, bytes)
    }

    // The sender may be about to appear in one of our rooms.
    const droppedCount = this.#earlySignals.hold(from, bytes, nowMs())
    for (let count = 0; count < droppedCount; count++) {
      this.#host.report.dropped('too-much-held')
    }
  }

  #deliver(from: Endpoint, bytes: Uint8Array): void {
    const call = this.#findOrStartCall(from)
    if (call.receive(bytes) !== 'superseded') {
      return
    }

    // The peer has begun a new call, so we replace ours, within a rate limit.
    if (!this.#restarts.take(from.id, RESTART_RATE, 1, nowMs()).ok) {
      return this.#host.report.dropped('rate-limited')
    }

    this.#end(from.connectionId, call)
    this.#distributeStreams()

    // This is the new call's first signal, so it cannot supersede that call again.
    this.receive(from, bytes)
  }

  /**
   * Our answer would reveal our IP addresses, so only a member with the right `send` may start a
   * call. Any member may answer one of ours.
   *
   * We compare the peer id too, because that is the only id that a link proves. A stranger could
   * otherwise claim a member's connection id before the member arrives, and leave signals that we
   * would later apply to that member's call.
   */
  #acceptsSignalsFrom({ id, connectionId }: Endpoint): boolean {
    const hasCall = this.#calls.has(connectionId)
    return this.#findMemberships(connectionId).some(
      (member) => member.id === id && (hasCall || !lacks(member, DENIED.send)),
    )
  }

  /** Returns the endpoint's member entry from each of the application's rooms. */
  #findMemberships(connectionId: string): Endpoint[] {
    return getRooms(this.#host).all.flatMap(({ members }) =>
      members.filter((member) => member.connectionId === connectionId),
    )
  }

  /** Call this whenever streams, tracks or members have changed. */
  updateCalls(): void {
    this.#distributeStreams()

    for (const [connectionId, call] of this.#calls) {
      const isInNoRoom = this.#findMemberships(connectionId).length === 0
      if (call.hasPeerLeft || isInNoRoom) {
        this.#end(connectionId, call)
      } else {
        // An event such as `stream` may have been waiting for the endpoint to appear in a room.
        call.emitPendingEvents()
      }
    }

    this.#deliverEarlySignals()
  }

  /** Emits the events that were waiting for a listener. */
  emitPendingEvents(): void {
    for (const call of this.#calls.values()) {
      call.emitPendingEvents()
    }
  }

  /** Gives each call the streams that are meant for its endpoint, and starts the missing calls. */
  #distributeStreams(): void {
    const receivers = this.#findReceivers()
    const calls = [...receivers.values()].map(({ endpoint }) => this.#findOrStartCall(endpoint))

    // The receivers share our upload rate, so their number decides each call's video quality. A
    // member of the room who has not opened the call never connects, and takes nothing.
    const receiverCount = Math.max(1, calls.filter(({ isConnected }) => isConnected).length)

    // A call for which we have no streams stays, because its endpoint may be sending to us.
    for (const [connectionId, call] of this.#calls) {
      const streams = receivers.get(connectionId)?.streams ?? new Map()
      call.setStreams(streams, receiverCount)
    }
  }

  /** Returns the endpoints that should receive any of our streams, by connection id. */
  #findReceivers(): Map<string, Receiver> {
    const receivers = new Map<string, Receiver>()

    for (const shared of this.#sharedStreams) {
      const { room, stream, to } = shared
      for (const endpoint of room.members) {
        // A stream without `to` goes to everyone in its room.
        const isRecipient = to?.some((recipient) => matchesRecipient(endpoint, recipient)) ?? true
        if (!isRecipient) {
          continue
        }

        const receiver = receivers.get(endpoint.connectionId) ?? { endpoint, streams: new Map() }
        receiver.streams.set(stream, shared)
        receivers.set(endpoint.connectionId, receiver)
      }
    }

    return receivers
  }

  #deliverEarlySignals(): void {
    const released = this.#earlySignals.release((from) => this.#acceptsSignalsFrom(from), nowMs())
    for (const { from, bytes } of released) {
      this.receive(from, bytes)
    }
  }

  close(): void {
    this.#stopWatching()
    for (const [connectionId, call] of this.#calls) {
      this.#end(connectionId, call)
    }
  }

  #findOrStartCall(endpoint: Endpoint): Call {
    const call =
      this.#calls.get(endpoint.connectionId) ??
      new Call(endpoint, this.#host, () => this.#distributeStreams())
    this.#calls.set(endpoint.connectionId, call)
    return call
  }

  #end(connectionId: string, call: Call): void {
    this.#calls.delete(connectionId)
    call.close()
  }
}

/** A recipient without a connection id stands for all endpoints of that peer or user. */
function matchesRecipient(endpoint: Endpoint, to: To): boolean {
  const { connectionId } = parseRecipient(to)
  const isSameConnection = connectionId === undefined || connectionId === endpoint.connectionId

  return isSameConnection && belongsTo(endpoint, to)
}
