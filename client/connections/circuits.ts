// Links without the edge: a shared neighbour carries the handshake and the WebRTC signals of two
// peers. If they find no direct path, it goes on carrying their encrypted records.

import { type CircuitFrame, keyOf, tabOf } from '../../protocol/connections/frames.ts'
import { CIRCUITS_PER_NEIGHBOUR_MAX } from '../../protocol/connections/limits.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import type { Endpoint, FeatureHost, LinkControl } from '../core/index.ts'
import { carriesForOthers } from './device.ts'
import type { Traffic } from './traffic.ts'

interface OpenCircuit {
  readonly carrier: string
  readonly end: NonNullable<ReturnType<LinkControl['openCircuit']>>
}

export class Circuits {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  readonly #isHeld: (peer: string) => boolean
  /** By the peer at the other end. */
  readonly #open = new Map<string, OpenCircuit>()
  /** The carrier that introduced each link. It outlasts the circuit. */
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
    host.links.onChange((tab) => queueMicrotask(() => this.#linkChanged(keyOf(tab))))
  }

  get size(): number {
    return this.#open.size
  }

  carrierOf(peer: string): string | undefined {
    return this.#open.get(peer)?.carrier
  }

  introducerOf(tab: Endpoint): string | undefined {
    return this.#introducers.get(this.#host.links.of(tab)?.endpoint ?? tab)
  }

  /** Does nothing if the peer has a path already. */
  open(peer: string, carrier: string): OpenCircuit | undefined {
    const send = (as: 'relay' | 'signal', bytes: Uint8Array) =>
      void this.#traffic.send(tabOf(carrier), { kind: 'forward', as, peer, bytes }, { priority: 'high' })
    const end = this.#host.links.openCircuit(tabOf(peer), send)
    const link = this.#host.links.of(tabOf(peer))
    if (end === undefined || link === undefined) return undefined
    this.#open.set(peer, { carrier, end })
    this.#introducers.set(link.endpoint, carrier)
    return this.#open.get(peer)
  }

  close(peer: string): void {
    const circuit = this.#open.get(peer)
    this.#open.delete(peer)
    circuit?.end.close()
  }

  /** The edge is back, and relays better than a neighbour does. */
  closeAll(): void {
    for (const peer of [...this.#open.keys()]) this.close(peer)
  }

  /** Carries a frame between two peers, if this client holds direct links to both. */
  forward(from: Endpoint, { as, peer, bytes }: CircuitFrame): void {
    const sender = keyOf(from)
    if (!this.#holdsDirect(sender)) return this.#host.dropped('unknown-peer')
    if (!this.#holdsDirect(peer) || !carriesForOthers(this.#settings) || this.#settings.relay === 'off')
      return void this.#traffic.sendNow(from, {
        kind: 'forwarded',
        as: 'closed',
        peer,
        bytes: new Uint8Array(),
      })
    const frame = { kind: 'forwarded', as, peer: sender, bytes } as const
    void this.#traffic.send(tabOf(peer), frame, {
      forOthers: true,
      priority: as === 'signal' ? 'high' : 'normal',
    })
  }

  receive(from: Endpoint, { as, peer, bytes }: CircuitFrame): void {
    const carrier = keyOf(from)
    const circuit = this.#open.get(peer) ?? (as === 'closed' ? undefined : this.#accept(peer, carrier))
    if (circuit?.carrier !== carrier) return this.#host.dropped('stale')
    if (as === 'closed') this.close(peer)
    else circuit.end.receive(as, bytes)
  }

  #accept(peer: string, carrier: string): OpenCircuit | undefined {
    const carried = [...this.#open.values()].filter((circuit) => circuit.carrier === carrier)
    return this.#holdsDirect(carrier) && carried.length < CIRCUITS_PER_NEIGHBOUR_MAX
      ? this.open(peer, carrier)
      : undefined
  }

  /** Circuits have two hops, so each hop is a direct link. */
  #holdsDirect(peer: string): boolean {
    return this.#isHeld(peer) && this.#isDirect(peer)
  }

  #isDirect(peer: string): boolean {
    return this.#host.links.of(tabOf(peer))?.heardAtMs !== undefined
  }

  /** A circuit ends when its link is direct or gone, or when its carrier is. */
  #linkChanged(changed: string): void {
    for (const [peer, { carrier }] of [...this.#open]) {
      if (peer !== changed && carrier !== changed) continue
      const isGone = this.#host.links.of(tabOf(peer)) === undefined
      if (isGone || this.#isDirect(peer) || !this.#isDirect(carrier)) this.close(peer)
    }
  }
}
