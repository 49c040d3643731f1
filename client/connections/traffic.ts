// Enforces a client's bandwidth limits. The core's links and streams, and this feature's own
// frames, ask this class before they send. It passes each request to the bandwidth machine
// (protocol/connections/bandwidth), and makes the sender wait until the machine allows it.
//
// Each request to send gets a *ticket*, which the machine answers by granting some bytes from the
// *share* for that kind of traffic, such as `live` or `bulk`. `exempt` traffic has no limit.
// The machine's name for a `peer` is the key of its endpoint, a string.
//
// A link splits each message into fragments, queues them in one of its lanes, and encrypts them in
// packets called *records*.

import { Bandwidth } from '../../protocol/connections/bandwidth/machine.ts'
import type {
  BandwidthEffect,
  BandwidthInput,
  Limit,
  SendPolicy,
} from '../../protocol/connections/bandwidth/types.ts'
import {
  encodeFrame,
  type Frame,
  parseEndpointKey,
  toEndpointKey,
} from '../../protocol/connections/frames.ts'
import { LIVE_MS } from '../../protocol/connections/limits.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import type { Share } from '../../protocol/core/base/traffic.ts'
import { type Endpoint, type FeatureHost, MachineRunner, nowMs } from '../core/index.ts'
import { getLinks, type StreamShaper } from '../core/internals.ts'
import { trySend } from './try-send.ts'
import type { OverlaySendOptions } from './types.ts'

/**
 * A broadcast through the edge has no single receiver. It is sent to this pseudo-peer, so that the
 * limits per peer apply to it too.
 */
const EDGE_PEER = 'edge/'
/** The size of the largest record, together with the frame in which it is forwarded. */
const FORWARDED_BYTES_MAX = 66_000
/** What a request is granted if the machine refuses it, or if the client closes while it waits. */
const NOTHING_GRANTED = 0

interface LaneCredit {
  bytes: number
  /** True while a request for more bytes is waiting for its grant. */
  isRequested: boolean
}

export class Traffic implements StreamShaper {
  readonly #host: FeatureHost
  /** Returns true during a call, a game or a chat. Live streams are tracked here instead. */
  readonly #isInteractive: () => boolean
  readonly #machine: Bandwidth
  readonly #runner: MachineRunner<BandwidthInput, BandwidthEffect>
  /** The callback of each request that has not been granted yet, by ticket. */
  readonly #waiting = new Map<number, (bytes: number) => void>()
  /**
   * The bytes that each lane of a link has been granted but has not sent. They belong to the lane
   * rather than to a message, so that a message that times out while it waits does not waste its
   * grant.
   */
  readonly #credits = new WeakMap<Endpoint, Record<string, LaneCredit>>()
  #lastTicket = 0
  /** When a stream with the share `live` last asked to send. */
  #liveStreamAtMs = 0

  constructor(host: FeatureHost, settings: ConnectionSettings, isInteractive: () => boolean) {
    this.#host = host
    this.#isInteractive = isInteractive
    this.#machine = new Bandwidth({
      settings,
      isLive: () => this.isLive,
      getRoundTripMs: (peer) => getLinks(host).find(parseEndpointKey(peer))?.roundTripMs,
    })

    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    getLinks(host).onChange((endpoint) => {
      const hasEnded = getLinks(host).find(endpoint) === undefined
      const kind = hasEnded ? 'linkEnded' : 'pathChanged'
      this.#runner.dispatch({ kind, peer: toEndpointKey(endpoint) })
      this.announceLimit(endpoint)
    })

    host.signal.addEventListener('abort', () => this.#close(), { once: true })

    if (host.signal.aborted) {
      this.#close()
    }
  }

  /**
   * True during a call, a game or a live stream. Bulk streams then yield. A message does not count
   * just because it uses the share `live`.
   */
  get isLive(): boolean {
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

    return new Promise((resolve) => {
      // Messages that are granted bandwidth at the same time are sent in the same task, so the link
      // can pack them into one record.
      const ticket = this.#newTicket((grantedBytes) => {
        const isRefused = grantedBytes === NOTHING_GRANTED
        resolve(isRefused ? false : this.#transmit(to, bytes, { priority, reliable }))
      })

      this.#runner.dispatch({
        kind: 'wholeMessage',
        ticket,
        peer: toEndpointKey(to),
        bytes: bytes.length,
        share,
        priority,
        forOthers,
      })
    })
  }

  /**
   * Returns true if the forwarding limits allow us to forward an encrypted record to this peer now.
   * We always check for a record of the largest size, so that senders of small records get no
   * advantage.
   */
  mayForward(peer: string): boolean {
    // If the link has ended, asking the machine would recreate its state for that peer. We let the
    // record through instead, and `send` then refuses it.
    if (getLinks(this.#host).find(parseEndpointKey(peer)) === undefined) {
      return true
    }

    return this.#machine.mayForward(peer, FORWARDED_BYTES_MAX, nowMs())
  }

  /** Sends a small control frame with the highest priority, bypassing all bandwidth limits. */
  sendNow(to: Endpoint, frame: Frame): Promise<boolean> {
    return this.#transmit(to, encodeFrame(frame), { priority: 'critical' })
  }

  // ---- the core's messages and streams ----------------------------------------------------------

  /**
   * Returns a gate for one reliable message, or undefined if no limit applies to it. The link calls
   * the gate before each fragment, and sends the fragment only if the result is true.
   */
  gateOf(
    link: Endpoint & { wake(): void },
    lane: string,
    options: Parameters<FeatureHost['peers']['send']>[2] = {},
  ): ((bytes: number) => boolean) | undefined {
    const { priority = 'normal', share = defaultShareOf(lane) } = options
    const peer = toEndpointKey(link)

    // An application's message also counts towards `sendsPerSecond`, but only once.
    let startsAppMessage = lane === 'messages'
    if (share === 'exempt' || !this.#machine.isMessageLimited(peer, { startsAppMessage })) {
      return undefined
    }

    const request = { kind: 'fragment', peer, share, priority } as const
    const credit = this.#getCredit(link, lane)

    return (bytes: number) => {
      const mayRequest = !credit.isRequested && !this.#host.signal.aborted
      if (credit.bytes < bytes && mayRequest) {
        const ticket = this.#newCreditTicket(credit, link)
        this.#runner.dispatch({ ...request, ticket, bytes, startsAppMessage })
        startsAppMessage = false
      }

      // The grant may have come at once, so we look at the credit again.
      if (credit.bytes >= bytes) {
        credit.bytes -= bytes
        return true
      }

      // A closing client has only a second to send its last messages, so it needs no credit.
      const isClosing = this.#host.signal.aborted
      return isClosing
    }
  }

  /** Returns a ticket whose grant adds to the credit, and makes the link call its gate again. */
  #newCreditTicket(credit: LaneCredit, link: { wake(): void }): number {
    credit.isRequested = true

    return this.#newTicket((grantedBytes) => {
      credit.bytes += grantedBytes
      credit.isRequested = false
      link.wake()
    })
  }

  #getCredit(link: Endpoint, lane: string): LaneCredit {
    const credits = this.#credits.get(link) ?? {}
    this.#credits.set(link, credits)
    credits[lane] ??= { bytes: 0, isRequested: false }

    return credits[lane]
  }

  /** Resolves when a frame may be sent to the edge. Returns undefined if it need not wait. */
  broadcastTurn(bytes: number): Promise<unknown> | undefined {
    if (
      this.#host.signal.aborted ||
      !this.#machine.isMessageLimited(EDGE_PEER, { startsAppMessage: false })
    ) {
      return undefined
    }

    // All frames use one priority, so that they stay in order. If the machine's queue is full, it
    // refuses the frame, but that resolves the promise too, and the frame is sent anyway.
    const request = {
      peer: EDGE_PEER,
      bytes,
      share: 'live',
      priority: 'normal',
      forOthers: false,
    } as const

    return new Promise((resolve) =>
      this.#runner.dispatch({ kind: 'wholeMessage', ticket: this.#newTicket(resolve), ...request }),
    )
  }

  /**
   * Resolves to the number of bytes that a stream may send. Returns undefined if it need not wait.
   */
  waitForTurn(to: Endpoint, share: Share, bytes: number): Promise<number> | undefined {
    if (share === 'live') {
      this.#liveStreamAtMs = nowMs()
    }

    const peer = toEndpointKey(to)
    if (this.#host.signal.aborted || !this.#machine.isStreamLimited(peer, share, nowMs())) {
      return undefined
    }

    return new Promise((resolve) => {
      this.#runner.dispatch({
        kind: 'stream',
        ticket: this.#newTicket(resolve),
        peer,
        bytes,
        share,
        priority: 'normal',
      })
    })
  }

  /** Counts stream data of ours that the peer has acknowledged, or data that it has sent us. */
  countStreamData(endpoint: Endpoint, direction: 'sent' | 'received', bytes: number): void {
    const peer = toEndpointKey(endpoint)
    if (direction === 'sent') {
      this.#runner.dispatch({ kind: 'streamDataAcknowledged', peer, bytes })
    } else {
      this.#runner.dispatch({ kind: 'streamDataReceived', peer })
    }
  }

  /** Counts a message from the peer towards our download limit. */
  received(from: Endpoint, bytes: number): void {
    if (this.#machine.isDownloadLimited) {
      this.#runner.dispatch({ kind: 'messageReceived', peer: toEndpointKey(from), bytes })
    }
  }

  // ---- limits and measurements per peer ---------------------------------------------------------

  /**
   * Tells a peer our download limit, if we have one. A peer that is not reachable yet is skipped,
   * so that the announcement does not start a handshake.
   */
  announceLimit(to: Endpoint): void {
    if (this.#machine.isDownloadLimited && getLinks(this.#host).find(to)?.isReachable) {
      this.#runner.dispatch({ kind: 'announceLimit', peer: toEndpointKey(to) })
    }
  }

  /** Records the limit that a peer has asked us to observe. */
  setPeerLimit(from: Endpoint, { isLive, kbps }: Limit): void {
    this.#runner.dispatch({ kind: 'limitReceived', peer: toEndpointKey(from), isLive, kbps })
  }

  policy(endpoint: Endpoint): SendPolicy {
    return this.#machine.policy(toEndpointKey(endpoint), nowMs())
  }

  measuredKbps(endpoint: Endpoint): number | undefined {
    return this.#machine.measuredKbps(toEndpointKey(endpoint))
  }

  // ---- running the machine ----------------------------------------------------------------------

  #newTicket(onGrant: (bytes: number) => void): number {
    this.#lastTicket++
    this.#waiting.set(this.#lastTicket, onGrant)
    return this.#lastTicket
  }

  /**
   * Hands a frame to the link. The share `exempt` keeps the link from applying the bandwidth limits
   * to it a second time.
   */
  #transmit(to: Endpoint, bytes: Uint8Array, options: OverlaySendOptions): Promise<boolean> {
    return trySend(this.#host, to, bytes, { ...options, share: 'exempt' })
  }

  #perform(effect: BandwidthEffect): void {
    switch (effect.kind) {
      case 'grant':
        return this.#answer(effect.ticket, effect.bytes)

      case 'refuse':
        return this.#answer(effect.ticket, NOTHING_GRANTED)

      case 'sendProbe': {
        const { peer } = effect
        this.sendNow(parseEndpointKey(peer), { kind: 'probe' }).then(() =>
          this.#runner.dispatch({ kind: 'probeSettled', peer }),
        )
        return
      }

      case 'sendLimit':
        this.sendNow(parseEndpointKey(effect.peer), { ...effect, kind: 'limit' })
        return
    }
  }

  #answer(ticket: number, grantedBytes: number): void {
    const onGrant = this.#waiting.get(ticket)
    this.#waiting.delete(ticket)
    onGrant?.(grantedBytes)
  }

  /** Stops the machine, and answers each waiting request with a grant of no bytes. */
  #close(): void {
    this.#runner.stop()

    for (const onGrant of this.#waiting.values()) {
      onGrant(NOTHING_GRANTED)
    }

    this.#waiting.clear()
  }
}

/**
 * The application's messages use the lane `messages`, and its replies and presence use `replies`.
 * Only these two lanes are limited by default.
 */
function defaultShareOf(lane: string): 'live' | 'exempt' {
  const isApplicationLane = lane === 'messages' || lane === 'replies'
  return isApplicationLane ? 'live' : 'exempt'
}
