// The parts of the feature for one client, and the way of each frame to its part.

import { keyOf, type OverlayFrame, tryDecodeFrame } from '../../protocol/connections/frames.ts'
import { type ConnectionSettings, DEFAULTS } from '../../protocol/connections/settings.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Endpoint, FeatureHost, To } from '../core/index.ts'
import { Circuits } from './circuits.ts'
import { holdLink } from './held-link.ts'
import { Pool } from './pool.ts'
import { changedSettings } from './settings.ts'
import { Traffic } from './traffic.ts'
import type { HeldLink, OverlayStatus } from './types.ts'

export interface JoinedOverlay {
  readonly status: OverlayStatus
  receive(from: Endpoint, frame: OverlayFrame): void
  /** The settings have changed. */
  configured(): void
}

export class Connections {
  readonly host: FeatureHost
  /** All machines read this object, so a change applies to their next decision. */
  readonly settings: ConnectionSettings = { ...DEFAULTS }
  readonly pool: Pool
  readonly traffic: Traffic
  readonly circuits: Circuits
  /** By the number that frames carry. */
  readonly overlays = new Map<number, JoinedOverlay>()

  constructor(host: FeatureHost, isLive: () => boolean) {
    this.host = host
    this.traffic = new Traffic(host, this.settings, isLive)
    this.circuits = new Circuits(host, this.settings, this.traffic, (peer) => this.pool.isHeld(peer))
    this.pool = new Pool(host, this.settings, this.traffic, this.circuits)
    host.extend({ streamShaper: this.traffic })
    host.showStatus(() => ({
      held: host.links.all.filter(({ endpoint: tab }) => this.pool.isHeld(keyOf(tab))).length,
      circuits: this.circuits.size,
      isLive: this.traffic.isLive,
      supernodes: this.settings.supernodes,
      overlays: [...this.overlays.values()].map(({ status }) => status),
    }))
  }

  configure(changes: Partial<ConnectionSettings>): void {
    Object.assign(this.settings, changedSettings(this.settings, changes))
    this.pool.configured()
    for (const overlay of this.overlays.values()) overlay.configured()
  }

  hold(peer: To): HeldLink {
    this.host.signal.throwIfAborted()
    const id = typeof peer === 'string' ? peer : peer?.id
    if (typeof id !== 'string') throw new TypeError('hold: the second argument must be a peer or its id')
    const link = this.host.links.of(
      typeof peer !== 'string' && 'connectionId' in peer ? (peer as Endpoint) : (id as PeerId),
    )
    if (link === undefined)
      throw new WaypostError('peer-unreachable', `the peer ${id} is in no room with this client`)
    return holdLink(link.endpoint, this.host, this.pool, this.traffic)
  }

  receive(from: Endpoint, bytes: Uint8Array): void {
    if (this.host.signal.aborted) return
    const frame = tryDecodeFrame(bytes)
    if (frame === undefined) return this.host.dropped('malformed')
    switch (frame.kind) {
      case 'probe':
        return // The link's acknowledgement is the answer.
      case 'limit':
        return this.traffic.limited(from, frame)
      case 'held':
        return this.pool.heldByPeer(from, frame.isHeld)
      case 'forward':
        return this.circuits.forward(from, frame)
      case 'forwarded':
        return this.circuits.receive(from, frame)
      default:
        return this.#toOverlay(from, frame)
    }
  }

  #toOverlay(from: Endpoint, frame: OverlayFrame): void {
    const overlay = this.overlays.get(frame.overlay)
    if (overlay !== undefined) return overlay.receive(from, frame)
    if (frame.kind === 'topology' && frame.message.kind === 'graft')
      void this.traffic.sendNow(from, { ...frame, message: { kind: 'prune' } })
    else this.host.dropped('stale')
  }
}
