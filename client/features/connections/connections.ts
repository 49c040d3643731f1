// Creates the connection pool, bandwidth shaping (traffic.ts) and circuits of one client, and
// routes incoming frames to them and to the overlays. loader.ts loads this file on first use.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isPeerId, type PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type OverlayFrame,
  toEndpointKey,
  tryDecodeFrame,
} from '../../../protocol/features/connections/frames.ts'
import { DEGREE_MAX, SLOW_KBPS } from '../../../protocol/features/connections/limits.ts'
import {
  CHOICES,
  type ConnectionSettings,
  DEFAULTS,
  NUMBERS,
  RATES,
  SERVER_DEFAULTS,
  SETTING_RANGES,
} from '../../../protocol/features/connections/settings.ts'
import {
  type Contact,
  checkChoice,
  checkOptions,
  type Endpoint,
  type FeatureHost,
  getLinks,
  getLinkTuning,
  isServer,
  nowMs,
  setAlarm,
} from '../../host/index.ts'
import { Circuits } from './circuits.ts'
import type { Probes } from './paths/probes.ts'
import { Pool } from './pool.ts'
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
  readonly settings: ConnectionSettings = { ...(isServer() ? SERVER_DEFAULTS : DEFAULTS) }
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
    getLinkTuning(host).configure({ streamShaper: this.traffic })
    host.report.status(() => ({
      held: this.#countHeldLinks(),
      circuits: this.circuits.size,
      // The peers that forward our circuits to other members of a room.
      relays: this.circuits.roomStatus,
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
    void this.circuits.onSettingsChanged()

    for (const overlay of this.#overlays.values()) {
      overlay.onSettingsChanged()
    }
  }

  /**
   * Passes the settings to the core's links. If the upload limit is low, we turn off redundancy and
   * error correction, because both spend bandwidth on sending data twice.
   */
  #configureLinks(): void {
    const { uploadKbps, peerUploadKbps, errorCorrection } = this.settings
    const isSlow = Math.min(uploadKbps, peerUploadKbps) < SLOW_KBPS

    this.#areLinksConfigured = true
    this.#probes.repeatsDatagrams = errorCorrection === 'on' && !isSlow
    getLinkTuning(this.host).configure({
      ...this.settings,
      redundancy: isSlow ? 'off' : 'auto',
      shaper: this.traffic,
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

/**
 * Keeps one link open until the application releases it. A failure ends a holder's request to the
 * pool, so we repeat that request each time.
 */
function holdLink(
  { id, connectionId }: Endpoint,
  host: FeatureHost,
  pool: Pool,
  traffic: Traffic,
): HeldLink {
  // The caller's object may be the core's whole link, which the application must not get.
  const endpoint = { id, connectionId }
  let state: HeldLink['state'] = 'connecting'

  const release = () => {
    state = 'released'
    holder.close()
  }

  const onFailed = () => {
    const isPeerGone = getLinks(host).find(endpoint) === undefined
    if (isPeerGone) {
      return release()
    }

    // Ask again in a later task, once the pool has finished handling the failure. The pool applies
    // a backoff, and ignores the request if the link has been released by then.
    state = 'connecting'
    setAlarm(nowMs(), () => holder.hold(endpoint))
  }

  const holder = pool.createHolder({
    changed: (_, linkState) => {
      if (linkState === 'failed') {
        onFailed()
      } else {
        state = linkState
      }
    },
    // When the pool is full, we offer it no link to close.
    leastUseful: () => undefined,
  })

  holder.hold(endpoint)
  return {
    peer: endpoint,
    get state() {
      return host.signal.aborted ? 'released' : state
    },
    get roundTripMs() {
      return getLinks(host).find(endpoint)?.roundTripMs
    },
    get rateKbps() {
      return traffic.measuredKbps(endpoint)
    },
    release,
    [Symbol.dispose]: release,
  }
}

// ---- the checks of `configure()` ----------------------------------------------------------------

/** How long the answer to a ping may take on a slow but healthy link. */
const PONG_WAIT_MS = 1_500

/** In each pair, the first setting must not exceed the second. */
const ORDERED_PAIRS = [
  ['degreeLow', 'degree'],
  ['degree', 'degreeHigh'],
  ['linksMin', 'linksMax'],
  ['suspectMs', 'failMs'],
  ['hubsMin', 'hubsMax'],
  ['hubReleasePercent', 'hubPromotePercent'],
] as const

/** Returns the settings with the changes applied. Throws if the result is invalid. */
export function applySettings(
  settings: ConnectionSettings,
  changes: Partial<ConnectionSettings>,
): ConnectionSettings {
  checkOptions('configure', changes, Object.keys(DEFAULTS))

  const merged = { ...settings, ...changes }
  for (const [name, value] of Object.entries(merged)) {
    if (name in CHOICES) {
      checkChoice(`configure: ${name}`, value, CHOICES[name as keyof typeof CHOICES])
    } else if (name in RATES || name in NUMBERS) {
      checkNumber(name, value)
    }
  }

  if (!Array.isArray(merged.supernodes) || !merged.supernodes.every(isPeerId)) {
    throw new TypeError('configure: supernodes must be an array of peer ids')
  }

  for (const [low, high] of ORDERED_PAIRS) {
    if (merged[low] > merged[high]) {
      throw new RangeError(
        `configure: ${low} (${merged[low]}) must not exceed ${high} (${merged[high]})`,
      )
    }
  }

  for (const [name, [min, max]] of Object.entries(SETTING_RANGES)) {
    const value = merged[name as keyof typeof SETTING_RANGES]
    if (value < min || value > max) {
      throw new RangeError(`configure: ${name} must be from ${min} to ${max}, not ${value}`)
    }
  }

  // Otherwise a healthy but idle link would be suspected, or even closed, between two pings.
  if (merged.suspectMs < merged.pingIntervalMs + PONG_WAIT_MS) {
    throw new RangeError(
      `configure: suspectMs must exceed pingIntervalMs by at least ${PONG_WAIT_MS}`,
    )
  }

  if (merged.degreeHigh > DEGREE_MAX) {
    throw new RangeError(`configure: degreeHigh must be at most ${DEGREE_MAX}`)
  }

  return merged
}

function checkNumber(name: string, value: unknown): void {
  if (typeof value !== 'number' || Number.isNaN(value)) {
    throw new TypeError(`configure: ${name} must be a number`)
  }

  const mayBeZero = name === 'superLinks' || name === 'hubLinks'
  if (value === 0 && mayBeZero) {
    return
  }

  if (value <= 0) {
    throw new RangeError(`configure: ${name} must be positive, not ${value}`)
  }

  // Only a rate may be `Infinity`, which means unlimited.
  if (name in NUMBERS && !Number.isFinite(value)) {
    throw new RangeError(`configure: ${name} must be finite`)
  }
}
