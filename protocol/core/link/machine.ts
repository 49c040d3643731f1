// A link connects two endpoints. It delivers each message exactly once and in order, over whichever
// path works: a direct connection or the relay.
//
// Messages travel on *lanes*, and each lane is a small reliable transport of its own. sender.ts
// splits messages into numbered fragments and retains them until they are acknowledged, and
// incoming-lanes.ts reassembles and acknowledges them. Because this happens above the paths, the
// link can switch paths at any time and simply resend what is unacknowledged. path-monitor.ts
// decides which path to use. A side that has lost its state starts a new epoch, in which it numbers
// its fragments from 0 again. A lane's *window* limits its unacknowledged bytes.
//
// The *host* (client/core/link/peer-link.ts) feeds inputs to this state machine and performs its
// effects. It accepts or rejects each application message that it is given. That decision is its
// *verdict*, and the acknowledgement carries it back to the sender. host-interface.ts describes
// each input and effect.
//
// Invariants
// 1. A message is delivered at most once per epoch, in the order of its lane.
// 2. Unacknowledged fragments are retained, and are resent when the path changes or after a
//    timeout.
// 3. Each message is settled exactly once, as acknowledged, rejected, timed out, abandoned or
//    withdrawn.
// 4. Memory is bounded by the window, the largest message, and the host's queue limit.
// 5. A `wake` input at `wakeAtMs` always changes the state, so the machine cannot spin.

import { earliest, hasPassed } from '../base/deadlines.ts'
import type { Machine } from '../base/machine-interface.ts'
import type { Priority, PrioritySettings } from '../base/priority-queue.ts'
import type { PathName } from '../base/traffic.ts'
import { encodeInPieces, tryDecode } from '../wire/client-frames.ts'
import type { FrameOf, Lane, LinkDataFrame, LinkFrame } from '../wire/frames.ts'
import type {
  LinkEffect,
  LinkInput,
  LinkOptions,
  PathChannel,
  PathUpInput,
  ReadPosition,
  SendInput,
} from './host-interface.ts'
import { IncomingLanes, LANES } from './incoming-lanes.ts'
import { RESEND_MIN_MS } from './limits.ts'
import type { PathMonitor } from './path-monitor.ts'
import { smoothed } from './round-trip.ts'
import { type OutgoingMessage, SendingLane } from './sender.ts'

export type { LinkEffect, LinkInput, PathChannel, ReadPosition, Ticket } from './host-interface.ts'

/** The data channel that each lane uses on a direct path. */
const CHANNEL_BY_LANE = {
  replies: 'control', // the application's replies and presence
  messages: 'control', // its other messages
  streams: 'bulk', // its streams, which must not delay the rest
  service: 'control', // the client's own messages
} as const

export class LinkMachine implements Machine<LinkInput, LinkEffect> {
  /** See `limitWindow`. */
  #windowBytesMax = Number.POSITIVE_INFINITY
  readonly #epoch: number
  #isDirectAlive = false
  /** Lanes are created on first use, because most links in a large room never send anything. */
  readonly #sendingLanes: Partial<Record<Lane, SendingLane>> = {}
  readonly #settings: PrioritySettings | undefined
  readonly #incoming: IncomingLanes
  /**
   * Watches the traffic on both paths, and chooses between them. The host supplies it with the
   * first direct path. Until then, there is only the relay, and nothing to choose.
   */
  #monitor: PathMonitor | undefined
  #isRelayUp = false
  #relayRoundTripMs: number | undefined
  /** The path that messages take now. Undefined while neither is up. */
  #path: PathName | undefined
  #effects: LinkEffect[] = []

  /** `epoch` must be greater than that of any earlier link of this client to the same peer. */
  constructor(epoch: number, options: LinkOptions = {}) {
    this.#settings = options.settings
    this.#epoch = epoch
    this.#incoming = new IncomingLanes(options, (frame, path) => this.#transmitAck(frame, path))
  }

  get readPosition(): ReadPosition | undefined {
    return this.#incoming.readPosition
  }

  /**
   * True if the host has yet to accept or reject a delivered message. `readPosition` does not
   * include that message, although the host may still accept it.
   */
  get awaitsVerdict(): boolean {
    return this.#incoming.awaitsVerdict
  }

  /** True while the peer responds on the direct path, even if messages currently take the relay. */
  get isDirectAlive(): boolean {
    return this.#isDirectAlive
  }

  get path(): PathName | undefined {
    return this.#path
  }

  roundTripMs(path: PathName): number | undefined {
    return path === 'direct' ? this.#monitor?.roundTripMs : this.#relayRoundTripMs
  }

  get waitingMessages(): number {
    return this.#sumOverLanes((sending) => sending.waitingMessages)
  }

  /**
   * Returns the number of queued messages with this priority. The `streams` lane is left out,
   * because a running transfer always keeps its queue full.
   */
  queueDepth(priority: Priority): number {
    return this.#sumOverLanes((sending) =>
      sending.lane === 'streams' ? 0 : sending.queueDepth(priority),
    )
  }

  get bytesInFlight(): number {
    return this.#sumOverLanes((sending) => sending.bytesInFlight)
  }

  #sumOverLanes(count: (sending: SendingLane) => number): number {
    return Object.values(this.#sendingLanes).reduce((sum, sending) => sum + count(sending), 0)
  }

  /** True if no message is queued or unacknowledged. */
  get isIdle(): boolean {
    return this.waitingMessages === 0 && this.bytesInFlight === 0
  }

  get wakeAtMs(): number | undefined {
    const times: (number | undefined)[] = [this.#monitor?.wakeAtMs()]
    for (const lane of LANES) {
      times.push(this.#sendingLanes[lane]?.nextDeadlineMs())
      times.push(this.#sendingLanes[lane]?.timer.dueAtMs)
      times.push(this.#incoming.ackDueAtMs(lane))
    }

    return earliest(times)
  }

  /**
   * Limits each lane's unacknowledged bytes, in addition to the receiver's window. The host does
   * this when the relay has small buffers.
   */
  limitWindow(bytes: number): void {
    this.#windowBytesMax = bytes
  }

  receive(input: LinkInput, nowMs: number): readonly LinkEffect[] {
    this.#effects = []
    this.#dispatch(input, nowMs)
    this.#advance(nowMs)

    return this.#effects
  }

  #dispatch(input: LinkInput, nowMs: number): void {
    switch (input.kind) {
      case 'send':
        return this.#enqueue(input)

      case 'cancel':
        for (const lane of LANES) {
          this.#sendingLanes[lane]?.cancel(input.sendId)
        }
        return

      case 'datagram':
        return this.#sendDatagram(input.data, nowMs)

      case 'frame':
        return this.#receiveFrame(input.path, input.bytes, nowMs)

      case 'pathUp':
        return this.#onPathUp(input, nowMs)

      case 'pathDown':
        return this.#onPathDown(input.path)

      case 'verdict':
        return this.#incoming.applyVerdict(input.ticket, input.rejection, this.#path)

      case 'consumed':
        // The application has read these bytes, so the peer may send that much more.
        return this.#incoming.release(input.lane, input.bytes, this.#path)

      case 'abandon':
        return this.#giveUp('abandoned', (sending) => sending.abandon())

      case 'withdraw':
        return this.#giveUp('withdrawn', (sending) => sending.withdraw(input.rooms))

      case 'wake':
        return // `#advance` does whatever has become due.
    }
  }

  /** Runs after every input to choose the path, expire messages, and send whatever is due. */
  #advance(nowMs: number): void {
    const hasGoneSilent = this.#monitor?.advance(nowMs)
    if (hasGoneSilent) {
      this.#emit({ kind: 'directSilent' })
    }

    const pings = this.#monitor?.takeDuePings(this.#isRelayUp, nowMs) ?? []
    for (const { path, token } of pings) {
      this.#transmit(path, 'control', { kind: 'linkPing', token })
    }

    this.#choosePath()

    // If this input has delivered a message, the host's verdict usually follows at once. We leave
    // the acknowledgements for that next input, so that they can carry the verdict.
    const expectsVerdict = this.#effects.some(
      (effect) => effect.kind === 'deliver' && this.#incoming.hasVerdicts(effect.lane),
    )

    for (const lane of LANES) {
      const sending = this.#sendingLanes[lane]
      if (sending !== undefined) {
        for (const { sendId } of sending.expire(nowMs)) {
          this.#emit({ kind: 'settled', sendId, outcome: 'timeout' })
        }

        this.#sendFragments(sending, nowMs)
      }

      if (!expectsVerdict) {
        this.#incoming.sendAckIfDue(lane, nowMs)
      }
    }
  }

  // ---- paths ------------------------------------------------------------------------------------

  #onPathUp(input: PathUpInput, nowMs: number): void {
    if (input.path === 'direct') {
      this.#monitor = input.monitor
      this.#monitor.onOpen(nowMs)
      return
    }

    this.#isRelayUp = true

    // In a large room, the handshake that opened this relay may have been slow, and the input has
    // its round trip. Our waiting messages will be as slow, so their resend timers start from it.
    // It includes time in a queue, so we do not record it as the relay's own round trip.
    if (input.roundTripMs !== undefined) {
      for (const sending of Object.values(this.#sendingLanes)) {
        sending.timer.addSample(input.roundTripMs)
      }
    }
  }

  #onPathDown(path: PathName): void {
    if (path === 'relay') {
      this.#isRelayUp = false
    } else {
      this.#monitor?.onClose()
    }
  }

  #choosePath(): void {
    const relayIfUp = this.#isRelayUp ? 'relay' : undefined
    const path = this.#monitor?.prefersDirect(this.#isRelayUp) ? 'direct' : relayIfUp
    if (path !== this.#path) {
      this.#path = path
      this.#emit({ kind: 'pathChanged', path })
    }

    const isDirectAlive = this.#monitor?.isDirectAlive === true
    if (isDirectAlive !== this.#isDirectAlive) {
      this.#isDirectAlive = isDirectAlive
      this.#emit({ kind: 'directChanged' })
    }
  }

  // ---- frames from the peer ---------------------------------------------------------------------

  #receiveFrame(path: PathName, bytes: Uint8Array, nowMs: number): void {
    const frame = tryDecode(bytes)
    const hasBecomeResponsive = this.#monitor?.receive(path, frame, nowMs)
    if (hasBecomeResponsive) {
      this.#emit({ kind: 'directResponsive' })
    }

    switch (frame?.kind) {
      case 'linkData':
        return this.#receiveData(frame, path)

      case 'linkAck':
        return this.#receiveAck(frame, path, nowMs)

      case 'linkDatagram':
        return this.#receiveDatagram(frame, path)

      case 'linkPing':
        return this.#transmit(path, 'control', { kind: 'linkPong', token: frame.token })

      case 'linkPong':
        return this.#recordRoundTrip(path, this.#monitor?.matchPong(path, frame.token, nowMs))

      case undefined:
        return this.#emit({ kind: 'drop', reason: 'malformed' })

      default:
        return this.#emit({ kind: 'drop', reason: 'unexpected' })
    }
  }

  /** On the direct path, datagrams are wrapped for error correction (datagrams.ts). */
  #receiveDatagram(frame: FrameOf<'linkDatagram'>, path: PathName): void {
    if (path === 'relay') {
      return this.#emit({ kind: 'deliverDatagram', data: frame.data, via: path })
    }

    // A `report` tells the peer how many copies of each datagram it should send from now on.
    const { data, report } = this.#monitor?.datagrams.unpack(frame.data) ?? {}
    if (report !== undefined) {
      this.#transmit(path, 'control', { kind: 'linkDatagram', data: report })
    }

    if (data !== undefined) {
      this.#emit({ kind: 'deliverDatagram', data, via: path })
    }
  }

  #receiveData(frame: LinkDataFrame, path: PathName): void {
    const { messages, drop } = this.#incoming.receive(frame, path)
    if (drop !== undefined) {
      this.#emit({ kind: 'drop', reason: drop })
    }

    for (const { data, seq } of messages) {
      this.#emit({
        kind: 'deliver',
        lane: frame.lane,
        data,
        via: path,
        // The host hands this back with its verdict.
        ticket: { lane: frame.lane, epoch: frame.epoch, seq },
      })
    }
  }

  /**
   * Sends an acknowledgement on the path that the data took, unless that has closed in the
   * meantime. Returns false if no path is up.
   */
  #transmitAck(frame: FrameOf<'linkAck'>, dataPath: PathName): boolean {
    const isPathUp = dataPath === 'direct' ? this.#monitor?.isDirectUp : this.#isRelayUp
    const path = isPathUp ? dataPath : this.#path
    if (path === undefined) {
      return false
    }

    // On the `bulk` channel, it would wait behind our own stream data.
    this.#transmit(path, 'control', frame)
    return true
  }

  /** Settles the messages that an acknowledgement covers, and measures the round trip. */
  #receiveAck(frame: FrameOf<'linkAck'>, path: PathName, nowMs: number): void {
    if (frame.epoch !== this.#epoch) {
      return this.#emit({ kind: 'drop', reason: 'stale' })
    }

    const sending = this.#getOrCreateLane(frame.lane)
    const { acknowledged, roundTrip, drop } = sending.acknowledge(
      frame.next,
      frame.windowBytes,
      nowMs,
    )
    if (drop === undefined) {
      const hasMoreInFlight = this.bytesInFlight > 0
      this.#monitor?.onAck(path, nowMs, hasMoreInFlight)
    } else {
      this.#emit({ kind: 'drop', reason: drop })
    }

    // Round-trip times on the streams lane are ignored, because they mostly consist of time spent
    // behind other stream data.
    if (roundTrip !== undefined && frame.lane !== 'streams') {
      this.#recordRoundTrip(roundTrip.via, roundTrip.ms)
    }

    const rejections = new Map(frame.rejected.map(({ seq, reason }) => [seq, reason]))
    for (const { message, seq, via } of acknowledged) {
      // A message that has timed out or was cancelled is not reported again.
      if (message.isGivenUp) {
        continue
      }

      const { sendId } = message
      const reason = rejections.get(seq)
      this.#emit(
        reason === undefined
          ? { kind: 'settled', sendId, outcome: 'acknowledged', via }
          : { kind: 'rejected', sendId, reason },
      )
    }
  }

  #recordRoundTrip(via: PathName, ms: number | undefined): void {
    if (ms === undefined) {
      return
    }

    if (via === 'direct') {
      this.#monitor?.addSample(ms)
    } else {
      this.#relayRoundTripMs = smoothed(this.#relayRoundTripMs, ms)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  #getOrCreateLane(lane: Lane): SendingLane {
    this.#sendingLanes[lane] ??= new SendingLane(lane, this.#epoch, this.#settings)
    return this.#sendingLanes[lane]
  }

  #enqueue(input: SendInput): void {
    const { lane, priority = 'normal' } = input
    this.#getOrCreateLane(lane).push({ ...input, priority, sentBytes: 0, isGivenUp: false })
  }

  /** Settles the messages that `take` removes from each lane. */
  #giveUp(
    outcome: 'abandoned' | 'withdrawn',
    take: (sending: SendingLane) => OutgoingMessage[],
  ): void {
    for (const sending of Object.values(this.#sendingLanes)) {
      for (const { sendId } of take(sending)) {
        this.#emit({ kind: 'settled', sendId, outcome })
      }
    }
  }

  #sendDatagram(data: Uint8Array, nowMs: number): void {
    const path = this.#path
    if (path === undefined) {
      return
    }

    // Only the direct path adds error correction.
    const packer = path === 'direct' ? this.#monitor?.datagrams : undefined
    const datagrams = packer?.pack(data, nowMs) ?? [data]

    for (const datagram of datagrams) {
      const frame: LinkFrame = { kind: 'linkDatagram', data: datagram }
      this.#monitor?.onSent(path, frame, nowMs)
      this.#transmit(path, 'datagram', frame)
    }
  }

  /** Resends what may have been lost, and then sends as many new fragments as the window allows. */
  #sendFragments(sending: SendingLane, nowMs: number): void {
    const windowBytesMax = this.#windowBytesMax

    // When the direct path goes silent, the other lanes move to the relay at once. The `streams`
    // lane stays longer, because moving would make it resend a whole window of data.
    const staysDirect = sending.lane === 'streams' && this.#monitor?.keepsStreams(nowMs)
    const path = staysDirect ? 'direct' : this.#path

    // The lane must also learn that there is no path, so that it stops its timer.
    const framesForNewPath = sending.setPath(path, windowBytesMax, nowMs)
    if (path === undefined) {
      return
    }

    for (const frame of framesForNewPath) {
      this.#transmitData(path, frame, nowMs)
    }

    if (hasPassed(sending.timer.dueAtMs, nowMs)) {
      this.#emit({ kind: 'overdue' })
    }

    const roundTripMs = this.roundTripMs(path) ?? RESEND_MIN_MS
    for (const frame of sending.resend(path, roundTripMs, windowBytesMax, nowMs)) {
      this.#transmitData(path, frame, nowMs)
    }

    // If nothing is acknowledged over the relay for a long time, the peer may be unable to decrypt
    // our messages, so we tell the host.
    if (sending.timer.takeUnanswered() && path === 'relay') {
      this.#emit({ kind: 'unanswered' })
    }

    let frame = sending.nextFragment(path, windowBytesMax, nowMs)
    while (frame !== undefined) {
      this.#transmitData(path, frame, nowMs)
      this.#sendRedundantCopies(sending, path)
      frame = sending.nextFragment(path, windowBytesMax, nowMs)
    }
  }

  /**
   * Called after a fragment has been sent. If it belongs to a critical message, this repeats it on
   * the other path. The copies bypass `#transmitData`, so that `PathMonitor` does not wait for an
   * acknowledgement on that path.
   */
  #sendRedundantCopies(sending: SendingLane, usedPath: PathName): void {
    if (!this.#isRelayUp || this.#monitor === undefined) {
      return
    }

    const otherPath = usedPath === 'relay' ? 'direct' : 'relay'
    for (const frame of this.#monitor.redundantCopies(sending)) {
      this.#transmit(otherPath, CHANNEL_BY_LANE[frame.lane], frame)
    }
  }

  #transmitData(path: PathName, frame: LinkDataFrame, nowMs: number): void {
    this.#monitor?.onSent(path, frame, nowMs)
    this.#transmit(path, CHANNEL_BY_LANE[frame.lane], frame)
  }

  #transmit(path: PathName, channel: PathChannel, frame: LinkFrame): void {
    this.#emit({ kind: 'transmit', path, channel, frame: encodeInPieces(frame) })
  }

  #emit(effect: LinkEffect): void {
    this.#effects.push(effect)
  }
}
