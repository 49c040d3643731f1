// Decides which endpoints receive which media streams. There is one call for each pair of endpoints
// that share a stream.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { FULL, take } from '../../protocol/core/base/token-bucket.ts'
import { lacks } from '../../protocol/core/room/client/roster.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { type Endpoint, type FeatureHost, nowMs, type To } from '../core/index.ts'
import { addressOf, belongsTo, getRooms, watchNetwork } from '../core/internals.ts'
import { Call, type SharedStream } from './call.ts'

/**
 * A peer may see us join a room before we have its list of members. Its signals wait this long for
 * that list, up to this total size.
 */
const EARLY_MS_MAX = 30_000
const EARLY_BYTES_MAX = 256_000
/**
 * How often we look for changed tracks. A `MediaStream` fires no event when a script adds or
 * removes one.
 */
const TRACK_CHECK_MS = 100
/** How often a peer can make us begin its call again, which takes a new RTCPeerConnection. */
const RESTART_RATE = { perSecond: 0.1, burst: 5 }
const RESTARTING_PEERS_MAX = 256

export class Calls {
  readonly #host: FeatureHost
  readonly #shared = new Set<SharedStream>()
  /** The active calls, keyed by connection id. */
  readonly #calls = new Map<string, Call>()
  /** The signals of endpoints that may not call us yet, oldest first. */
  readonly #early: {
    readonly from: Endpoint
    readonly bytes: Uint8Array
    readonly atMs: number
  }[] = []
  readonly #restartsPaidUntilMs = new BoundedMap<string, number>(RESTARTING_PEERS_MAX)
  readonly #stopWatching: () => void

  constructor(host: FeatureHost) {
    this.#host = host
    this.#stopWatching = watchNetwork(() => {
      for (const call of this.#calls.values()) {
        call.reconnect()
      }
    })

    host.report.status(() => [...this.#calls.values()].map(({ status }) => status))

    // Signals that we sent while the link was interrupted are lost.
    host.peers.onChange(({ connectionId }, isConnected) => {
      if (isConnected) {
        this.#calls.get(connectionId)?.linkReturned()
      }
    })
  }

  /** Returns a function that stops sharing the stream. */
  share(shared: SharedStream): () => void {
    let tracks = shared.stream.getTracks()
    const timer = setInterval(() => {
      const before = tracks
      tracks = shared.stream.getTracks()

      if (tracks.length !== before.length || tracks.some((track) => !before.includes(track))) {
        this.membersChanged()
      }
    }, TRACK_CHECK_MS)

    this.#shared.add(shared)
    this.membersChanged()
    return () => {
      clearInterval(timer)
      this.#shared.delete(shared)
      this.membersChanged()
    }
  }

  get isActive(): boolean {
    return [...this.#calls.values()].some(({ isActive }) => isActive)
  }

  receive(from: Endpoint, bytes: Uint8Array): void {
    if (this.#mayCall(from)) {
      return this.#deliver(from, bytes)
    }

    while (this.#early[0] !== undefined && !isRecent(this.#early[0])) {
      this.#early.shift()
    }

    // Small signals count as 1 kB, which bounds their number too.
    const own = this.#early.filter((signal) => signal.from.id === from.id)
    const size = own.reduce(
      (sum, signal) => sum + Math.max(1_000, signal.bytes.length),
      bytes.length,
    )
    if (size > EARLY_BYTES_MAX) {
      this.#host.report.dropped('not-allowed')
    } else {
      this.#early.push({ from, bytes, atMs: performance.now() })
    }
  }

  #deliver(from: Endpoint, bytes: Uint8Array): void {
    const call = this.#call(from)
    if (call.receive(bytes) !== 'superseded') {
      return
    }

    const allowance = take(this.#restartsPaidUntilMs.get(from.id) ?? FULL, RESTART_RATE, 1, nowMs())
    if (!allowance.ok) {
      return this.#host.report.dropped('rate-limited')
    }

    this.#restartsPaidUntilMs.set(from.id, allowance.paidUntilMs)

    this.#end(from.connectionId, call)
    this.membersChanged()
    this.receive(from, bytes)
  }

  /**
   * An answer reveals our addresses, so only a member with the right `send` can start a call. The
   * peer id must match too, because a link proves only that id. A stranger can claim a member's
   * connection id before the member arrives, and leave signals for its call.
   */
  #mayCall({ id, connectionId }: Endpoint): boolean {
    return this.#memberships(connectionId).some(
      (member) =>
        member.id === id && (this.#calls.has(connectionId) || !lacks(member, DENIED.send)),
    )
  }

  /** Returns the endpoint as each of the application's rooms that it is in describes it. */
  #memberships(connectionId: string): Endpoint[] {
    return getRooms(this.#host).all.flatMap(({ members }) =>
      members.filter((member) => member.connectionId === connectionId),
    )
  }

  /**
   * Sends each member the streams that are meant for it, and ends the calls with members who have
   * left.
   */
  membersChanged(): void {
    const streams = new Map<
      string,
      { readonly endpoint: Endpoint; readonly shares: Map<MediaStream, SharedStream> }
    >()

    for (const shared of this.#shared) {
      const { room, stream, to } = shared
      for (const endpoint of room.members) {
        if (to !== undefined && !to.some((recipient) => isTo(endpoint, recipient))) {
          continue
        }

        const known = streams.get(endpoint.connectionId) ?? { endpoint, shares: new Map() }
        streams.set(endpoint.connectionId, known)
        known.shares.set(stream, shared)
      }
    }

    for (const { endpoint, shares } of streams.values()) {
      this.#call(endpoint).send(shares, streams.size)
    }

    for (const [connectionId, call] of this.#calls) {
      if (!streams.has(connectionId)) {
        call.send(new Map(), streams.size)
      }

      if (call.hasLeft || this.#memberships(connectionId).length === 0) {
        this.#end(connectionId, call)
      } else {
        call.announce()
      }
    }

    for (const signal of this.#early.splice(0).filter(isRecent)) {
      if (this.#mayCall(signal.from)) {
        this.#deliver(signal.from, signal.bytes)
      } else {
        this.#early.push(signal)
      }
    }
  }

  close(): void {
    this.#stopWatching()
    for (const [connectionId, call] of this.#calls) {
      this.#end(connectionId, call)
    }
  }

  #call(endpoint: Endpoint): Call {
    const call = this.#calls.get(endpoint.connectionId) ?? new Call(endpoint, this.#host)
    this.#calls.set(endpoint.connectionId, call)
    return call
  }

  #end(connectionId: string, call: Call): void {
    this.#calls.delete(connectionId)
    call.close()
  }
}

const isRecent = ({ atMs }: { readonly atMs: number }) => performance.now() - atMs < EARLY_MS_MAX

function isTo(endpoint: Endpoint, to: To): boolean {
  const { connectionId = endpoint.connectionId } = addressOf(to)
  return connectionId === endpoint.connectionId && belongsTo(endpoint, to)
}
