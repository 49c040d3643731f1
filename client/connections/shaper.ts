// Applies a client's bandwidth limits to the messages and streams of its core, which asks this
// class before it sends. Each method that can delay a sender returns undefined if no limit applies.
//
// Each kind of traffic has a *share* of the bandwidth, such as `live` or `bulk`. A link splits each
// reliable message into fragments, and queues them in one of its *lanes*.

import type { Bandwidth } from '../../protocol/connections/bandwidth/machine.ts'
import { toEndpointKey } from '../../protocol/connections/frames.ts'
import { LIVE_MS } from '../../protocol/connections/limits.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import type { Share } from '../../protocol/core/base/traffic.ts'
import { type Endpoint, nowMs } from '../core/index.ts'
import type { StreamShaper } from '../core/internals.ts'
import type { BandwidthRequest, BandwidthRunner } from './bandwidth-runner.ts'

/**
 * A broadcast through the edge has no single receiver. It is sent to this pseudo-peer, so that the
 * limits per peer apply to it too.
 */
const EDGE_PEER = 'edge/'

/** The lanes of the application's messages. Its replies and presence have the lane `replies`. */
const MESSAGE_LANES = ['messages', 'broadcasts']

interface GatedLink extends Endpoint {
  /** Makes the link try its waiting fragments again. */
  wake(): void
}

interface GateOptions {
  readonly priority?: Priority | undefined
  /** `exempt` traffic has no limit. That is the default outside the application's lanes. */
  readonly share?: Share | 'exempt' | undefined
}

/** Returns true if a fragment of this size may be sent now, and then charges for it. */
type Gate = (bytes: number) => boolean

/**
 * The bytes that a lane has been granted but has not sent. They belong to the lane rather than to a
 * message, so that a message that times out while it waits does not waste its grant.
 */
interface LaneCredit {
  bytes: number
  isAwaitingGrant: boolean
}

export class Shaper implements StreamShaper {
  /** Tells us whether any limit applies. All inputs go through the runner. */
  readonly #machine: Bandwidth
  readonly #runner: BandwidthRunner
  /** Aborted when the client closes. It has only a second left then, so nothing is limited. */
  readonly #closing: AbortSignal
  readonly #credits = new WeakMap<Endpoint, Record<string, LaneCredit>>()
  /** When a stream with the share `live` last asked to send. */
  #liveStreamAtMs = 0

  constructor(machine: Bandwidth, runner: BandwidthRunner, closing: AbortSignal) {
    this.#machine = machine
    this.#runner = runner
    this.#closing = closing
  }

  get hasLiveStream(): boolean {
    return nowMs() < this.#liveStreamAtMs + LIVE_MS
  }

  // ---- messages ---------------------------------------------------------------------------------

  /** Returns the gate for one reliable message. The link calls it before each fragment. */
  createGate(link: GatedLink, lane: string, options: GateOptions = {}): Gate | undefined {
    const isApplicationLane = MESSAGE_LANES.includes(lane) || lane === 'replies'
    const { priority = 'normal', share = isApplicationLane ? 'live' : 'exempt' } = options
    const peer = toEndpointKey(link)

    // The number of the application's messages per second is limited too. The first request for
    // bytes pays for that.
    let owesMessageCharge = MESSAGE_LANES.includes(lane)
    if (
      share === 'exempt' ||
      !this.#machine.isMessageLimited(peer, { startsAppMessage: owesMessageCharge })
    ) {
      return undefined
    }

    const request = { kind: 'fragment', peer, share, priority } as const
    const credit = this.#getOrAddCredit(link, lane)

    return (bytes) => {
      if (credit.bytes < bytes && !credit.isAwaitingGrant && !this.#closing.aborted) {
        this.#topUp(credit, link, { ...request, bytes, startsAppMessage: owesMessageCharge })
        owesMessageCharge = false
      }

      // The grant may have come at once.
      if (credit.bytes >= bytes) {
        credit.bytes -= bytes
        return true
      }

      return this.#closing.aborted
    }
  }

  #getOrAddCredit(link: Endpoint, lane: string): LaneCredit {
    const credits = this.#credits.get(link) ?? {}
    this.#credits.set(link, credits)
    credits[lane] ??= { bytes: 0, isAwaitingGrant: false }

    return credits[lane]
  }

  /** Asks for more credit. The grant wakes the link, which then calls its gate again. */
  #topUp(credit: LaneCredit, link: GatedLink, request: BandwidthRequest): void {
    credit.isAwaitingGrant = true
    this.#runner.request(request, (grantedBytes) => {
      credit.bytes += grantedBytes
      credit.isAwaitingGrant = false
      link.wake()
    })
  }

  /** Resolves when a frame may be sent to the edge. A broadcast is only delayed, never refused. */
  waitToBroadcast(bytes: number): Promise<unknown> | undefined {
    if (
      this.#closing.aborted ||
      !this.#machine.isMessageLimited(EDGE_PEER, { startsAppMessage: false })
    ) {
      return undefined
    }

    // All frames use one priority, so that they stay in order.
    const request = {
      kind: 'wholeMessage',
      peer: EDGE_PEER,
      bytes,
      share: 'live',
      priority: 'normal',
      forOthers: false,
    } as const

    return new Promise((resolve) => this.#runner.request(request, resolve))
  }

  /** Counts a message from the peer towards our download limit. */
  countMessage(from: Endpoint, bytes: number): void {
    if (this.#machine.isDownloadLimited) {
      this.#runner.dispatch({ kind: 'messageReceived', peer: toEndpointKey(from), bytes })
    }
  }

  // ---- streams ----------------------------------------------------------------------------------

  /** Resolves to the number of bytes that a stream may send. */
  waitForTurn(to: Endpoint, share: Share, bytes: number): Promise<number> | undefined {
    if (share === 'live') {
      this.#liveStreamAtMs = nowMs()
    }

    const peer = toEndpointKey(to)
    if (this.#closing.aborted || !this.#machine.isStreamLimited(peer, share, nowMs())) {
      return undefined
    }

    const request = { kind: 'stream', peer, bytes, share, priority: 'normal' } as const
    return new Promise((resolve) => this.#runner.request(request, resolve))
  }

  /**
   * Our data counts as `sent` once the peer has acknowledged it. Of the data that we receive, the
   * machine needs to know only that the peer is streaming to us.
   */
  countStreamData(endpoint: Endpoint, direction: 'sent' | 'received', bytes: number): void {
    const peer = toEndpointKey(endpoint)
    if (direction === 'sent') {
      this.#runner.dispatch({ kind: 'streamDataAcknowledged', peer, bytes })
    } else {
      this.#runner.dispatch({ kind: 'streamDataReceived', peer })
    }
  }
}
