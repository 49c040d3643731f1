// Circuits connect two peers while the edge is unreachable. A neighbour that both are linked to
// acts as their relay peer, and forwards their handshake and WebRTC signals. If the two peers find
// no direct path, the relay peer keeps forwarding their encrypted records.

import { type CircuitFrame, endpointOf, keyOf } from '../../protocol/connections/frames.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Endpoint, FeatureHost, LinkControl } from '../core/index.ts'
import { isRelayPeer } from './device.ts'
import type { Traffic } from './traffic.ts'

/**
 * Maximum number of incoming circuits through a single neighbour. Requests for further circuits are
 * ignored.
 */
const CIRCUITS_PER_NEIGHBOUR_MAX = 4

interface OpenCircuit {
  readonly relayPeer: string
  readonly end: NonNullable<ReturnType<LinkControl['openCircuit']>>
}

export class Circuits {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  readonly #isHeld: (peer: string) => boolean
  /** The open circuits, keyed by the peer at the other end. */
  readonly #open = new Map<string, OpenCircuit>()
  /**
   * For each link that began as a circuit, the relay peer of that circuit. The entry remains after
   * the circuit has closed.
   */
  readonly #introducers = new WeakMap<Endpoint, string>()

  constructor(
    host: FeatureHost,
    settings: ConnectionSettings,
    traffic: Traffic,
    isHeld: (peer: string) => boolean,
  ) {
    this.#host = host
    this.#settings = settings
    this.#traffic = traffic
    this.#isHeld = isHeld
    host.links.onChange((endpoint) => queueMicrotask(() => this.#linkChanged(keyOf(endpoint))))
  }

  get size(): number {
    return this.#open.size
  }

  relayPeerOf(peer: string): string | undefined {
    return this.#open.get(peer)?.relayPeer
  }

  introducerOf(endpoint: Endpoint): string | undefined {
    return this.#introducers.get(this.#host.links.of(endpoint)?.endpoint ?? endpoint)
  }

  /** Opens a circuit to a peer, unless there is already another path to it. */
  open(peer: string, relayPeer: string): OpenCircuit | undefined {
    const send = (as: 'relay' | 'signal', bytes: Uint8Array) =>
      void this.#traffic.send(
        endpointOf(relayPeer),
        { kind: 'forward', as, peer, bytes },
        { priority: 'high' },
      )
    const end = this.#host.links.openCircuit(endpointOf(peer), send)
    const link = this.#host.links.of(endpointOf(peer))
    if (end === undefined || link === undefined) return undefined
    this.#open.set(peer, { relayPeer, end })
    this.#introducers.set(link.endpoint, relayPeer)
    return this.#open.get(peer)
  }

  close(peer: string): void {
    const circuit = this.#open.get(peer)
    this.#open.delete(peer)
    circuit?.end.close()
  }

  /**
   * Closes all circuits. This is called when the edge is reachable again, because the edge is a
   * better relay than a neighbour.
   */
  closeAll(): void {
    for (const peer of [...this.#open.keys()]) this.close(peer)
  }

  /** Forwards a frame between two peers, provided that this client holds direct links to both. */
  forward(from: Endpoint, { as, peer, bytes }: CircuitFrame): void {
    const sender = keyOf(from)
    if (!this.#holdsDirect(sender)) return this.#host.dropped('unknown-peer')
    if (!this.#holdsDirect(peer) || !isRelayPeer(this.#settings) || this.#settings.relay === 'off')
      return void this.#traffic.sendNow(from, {
        kind: 'forwarded',
        as: 'closed',
        peer,
        bytes: NO_BYTES,
      })
    const frame = { kind: 'forwarded', as, peer: sender, bytes } as const
    void this.#traffic.send(endpointOf(peer), frame, {
      forOthers: true,
      priority: as === 'signal' ? 'high' : 'normal',
    })
  }

  receive(from: Endpoint, { as, peer, bytes }: CircuitFrame): void {
    const relayPeer = keyOf(from)
    const circuit =
      this.#open.get(peer) ?? (as === 'closed' ? undefined : this.#accept(peer, relayPeer))
    if (circuit?.relayPeer !== relayPeer) return this.#host.dropped('stale')
    if (as === 'closed') this.close(peer)
    else circuit.end.receive(as, bytes)
  }

  #accept(peer: string, relayPeer: string): OpenCircuit | undefined {
    const existing = [...this.#open.values()].filter((circuit) => circuit.relayPeer === relayPeer)
    return this.#holdsDirect(relayPeer) && existing.length < CIRCUITS_PER_NEIGHBOUR_MAX
      ? this.open(peer, relayPeer)
      : undefined
  }

  /**
   * A circuit may pass through only one relay peer, so the links on both sides of that peer must be
   * direct.
   */
  #holdsDirect(peer: string): boolean {
    return this.#isHeld(peer) && this.#isDirect(peer)
  }

  #isDirect(peer: string): boolean {
    return this.#host.links.of(endpointOf(peer))?.receivedAtMs !== undefined
  }

  /**
   * Closes a circuit when the peers connect directly, or when the peer or its relay peer
   * disconnects.
   */
  #linkChanged(changed: string): void {
    for (const [peer, { relayPeer }] of [...this.#open]) {
      if (peer !== changed && relayPeer !== changed) continue
      const isGone = this.#host.links.of(endpointOf(peer)) === undefined
      if (isGone || this.#isDirect(peer) || !this.#isDirect(relayPeer)) this.close(peer)
    }
  }
}
