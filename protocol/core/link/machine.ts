// A link connects two endpoints. It delivers each message exactly once and in order, over whichever
// path works: a direct connection or the relay.
//
// Each lane is a small reliable transport of its own. sender.ts splits messages into numbered
// fragments and keeps them until they are acknowledged, and receiver.ts reorders and reassembles
// them. Because this happens above the paths, the link can switch paths at any time and simply
// resend what is unacknowledged. path-health.ts decides which path to use. README.md has the
// details.
//
// Invariants
// 1. A message is delivered at most once per epoch, in the order of its lane.
// 2. Unacknowledged fragments are retained, and are resent when the path changes or after a
//    timeout.
// 3. Each message is settled exactly once, as acknowledged, rejected, timed out or abandoned.
// 4. Memory is bounded by the window, the largest message, and the host's queue limit.
// 5. A `wake` input at `wakeAtMs` always changes the state, so the machine cannot spin.

import type { DropReason } from '../base/drops.ts'
import type { Machine } from '../base/machine-interface.ts'
import type { Priority, PrioritySettings } from '../base/priority-queue.ts'
import type { PathName } from '../base/traffic.ts'
import { LANE, type Rejection } from '../wire/frame-registry.ts'
import {
  encodeInPieces,
  type FrameOf,
  type Lane,
  type LinkDataFrame,
  type LinkFrame,
  tryDecode,
} from '../wire/frames.ts'
import type { Unpacked } from './datagrams.ts'
import { LINK_OVERHEAD_BYTES, LINK_WINDOW_BYTES, RESEND_MIN_MS } from './limits.ts'
import type { PathHealth } from './path-health.ts'
import { type Acknowledgement, ReceivingLane, type UnreadBytes } from './receiver.ts'
import { smoothed } from './round-trip.ts'
import { type Gate, SendingLane } from './sender.ts'

/**
 * The minimum interval between acknowledgements on a lane. The first acknowledgement after a pause
 * is sent immediately.
 */
const ACK_SPACING_MS = 10
/**
 * Stream data is acknowledged less often, because no caller waits for these acknowledgements, and
 * sending one costs as much as sending a small message.
 */
const STREAMS_ACK_SPACING_MS = 40
/**
 * An acknowledgement is sent immediately once this number of bytes has arrived since the previous
 * one, so that a fast sender does not stall on a full window.
 */
const ACK_AFTER_BYTES = LINK_WINDOW_BYTES / 2

/**
 * A direct path has one channel for datagrams, and two ordered channels so that large data does not
 * delay small messages.
 */
export type ChannelName = 'control' | 'bulk' | 'gossip'

const CHANNEL_OF = {
  replies: 'control',
  control: 'control',
  streams: 'bulk',
  service: 'control',
} as const

export type LinkInput =
  | {
      readonly kind: 'send'
      readonly token: number
      readonly lane: Lane
      readonly data: Uint8Array
      readonly deadlineMs: number
      readonly priority?: Priority
      readonly gate?: Gate | undefined
    }
  | { readonly kind: 'cancel'; readonly token: number }
  | { readonly kind: 'datagram'; readonly data: Uint8Array }
  | { readonly kind: 'frame'; readonly path: PathName; readonly bytes: Uint8Array }
  /**
   * `roundTripMs` was measured by the handshake, and sets the first timeout of the messages that
   * have waited for it.
   */
  | { readonly kind: 'pathUp'; readonly path: 'relay'; readonly roundTripMs?: number | undefined }
  /**
   * `health` monitors the direct path. The host creates it and passes it in, so that the monitoring
   * code is downloaded only when a link first gets a direct path.
   */
  | { readonly kind: 'pathUp'; readonly path: 'webrtc'; readonly health: PathHealth }
  | { readonly kind: 'pathDown'; readonly path: PathName }
  /**
   * The host's decision about a received message. The application will get the message unless
   * `rejection` is set.
   */
  | {
      readonly kind: 'verdict'
      readonly ticket: Ticket
      readonly rejection?: Rejection | undefined
    }
  /** The application has consumed a message of this size. */
  | { readonly kind: 'consumed'; readonly lane: Lane; readonly bytes: number }
  | { readonly kind: 'abandon' }
  | { readonly kind: 'wake' }

export type LinkEffect =
  | {
      readonly kind: 'transmit'
      readonly path: PathName
      readonly channel: ChannelName
      /** The frame's bytes in several parts, to avoid a copy. */
      readonly frame: readonly Uint8Array[]
    }
  | {
      readonly kind: 'deliver'
      readonly lane: Lane
      readonly data: Uint8Array
      readonly via: PathName
      readonly ticket: Ticket
    }
  | { readonly kind: 'deliverDatagram'; readonly data: Uint8Array; readonly via: PathName }
  | {
      readonly kind: 'settled'
      readonly token: number
      readonly outcome: 'acknowledged'
      readonly via: PathName
    }
  | { readonly kind: 'settled'; readonly token: number; readonly outcome: 'timeout' | 'abandoned' }
  | { readonly kind: 'rejected'; readonly token: number; readonly reason: Rejection }
  /** The value of `isDirectAlive` has changed. */
  | { readonly kind: 'directChanged' }
  | { readonly kind: 'pathChanged'; readonly path: PathName | undefined }
  /** The direct path is open but unresponsive, and may need an ICE restart. */
  | { readonly kind: 'directSilent' }
  /**
   * Messages on the relay have been unacknowledged for a long time, so the peer may be unable to
   * decrypt them.
   */
  | { readonly kind: 'unanswered' }
  /** The direct path has started or resumed working. */
  | { readonly kind: 'directResponsive' }
  | { readonly kind: 'drop'; readonly reason: DropReason }

/** Identifies a received message. */
export interface Ticket {
  readonly lane: Lane
  readonly epoch: number
  readonly seq: number
}

/**
 * The position up to which a link has received each lane. If the link is later recreated,
 * the new link uses this position to discard duplicates that the peer resends.
 */
export interface ReadPosition {
  readonly epoch: number
  readonly lanes: Readonly<Record<Lane, Acknowledgement | undefined>>
}

export interface LinkOptions {
  /**
   * If true, messages on the `control` and `replies` lanes are acknowledged only after the host's
   * `verdict`.
   */
  readonly needsVerdicts?: boolean
  readonly resumeAt?: ReadPosition | undefined
  readonly settings?: PrioritySettings
}

const LANES = Object.keys(LANE) as readonly Lane[]

interface Receiving {
  readonly epoch: number
  readonly lanes: Partial<Record<Lane, ReceivingLane | undefined>>
}

export class LinkMachine implements Machine<LinkInput, LinkEffect> {
  /**
   * Limits each lane's unacknowledged bytes further than the receiver's window does. The host
   * lowers it for a relay with small buffers.
   */
  windowBytesMax = Number.POSITIVE_INFINITY
  readonly #epoch: number
  readonly #needsVerdicts: boolean
  /**
   * True if the current input has delivered a message to the host. The host usually accepts or
   * rejects the message immediately, so the acknowledgement waits for that verdict.
   */
  #expectsVerdict = false
  #isDirectAlive = false
  /** Lanes are created on first use, because most links in a large room never send anything. */
  readonly #sending: Partial<Record<Lane, SendingLane>> = {}
  readonly #settings: PrioritySettings | undefined
  #receiving: Receiving | undefined
  readonly #held = perLane((): UnreadBytes => ({ bytes: 0 }))
  /** Undefined until there is a direct path. */
  #direct: PathHealth | undefined
  #relayUp = false
  #relayRoundTripMs: number | undefined
  #path: PathName | undefined
  /** The lanes with a pending acknowledgement, each with the path on which to send it. */
  readonly #owed = new Map<Lane, PathName>()
  readonly #acknowledgedAtMs = perLane(() => 0)
  /** The window that we last advertised to the peer for each lane. */
  readonly #advertised = perLane(() => LINK_WINDOW_BYTES)
  #effects: LinkEffect[] = []

  /** `epoch` must be greater than that of any earlier link of this client to the same peer. */
  constructor(epoch: number, { needsVerdicts = false, resumeAt, settings }: LinkOptions = {}) {
    this.#settings = settings
    this.#epoch = epoch
    this.#needsVerdicts = needsVerdicts
    this.#receiving = resumeAt && {
      epoch: resumeAt.epoch,
      lanes: perLane((lane) => {
        const position = resumeAt.lanes[lane]
        return position && new ReceivingLane(position, this.#held[lane], this.#hasVerdicts(lane))
      }),
    }
  }

  get readPosition(): ReadPosition | undefined {
    const { epoch = 0, lanes } = this.#receiving ?? {}
    return lanes && { epoch, lanes: perLane((lane) => lanes[lane]?.acknowledgement) }
  }

  /** While this is true, `readPosition` omits a message that the host may still accept. */
  get awaitsVerdict(): boolean {
    return LANES.some((lane) => this.#receiving?.lanes[lane]?.awaitsVerdict)
  }

  /** True while the peer responds on the direct path, even if messages currently take the relay. */
  get isDirectAlive(): boolean {
    return this.#isDirectAlive
  }

  get path(): PathName | undefined {
    return this.#path
  }

  roundTripMs(path: PathName): number | undefined {
    return path === 'webrtc' ? this.#direct?.roundTripMs : this.#relayRoundTripMs
  }

  get waitingMessages(): number {
    return LANES.reduce((sum, lane) => sum + (this.#sending[lane]?.waitingMessages ?? 0), 0)
  }

  /** Counts waiting messages, but not the data of streams, which always fills its queue. */
  queueDepth(priority: Priority): number {
    const lanes = LANES.filter((lane) => lane !== 'streams')
    return lanes.reduce((sum, lane) => sum + (this.#sending[lane]?.queueDepth(priority) ?? 0), 0)
  }

  get bytesInFlight(): number {
    return LANES.reduce((sum, lane) => sum + (this.#sending[lane]?.bytesInFlight ?? 0), 0)
  }

  /** True if no message is queued or unacknowledged, in which case the host may delete the link. */
  get idle(): boolean {
    return this.waitingMessages === 0 && this.bytesInFlight === 0
  }

  get wakeAtMs(): number | undefined {
    const times: (number | undefined)[] = [this.#direct?.wakeAtMs()]
    for (const lane of LANES) {
      times.push(this.#sending[lane]?.nextDeadlineMs())
      times.push(this.#sending[lane]?.resendAtMs)

      if (this.#owed.has(lane)) {
        times.push(this.#acknowledgedAtMs[lane] + spacingOf(lane))
      }
    }

    const due = times.filter((time) => time !== undefined)
    return due.length === 0 ? undefined : Math.min(...due)
  }

  receive(input: LinkInput, nowMs: number): readonly LinkEffect[] {
    this.#effects = []
    this.#expectsVerdict = false
    this.#receive(input, nowMs)
    this.#settle(nowMs)

    return this.#effects
  }

  #receive(input: LinkInput, nowMs: number): void {
    switch (input.kind) {
      case 'send': {
        const { token, lane, data, deadlineMs, gate, priority = 'normal' } = input
        return this.#sendingOn(lane).push({
          token,
          data,
          deadlineMs,
          gate,
          priority,
          cut: 0,
          expired: false,
        })
      }

      case 'cancel':
        for (const lane of LANES) {
          this.#sending[lane]?.cancel(input.token)
        }
        return

      case 'datagram':
        if (this.#path === undefined) {
          return
        }

        for (const data of (this.#path === 'webrtc' && this.#direct?.pack(input.data, nowMs)) || [
          input.data,
        ]) {
          this.#transmit(this.#path, 'gossip', { kind: 'linkDatagram', data }, nowMs)
        }

        return

      case 'frame':
        return this.#frame(input.path, input.bytes, nowMs)

      case 'pathUp':
        if (input.path === 'relay') {
          this.#relayUp = true
          for (const lane of LANES) {
            this.#sending[lane]?.measured(input.roundTripMs)
          }
        } else {
          this.#direct = input.health
          this.#direct.opened(nowMs)
        }

        return

      case 'pathDown':
        if (input.path === 'relay') {
          this.#relayUp = false
        } else {
          this.#direct?.closed()
        }

        return

      case 'verdict':
        if (input.ticket.epoch !== this.#receiving?.epoch) {
          return
        }

        this.#receiving.lanes[input.ticket.lane]?.decide(input.ticket.seq, input.rejection)
        return this.#owe(input.ticket.lane, this.#owed.get(input.ticket.lane) ?? this.#path)

      case 'consumed':
        return this.#consumed(input.lane, input.bytes)

      case 'abandon':
        for (const lane of LANES) {
          for (const { token } of this.#sending[lane]?.abandon() ?? []) {
            this.#emit({ kind: 'settled', token, outcome: 'abandoned' })
          }
        }

        return

      case 'wake':
        return
    }
  }

  /** Runs after every input to choose the path, expire messages, and send whatever is due. */
  #settle(nowMs: number): void {
    if (this.#direct?.check(nowMs)) {
      this.#emit({ kind: 'directSilent' })
    }

    for (const [path, token] of this.#direct?.pingsDue(this.#relayUp, nowMs) ?? []) {
      this.#transmit(path, 'control', { kind: 'linkPing', token })
    }

    this.#choosePath()

    for (const lane of LANES) {
      const sending = this.#sending[lane]
      for (const { token } of sending?.expire(nowMs) ?? []) {
        this.#emit({ kind: 'settled', token, outcome: 'timeout' })
      }

      if (sending !== undefined) {
        this.#pump(sending, nowMs)
      }

      if (!this.#expectsVerdict) {
        this.#acknowledge(lane, nowMs)
      }
    }
  }

  #choosePath(): void {
    const relay = this.#relayUp ? 'relay' : undefined
    const path = this.#direct?.choose(relay) ?? relay
    if (path !== this.#path) {
      this.#emit({ kind: 'pathChanged', path })
    }

    this.#path = path

    const isDirectAlive = this.#direct?.isAlive === true
    if (isDirectAlive !== this.#isDirectAlive) {
      this.#emit({ kind: 'directChanged' })
    }

    this.#isDirectAlive = isDirectAlive
  }

  #pump(sending: SendingLane, nowMs: number): void {
    const path =
      sending.lane === 'streams' && this.#direct?.keepsStreams(nowMs) ? 'webrtc' : this.#path
    const moved = sending.moveTo(this.#epoch, path, this.windowBytesMax, nowMs)

    if (path === undefined) {
      return
    }

    this.#transmitAll(path, moved, nowMs)
    const roundTripMs = this.roundTripMs(path) ?? RESEND_MIN_MS
    this.#transmitAll(
      path,
      sending.resend(this.#epoch, path, roundTripMs, this.windowBytesMax, nowMs),
      nowMs,
    )

    if (sending.takeUnanswered() && path === 'relay') {
      this.#emit({ kind: 'unanswered' })
    }

    for (;;) {
      const frame = sending.next(this.#epoch, path, this.windowBytesMax, nowMs)
      if (frame === undefined) {
        return
      }

      this.#transmitAll(path, [frame], nowMs)

      if (this.#relayUp && this.#direct) {
        this.#transmitAll(
          path === 'relay' ? 'webrtc' : 'relay',
          this.#direct.copiesOf(sending, this.#epoch),
        )
      }
    }
  }

  // ---- frames from the peer ------------------------------------------------------------------

  #frame(path: PathName, bytes: Uint8Array, nowMs: number): void {
    const frame = tryDecode(bytes)
    if (this.#direct?.received(path, frame, nowMs)) {
      this.#emit({ kind: 'directResponsive' })
    }

    switch (frame?.kind) {
      case 'linkData':
        return this.#data(frame, path)

      case 'linkAck':
        return this.#acknowledged(frame, path, nowMs)

      case 'linkDatagram': {
        const { data, report }: Unpacked =
          path === 'relay' ? frame : (this.#direct?.unpack(frame.data) ?? {})
        if (report) {
          this.#transmit(path, 'control', { kind: 'linkDatagram', data: report })
        }

        return data && this.#emit({ kind: 'deliverDatagram', data, via: path })
      }

      case 'linkPing':
        return this.#transmit(path, 'control', { kind: 'linkPong', token: frame.token })

      case 'linkPong':
        return this.#measured(path, this.#direct?.ponged(path, frame.token, nowMs))

      default:
        return this.#emit({
          kind: 'drop',
          reason: frame === undefined ? 'malformed' : 'unexpected',
        })
    }
  }

  #data(frame: LinkDataFrame, path: PathName): void {
    if (frame.base > frame.seq) {
      return this.#emit({ kind: 'drop', reason: 'malformed' })
    }

    const receiving = this.#receivingFor(frame.epoch)
    if (receiving === undefined) {
      return this.#emit({ kind: 'drop', reason: 'stale' })
    }

    const needsVerdicts = this.#hasVerdicts(frame.lane)
    const lane =
      receiving.lanes[frame.lane] ??
      new ReceivingLane({ next: frame.base, rejected: [] }, this.#held[frame.lane], needsVerdicts)
    receiving.lanes[frame.lane] = lane

    const { messages, drop } = lane.take(frame)
    if (drop !== undefined) {
      this.#emit({ kind: 'drop', reason: drop })
    }

    this.#owe(frame.lane, path)
    this.#expectsVerdict = needsVerdicts && messages.length > 0

    for (const { data, seq } of messages) {
      this.#emit({
        kind: 'deliver',
        lane: frame.lane,
        data,
        via: path,
        ticket: { lane: frame.lane, epoch: frame.epoch, seq },
      })
    }
  }

  #hasVerdicts(lane: Lane): boolean {
    return this.#needsVerdicts && (lane === 'control' || lane === 'replies')
  }

  /**
   * A higher epoch means that the peer has restarted the link. A frame with a lower epoch is stale.
   */
  #receivingFor(epoch: number): Receiving | undefined {
    if (this.#receiving !== undefined && epoch < this.#receiving.epoch) {
      return undefined
    }

    if (this.#receiving?.epoch !== epoch) {
      this.#receiving = { epoch, lanes: {} }
      this.#owed.clear() // These acknowledgements were for the old epoch.
    }

    return this.#receiving
  }

  #acknowledged(frame: FrameOf<'linkAck'>, path: PathName, nowMs: number): void {
    if (frame.epoch !== this.#epoch) {
      return this.#emit({ kind: 'drop', reason: 'stale' })
    }

    const sending = this.#sendingOn(frame.lane)
    const { settled, roundTrip, drop } = sending.acknowledge(frame.next, frame.windowBytes, nowMs)
    if (drop === undefined) {
      this.#direct?.answered(path, nowMs, this.bytesInFlight > 0)
    } else {
      this.#emit({ kind: 'drop', reason: drop })
    }

    // Round-trip times on the streams lane are ignored, because they mostly consist of time spent
    // behind other stream data.
    if (roundTrip !== undefined && CHANNEL_OF[frame.lane] === 'control') {
      this.#measured(roundTrip.via, roundTrip.ms)
    }

    const rejections = new Map(frame.rejected.map(({ seq, reason }) => [seq, reason]))
    for (const { message, seq, via } of settled) {
      if (message.expired) {
        continue
      }

      const { token } = message
      const reason = rejections.get(seq)
      this.#emit(
        reason === undefined
          ? { kind: 'settled', token, outcome: 'acknowledged', via }
          : { kind: 'rejected', token, reason },
      )
    }
  }

  /**
   * Frees part of the receive window. If the window that we last advertised is below half of the
   * maximum, we advertise the new size right away. If the advertised window is still large, the new
   * size is sent with the next acknowledgement.
   */
  #consumed(lane: Lane, bytes: number): void {
    const held = this.#held[lane]
    held.bytes = Math.max(0, held.bytes - bytes - LINK_OVERHEAD_BYTES)

    if (this.#advertised[lane] < LINK_WINDOW_BYTES / 2) {
      this.#owe(lane, this.#path)
    }
  }

  #measured(via: PathName, ms: number | undefined): void {
    if (ms === undefined) {
      return
    }

    if (via === 'webrtc') {
      this.#direct?.measured(ms)
    } else {
      this.#relayRoundTripMs = smoothed(this.#relayRoundTripMs, ms)
    }
  }

  // ---- sending -------------------------------------------------------------------------------

  #sendingOn(lane: Lane): SendingLane {
    this.#sending[lane] ??= new SendingLane(lane, this.#settings)
    return this.#sending[lane]
  }

  #owe(lane: Lane, path: PathName | undefined): void {
    if (path !== undefined && this.#receiving?.lanes[lane] !== undefined) {
      this.#owed.set(lane, path)
    }
  }

  #acknowledge(lane: Lane, nowMs: number): void {
    const path = this.#owed.get(lane)
    const receiving = this.#receiving
    const state = receiving?.lanes[lane]
    if (path === undefined || receiving === undefined || state === undefined) {
      return
    }

    const isEarly = nowMs - this.#acknowledgedAtMs[lane] < spacingOf(lane)
    if (isEarly && state.unacknowledgedBytes < ACK_AFTER_BYTES) {
      return
    }

    state.unacknowledgedBytes = 0
    this.#owed.delete(lane)
    this.#acknowledgedAtMs[lane] = nowMs

    const way = path === 'webrtc' ? this.#direct?.up : this.#relayUp
    const to = way ? path : this.#path
    if (to === undefined) {
      return
    }

    const { acknowledgement, windowBytes } = state
    this.#advertised[lane] = windowBytes

    // Acknowledgements always use the `control` channel, because on the `bulk` channel they would
    // wait behind our own stream data.
    this.#transmit(to, 'control', {
      kind: 'linkAck',
      epoch: receiving.epoch,
      lane,
      ...acknowledgement,
      windowBytes,
    })
  }

  #transmitAll(path: PathName, frames: readonly LinkDataFrame[], nowMs?: number): void {
    for (const frame of frames) {
      this.#transmit(path, CHANNEL_OF[frame.lane], frame, nowMs)
    }
  }

  #transmit(path: PathName, channel: ChannelName, frame: LinkFrame, nowMs?: number): void {
    if (nowMs !== undefined) {
      this.#direct?.sent(path, frame, nowMs)
    }

    this.#emit({ kind: 'transmit', path, channel, frame: encodeInPieces(frame) })
  }

  #emit(effect: LinkEffect): void {
    this.#effects.push(effect)
  }
}

function spacingOf(lane: Lane): number {
  return lane === 'streams' ? STREAMS_ACK_SPACING_MS : ACK_SPACING_MS
}

function perLane<Value>(make: (lane: Lane) => Value): Record<Lane, Value> {
  return Object.fromEntries(LANES.map((lane) => [lane, make(lane)])) as Record<Lane, Value>
}
