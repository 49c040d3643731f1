// An overlay: the neighbours that a client keeps among the peers of one name. Runs the topology
// machine (protocol/connections/topology) with the client's rooms, pool and bandwidth.

import { Datagrams } from '../../protocol/connections/datagrams.ts'
import { keyOf, type OverlayFrame, tabOf } from '../../protocol/connections/frames.ts'
import type { LinkState } from '../../protocol/connections/manager/types.ts'
import { Topology } from '../../protocol/connections/topology/machine.ts'
import type {
  Conduct,
  Shape,
  TopologyEffect,
  TopologyInput,
} from '../../protocol/connections/topology/types.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { FULL, take } from '../../protocol/core/base/token-bucket.ts'
import { DATAGRAM_BYTES_MAX } from '../../protocol/core/webrtc/negotiation/limits.ts'
import { type Endpoint, MachineRunner, nowMs } from '../core/index.ts'
import type { Connections, JoinedOverlay } from './connections.ts'
import { Groups } from './groups.ts'
import type { Holder, Overlay, OverlayListener, OverlaySendOptions, OverlayStatus } from './types.ts'

interface Neighbour {
  readonly tab: Endpoint
  readonly datagrams: Datagrams
  /** The token bucket of its messages. */
  paidUntilMs: number
  isSuspected?: boolean
}

export class ManagedOverlay implements Overlay, JoinedOverlay {
  readonly #name: string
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
    this.#number = numberOf(name)
    if (overlays.has(this.#number)) throw new RangeError(`joinOverlay: '${name}' is joined already`)
    overlays.set(this.#number, this)
    this.#listener = listener
    this.#connections = connections
    this.#groups = new Groups(host, settings, (input) => {
      if (input.kind === 'edge' && !input.isAway) circuits.closeAll()
      this.#runner.dispatch(input)
    })
    this.#machine = new Topology({
      self: { peer: keyOf(host.self), place: 0, network: 0, joinedAtMs: nowMs(), ...this.#groups.traits },
      random: Math.random,
      settings,
      roundTripOf: (peer) => host.links.of(tabOf(peer))?.roundTripMs,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#holder = pool.holder({
      changed: (tab, state) => this.#linkChanged(tab, state),
      leastUseful: (tabs) => {
        const peer = this.#machine.leastUseful(tabs.map(keyOf))
        return peer === undefined ? undefined : tabOf(peer)
      },
    })
    const { signal } = this.#left
    host.signal.addEventListener('abort', () => this.leave(), { signal })
    globalThis.document?.addEventListener('visibilitychange', () => this.#groups.describe(), { signal })
    if (host.signal.aborted) this.leave() // The client closed while this code was loading.
  }

  setGroups(home: string, visit?: string): void {
    if (!this.#left.signal.aborted) this.#groups.set(home, visit)
  }

  setSize(size: number): void {
    this.#runner.dispatch({ kind: 'size', size })
  }

  get shape(): Shape {
    return this.#machine.shape
  }

  get isCarrier(): boolean {
    return this.#groups.traits.isCarrier
  }

  get neighbours(): readonly Endpoint[] {
    return [...this.#neighbours.values()].map(({ tab }) => tab)
  }

  get compressFromBytes(): number {
    const { traffic, settings } = this.#connections
    const isSlow =
      settings.uploadKbps < settings.slowKbps || this.neighbours.some((tab) => traffic.policy(tab).isSlow)
    return isSlow ? settings.slowCompressFromBytes : settings.compressFromBytes
  }

  get status(): OverlayStatus {
    const { shape, role } = this.#machine
    return { name: this.#name, shape, role, isCarrier: this.isCarrier, neighbours: this.#neighbours.size }
  }

  send(to: Endpoint, bytes: Uint8Array, options: OverlaySendOptions = {}): Promise<boolean> {
    const { traffic } = this.#connections
    const overlay = this.#number
    const neighbour = this.#neighbours.get(keyOf(to))
    if (neighbour === undefined) return Promise.resolve(false)
    if (options.reliable !== false || bytes.length > DATAGRAM_BYTES_MAX)
      return traffic.send(to, { kind: 'data', overlay, bytes }, { ...options, reliable: true })
    const datagram = neighbour.datagrams.pack(bytes, traffic.policy(to).repeats)
    return traffic.send(to, { kind: 'datagram', overlay, ...datagram }, options)
  }

  report(peer: Endpoint, conduct: Conduct): void {
    this.#runner.dispatch({ kind: 'conduct', peer: keyOf(peer), conduct })
  }

  leave(): void {
    if (this.#left.signal.aborted) return
    this.#left.abort()
    this.#runner.stop()
    this.#connections.overlays.delete(this.#number)
    for (const peer of this.#neighbours.keys())
      this.#perform({ kind: 'send', peer, message: { kind: 'prune' } })
    this.#neighbours.clear()
    this.#holder.close()
    this.#groups.leave()
  }

  configured(): void {
    this.#groups.describe()
  }

  receive(from: Endpoint, frame: OverlayFrame): void {
    const { host, circuits } = this.#connections
    const peer = keyOf(from)
    const neighbour = this.#neighbours.get(peer)
    if (neighbour !== undefined && !this.#admits(neighbour)) return host.dropped('rate-limited')
    if (frame.kind === 'topology') {
      const sender = { member: this.#groups.member(peer), through: circuits.introducerOf(from) }
      return this.#runner.dispatch({ kind: 'message', peer, message: frame.message, ...sender })
    }
    if (neighbour === undefined) return host.dropped('unknown-peer')
    this.#suspect(neighbour, false)
    for (const bytes of frame.kind === 'data' ? [frame.bytes] : neighbour.datagrams.unpack(frame))
      this.#listener.message(neighbour.tab, bytes)
  }

  #admits(neighbour: Neighbour): boolean {
    const { messagesPerSecond: perSecond, messagesBurst: burst } = this.#connections.settings
    const taken = take(neighbour.paidUntilMs, { perSecond, burst }, 1, nowMs())
    if (taken.ok) neighbour.paidUntilMs = taken.paidUntilMs
    return taken.ok
  }

  #suspect(neighbour: Neighbour, isSuspected: boolean): void {
    if (isSuspected === (neighbour.isSuspected ?? false)) return
    neighbour.isSuspected = isSuspected
    if (isSuspected) this.#listener.suspected?.(neighbour.tab)
    else this.#listener.recovered?.(neighbour.tab)
  }

  #linkChanged(tab: Endpoint, state: LinkState): void {
    const peer = keyOf(tab)
    const neighbour = this.#neighbours.get(peer)
    if (neighbour !== undefined && state !== 'failed') this.#suspect(neighbour, state === 'suspected')
    if (state === 'suspected') return
    this.#groups.describe() // The first connections show the kind of NAT.
    this.#runner.dispatch({
      kind: 'link',
      peer,
      state,
      roundTripMs: this.#connections.host.links.of(tab)?.roundTripMs,
    })
  }

  #perform(effect: TopologyEffect): void {
    if (effect.kind === 'visit') return this.#groups.visit(effect.isWanted)
    const { traffic, circuits } = this.#connections
    const { peer } = effect
    const tab = tabOf(peer)
    switch (effect.kind) {
      case 'hold': {
        const { through } = effect
        return this.#holder.hold(tab, () =>
          through === undefined ? this.#groups.connect(tab) : circuits.open(peer, through),
        )
      }
      case 'release':
        return this.#holder.release(tab)
      case 'send':
        return void traffic.sendNow(tab, { kind: 'topology', overlay: this.#number, message: effect.message })
      case 'neighbour':
        if (this.#left.signal.aborted) return
        if (effect.isNeighbour)
          this.#neighbours.set(peer, { tab, datagrams: new Datagrams(), paidUntilMs: FULL })
        else this.#neighbours.delete(peer)
        return this.#listener.neighbour(tab, effect.isNeighbour)
    }
  }
}

/** FNV-1a. The number only tells apart the few overlays of one client, so it need not resist attacks. */
function numberOf(name: string): number {
  return utf8(name).reduce((hash, byte) => Math.imul(hash ^ byte, 0x0100_0193), 0x811c_9dc5) >>> 0
}
