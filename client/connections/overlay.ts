// An overlay is a mesh among the peers that joined the same name. This file runs the topology
// machine (protocol/connections/topology), and connects it to the client's rooms, connection pool
// and bandwidth shaping.

import {
  type OverlayFrame,
  parseEndpointKey,
  toEndpointKey,
} from '../../protocol/connections/frames.ts'
import { SLOW_KBPS } from '../../protocol/connections/limits.ts'
import type { LinkState } from '../../protocol/connections/manager/machine.ts'
import { Topology } from '../../protocol/connections/topology/machine.ts'
import type {
  Conduct,
  Shape,
  TopologyEffect,
  TopologyInput,
} from '../../protocol/connections/topology/types.ts'
import { hash } from '../../protocol/core/base/rendezvous-hash.ts'
import { FULL, take } from '../../protocol/core/base/token-bucket.ts'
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
  /** The token bucket that limits this neighbour's incoming messages. */
  paidUntilMs: number
  isSuspected?: boolean
}

export class ManagedOverlay implements Overlay, JoinedOverlay {
  readonly #name: string
  /**
   * Identifies the overlay in frames. The number only has to distinguish the few overlays of one
   * client, so a weak hash is enough.
   */
  readonly #number: number
  readonly #listener: OverlayListener
  readonly #connections: Connections
  readonly #groups: Groups
  readonly #holder: Holder
  readonly #machine: Topology
  readonly #runner: MachineRunner<TopologyInput, TopologyEffect>
  readonly #neighbours = new Map<string, Neighbour>()
  readonly #left = new AbortController()

  constructor(name: string, listener: OverlayListener, connections: Connections) {
    const { host, settings, pool, circuits, overlays } = connections
    host.signal.throwIfAborted()
    this.#name = name
    this.#number = hash(name)

    if (overlays.has(this.#number)) {
      throw new RangeError(`joinOverlay: '${name}' has already been joined`)
    }

    overlays.set(this.#number, this)
    this.#listener = listener
    this.#connections = connections
    this.#groups = new Groups(host, settings, (input) => {
      if (input.kind === 'edge' && !input.isOffline) {
        circuits.closeAllIntroduced()
      }

      this.#runner.dispatch(input)
    })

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
    this.#holder = pool.holder({
      changed: (endpoint, state) => this.#linkChanged(endpoint, state),
      leastUseful: (endpoints) => {
        const peer = this.#machine.leastUseful(endpoints.map(toEndpointKey))
        return peer === undefined ? undefined : parseEndpointKey(peer)
      },
    })

    const { signal } = this.#left
    host.signal.addEventListener('abort', () => this.leave(), { signal })
    globalThis.document?.addEventListener('visibilitychange', () => this.#groups.describe(), {
      signal,
    })

    if (host.signal.aborted) {
      this.leave() // The client closed while this code was loading.
    }
  }

  setGroups(home: string, temporary?: string): void {
    if (!this.#left.signal.aborted) {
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
    return this.#groups.traits.isRelayPeer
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

    const reliable = options.reliable !== false || bytes.length > DATAGRAM_BYTES_MAX
    const frame = { kind: 'data', overlay: this.#number, bytes } as const
    return this.#connections.traffic.send(to, frame, { ...options, reliable })
  }

  report(peer: Endpoint, conduct: Conduct): void {
    this.#runner.dispatch({ kind: 'conduct', peer: toEndpointKey(peer), conduct })
  }

  leave(): void {
    if (this.#left.signal.aborted) {
      return
    }

    this.#left.abort()
    this.#runner.stop()
    this.#connections.overlays.delete(this.#number)

    for (const peer of this.#neighbours.keys()) {
      this.#perform({ kind: 'send', peer, message: { kind: 'prune' } })
    }

    this.#neighbours.clear()
    this.#holder.close()
    this.#groups.leave()
  }

  configured(): void {
    this.#groups.describe()
  }

  receive(from: Endpoint, frame: OverlayFrame): void {
    const { host, circuits } = this.#connections
    const peer = toEndpointKey(from)
    const neighbour = this.#neighbours.get(peer)
    if (neighbour !== undefined && !this.#takeToken(neighbour)) {
      return host.report.dropped('rate-limited')
    }

    if (frame.kind === 'topology') {
      const sender = { member: this.#groups.member(peer), through: circuits.findIntroducer(from) }
      return this.#runner.dispatch({ kind: 'message', peer, message: frame.message, ...sender })
    }

    if (neighbour === undefined) {
      return host.report.dropped('unknown-peer')
    }

    this.#setSuspected(neighbour, false)
    this.#listener.message(neighbour.endpoint, frame.bytes)
  }

  #takeToken(neighbour: Neighbour): boolean {
    const { messagesPerSecond: perSecond, messagesBurst: burst } = this.#connections.settings
    const taken = take(neighbour.paidUntilMs, { perSecond, burst }, 1, nowMs())
    if (taken.ok) {
      neighbour.paidUntilMs = taken.paidUntilMs
    }

    return taken.ok
  }

  #setSuspected(neighbour: Neighbour, isSuspected: boolean): void {
    if (isSuspected === (neighbour.isSuspected ?? false)) {
      return
    }

    neighbour.isSuspected = isSuspected

    if (isSuspected) {
      this.#listener.suspected?.(neighbour.endpoint)
    } else {
      this.#listener.recovered?.(neighbour.endpoint)
    }
  }

  #linkChanged(endpoint: Endpoint, state: LinkState): void {
    const peer = toEndpointKey(endpoint)
    const neighbour = this.#neighbours.get(peer)
    if (neighbour !== undefined && state !== 'failed') {
      this.#setSuspected(neighbour, state === 'suspected')
    }

    if (state === 'suspected') {
      return
    }

    // A connection attempt may have revealed our NAT type, which the group needs to know.
    this.#groups.describe()
    this.#runner.dispatch({
      kind: 'link',
      peer,
      state,
      roundTripMs: getLinks(this.#connections.host).find(endpoint)?.roundTripMs,
    })
  }

  #perform(effect: TopologyEffect): void {
    if (effect.kind === 'temporaryJoin') {
      return this.#groups.setTemporaryJoin(effect.isWanted)
    }

    if (effect.kind === 'place') {
      return this.#groups.place(effect.placement)
    }

    const { traffic, circuits } = this.#connections
    const { peer } = effect
    const endpoint = parseEndpointKey(peer)

    switch (effect.kind) {
      case 'hold': {
        const { through } = effect
        return this.#holder.hold(endpoint, () =>
          through === undefined
            ? this.#groups.connect(endpoint)
            : circuits.openIntroduced(peer, through),
        )
      }

      case 'release':
        return this.#holder.release(endpoint)

      case 'send':
        traffic.sendNow(endpoint, {
          kind: 'topology',
          overlay: this.#number,
          message: effect.message,
        })
        return

      case 'neighbour':
        if (this.#left.signal.aborted) {
          return
        }

        if (effect.isNeighbour) {
          this.#neighbours.set(peer, { endpoint, paidUntilMs: FULL })
        } else {
          this.#neighbours.delete(peer)
        }

        return this.#listener.neighbour(endpoint, effect.isNeighbour)
    }
  }
}
