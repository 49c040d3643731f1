// Implements `joinOverlay`. The topology machine (protocol/features/connections/topology) decides
// which peers become our neighbours. This file runs it, and connects it to the connection pool and
// to the groups (groups.ts), in which candidates normally meet. While the edge is down, a neighbour
// can introduce a peer instead. types.ts documents the public members.

import { hash } from '../../../protocol/core/base/rendezvous-hash.ts'
import { RateLimiter } from '../../../protocol/core/base/token-bucket.ts'
import { DATAGRAM_BYTES_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import {
  type OverlayFrame,
  parseEndpointKey,
  type TopologyMessage,
  toEndpointKey,
} from '../../../protocol/features/connections/frames.ts'
import { SLOW_KBPS } from '../../../protocol/features/connections/limits.ts'
import type { LinkState } from '../../../protocol/features/connections/manager/machine.ts'
import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import { Topology } from '../../../protocol/features/connections/topology/machine.ts'
import type {
  Conduct,
  Shape,
  TopologyEffect,
  TopologyInput,
} from '../../../protocol/features/connections/topology/types.ts'
import {
  type Endpoint,
  type FeatureHost,
  getLinks,
  MachineRunner,
  nowMs,
} from '../../host/index.ts'
import type { Circuits } from './circuits.ts'
import type { Connections, JoinedOverlay } from './connections.ts'
import { Groups } from './groups.ts'
import type { Pool } from './pool.ts'
import type { Traffic } from './traffic.ts'
import type {
  Holder,
  Overlay,
  OverlayListener,
  OverlaySendOptions,
  OverlayStatus,
} from './types.ts'

/**
 * Minimum size of a message that is worth compressing. The lower threshold applies if our upload or
 * any neighbour's link is slow.
 */
const COMPRESS_MIN_BYTES = 512
const SLOW_COMPRESS_MIN_BYTES = 128

/**
 * The rate limit for one neighbour's messages, above which they are dropped. An honest peer in a
 * busy topic sends at about half of this rate.
 */
const NEIGHBOUR_RATE = { perSecond: 400, burst: 800 }

interface Neighbour {
  readonly endpoint: Endpoint
  /** Limits the neighbour's incoming messages. */
  readonly limiter: RateLimiter
  /** True while the link is silent, but has not yet failed. */
  isSuspected: boolean
}

export class ManagedOverlay implements Overlay, JoinedOverlay {
  readonly #name: string
  /**
   * Identifies the overlay in frames. The number only has to distinguish the few overlays of one
   * client, so a weak hash is enough.
   */
  readonly #id: number
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  /** Has our paths to the peers that a neighbour has introduced. */
  readonly #circuits: Circuits
  readonly #groups: Groups
  readonly #pool: Pool
  /** Keeps the links to our neighbours open in the connection pool. */
  readonly #holder: Holder
  readonly #machine: Topology
  readonly #runner: MachineRunner<TopologyInput, TopologyEffect>
  /** Aborted once we have left the overlay. */
  readonly #leaving = new AbortController()
  readonly #listener: OverlayListener
  readonly #neighbours = new Map<string, Neighbour>()

  constructor(name: string, listener: OverlayListener, connections: Connections) {
    const { host, settings, traffic, circuits, pool } = connections
    host.signal.throwIfAborted()
    this.#name = name
    this.#id = hash(name)

    if (connections.hasOverlay(this.#id)) {
      throw new RangeError(`joinOverlay: '${name}' has already been joined`)
    }

    this.#host = host
    this.#listener = listener
    this.#settings = settings
    this.#traffic = traffic
    this.#circuits = circuits
    this.#pool = pool

    // None of these parts calls back before the constructor has returned.
    this.#groups = new Groups(host, settings, (input) => this.#onGroupInput(input))
    this.#machine = this.#createMachine()
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#holder = pool.createHolder({
      changed: (endpoint, state) => this.#onLinkChanged(endpoint, state),
      leastUseful: (endpoints) => this.#chooseLinkToClose(endpoints),
    })

    connections.addOverlay(this.#id, this, this.#leaving.signal)
    this.#listenUntilLeft()
  }

  #createMachine(): Topology {
    // Our location (`cell`) and internet provider (`network`) are 0, which means unknown, until a
    // group's member list reports them.
    const self = { peer: toEndpointKey(this.#host.self), cell: 0, network: 0, joinedAtMs: nowMs() }
    return new Topology({
      self: { ...self, ...this.#groups.traits },
      random: Math.random,
      settings: this.#settings,
      getRoundTripMs: (key) => getLinks(this.#host).find(parseEndpointKey(key))?.roundTripMs,
      isPoolFull: () => !this.#holder.hasCapacity,
    })
  }

  #listenUntilLeft(): void {
    const { signal } = this.#leaving
    this.#host.signal.addEventListener('abort', () => this.leave(), { signal })

    // A hidden tab stops forwarding for others, which its group needs to know.
    const publishTraits = () => this.#groups.publishTraits()
    globalThis.document?.addEventListener('visibilitychange', publishTraits, { signal })
  }

  // ---- the public API ---------------------------------------------------------------------------

  /** We stay in `home`, and visit `temporary` whenever the machine needs random neighbours. */
  setGroups(home: string, temporary?: string): void {
    if (!this.#leaving.signal.aborted) {
      this.#groups.setGroups(home, temporary)
    }
  }

  setSize(peerCount: number): void {
    this.#runner.dispatch({ kind: 'size', size: peerCount })
  }

  get shape(): Shape {
    return this.#machine.shape
  }

  /** True if this device forwards messages for others. */
  get isRelayPeer(): boolean {
    return this.#groups.traits.isForwarder
  }

  get neighbours(): readonly Endpoint[] {
    return [...this.#neighbours.values()].map(({ endpoint }) => endpoint)
  }

  get compressFromBytes(): number {
    const isSlow =
      this.#settings.uploadKbps < SLOW_KBPS ||
      this.neighbours.some((endpoint) => this.#traffic.getSendPolicy(endpoint).isSlow)

    return isSlow ? SLOW_COMPRESS_MIN_BYTES : COMPRESS_MIN_BYTES
  }

  get status(): OverlayStatus {
    const { shape, role, cluster } = this.#machine
    const toPeerId = (member: { readonly peer: string }) => parseEndpointKey(member.peer).id
    const clusterStatus = cluster && {
      members: cluster.members.map(toPeerId),
      hubs: cluster.hubs.map(toPeerId),
      loadPercent: cluster.loadPercent,
    }

    return {
      name: this.#name,
      shape,
      role,
      isRelayPeer: this.isRelayPeer,
      neighbours: this.neighbours.length,
      cluster: clusterStatus,
    }
  }

  send(to: Endpoint, bytes: Uint8Array, options: OverlaySendOptions = {}): Promise<boolean> {
    if (!this.#neighbours.has(toEndpointKey(to))) {
      return Promise.resolve(false)
    }

    // A message that is too large for a datagram is sent reliably.
    const reliable = options.reliable !== false || bytes.length > DATAGRAM_BYTES_MAX
    const frame = { kind: 'data', overlay: this.#id, bytes } as const
    return this.#traffic.send(to, frame, { ...options, reliable })
  }

  report(neighbour: Endpoint, conduct: Conduct): void {
    this.#runner.dispatch({ kind: 'conduct', peer: toEndpointKey(neighbour), conduct })
  }

  leave(): void {
    if (this.#leaving.signal.aborted) {
      return
    }

    this.#leaving.abort()
    this.#runner.stop()

    // `prune` tells a peer that we are no longer its neighbour, or will not become one after all.
    for (const endpointKey of this.#machine.occupants) {
      this.#sendTopologyMessage(endpointKey, { kind: 'prune' })
    }

    this.#neighbours.clear()
    this.#holder.close()
    this.#groups.leave()
  }

  // ---- events from the connections feature ------------------------------------------------------

  onSettingsChanged(): void {
    this.#groups.publishTraits()
  }

  receive(from: Endpoint, frame: OverlayFrame): void {
    const endpointKey = toEndpointKey(from)
    if (!this.#admitFrame(endpointKey)) {
      return this.#host.report.dropped('rate-limited')
    }

    // Topology messages may come from peers that are not neighbours yet. The machine needs the
    // sender's entry in a group's member list, or the neighbour that introduced it.
    if (frame.kind === 'topology') {
      return this.#runner.dispatch({
        kind: 'message',
        peer: endpointKey,
        message: frame.message,
        member: this.#groups.member(endpointKey),
        introducer: this.#circuits.findIntroducer(from),
      })
    }

    const isFromNeighbour = this.#deliver(endpointKey, frame.bytes)
    if (!isFromNeighbour) {
      this.#host.report.dropped('unknown-peer')
    }
  }

  #onGroupInput(input: TopologyInput): void {
    // Once the edge is back, it carries our packets better than an introducer does.
    if (input.kind === 'edge' && !input.isOffline) {
      this.#circuits.closeAllIntroduced()
    }

    this.#runner.dispatch(input)
  }

  #chooseLinkToClose(endpoints: readonly Endpoint[]): Endpoint | undefined {
    const endpointKey = this.#machine.leastUseful(endpoints.map(toEndpointKey))
    return endpointKey === undefined ? undefined : parseEndpointKey(endpointKey)
  }

  /**
   * A link is `up`, `suspected` (open but silent) or `failed`. The machine is not told of a
   * suspicion, so it keeps the neighbour until the link fails.
   */
  #onLinkChanged(endpoint: Endpoint, state: LinkState): void {
    const endpointKey = toEndpointKey(endpoint)
    if (state !== 'failed') {
      this.#setSuspected(endpointKey, state === 'suspected')
    }

    if (state === 'suspected') {
      return
    }

    // A connection attempt may have revealed our NAT type, which the group needs to know.
    this.#groups.publishTraits()
    this.#runner.dispatch({
      kind: 'link',
      peer: endpointKey,
      state,
      roundTripMs: getLinks(this.#host).find(endpoint)?.roundTripMs,
    })
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: TopologyEffect): void {
    switch (effect.kind) {
      case 'joinTemporaryGroup':
        return this.#groups.joinTemporary()

      case 'leaveTemporaryGroup':
        return this.#groups.leaveTemporary()

      case 'publishPlacement':
        return this.#groups.publishPlacement(effect.placement)

      case 'reserves':
        return this.#groups.setNeedsReserves(effect.areNeeded)

      case 'reach':
        return this.#reach(effect.peer, effect.introducer)

      case 'hold':
        return this.#hold(effect.peer)

      case 'release':
        return this.#holder.release(parseEndpointKey(effect.peer))

      case 'send':
        return this.#sendTopologyMessage(effect.peer, effect.message)

      case 'neighbour':
        // The listener may have left the overlay while handling an earlier effect.
        if (!this.#leaving.signal.aborted) {
          this.#updateNeighbour(effect.peer, effect.isNeighbour)
        }
        return
    }
  }

  /** A peer is reached through the neighbour that introduced it, or else through our group. */
  #reach(endpointKey: string, introducer: string | undefined): void {
    if (introducer === undefined) {
      this.#groups.reach(parseEndpointKey(endpointKey))
    } else {
      this.#circuits.openIntroduced(endpointKey, introducer)
    }
  }

  #hold(endpointKey: string): void {
    const endpoint = parseEndpointKey(endpointKey)
    const links = getLinks(this.#host)

    // Both ends hold the link at about the same time. If both made an offer, one would be wasted.
    const isOfferOurs = toEndpointKey(this.#host.self) < endpointKey
    const connect = () => (isOfferOurs ? links.connect(endpoint) : links.awaitOffer(endpoint))

    // The pool takes a link through a circuit for open, and so would not try a direct connection.
    if (this.#circuits.has(endpointKey)) {
      connect()
    }

    this.#holder.hold(endpoint, connect)
  }

  #sendTopologyMessage(endpointKey: string, message: TopologyMessage): void {
    const frame = { kind: 'topology', overlay: this.#id, message } as const
    void this.#traffic.sendNow(parseEndpointKey(endpointKey), frame, { waitsForKeys: true })
    this.#pool.closeLaterUnlessHeld(endpointKey)
  }

  // ---- our neighbours ---------------------------------------------------------------------------

  /** Adds or removes a neighbour. */
  #updateNeighbour(endpointKey: string, isNeighbour: boolean): void {
    const endpoint = parseEndpointKey(endpointKey)
    if (isNeighbour) {
      const limiter = new RateLimiter()
      this.#neighbours.set(endpointKey, { endpoint, limiter, isSuspected: false })
    } else {
      this.#neighbours.delete(endpointKey)
    }

    this.#listener.neighbour(endpoint, isNeighbour)
  }

  /** Counts a frame against its sender's rate limit. Returns false if a neighbour exceeds that. */
  #admitFrame(endpointKey: string): boolean {
    const neighbour = this.#neighbours.get(endpointKey)
    return neighbour === undefined || neighbour.limiter.take(NEIGHBOUR_RATE, 1, nowMs()).ok
  }

  /** Passes a message to the listener. Returns false if its sender is not a neighbour. */
  #deliver(endpointKey: string, bytes: Uint8Array): boolean {
    const neighbour = this.#neighbours.get(endpointKey)
    if (neighbour === undefined) {
      return false
    }

    this.#setSuspected(endpointKey, false) // A message proves that the neighbour is alive.
    this.#listener.message(neighbour.endpoint, bytes)
    return true
  }

  #setSuspected(endpointKey: string, isSuspected: boolean): void {
    const neighbour = this.#neighbours.get(endpointKey)
    if (neighbour === undefined || neighbour.isSuspected === isSuspected) {
      return
    }

    neighbour.isSuspected = isSuspected

    if (isSuspected) {
      this.#listener.suspected?.(neighbour.endpoint)
    } else {
      this.#listener.recovered?.(neighbour.endpoint)
    }
  }
}
