// The middle of a circuit. While this client is the forwarder of two peers, it passes on their
// requests and records, and shares its bandwidth equally among the senders.
//
// We forward in two cases: between members of our rooms, along the routes that we have offered
// them, and between two neighbours that we have introduced to each other.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { KIB, NO_BYTES } from '../../../protocol/core/base/units.ts'
import { ForwardingQueue } from '../../../protocol/features/connections/bandwidth/forwarding-queue.ts'
import {
  CIRCUIT_TICK_MS,
  type ForwarderTable,
} from '../../../protocol/features/connections/forwarder-table.ts'
import {
  type CircuitFrame,
  parseEndpointKey,
} from '../../../protocol/features/connections/frames.ts'
import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import type { FeatureHost } from '../../host/index.ts'
import { classifyDevice } from './device.ts'
import type { Traffic } from './traffic.ts'

/**
 * How often we try again to forward the records that are waiting for bandwidth or for
 * acknowledgements.
 */
const DRAIN_MS = 20
/**
 * On a slow link, only frames of high priority are forwarded. After we have introduced two peers to
 * each other, this many of their bytes get high priority, so that they can still exchange their
 * keys and connect directly.
 */
const INTRODUCTION_BYTES = 64 * KIB
const INTRODUCED_PAIRS_MAX = 100

interface WaitingFrame {
  /** A record, a request for a circuit, or the notice `closed`. */
  readonly content: CircuitFrame['content']
  readonly bytes: Uint8Array
  readonly from: string
  readonly to: string
}

export class Forwarder {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #traffic: Traffic
  readonly #isNeighbour: (peer: string) => boolean
  /** For each member of our rooms, the other members that we last offered to reach. */
  readonly #offered = new Map<string, readonly { readonly peer: string }[]>()
  readonly #queue = new ForwardingQueue<WaitingFrame>()
  /** For each pair that we have introduced, what remains of its `INTRODUCTION_BYTES`. */
  readonly #introductionBytesLeft = new BoundedMap<string, number>(INTRODUCED_PAIRS_MAX)
  #drainTimer: ReturnType<typeof setTimeout> | undefined
  /** The bytes forwarded since the last offer, from which we compute our load. */
  #forwardedBytes = 0

  constructor(
    host: FeatureHost,
    settings: ConnectionSettings,
    traffic: Traffic,
    isNeighbour: (peer: string) => boolean,
  ) {
    this.#host = host
    this.#settings = settings
    this.#traffic = traffic
    this.#isNeighbour = isNeighbour
  }

  /** Sends each member the list of peers that we can reach for it. Call this once per tick. */
  offer(members: Iterable<string>, table: ForwarderTable): void {
    const usedKbps = (8 * this.#forwardedBytes) / CIRCUIT_TICK_MS
    const load = Math.min(1, usedKbps / this.#settings.forwardKbps)
    this.#forwardedBytes = 0
    this.#offered.clear()

    if (!this.#isWillingToForward) {
      return
    }

    for (const member of members) {
      const routes = table.routesFor(member)
      if (routes.length > 0) {
        const offer = { kind: 'relayOffer', load, routes, region: table.region } as const
        this.#offered.set(member, routes)
        void this.#traffic.sendNow(parseEndpointKey(member), offer)
      }
    }
  }

  /** Forwards a frame along a route that we have offered, or between two of our neighbours. */
  forward(from: string, frame: CircuitFrame): void {
    const { content, bytes } = frame
    const to = frame.peer
    const isOffered = this.#offered.get(from)?.some(({ peer }) => peer === to)
    const hasRoute = isOffered || (this.#isNeighbour(from) && this.#isNeighbour(to))

    if (!hasRoute || !this.#isWillingToForward) {
      // Tell the sender that its circuit leads nowhere, unless it is closing that circuit anyway.
      if (content !== 'closed' && this.#isNeighbour(from)) {
        const refusal = { kind: 'forwarded', content: 'closed', peer: to, bytes: NO_BYTES } as const
        void this.#traffic.sendNow(parseEndpointKey(from), refusal)
      }

      return this.#host.report.dropped('unknown-peer')
    }

    if (!this.#queue.push({ from, to, content, bytes })) {
      this.#host.report.dropped('over-window')
    }

    // While a timer is pending, earlier records are still waiting, and this one takes its turn
    // then.
    if (this.#drainTimer === undefined) {
      this.#drain()
    }
  }

  get #isWillingToForward(): boolean {
    const isEnabled = this.#settings.relay === 'on'
    return isEnabled && classifyDevice(this.#settings) === 'full'
  }

  /** Sends the records that the limits allow now, and tries again later if any remain. */
  #drain(): void {
    const canSendTo = (peer: string) => !this.#traffic.mustDelayForwarding(peer)

    let next = this.#queue.shift(canSendTo)
    while (next !== undefined) {
      void this.#send(next)
      next = this.#queue.shift(canSendTo)
    }

    this.#drainTimer = this.#queue.isEmpty ? undefined : setTimeout(() => this.#drain(), DRAIN_MS)
  }

  async #send(waiting: WaitingFrame): Promise<void> {
    const { from, to, content, bytes } = waiting

    // A frame's `peer` is the far end of the circuit. For the receiver, that is the sender.
    const frame = { kind: 'forwarded', content, peer: from, bytes } as const
    this.#forwardedBytes += bytes.length

    // The queue limits the unacknowledged bytes per receiver. This frame counts towards them until
    // it has been delivered or lost. `send` never rejects.
    const priority = this.#takePriority(waiting)
    await this.#traffic.send(parseEndpointKey(to), frame, { forOthers: true, priority })
    this.#queue.settle(waiting)
  }

  /** Returns `high` while the pair's allowance lasts, and deducts the frame from it. */
  #takePriority({ from, to, content, bytes }: WaitingFrame): 'high' | 'normal' {
    const pair = [from, to].sort().join() // Both directions share one allowance.

    // Two peers that we have introduced begin each attempt to connect with an `overlayRequest`.
    // That refills their allowance.
    const isIntroduction = content === 'overlayRequest'
    const bytesLeft = isIntroduction ? INTRODUCTION_BYTES : this.#introductionBytesLeft.get(pair)
    if (bytesLeft === undefined || bytesLeft < bytes.length) {
      return 'normal'
    }

    this.#introductionBytesLeft.set(pair, bytesLeft - bytes.length)
    return 'high'
  }
}
