// Decides which endpoints (the tabs or processes of peers) receive which media streams. There is
// one `Call` (call.ts) for each endpoint that we send to or receive from. *Signals* are the
// messages that negotiate a call.
//
// `share` registers a stream from `room.addMedia()`, and `receive` routes a signal to its call.
// Whenever streams, tracks or members change, `updateCalls` brings all calls up to date.

import { lacks } from '../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { EarlySignals } from '../../protocol/media/early-signals.ts'
import { RestartLimit } from '../../protocol/media/restart-limit.ts'
import { type Endpoint, type FeatureHost, nowMs, type To } from '../core/index.ts'
import { belongsTo, getRooms, parseRecipient, watchNetwork } from '../core/internals.ts'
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
  readonly #restartLimit = new RestartLimit()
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
    if (this.#mayCall(from)) {
      return this.#deliver(from, bytes)
    }

    // The sender may be about to appear in one of our rooms.
    const droppedCount = this.#earlySignals.hold(from, bytes, nowMs())
    for (let count = 0; count < droppedCount; count++) {
      this.#host.report.dropped('too-much-held')
    }
  }

  #deliver(from: Endpoint, bytes: Uint8Array): void {
    const call = this.#getCall(from)
    if (call.receive(bytes) !== 'superseded') {
      return
    }

    // The peer has begun a new call, so we replace ours, within a rate limit.
    if (!this.#restartLimit.tryRestart(from.id, nowMs())) {
      return this.#host.report.dropped('rate-limited')
    }

    // End the old call, let `updateCalls` add our streams to a new one, and pass it the signal.
    this.#end(from.connectionId, call)
    this.updateCalls()
    this.receive(from, bytes)
  }

  /**
   * Returns true if we accept signals from this endpoint. Our answer would reveal our IP addresses,
   * so only a member with the right `send` may start a call. Any member may answer one of ours.
   *
   * We compare the peer id too, because that is the only id that a link proves. A stranger could
   * otherwise claim a member's connection id before the member arrives, and leave signals that we
   * would later apply to that member's call.
   */
  #mayCall({ id, connectionId }: Endpoint): boolean {
    const hasCall = this.#calls.has(connectionId)
    return this.#findMemberships(connectionId).some(
      (member) => member.id === id && (hasCall || !lacks(member, DENIED.send)),
    )
  }

  /** Returns the endpoint as each of the application's rooms that it is in describes it. */
  #findMemberships(connectionId: string): Endpoint[] {
    return getRooms(this.#host).all.flatMap(({ members }) =>
      members.filter((member) => member.connectionId === connectionId),
    )
  }

  /**
   * Sends each member the streams that are meant for it, and ends the calls with members who have
   * left.
   */
  updateCalls(): void {
    const receivers = this.#findReceivers()
    for (const { endpoint, streams } of receivers.values()) {
      this.#getCall(endpoint).setStreams(streams, receivers.size)
    }

    for (const [connectionId, call] of this.#calls) {
      if (!receivers.has(connectionId)) {
        // We have nothing for this endpoint, but the call stays, because it may be sending to us.
        call.setStreams(new Map(), receivers.size)
      }

      const isInNoRoom = this.#findMemberships(connectionId).length === 0
      if (call.hasPeerLeft || isInNoRoom) {
        this.#end(connectionId, call)
      } else {
        call.announce()
      }
    }

    this.#deliverEarlySignals()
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
    const released = this.#earlySignals.release((from) => this.#mayCall(from), nowMs())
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

  #getCall(endpoint: Endpoint): Call {
    const call = this.#calls.get(endpoint.connectionId) ?? new Call(endpoint, this.#host)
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
  const { connectionId = endpoint.connectionId } = parseRecipient(to)
  return connectionId === endpoint.connectionId && belongsTo(endpoint, to)
}
