// Implements `joinOverlay`. An *overlay* is a mesh of direct links among the peers that joined the
// same name. The topology machine (protocol/connections/topology) decides which few of them become
// our neighbours. This file runs it, and connects it to the client's rooms and connection pool. The
// machine identifies each running client by its *endpoint key*, a string made of its peer id and
// its connection id. types.ts documents the public members.
//
// Candidates normally come from *groups* (groups.ts), which are hidden rooms at the edge. While the
// edge is down, a neighbour can *introduce* a peer instead, and forwards our packets to it.
// We publish our *traits* in those groups, such as whether this device can forward for others.

import {
  type OverlayFrame,
  parseEndpointKey,
  type TopologyMessage,
  toEndpointKey,
} from '../../protocol/connections/frames.ts'
import { SLOW_KBPS } from '../../protocol/connections/limits.ts'
import type { LinkState } from '../../protocol/connections/manager/types.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { Topology } from '../../protocol/connections/topology/machine.ts'
import type {
  Conduct,
  Shape,
  TopologyEffect,
  TopologyInput,
} from '../../protocol/connections/topology/types.ts'
import { hash } from '../../protocol/core/base/rendezvous-hash.ts'
import { DATAGRAM_BYTES_MAX } from '../../protocol/core/webrtc/negotiation/limits.ts'
import { type Endpoint, type FeatureHost, MachineRunner, nowMs } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { Connections, JoinedOverlay } from './connections.ts'
import { Groups } from './groups.ts'
import type { Holder } from './holder.ts'
import type { IntroducedCircuits } from './introduced-circuits.ts'
import { OverlayNeighbours } from './overlay-neighbours.ts'
import type { Traffic } from './traffic.ts'
import type { Overlay, OverlayListener, OverlaySendOptions, OverlayStatus } from './types.ts'

/**
 * Minimum size of a message that is worth compressing. The lower threshold applies if our upload or
 * any neighbour's link is slow.
 */
const COMPRESS_MIN_BYTES = 512
const SLOW_COMPRESS_MIN_BYTES = 128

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
  /** Our paths to the peers that a neighbour has introduced. */
  readonly #introducedCircuits: IntroducedCircuits
  readonly #groups: Groups
  /** Keeps the links to our neighbours open in the connection pool. */
  readonly #holder: Holder
  readonly #machine: Topology
  readonly #runner: MachineRunner<TopologyInput, TopologyEffect>
  readonly #neighbours: OverlayNeighbours
  /** Aborted once we have left the overlay. */
  readonly #leaving = new AbortController()

  constructor(name: string, listener: OverlayListener, connections: Connections) {
    const { host, settings, traffic, circuits, pool } = connections
    host.signal.throwIfAborted()
    this.#name = name
    this.#id = hash(name)

    if (connections.hasOverlay(this.#id)) {
      throw new RangeError(`joinOverlay: '${name}' has already been joined`)
    }

    this.#host = host
    this.#settings = settings
    this.#traffic = traffic
    this.#introducedCircuits = circuits.introduced

    // None of these parts calls back before the constructor has returned.
    this.#neighbours = new OverlayNeighbours(listener, settings)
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
    return this.#neighbours.endpoints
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

    // `prune` tells a peer that we are no longer its neighbour.
    for (const endpoint of this.neighbours) {
      this.#sendTopologyMessage(toEndpointKey(endpoint), { kind: 'prune' })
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
    if (!this.#neighbours.admitFrame(endpointKey)) {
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
        introducer: this.#introducedCircuits.findIntroducer(from),
      })
    }

    const isFromNeighbour = this.#neighbours.deliver(endpointKey, frame.bytes)
    if (!isFromNeighbour) {
      this.#host.report.dropped('unknown-peer')
    }
  }

  #onGroupInput(input: TopologyInput): void {
    // Once the edge is back, it carries our packets better than an introducer does.
    if (input.kind === 'edge' && !input.isOffline) {
      this.#introducedCircuits.closeAll()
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
      this.#neighbours.setSuspected(endpointKey, state === 'suspected')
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

      case 'hold':
        return this.#hold(effect.peer, effect.introducer)

      case 'release':
        return this.#holder.release(parseEndpointKey(effect.peer))

      case 'send':
        return this.#sendTopologyMessage(effect.peer, effect.message)

      case 'neighbour':
        // The listener may have left the overlay while handling an earlier effect.
        if (!this.#leaving.signal.aborted) {
          this.#neighbours.update(effect.peer, effect.isNeighbour)
        }
        return
    }
  }

  /** A peer is reached through the neighbour that introduced it, or else through our group. */
  #hold(endpointKey: string, introducer: string | undefined): void {
    const endpoint = parseEndpointKey(endpointKey)

    this.#holder.hold(endpoint, () => {
      if (introducer === undefined) {
        this.#groups.connect(endpoint)
      } else {
        this.#introducedCircuits.open(endpointKey, introducer)
      }
    })
  }

  #sendTopologyMessage(endpointKey: string, message: TopologyMessage): void {
    const frame = { kind: 'topology', overlay: this.#id, message } as const
    void this.#traffic.sendNow(parseEndpointKey(endpointKey), frame)
  }
}
