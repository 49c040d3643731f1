// Sends the frames of the connections feature within the client's bandwidth limits, and exchanges
// those limits with peers. The bandwidth machine (protocol/connections/bandwidth) decides when each
// frame may go. The core's own messages and streams ask the same machine, through shaper.ts.

import { Bandwidth } from '../../protocol/connections/bandwidth/machine.ts'
import type { Limit, SendPolicy } from '../../protocol/connections/bandwidth/types.ts'
import {
  encodeFrame,
  type Frame,
  parseEndpointKey,
  toEndpointKey,
} from '../../protocol/connections/frames.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { type Endpoint, type FeatureHost, nowMs } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import { BandwidthRunner, type FrameEffect } from './bandwidth-runner.ts'
import { Shaper } from './shaper.ts'
import { trySend } from './try-send.ts'
import type { OverlaySendOptions } from './types.ts'

/** The size of a link's largest encrypted packet, together with the frame that forwards it. */
const FORWARDED_BYTES_MAX = 66_000

export class Traffic {
  readonly shaper: Shaper
  readonly #host: FeatureHost
  /** Returns true during a call, a game or a chat. */
  readonly #isInteractive: () => boolean
  readonly #machine: Bandwidth
  readonly #runner: BandwidthRunner

  constructor(host: FeatureHost, settings: ConnectionSettings, isInteractive: () => boolean) {
    this.#host = host
    this.#isInteractive = isInteractive
    this.#machine = new Bandwidth({
      settings,
      isLive: () => this.shouldBulkYield,
      getRoundTripMs: (peer) => getLinks(host).find(parseEndpointKey(peer))?.roundTripMs,
    })
    this.#runner = new BandwidthRunner(this.#machine, (effect) => this.#sendForMachine(effect))
    this.shaper = new Shaper(this.#machine, this.#runner, host.signal)

    getLinks(host).onChange((endpoint) => {
      const hasEnded = getLinks(host).find(endpoint) === undefined
      const kind = hasEnded ? 'linkEnded' : 'pathChanged'
      this.#runner.dispatch({ kind, peer: toEndpointKey(endpoint) })
      this.announceLimit(endpoint)
    })

    host.signal.addEventListener('abort', () => this.#runner.close(), { once: true })

    if (host.signal.aborted) {
      this.#runner.close()
    }
  }

  /** True while we have traffic that is sensitive to latency, for which bulk streams make way. */
  get shouldBulkYield(): boolean {
    return this.#isInteractive() || this.shaper.hasLiveStream
  }

  // ---- this feature's own frames ----------------------------------------------------------------

  /**
   * Sends a frame as soon as the bandwidth limits allow it. Resolves to false if the frame is
   * refused or lost.
   */
  send(to: Endpoint, frame: Frame, options: OverlaySendOptions): Promise<boolean> {
    const { priority = 'normal', share = 'live', forOthers = false, reliable = true } = options
    const bytes = encodeFrame(frame)

    if (this.#host.signal.aborted || getLinks(this.#host).find(to) === undefined) {
      return Promise.resolve(false)
    }

    const peer = toEndpointKey(to)
    const request = {
      kind: 'wholeMessage',
      peer,
      bytes: bytes.length,
      share,
      priority,
      forOthers,
    } as const

    return new Promise((resolve) => {
      // Messages that are granted bandwidth at the same time are sent in the same task, so the link
      // can put them in one packet.
      this.#runner.request(request, (grantedBytes) => {
        const isRefused = grantedBytes === 0
        resolve(isRefused ? false : this.#transmit(to, bytes, { priority, reliable }))
      })
    })
  }

  /**
   * Returns true if a packet that we forward to this peer has to wait for bandwidth. We always
   * check for one of the largest size, so that senders of small packets get no advantage.
   */
  mustDelayForwarding(endpointKey: string): boolean {
    // If the link has ended, there is nothing to wait for, and `send` refuses the packet. Asking
    // the machine would recreate its state for that peer.
    const hasLink = getLinks(this.#host).find(parseEndpointKey(endpointKey)) !== undefined
    return hasLink && !this.#machine.mayForward(endpointKey, FORWARDED_BYTES_MAX, nowMs())
  }

  /** Sends a small control frame with the highest priority, bypassing all bandwidth limits. */
  sendNow(to: Endpoint, frame: Frame): Promise<boolean> {
    return this.#transmit(to, encodeFrame(frame), { priority: 'critical' })
  }

  /**
   * Hands a frame to the link. The share `exempt` keeps the link from applying the bandwidth limits
   * to it a second time.
   */
  #transmit(to: Endpoint, bytes: Uint8Array, options: OverlaySendOptions): Promise<boolean> {
    return trySend(this.#host, to, bytes, { ...options, share: 'exempt' })
  }

  /** Sends one of the machine's own frames: a probe that measures the link, or our limit. */
  #sendForMachine(effect: FrameEffect): void {
    const { peer } = effect
    const to = parseEndpointKey(peer)

    if (effect.kind === 'sendLimit') {
      void this.sendNow(to, { ...effect, kind: 'limit' })
    } else {
      const probing = this.sendNow(to, { kind: 'probe' })
      void probing.then(() => this.#runner.dispatch({ kind: 'probeSettled', peer }))
    }
  }

  // ---- limits and measurements per peer ---------------------------------------------------------

  /**
   * Tells a peer our download limit, if we have one. A peer that is not reachable yet is skipped,
   * so that the announcement does not start an exchange of keys.
   */
  announceLimit(to: Endpoint): void {
    if (this.#machine.isDownloadLimited && getLinks(this.#host).find(to)?.isReachable) {
      this.#runner.dispatch({ kind: 'announceLimit', peer: toEndpointKey(to) })
    }
  }

  /** Records the rate that a peer asks for. With `isLive`, our bulk streams to it must yield. */
  setPeerLimit(from: Endpoint, { isLive, kbps }: Limit): void {
    this.#runner.dispatch({ kind: 'limitReceived', peer: toEndpointKey(from), isLive, kbps })
  }

  getSendPolicy(endpoint: Endpoint): SendPolicy {
    return this.#machine.policy(toEndpointKey(endpoint), nowMs())
  }

  measuredKbps(endpoint: Endpoint): number | undefined {
    return this.#machine.measuredKbps(toEndpointKey(endpoint))
  }
}
