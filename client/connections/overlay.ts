// Implements `joinOverlay`. An *overlay* is a mesh of direct links among the peers that joined the
// same name. The topology machine (protocol/connections/topology) decides which peers to link to.
// This file runs it, and connects it to the client's rooms, connection pool and bandwidth shaping.
//
// Our *neighbours* are the few peers of the overlay to which we are linked. Candidates come from
// *groups* (groups.ts), which are rooms that the application does not see. Each member publishes
// its *traits* there, such as whether it forwards messages for others. The message `prune` tells a
// peer that we are no longer its neighbour.
//
// While the edge is down, no group can be reached. A neighbour can then *introduce* a peer to us,
// and forwards between the two of us over a path that is called a *circuit*.

import {
  type OverlayFrame,
  parseEndpointKey,
  type TopologyMessage,
  toEndpointKey,
} from '../../protocol/connections/frames.ts'
import { SLOW_KBPS } from '../../protocol/connections/limits.ts'
import type { LinkState } from '../../protocol/connections/manager/types.ts'
import { Topology } from '../../protocol/connections/topology/machine.ts'
import type {
  Conduct,
  Shape,
  TopologyEffect,
  TopologyInput,
} from '../../protocol/connections/topology/types.ts'
import { RateLimiter } from '../../protocol/core/base/rate-limiter.ts'
import { hash } from '../../protocol/core/base/rendezvous-hash.ts'
import { DATAGRAM_BYTES_MAX } from '../../protocol/core/webrtc/negotiation/limits.ts'
import { type Endpoint, MachineRunner, nowMs } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { Connections, JoinedOverlay } from './connections.ts'
import { Groups } from './groups.ts'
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
  readonly #listener: OverlayListener
  readonly #connections: Connections
  readonly #groups: Groups
  /** Keeps the links to our neighbours open in the connection pool. */
  readonly #holder: Holder
  readonly #machine: Topology
  readonly #runner: MachineRunner<TopologyInput, TopologyEffect>
  readonly #neighbours = new Map<string, Neighbour>()
  /** Aborted once we have left the overlay. */
  readonly #leaving = new AbortController()

  constructor(name: string, listener: OverlayListener, connections: Connections) {
    const { host, settings, pool } = connections
    host.signal.throwIfAborted()
    this.#name = name
    this.#id = hash(name)

    if (connections.hasOverlay(this.#id)) {
      throw new RangeError(`joinOverlay: '${name}' has already been joined`)
    }

    connections.addOverlay(this.#id, this, this.#leaving.signal)
    this.#listener = listener
    this.#connections = connections
    this.#groups = new Groups(host, settings, (input) => this.#onGroupsInput(input))

    // Our location (`cell`) and network are placeholders until we have joined a group.
    this.#machine = new Topology({
      self: {
        peer: toEndpointKey(host.self),
        cell: 0,
        network: 0,
        joinedAtMs: nowMs(),
        ...this.#groups.traits,
      },
      random: Math.random,
      settings,
      getRoundTripMs: (peer) => getLinks(host).find(parseEndpointKey(peer))?.roundTripMs,
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#holder = pool.createHolder({
      changed: (endpoint, state) => this.#onLinkChanged(endpoint, state),
      leastUseful: (endpoints) => {
        const peer = this.#machine.leastUseful(endpoints.map(toEndpointKey))
        return peer === undefined ? undefined : parseEndpointKey(peer)
      },
    })

    const { signal } = this.#leaving
    host.signal.addEventListener('abort', () => this.leave(), { signal })

    // A hidden tab stops forwarding for others, which its group needs to know.
    globalThis.document?.addEventListener('visibilitychange', () => this.#groups.publishTraits(), {
      signal,
    })
  }

  // ---- the public API ---------------------------------------------------------------------------

  /** We stay in the group `home`, and join `temporary` only while the machine asks for it. */
  setGroups(home: string, temporary?: string): void {
    if (!this.#leaving.signal.aborted) {
      this.#groups.set(home, temporary)
    }
  }

  setSize(size: number): void {
    this.#runner.dispatch({ kind: 'size', size })
  }

  get shape(): Shape {
    return this.#machine.shape
  }

  get isRelayPeer(): boolean {
    return this.#groups.traits.isForwarder
  }

  get neighbours(): readonly Endpoint[] {
    return [...this.#neighbours.values()].map(({ endpoint }) => endpoint)
  }

  get compressFromBytes(): number {
    const { traffic, settings } = this.#connections
    const isSlow =
      settings.uploadKbps < SLOW_KBPS ||
      this.neighbours.some((endpoint) => traffic.policy(endpoint).isSlow)

    return isSlow ? SLOW_COMPRESS_MIN_BYTES : COMPRESS_MIN_BYTES
  }

  get status(): OverlayStatus {
    const { shape, role, cluster } = this.#machine
    const toPeerId = ({ peer }: { readonly peer: string }) => parseEndpointKey(peer).id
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
      neighbours: this.#neighbours.size,
      cluster: clusterStatus,
    }
  }

  send(to: Endpoint, bytes: Uint8Array, options: OverlaySendOptions = {}): Promise<boolean> {
    if (!this.#neighbours.has(toEndpointKey(to))) {
      return Promise.resolve(false)
    }

    const wantsDatagram = options.reliable === false
    const isTooLargeForDatagram = bytes.length > DATAGRAM_BYTES_MAX
    const reliable = !wantsDatagram || isTooLargeForDatagram

    const frame = { kind: 'data', overlay: this.#id, bytes } as const
    return this.#connections.traffic.send(to, frame, { ...options, reliable })
  }

  report(peer: Endpoint, conduct: Conduct): void {
    this.#runner.dispatch({ kind: 'conduct', peer: toEndpointKey(peer), conduct })
  }

  leave(): void {
    if (this.#leaving.signal.aborted) {
      return
    }

    this.#leaving.abort()
    this.#runner.stop()

    for (const peer of this.#neighbours.keys()) {
      this.#sendTopologyMessage(peer, { kind: 'prune' })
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
    const { host, circuits } = this.#connections
    const peer = toEndpointKey(from)
    const neighbour = this.#neighbours.get(peer)
    if (neighbour !== undefined && !this.#takeToken(neighbour)) {
      return host.report.dropped('rate-limited')
    }

    // Topology messages may come from peers that are not neighbours yet. We tell the machine how
    // we know the sender: as a member of our groups, or through a neighbour that introduced it.
    if (frame.kind === 'topology') {
      return this.#runner.dispatch({
        kind: 'message',
        peer,
        message: frame.message,
        member: this.#groups.member(peer),
        through: circuits.findIntroducer(from),
      })
    }

    if (neighbour === undefined) {
      return host.report.dropped('unknown-peer')
    }

    // A message proves that the neighbour is alive.
    this.#setSuspected(neighbour, { isSuspected: false })
    this.#listener.message(neighbour.endpoint, frame.bytes)
  }

  /** Counts one message against the neighbour's rate limit. Returns false if it is exceeded. */
  #takeToken(neighbour: Neighbour): boolean {
    const { messagesPerSecond: perSecond, messagesBurst: burst } = this.#connections.settings
    return neighbour.limiter.take({ perSecond, burst }, 1, nowMs()).ok
  }

  #setSuspected(neighbour: Neighbour, { isSuspected }: { isSuspected: boolean }): void {
    if (isSuspected === neighbour.isSuspected) {
      return
    }

    neighbour.isSuspected = isSuspected

    if (isSuspected) {
      this.#listener.suspected?.(neighbour.endpoint)
    } else {
      this.#listener.recovered?.(neighbour.endpoint)
    }
  }

  #onGroupsInput(input: TopologyInput): void {
    const isEdgeBack = input.kind === 'edge' && !input.isOffline
    if (isEdgeBack) {
      this.#connections.circuits.closeAllIntroduced()
    }

    this.#runner.dispatch(input)
  }

  #onLinkChanged(endpoint: Endpoint, state: LinkState): void {
    const peer = toEndpointKey(endpoint)
    const neighbour = this.#neighbours.get(peer)
    if (neighbour !== undefined && state !== 'failed') {
      this.#setSuspected(neighbour, { isSuspected: state === 'suspected' })
    }

    // Only the listener hears of a suspicion. The machine keeps the neighbour until its link fails.
    if (state === 'suspected') {
      return
    }

    // A connection attempt may have revealed our NAT type, which the group needs to know.
    this.#groups.publishTraits()
    this.#runner.dispatch({
      kind: 'link',
      peer,
      state,
      roundTripMs: getLinks(this.#connections.host).find(endpoint)?.roundTripMs,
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

      case 'hold':
        return this.#hold(effect.peer, effect.through)

      case 'release':
        return this.#holder.release(parseEndpointKey(effect.peer))

      case 'send':
        return this.#sendTopologyMessage(effect.peer, effect.message)

      case 'neighbour':
        return this.#onNeighbourChanged(effect)
    }
  }

  /** A peer is reached through the neighbour that introduced it, or else through our group. */
  #hold(peer: string, introducer: string | undefined): void {
    const endpoint = parseEndpointKey(peer)

    this.#holder.hold(endpoint, () => {
      if (introducer === undefined) {
        this.#groups.connect(endpoint)
      } else {
        this.#connections.circuits.openIntroduced(peer, introducer)
      }
    })
  }

  #sendTopologyMessage(peer: string, message: TopologyMessage): void {
    const frame = { kind: 'topology', overlay: this.#id, message } as const
    void this.#connections.traffic.sendNow(parseEndpointKey(peer), frame)
  }

  #onNeighbourChanged({ peer, isNeighbour }: Extract<TopologyEffect, { kind: 'neighbour' }>): void {
    if (this.#leaving.signal.aborted) {
      return
    }

    const endpoint = parseEndpointKey(peer)
    if (isNeighbour) {
      this.#neighbours.set(peer, { endpoint, limiter: new RateLimiter(), isSuspected: false })
    } else {
      this.#neighbours.delete(peer)
    }

    this.#listener.neighbour(endpoint, isNeighbour)
  }
}
