// Implements `openBalancer`, which sends each request to one of a room's members that announce a
// capability. This file looks those up, and sends the requests. protocol/dht/balancer.ts chooses
// the member, and decides whether a failed request may be repeated.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isRegion, type Region } from '../../protocol/core/edge/regions.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  type AttemptOutcome,
  type BalancedPeer,
  type BalancedRequest,
  type BalancerStrategy,
  LoadBalancer,
} from '../../protocol/dht/balancer.ts'
import {
  checkDuration,
  checkOptions,
  type FeatureHost,
  nowMs,
  type Room,
  type RoomHandleAccess,
  TIMER_MAX_MS,
  within,
} from '../host/index.ts'
import type { BalancerRequestOptions, DhtCalls } from './api.ts'
import { skipUnavailable } from './errors.ts'

/** A request refreshes the list of capable members once it is this old. */
const LIST_AGE_MAX_MS = 30_000
/** A list that may be missing someone, for example after a join, is refreshed much sooner. */
const INCOMPLETE_LIST_AGE_MAX_MS = 1_000
/** In a room with at most this many members, we read each one's announcement, and miss nobody. */
const SMALL_ROOM_MEMBERS_MAX = 20
/**
 * In a larger room, we search the DHT for this many peers with the capability, although some of
 * them may be offline or in other rooms.
 */
const SEARCH_RESULTS_MAX = 20
const ATTEMPT_TIMEOUT_MS = 10_000

interface BalancerSetup {
  readonly host: FeatureHost
  readonly dht: DhtCalls
  /** The room's members and the state of their connections. */
  readonly roomAccess: RoomHandleAccess
  readonly capability: string
  readonly strategy: BalancerStrategy
  /** Aborted when the balancer closes. */
  readonly closed: AbortSignal
}

export class RoomBalancer {
  readonly #setup: BalancerSetup
  readonly #machine: LoadBalancer
  /** The announced region of each peer with the capability. */
  #regionByCapablePeer = new Map<string, string>()
  #ownRegion: Region | undefined
  #refreshing: Promise<void> | undefined
  #refreshedAtMs = Number.NEGATIVE_INFINITY
  /** Set if the last refresh has failed. */
  #refreshFailure: { readonly error: unknown } | undefined
  /** True if someone has joined the room since the last refresh began. */
  #hasNewMembers = false

  constructor(setup: BalancerSetup) {
    this.#setup = setup
    this.#machine = new LoadBalancer(setup.strategy, Math.random)
  }

  get peers(): readonly PeerId[] {
    return this.#candidates().map(({ id }) => id as PeerId)
  }

  onMemberJoined(): void {
    this.#hasNewMembers = true
  }

  /** Looks up which members have the capability. Concurrent calls share one lookup. */
  refresh(): Promise<void> {
    this.#refreshing ??= this.#runRefresh()
    return this.#refreshing
  }

  async #runRefresh(): Promise<void> {
    try {
      await this.#updateCapablePeers()
    } catch (error) {
      this.#refreshFailure = { error }
      throw error
    } finally {
      this.#refreshing = undefined
      this.#refreshedAtMs = nowMs()
    }
  }

  async request(
    room: Room<object>,
    message: unknown,
    options: BalancerRequestOptions = {},
  ): Promise<unknown> {
    const { capability, strategy, closed } = this.#setup
    checkRequestOptions(options, strategy)
    const { key, idempotent = false, attemptTimeoutMs, timeoutMs, signal } = options

    // A request that cannot be repeated gains nothing from giving up on its peer early.
    const peerTimeoutMs = attemptTimeoutMs ?? (idempotent ? ATTEMPT_TIMEOUT_MS : TIMER_MAX_MS)
    const request = { key: key ?? '', isIdempotent: idempotent, tried: new Set<string>() }

    return within('request', { timeoutMs, signal, closed }, async (requestSignal) => {
      await this.#refreshIfStale()

      const channel = room.channel<unknown>(capability)
      const send = (to: PeerId) =>
        channel.request(message, { to, timeoutMs: peerTimeoutMs, signal: requestSignal })
      return this.#tryPeers({ ...request, region: this.#ownRegion }, send, requestSignal)
    })
  }

  /** Sends the request to one peer after another, until one answers or it may not be repeated. */
  async #tryPeers(
    request: BalancedRequest,
    send: (to: PeerId) => Promise<unknown>,
    signal: AbortSignal,
  ): Promise<unknown> {
    let lastError: unknown

    while (true) {
      signal.throwIfAborted()

      const attempt = this.#machine.begin(request, this.#candidates(), nowMs())
      if (attempt === undefined) {
        // No peer is left to try. If there never was one, a failed lookup may be the reason.
        const knownCause = lastError ?? this.#refreshFailure?.error
        throw knownCause ?? noCapablePeerError(this.#setup.capability)
      }

      try {
        const reply = await send(attempt.peer as PeerId)
        attempt.end('answered', nowMs())
        return reply
      } catch (error) {
        // If the request was aborted or timed out as a whole, that is the real cause.
        const mayRepeat = attempt.end(classifyFailure(signal.reason ?? error), nowMs())
        if (!mayRepeat) {
          throw error
        }

        lastError = error
      }
    }
  }

  /**
   * Refreshes the list of capable members if it is too old. The request waits for the refresh only
   * if the current list is empty.
   */
  async #refreshIfStale(): Promise<void> {
    const isEmpty = this.#candidates().length === 0
    const isIncomplete = isEmpty || this.#hasNewMembers || this.#refreshFailure !== undefined
    const ageMaxMs = isIncomplete ? INCOMPLETE_LIST_AGE_MAX_MS : LIST_AGE_MAX_MS
    if (nowMs() < this.#refreshedAtMs + ageMaxMs) {
      return
    }

    if (isEmpty) {
      await this.refresh()
    } else if (this.#refreshing === undefined) {
      this.refresh().catch(this.#setup.host.report.failure('finding capable peers'))
    }
  }

  async #updateCapablePeers(): Promise<void> {
    const { host, dht, roomAccess, capability, closed } = this.#setup
    this.#hasNewMembers = false

    const outages = new Map<string, Error>()
    const findAnnouncement = (peer: PeerId) =>
      dht.findPeer(peer, { signal: closed }).then(
        (announcement) => ({ ...announcement, peer }),
        skipUnavailable((error) => outages.set(peer, error)),
      )

    const members = [...new Set(roomAccess.members.map(({ id }) => id))]
    const announcements =
      members.length > SMALL_ROOM_MEMBERS_MAX
        ? await dht.peers({ capability, limit: SEARCH_RESULTS_MAX, signal: closed })
        : await Promise.all(members.map(findAnnouncement))

    const edgeInfo = await host.edge.info()
    this.#ownRegion = parseRegion(edgeInfo?.region)

    // We keep what we knew about the members that we could not look up.
    const capable = new Map([...this.#regionByCapablePeer].filter(([peer]) => outages.has(peer)))
    for (const announcement of announcements) {
      if (announcement?.capabilities.includes(capability)) {
        capable.set(announcement.peer, announcement.region)
      }
    }

    this.#regionByCapablePeer = capable

    const [outage] = outages.values()
    if (capable.size === 0 && outage !== undefined) {
      throw outage
    }

    this.#refreshFailure = undefined
  }

  /** Returns the capable members. A peer with several tabs in the room counts once. */
  #candidates(): BalancedPeer[] {
    const { roomAccess } = this.#setup
    const candidates = new Map<string, BalancedPeer>()

    for (const member of roomAccess.members) {
      const { id } = member
      const region = this.#regionByCapablePeer.get(id)
      if (region !== undefined) {
        candidates.set(id, {
          id,
          region: parseRegion(region),
          isConnected: !roomAccess.isCutOff(member),
        })
      }
    }

    return [...candidates.values()]
  }
}

function checkRequestOptions(options: BalancerRequestOptions, strategy: BalancerStrategy): void {
  const { attemptTimeoutMs, ...otherOptions } = options
  checkOptions('request', otherOptions, ['key', 'idempotent', 'timeoutMs', 'signal'])
  checkDuration('request: attemptTimeoutMs', attemptTimeoutMs, TIMER_MAX_MS)

  const { key, idempotent = false } = options
  if (typeof idempotent !== 'boolean') {
    throw new TypeError('request: idempotent must be true or false')
  }

  if (strategy === 'consistent-hash' && typeof key !== 'string') {
    throw new TypeError("request: the strategy 'consistent-hash' needs a string as `key`")
  }
}

function parseRegion(name = ''): Region | undefined {
  return isRegion(name) ? name : undefined
}

/** Says what an error implies about the peer, and about whether its listener may have run. */
function classifyFailure(error: unknown): AttemptOutcome {
  if (!(error instanceof WaypostError)) {
    return 'cancelled'
  }

  // Either we had no room to queue the request, or the peer rejected it before any listener ran.
  if (error.code === 'queue-full' || error.cause === 'overloaded') {
    return 'unsent'
  }

  const isCausedByCaller = ['aborted', 'closed', 'too-large'].includes(error.code)
  return isCausedByCaller ? 'cancelled' : 'failed'
}

function noCapablePeerError(capability: string): WaypostError {
  return new WaypostError('peer-unreachable', `no member of the room announces '${capability}'`, {
    hint: 'A peer must join the room, and list the capability in `dht.announce()`.',
  })
}
