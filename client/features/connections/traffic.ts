// Applies a client's bandwidth limits. It sends the frames of the connections feature within those
// limits, and exchanges the limits with peers. It is also the core's shaper, which links and
// streams ask before they send. The bandwidth machine (protocol/features/connections/bandwidth)
// answers each request with one grant, at once or later.
//
// Each of the shaper's methods that can delay a sender returns undefined if no limit applies.
// Nothing is limited while the client closes, because it has only a second left then.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Share } from '../../../protocol/core/base/traffic.ts'
import type { SequenceName } from '../../../protocol/core/link/frames.ts'
import { Bandwidth } from '../../../protocol/features/connections/bandwidth/machine.ts'
import type {
  BandwidthEffect,
  BandwidthInput,
  Limit,
  SendPolicy,
} from '../../../protocol/features/connections/bandwidth/types.ts'
import {
  encodeFrame,
  type Frame,
  parseEndpointKey,
  toEndpointKey,
} from '../../../protocol/features/connections/frames.ts'
import { LIVE_MS } from '../../../protocol/features/connections/limits.ts'
import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import {
  type Alarm,
  type Endpoint,
  type FeatureHost,
  getLinks,
  MachineRunner,
  nowMs,
  type StreamShaper,
  setAlarm,
} from '../../host/index.ts'
import type { OverlaySendOptions } from './types.ts'

/** The size of a link's largest encrypted packet, together with the frame that forwards it. */
const FORWARDED_BYTES_MAX = 66_000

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
 * message, so that a message that times out while it waits does not waste its grant. Each priority
 * has its own, so that an urgent message does not wait for the grant of one that it overtakes.
 */
interface LaneCredit {
  bytes: number
  isAwaitingGrant: boolean
}

type WithoutTicket<Input> = Input extends { ticket: number } ? Omit<Input, 'ticket'> : never

/** A request to send a whole message, a fragment of one, or the data of a stream. */
type BandwidthRequest = WithoutTicket<BandwidthInput>

export class Traffic implements StreamShaper {
  readonly #host: FeatureHost
  /** Returns true during a call, a game or a chat. */
  readonly #isInteractive: () => boolean
  readonly #machine: Bandwidth
  readonly #runner: MachineRunner<BandwidthInput, BandwidthEffect>
  readonly #credits = new WeakMap<Endpoint, Record<string, LaneCredit>>()
  /** Wakes a link when the first of its closed windows opens, by endpoint key. */
  readonly #windowAlarms = new Map<string, Alarm>()
  /** When a stream with the share `live` last asked to send. */
  #liveStreamAtMs = 0
  /** The callback of each request that has not been granted yet, by ticket. */
  readonly #waiting = new Map<number, (grantedBytes: number) => void>()
  #lastTicket = 0

  constructor(host: FeatureHost, settings: ConnectionSettings, isInteractive: () => boolean) {
    this.#host = host
    this.#isInteractive = isInteractive
    this.#machine = new Bandwidth({
      settings,
      isLive: () => this.shouldBulkYield,
      getRoundTripMs: (peer) => getLinks(host).find(parseEndpointKey(peer))?.roundTripMs,
    })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))

    getLinks(host).onChange((endpoint) => {
      const hasEnded = getLinks(host).find(endpoint) === undefined
      if (hasEnded) {
        this.#windowAlarms.get(toEndpointKey(endpoint))?.cancel()
        this.#windowAlarms.delete(toEndpointKey(endpoint))
      }

      const kind = hasEnded ? 'linkEnded' : 'pathChanged'
      this.#runner.dispatch({ kind, peer: toEndpointKey(endpoint) })
      this.announceLimit(endpoint)
    })

    host.signal.addEventListener('abort', () => this.#close(), { once: true })

    if (host.signal.aborted) {
      this.#close()
    }
  }

  /** True while we have traffic that is sensitive to latency, for which bulk streams make way. */
  get shouldBulkYield(): boolean {
    return this.#isInteractive() || nowMs() < this.#liveStreamAtMs + LIVE_MS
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
      this.#request(request, (grantedBytes) => {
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
  sendNow(to: Endpoint, frame: Frame, { waitsForKeys = false } = {}): Promise<boolean> {
    return this.#transmit(to, encodeFrame(frame), { priority: 'critical', waitsForKeys })
  }

  /**
   * Hands a frame to the link. The share `exempt` keeps the link from applying the bandwidth limits
   * to it a second time.
   */
  #transmit(to: Endpoint, bytes: Uint8Array, options: SendOptions): Promise<boolean> {
    return trySend(this.#host, to, bytes, { ...options, share: 'exempt' })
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

  // ---- the core's messages ----------------------------------------------------------------------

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
    const credit = this.#getOrAddCredit(link, `${lane} ${priority}`)

    return (bytes) => {
      if (credit.bytes < bytes && !credit.isAwaitingGrant && !this.#host.signal.aborted) {
        this.#topUp(credit, link, { ...request, bytes, startsAppMessage: owesMessageCharge })
        owesMessageCharge = false
      }

      // The grant may have come at once.
      if (credit.bytes >= bytes) {
        credit.bytes -= bytes
        return true
      }

      return this.#host.signal.aborted
    }
  }

  #getOrAddCredit(link: Endpoint, key: string): LaneCredit {
    const credits = this.#credits.get(link) ?? {}
    this.#credits.set(link, credits)
    credits[key] ??= { bytes: 0, isAwaitingGrant: false }

    return credits[key]
  }

  /** Asks for more credit. The grant wakes the link, which then calls its gate again. */
  #topUp(credit: LaneCredit, link: GatedLink, request: BandwidthRequest): void {
    credit.isAwaitingGrant = true
    this.#request(request, (grantedBytes) => {
      credit.bytes += grantedBytes
      credit.isAwaitingGrant = false
      link.wake()
    })
  }

  /** Resolves when a frame may be sent to the edge. A broadcast is only delayed, never refused. */
  waitToBroadcast(bytes: number): Promise<unknown> | undefined {
    if (
      this.#host.signal.aborted ||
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

    return new Promise((resolve) => this.#request(request, resolve))
  }

  /** Counts a message from the peer towards our download limit. */
  countMessage(from: Endpoint, bytes: number): void {
    if (this.#machine.isDownloadLimited) {
      this.#runner.dispatch({ kind: 'messageReceived', peer: toEndpointKey(from), bytes })
    }
  }

  /** Counts what has arrived in a sequence, and returns the window that our download limit allows. */
  limitWindow(
    link: GatedLink,
    { lane, priority }: SequenceName,
    bytes: number,
  ): number | undefined {
    if (lane === 'service' || !this.#machine.isDownloadLimited || this.#host.signal.aborted) {
      return undefined
    }

    const peer = toEndpointKey(link)
    const window = this.#machine.updateWindow(peer, `${lane} ${priority}`, bytes, nowMs())
    if (window?.kind !== 'closed') {
      return window?.bytes
    }

    const alarm = this.#windowAlarms.get(peer)
    if (alarm === undefined || window.untilMs < alarm.atMs) {
      const wake = () => {
        this.#windowAlarms.delete(peer)
        link.wake()
      }

      alarm?.cancel()
      this.#windowAlarms.set(peer, setAlarm(Math.ceil(window.untilMs), wake))
    }

    return 0
  }

  // ---- the core's streams -----------------------------------------------------------------------

  /** Resolves to the number of bytes that a stream may send. */
  waitForTurn(to: Endpoint, share: Share, bytes: number): Promise<number> | undefined {
    if (share === 'live') {
      this.#liveStreamAtMs = nowMs()
    }

    const peer = toEndpointKey(to)
    if (this.#host.signal.aborted || !this.#machine.isStreamLimited(peer, share, nowMs())) {
      return undefined
    }

    const request = { kind: 'stream', peer, bytes, share, priority: 'normal' } as const
    return new Promise((resolve) => this.#request(request, resolve))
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

  // ---- requests to the machine, and its answers -------------------------------------------------

  /** Calls `onGrant` once, possibly before returning. A refusal is a grant of no bytes. */
  #request(request: BandwidthRequest, onGrant: (grantedBytes: number) => void): void {
    const ticket = ++this.#lastTicket
    this.#waiting.set(ticket, onGrant)
    this.#runner.dispatch({ ...request, ticket })
  }

  /** Stops the machine, and refuses the waiting requests. */
  #close(): void {
    this.#runner.stop()

    for (const alarm of this.#windowAlarms.values()) {
      alarm.cancel()
    }

    for (const ticket of this.#waiting.keys()) {
      this.#grant(ticket, 0)
    }
  }

  #perform(effect: BandwidthEffect): void {
    switch (effect.kind) {
      case 'grant':
        return this.#grant(effect.ticket, effect.bytes)

      case 'refuse':
        return this.#grant(effect.ticket, 0)

      case 'sendLimit':
        void this.sendNow(parseEndpointKey(effect.peer), { ...effect, kind: 'limit' })
        return

      case 'sendProbe': {
        const { peer } = effect
        const probing = this.sendNow(parseEndpointKey(peer), { kind: 'probe' })
        void probing.then(() => this.#runner.dispatch({ kind: 'probeSettled', peer }))
      }
    }
  }

  #grant(ticket: number, bytes: number): void {
    const onGrant = this.#waiting.get(ticket)
    this.#waiting.delete(ticket)
    onGrant?.(bytes)
  }
}

type SendOptions = Parameters<FeatureHost['peers']['send']>[2]

/**
 * Resolves to false if the frame was not delivered. Losing a peer is normal here, but any other
 * failure, such as a full queue, is also counted in the client's status.
 */
export function trySend(
  host: FeatureHost,
  to: Endpoint,
  bytes: Uint8Array,
  options: SendOptions,
): Promise<boolean> {
  const onFailure = (error: unknown) => {
    if (!isPeerLost(error)) {
      host.report.failure('sending to a peer')(error)
    }

    return false
  }

  return host.peers.send(to, bytes, options).then(() => true, onFailure)
}

function isPeerLost(error: unknown): boolean {
  const code = error instanceof WaypostError ? error.code : undefined
  return code === 'peer-unreachable' || code === 'timeout'
}
