// Creates the connection pool, bandwidth shaping (traffic.ts) and circuits of one client, and
// routes incoming frames to them and to the overlays. loader.ts loads this file on first use.
//
// The *pool* opens and closes direct links. A *circuit* is a link that a third peer forwards. An
// *overlay* is a mesh of links among the peers that joined the same name.

import {
  type OverlayFrame,
  toEndpointKey,
  tryDecodeFrame,
} from '../../protocol/connections/frames.ts'
import { SLOW_KBPS } from '../../protocol/connections/limits.ts'
import { type ConnectionSettings, DEFAULTS } from '../../protocol/connections/settings.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Contact, Endpoint, FeatureHost } from '../core/index.ts'
import { extendCore, getLinks, getLinkTuning } from '../core/internals.ts'
import { Circuits } from './circuits.ts'
import { holdLink } from './held-link.ts'
import type { Probes } from './paths/probes.ts'
import { Pool } from './pool.ts'
import { applySettings } from './settings.ts'
import { Traffic } from './traffic.ts'
import type { HeldLink, OverlayStatus } from './types.ts'

/** What this file needs of an overlay, whose code (overlay.ts) is loaded separately. */
export interface JoinedOverlay {
  readonly status: OverlayStatus
  receive(from: Endpoint, frame: OverlayFrame): void
  onSettingsChanged(): void
}

export class Connections {
  readonly host: FeatureHost
  /** Shared with `pool`, `traffic` and `circuits`, so `configure` changes it in place. */
  readonly settings: ConnectionSettings = { ...DEFAULTS }
  readonly pool: Pool
  readonly traffic: Traffic
  readonly circuits: Circuits
  /**
   * The overlays that this client has joined, keyed by the number that identifies each overlay in
   * frames.
   */
  readonly #overlays = new Map<number, JoinedOverlay>()
  readonly #probes: Probes
  #areLinksConfigured = false

  /** `isInteractive` returns true while the application's traffic is sensitive to latency. */
  constructor(host: FeatureHost, probes: Probes, isInteractive: () => boolean) {
    this.host = host
    this.#probes = probes
    this.traffic = new Traffic(host, this.settings, isInteractive)
    this.circuits = new Circuits(host, this.settings, this.traffic, (peer) =>
      this.pool.isHeld(peer),
    )
    this.pool = new Pool(host, this.settings, this.traffic, this.circuits)
    extendCore(host, { streamShaper: this.traffic.shaper })
    host.report.status(() => ({
      held: this.#countHeldLinks(),
      circuits: this.circuits.size,
      // The peers that forward our circuits to other members of a room.
      relays: this.circuits.inRooms.status,
      // During a call, a game or a live stream, bulk streams yield to that traffic.
      isLive: this.traffic.shouldBulkYield,
      supernodes: this.settings.supernodes,
      overlays: [...this.#overlays.values()].map(({ status }) => status),
    }))
  }

  #countHeldLinks(): number {
    const links = getLinks(this.host).all
    return links.filter((link) => this.pool.isHeld(toEndpointKey(link.endpoint))).length
  }

  configure(changes: Partial<ConnectionSettings>): void {
    Object.assign(this.settings, applySettings(this.settings, changes))
    this.#configureLinks()

    for (const { endpoint } of getLinks(this.host).all) {
      this.traffic.announceLimit(endpoint)
    }

    this.pool.onSettingsChanged()
    void this.circuits.inRooms.onSettingsChanged()

    for (const overlay of this.#overlays.values()) {
      overlay.onSettingsChanged()
    }
  }

  /**
   * Passes the settings to the core's links. If the upload limit is low, we turn off redundancy and
   * error correction, because both spend bandwidth on sending data twice.
   */
  #configureLinks(): void {
    const { uploadKbps, peerUploadKbps, redundancy, errorCorrection } = this.settings
    const isSlow = Math.min(uploadKbps, peerUploadKbps) < SLOW_KBPS

    this.#areLinksConfigured = true
    this.#probes.repeatsDatagrams = errorCorrection === 'on' && !isSlow
    getLinkTuning(this.host).configure({
      ...this.settings,
      redundancy: isSlow ? 'off' : redundancy,
      shaper: this.traffic.shaper,
    })
  }

  /**
   * Implements `hold()`, which keeps a direct link to the peer open. The peer may be connected
   * more than once. An `Endpoint` selects one of its connections, whereas an id matches any.
   */
  hold(peer: Contact | string): HeldLink {
    this.host.signal.throwIfAborted()

    const id = typeof peer === 'string' ? peer : peer?.id
    if (typeof id !== 'string') {
      throw new TypeError('hold: the second argument must be a peer or its id')
    }

    const isEndpoint = typeof peer !== 'string' && 'connectionId' in peer
    const target = isEndpoint ? (peer as Endpoint) : (id as PeerId)
    const link = getLinks(this.host).find(target)
    if (link === undefined) {
      throw new WaypostError('peer-unreachable', `the peer ${id} shares no room with this client`)
    }

    return holdLink(link.endpoint, this.host, this.pool, this.traffic)
  }

  hasOverlay(id: number): boolean {
    return this.#overlays.has(id)
  }

  /** Routes the frames with this id to the overlay, until the signal is aborted. */
  addOverlay(id: number, overlay: JoinedOverlay, signal: AbortSignal): void {
    this.#overlays.set(id, overlay)
    signal.addEventListener('abort', () => this.#overlays.delete(id), { once: true })
  }

  /** Handles a frame from another peer's connections feature. */
  receive(from: Endpoint, bytes: Uint8Array): void {
    if (this.host.signal.aborted) {
      return
    }

    const frame = tryDecodeFrame(bytes)
    if (frame === undefined) {
      return this.host.report.dropped('malformed')
    }

    switch (frame.kind) {
      case 'probe':
        return // A probe needs no reply, because the link acknowledges it.

      case 'limit':
        // The peer asks us to limit our sending rate. The core's links bypass `Traffic` until they
        // have been configured, so we configure them now if the application never has.
        if (!this.#areLinksConfigured && Number.isFinite(frame.kbps)) {
          this.#configureLinks()
        }
        return this.traffic.setPeerLimit(from, frame)

      case 'keepOpen':
        return this.pool.setHeldByPeer(from, frame.isNeeded)

      case 'forward':
      case 'forwarded':
      case 'relayOffer':
        return this.circuits.receive(from, frame)

      default:
        return this.#routeToOverlay(from, frame)
    }
  }

  #routeToOverlay(from: Endpoint, frame: OverlayFrame): void {
    const overlay = this.#overlays.get(frame.overlay)
    if (overlay !== undefined) {
      return overlay.receive(from, frame)
    }

    // We have not joined that overlay, so if the peer asks to become our neighbour (`graft`), we
    // refuse (`prune`).
    if (frame.kind === 'topology' && frame.message.kind === 'graft') {
      void this.traffic.sendNow(from, { ...frame, message: { kind: 'prune' } })
    } else {
      this.host.report.dropped('stale')
    }
  }
}
