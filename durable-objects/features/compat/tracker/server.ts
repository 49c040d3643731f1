// One shard of a network's WebTorrent tracker. Each shard has two roles: it holds some of the
// clients' sockets, and it owns the swarms whose info hashes map to it. A request goes from the
// socket's shard to the swarm's owner (`handle`), and frames for a client go back to the shard with
// its socket (`deliver`).
//
// Nothing is written to storage, because each swarm membership is saved with its socket. After
// hibernation, a shard rebuilds its swarms by asking all shards for their members
// (`listMemberships`).

import { shardIndex } from '../../../../protocol/core/base/names.ts'
import { COMPAT_BINDING } from '../../../../protocol/core/edge/compat/object-name.ts'
import {
  TRACKER_LIMITS,
  TRACKER_SHARDS,
  TRACKER_SWARMS_MAX,
} from '../../../../protocol/features/compat/tracker/limits.ts'
import {
  type Announce,
  type Answer,
  buildFailureFrame,
  buildRelayFrame,
  parseTrackerRequest,
} from '../../../../protocol/features/compat/tracker/requests.ts'
import {
  type Membership,
  type SocketId,
  type SwarmCounts,
  type SwarmRequest,
  Swarms,
  updateMembership,
} from '../../../../protocol/features/compat/tracker/swarms.ts'
import { CompatServer, type ShardBindings, Shards } from '../../../core/compat/compat-server.ts'
import { CompatSockets } from '../../../core/compat/compat-sockets.ts'
import { logFailure } from '../../../core/log-failure.ts'
import type { AcceptResult } from '../../../core/sockets/socket-object.ts'
import type { SocketSettings } from '../../../core/sockets/sockets.ts'
import type { Upgrade } from '../../../core/sockets/upgrade.ts'

/**
 * An object that stays awake rebuilds its swarms at this interval. A rebuild drops the swarm
 * entries that silent sockets and crashed objects have left behind.
 */
const TRACKER_REBUILD_MS = 60_000

/** A socket's membership in one swarm. */
interface SwarmEntry {
  readonly hash: string
  readonly socket: SocketId
  readonly membership: Membership
}

/**
 * What shards call on each other. A shard's call to itself returns without a promise if it can, so
 * that most frames are handled synchronously.
 */
interface Shard {
  handle(from: SocketId, request: SwarmRequest): Promise<void> | undefined
  counts(hashes: readonly string[]): Promise<readonly (readonly [string, SwarmCounts])[]>
  listMemberships(shard: number): Promise<SwarmEntry[]> | SwarmEntry[]
  deliver(to: SocketId, frame: string): Promise<void> | undefined
}

interface Bindings extends SocketSettings, ShardBindings {
  readonly TRACKER_SHARDS?: string | number
}

interface SocketState {
  /** This shard's index, a space, and a random suffix. */
  readonly id: SocketId
  /** The swarms that the socket is in, by info hash. */
  readonly joined: Map<string, Membership>
}

export class Tracker extends CompatServer<Bindings> {
  readonly sockets = new CompatSockets<SocketState>(this.ctx, this.env, {
    binding: COMPAT_BINDING,
    limits: TRACKER_LIMITS,
    onLeave: (_, state) => this.#leaveAllSwarms(state),
  })
  readonly #socketById = new Map<SocketId, WebSocket>()
  readonly #shardCount = TRACKER_SHARDS.read('TRACKER_SHARDS', this.env.TRACKER_SHARDS)
  readonly #shards = new Shards<Shard>(this.ctx, this.env, this)
  #swarms = this.#createSwarms()
  #rebuildAtMs = 0
  /** The rebuild in progress, if any. Requests wait for it in the order in which they arrived. */
  #rebuilding: Promise<void> | undefined

  constructor(ctx: DurableObjectState, env: Bindings) {
    super(ctx, env)
    for (const { socket, data: saved } of this.sockets.listData()) {
      this.#socketById.set(saved.id, socket)
    }
  }

  accept(upgrade: Upgrade): AcceptResult {
    return this.sockets.acceptOrRefuse(upgrade, (socket) => {
      const id = `${this.#shards.index} ${crypto.randomUUID().slice(-12)}`
      this.sockets.setData(socket, { id, joined: new Map() })
      this.#socketById.set(id, socket)
    })
  }

  webSocketMessage(socket: WebSocket, data: string | ArrayBuffer): Promise<void> | undefined {
    const fields = this.sockets.readJson(socket, data)
    const state = this.sockets.getData(socket)
    if (fields === undefined || state === undefined) {
      return undefined
    }

    const request = parseTrackerRequest(fields)
    switch (request.kind) {
      case 'announce':
        return this.#announce(socket, state, request)
      case 'answer':
        return this.#answer(state, request)
      case 'stop':
        return this.#stop(socket, state, request.hash)
      case 'scrape':
        return this.#scrape(socket, request.hashes)
      case 'invalid':
        this.sockets.send(socket, buildFailureFrame('invalid action, info_hash or peer_id'))
        return undefined
      case 'invalid-answer':
        return undefined
    }
  }

  /** Handles a request for a swarm that this object owns. */
  handle(from: SocketId, request: SwarmRequest): Promise<void> | undefined {
    const rebuilding = this.#rebuildIfDue()
    if (rebuilding !== undefined) {
      return rebuilding.then(() => this.#swarms.receive(from, request))
    }

    this.#swarms.receive(from, request)
    return undefined
  }

  async counts(hashes: readonly string[]): Promise<readonly (readonly [string, SwarmCounts])[]> {
    await this.#rebuildIfDue()
    return hashes.map((hash) => [hash, this.#swarms.counts(hash)])
  }

  /** Returns the memberships that this object's sockets have in the given shard's swarms. */
  listMemberships(shard: number): SwarmEntry[] {
    const entries: SwarmEntry[] = []

    for (const [id, socket] of [...this.#socketById]) {
      // This closes the socket if it has been silent for too long.
      const isAlive = this.sockets.checkAlive(socket)
      const state = isAlive ? this.sockets.getData(socket) : undefined

      for (const [hash, membership] of state?.joined ?? []) {
        if (this.#findOwningShard(hash) === shard) {
          entries.push({ hash, socket: id, membership })
        }
      }
    }

    return entries
  }

  deliver(to: SocketId, frame: string): undefined {
    const socket = this.#socketById.get(to)
    if (socket !== undefined) {
      this.sockets.send(socket, frame)
    }
  }

  /** Called by the edge's health check. */
  #findOwningShard(hash: string): number {
    return this.#shardCount === 1 ? 0 : shardIndex(hash, this.#shardCount)
  }

  #createSwarms(): Swarms {
    return new Swarms((to, frame) => this.#routeToSocket(to, frame))
  }

  /** Sends a frame to a socket, which may be in another shard. */
  #routeToSocket(to: SocketId, frame: string): void {
    if (this.#socketById.has(to)) {
      this.deliver(to, frame)
      return
    }

    // A socket's id begins with the index of the shard that holds it.
    const index = Number.parseInt(to, 10)
    this.#shards.call(index, (shard) => shard.deliver(to, frame))?.catch(logFailedCall)
  }

  #announce(socket: WebSocket, state: SocketState, announce: Announce): Promise<void> | undefined {
    const { hash, peerId } = announce
    const previous = state.joined.get(hash)
    if (previous === undefined && state.joined.size >= TRACKER_SWARMS_MAX) {
      this.sockets.send(socket, buildFailureFrame('too many swarms on this socket', hash))
      return undefined
    }

    const { membership, mustSave, cursor } = updateMembership(
      previous,
      announce,
      Date.now(),
      Math.random,
    )
    if (mustSave) {
      state.joined.set(hash, membership)
      this.sockets.setData(socket, state)
    }

    const offers = announce.offers.map((offer) => buildRelayFrame(hash, peerId, offer))
    return this.#passToSwarmOwner(state.id, { kind: 'announce', hash, membership, offers, cursor })
  }

  /** Only a member of the swarm may answer, and only under the peer id that it has announced. */
  #answer(state: SocketState, { hash, toPeerId, signal }: Answer): Promise<void> | undefined {
    const membership = state.joined.get(hash)
    if (membership === undefined) {
      return undefined
    }

    const answer = buildRelayFrame(hash, membership.peerId, signal)
    return this.#passToSwarmOwner(state.id, { kind: 'answer', hash, toPeerId, answer })
  }

  #stop(socket: WebSocket, state: SocketState, hash: string): Promise<void> | undefined {
    const wasMember = state.joined.delete(hash)
    if (wasMember) {
      this.sockets.setData(socket, state)
    }

    return this.#passToSwarmOwner(state.id, { kind: 'stop', hash })
  }

  #leaveAllSwarms({ id, joined }: SocketState): void {
    this.#socketById.delete(id)

    for (const hash of joined.keys()) {
      void this.#passToSwarmOwner(id, { kind: 'leave', hash })
    }
  }

  #passToSwarmOwner(from: SocketId, request: SwarmRequest): Promise<void> | undefined {
    const owner = this.#findOwningShard(request.hash)
    return this.#shards.call(owner, (shard) => shard.handle(from, request))?.catch(logFailedCall)
  }

  /** Answers a scrape, which asks for the sizes of swarms, by querying the shards that own them. */
  async #scrape(socket: WebSocket, hashes: readonly string[]): Promise<void> {
    const groups = [...Map.groupBy(hashes, (hash) => this.#findOwningShard(hash))]
    const countsByShard = await Promise.all(
      groups.map(([index, group]) => this.#shards.call(index, (shard) => shard.counts(group))),
    )

    // The reply must say how many downloads have finished, which we do not count.
    const files = countsByShard.flat().map(([hash, counts]) => [hash, { ...counts, downloaded: 0 }])
    this.sockets.send(
      socket,
      JSON.stringify({ action: 'scrape', files: Object.fromEntries(files) }),
    )
  }

  /** Collects our swarms' members from all shards. Returns a promise only while that is running. */
  #rebuildIfDue(): Promise<void> | undefined {
    if (Date.now() < this.#rebuildAtMs) {
      return this.#rebuilding
    }

    this.#rebuildAtMs = Date.now() + TRACKER_REBUILD_MS

    // The rebuild may close one of our own silent sockets, whose `leave` request comes back to this
    // method. It therefore starts only once `#rebuilding` is set, so that the request waits for it.
    this.#rebuilding = Promise.resolve().then(() => this.#rebuild())
    return this.#rebuilding
  }

  async #rebuild(): Promise<void> {
    const calls = Array.from({ length: this.#shardCount }, (_, index) => this.#fetchMembers(index))
    const members = (await Promise.all(calls)).flat()

    this.#swarms = this.#createSwarms()
    for (const { hash, socket, membership } of members) {
      this.#swarms.join(hash, socket, membership)
    }

    this.#rebuilding = undefined
  }

  /** If a shard cannot be reached, its clients are missing until they announce or we rebuild. */
  async #fetchMembers(index: number): Promise<SwarmEntry[]> {
    try {
      return await this.#shards.call(index, (shard) => shard.listMemberships(this.#shards.index))
    } catch (error) {
      logFailedCall(error)
      return []
    }
  }
}

/** We need not recover a lost frame, because the client announces again after its interval. */
function logFailedCall(error: unknown): void {
  logFailure('a tracker shard could not be called', error)
}
