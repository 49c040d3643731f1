// Watches a link that has a direct path, and decides whether to use that or the relay. The link
// (machine.ts) reports what it sends and receives on both.
//
// Sending data or a ping on the direct path starts a wait for the response. If that takes too long,
// the path goes from `steady` to `silent`. When frames arrive again, it is on `probation` for a
// while before it is `steady` again. `PingSchedule` decides when to ping, and while both paths
// work, `PathChoice` decides which is better.
//
// Messages move to the relay as soon as the direct path is silent. Moving streams costs more, so
// they stay longer, and have a deadline of their own (`#streamsLeaveAtMs`).

import { backoffMs } from '../base/backoff.ts'
import { hasPassed } from '../base/deadlines.ts'
import type { PathName } from '../base/traffic.ts'
import { RELAY_CENTS } from '../webrtc/paths/limits.ts'
import { PATHS } from '../webrtc/paths/loss-estimator.ts'
import { PathChoice, type PathPrices, silentAfterMs } from '../webrtc/paths/path-choice.ts'
import type { Frame, LinkDataFrame } from '../wire/frames.ts'
import { DatagramPacker } from './datagram-packer.ts'
import { FRAGMENT_BYTES_MAX, type LinkSettings, PATH_SILENCE_MAX_MS } from './limits.ts'
import { type IdleOptions, PingSchedule } from './ping-schedule.ts'
import { duplicateInFlight, isWorthDuplicating } from './redundancy.ts'
import { smoothed } from './round-trip.ts'
import type { SendingLane } from './sender.ts'

/**
 * Streams move to the relay only after the direct path has not responded for this long. A saturated
 * connection also looks silent, since one fragment takes 2 s at 250 kbit/s. Switching paths would
 * resend a whole window, and congest that connection even more.
 */
export const STREAMS_SILENCE_MS = 6_000
/**
 * A direct path that has recovered must keep working for this long before it is used again. This
 * probation time doubles with each failure, up to `PATH_PROBATION_MAX_MS`.
 */
export const PATH_PROBATION_MS = 500
const PATH_PROBATION_MAX_MS = 16_000
/** Once a direct path has worked for this long, its probation time is reset to the minimum. */
const PATH_STEADY_MS = 60_000
/** If frames still arrive but ours go unanswered for this long, the path counts as silent too. */
const ONE_WAY_SILENCE_MS = 3 * PATH_SILENCE_MAX_MS
/**
 * Approximate number of responses over which the loss rate is averaged. One late response may only
 * mean that a page was busy, so it must not make the path count as lossy.
 */
const AVERAGED_RESPONSES = 32
/** A path with more loss counts as lossy. It does not become idle, so that we see it recover. */
const IDLE_LOSS_MAX = 0.05

type DirectPathState =
  | { readonly kind: 'down' }
  /** The path is open, but does not respond. If the relay is up, only pings are sent here. */
  | { readonly kind: 'silent' }
  /** The path has recovered from a silence, and is on probation until `untilMs`. */
  | { readonly kind: 'probation'; readonly untilMs: number }
  | { readonly kind: 'steady'; readonly sinceMs: number }

interface Ping {
  readonly path: PathName
  readonly token: number
}

export class PathMonitor {
  /** Wraps and unwraps the datagrams on the direct path. */
  readonly datagrams: DatagramPacker
  readonly #pings: PingSchedule
  readonly #pathChoice: PathChoice
  readonly #settings: Partial<LinkSettings>

  #state: DirectPathState = { kind: 'down' }
  /** We trust a path from the moment it opens, but it is *confirmed* only by its first frame. */
  #isConfirmed = false
  /** How often the path has gone silent in quick succession. Each time doubles its probation. */
  #recentSilences = 0
  #receivedAtMs = 0
  /** When we began to wait for a response. The wait ends with one, or when the path goes silent. */
  #waitingSinceMs: number | undefined
  /** When streams move to the relay. An acknowledgement or pong on the direct path cancels it. */
  #streamsLeaveAtMs: number | undefined

  #roundTripMs: number | undefined
  #jitterMs = 0
  /**
   * The moving average of the fraction of responses that were overdue. The path retransmits, so a
   * lost packet shows up as one silence, however many pings wait behind it.
   */
  #loss = 0
  /** True once a message has been sent over both paths. */
  #hasUsedBothPaths = false

  constructor(
    prices: PathPrices = () => ({ direct: 0, relay: RELAY_CENTS }),
    settings: Partial<LinkSettings> = {},
    idleOptions: IdleOptions = {},
  ) {
    this.#settings = settings
    this.#pings = new PingSchedule(settings, idleOptions)
    this.#pathChoice = new PathChoice(prices)
    this.datagrams = new DatagramPacker(settings)
  }

  get isDirectUp(): boolean {
    return this.#state.kind !== 'down'
  }

  /** True while the peer answers on the direct path. */
  get isDirectAlive(): boolean {
    return this.#state.kind === 'steady' || this.#state.kind === 'probation'
  }

  /** True if the direct path works, but the relay has performed better. */
  get isRelayBetter(): boolean {
    return this.#state.kind === 'steady' && this.#pathChoice.path === 'relay'
  }

  /** Returns true if messages should take the direct path. */
  prefersDirect(isRelayUp: boolean): boolean {
    if (this.#state.kind === 'steady') {
      return this.#pathChoice.path === 'direct'
    }

    // A silent or recovering direct path is used only if there is no relay.
    return this.isDirectUp && !isRelayUp
  }

  /** Returns true if streams should stay on the direct path, even if messages have left it. */
  keepsStreams(nowMs: number): boolean {
    const hasTimedOut = hasPassed(this.#streamsLeaveAtMs, nowMs)
    return this.#isConfirmed && this.#pathChoice.path === 'direct' && !hasTimedOut
  }

  /**
   * Returns when the peer was last heard on the direct path, or undefined while that is down.
   * Nothing is expected on an idle path, so being idle counts as being heard.
   */
  receivedAtMs(nowMs: number): number | undefined {
    const lastIdleAtMs = this.#pings.lastIdleAtMs(nowMs)
    return this.isDirectUp ? Math.max(this.#receivedAtMs, lastIdleAtMs) : undefined
  }

  get roundTripMs(): number | undefined {
    return this.#roundTripMs
  }

  /** The smoothed variation of the round-trip time, and the estimated loss rate. */
  get quality(): { readonly jitterMs?: number; readonly loss?: number } {
    return this.#roundTripMs === undefined ? {} : { jitterMs: this.#jitterMs, loss: this.#loss }
  }

  // ---- events on the link -----------------------------------------------------------------------

  /** A new path is steady at once, because opening it has already taken a successful round trip. */
  onOpen(nowMs: number): void {
    this.#pathChoice.onOpen()
    this.#pings.reset()
    this.datagrams.reset()
    this.watchClosely(nowMs)

    this.#state = { kind: 'steady', sinceMs: nowMs }
    this.#isConfirmed = false
    this.#recentSilences = 0
    this.#loss = 0
    this.#receivedAtMs = nowMs
    this.#waitingSinceMs = undefined
  }

  onClose(): void {
    this.#state = { kind: 'down' }
    this.#isConfirmed = false
    this.#roundTripMs = undefined
    this.#waitingSinceMs = undefined
    this.#streamsLeaveAtMs = undefined
  }

  /** Returns to the short ping interval, because the path is in use or may have broken. */
  watchClosely(nowMs: number): void {
    this.#pings.watchClosely(nowMs)
  }

  /**
   * Records an incoming frame, which is undefined if it was malformed. Returns true if it is the
   * direct path's first, or ends a silence.
   */
  receive(path: PathName, frame: Frame | undefined, nowMs: number): boolean {
    this.#recordTraffic(frame, nowMs)

    if (path === 'relay' || !this.isDirectUp) {
      return false
    }

    this.#receivedAtMs = nowMs

    if (frame?.kind === 'linkAck' || frame?.kind === 'linkPong') {
      this.#streamsLeaveAtMs = undefined
    }

    if (!this.#isConfirmed) {
      this.#isConfirmed = true
      this.#state = { kind: 'steady', sinceMs: nowMs }
      return true
    }

    if (this.#state.kind === 'silent') {
      const earlierSilences = this.#recentSilences - 1
      const probationMs = backoffMs(earlierSilences, PATH_PROBATION_MS, PATH_PROBATION_MAX_MS)
      this.#state = { kind: 'probation', untilMs: nowMs + probationMs }
      return true
    }

    return false
  }

  /** Records an outgoing frame. Only data is acknowledged, so only data starts a wait. */
  onSent(path: PathName, frame: Frame, nowMs: number): void {
    this.#recordTraffic(frame, nowMs)

    if (frame.kind !== 'linkData') {
      return
    }

    if (path === 'relay') {
      this.#pathChoice.onRelaySent(nowMs)
    } else {
      this.#waitingSinceMs ??= nowMs
    }
  }

  #recordTraffic(frame: Frame | undefined, nowMs: number): void {
    if (frame?.kind !== 'linkData' && frame?.kind !== 'linkDatagram') {
      return
    }

    const { length } = frame.kind === 'linkData' ? frame.fragment : frame.data
    this.watchClosely(nowMs)
    this.#pathChoice.onData(length, nowMs)

    // Large fragments mean that a stream has more data waiting, however slow the connection is.
    if (frame.kind === 'linkData' && frame.lane === 'streams' && length > FRAGMENT_BYTES_MAX / 2) {
      this.#pathChoice.onBulkData(nowMs)
    }
  }

  /** Records an acknowledgement that arrived on either path. */
  onAck(path: PathName, nowMs: number, hasMoreInFlight: boolean): void {
    if (path === 'direct') {
      // The next wait begins at once if more data is in flight and we still send on this path.
      const expectsMore = hasMoreInFlight && this.#pathChoice.path === 'direct'
      this.#waitingSinceMs = expectsMore ? nowMs : undefined
      this.#recordResponse('arrived')
      return
    }

    // When a message is sent over both paths, the peer may acknowledge it only on the relay. We
    // would then wait in vain for a response on the direct path, and declare that path silent. So
    // we ping it, and the pong ends the wait.
    if (this.#hasUsedBothPaths && this.#waitingSinceMs !== undefined) {
      this.#pings.request()
    }

    this.#pathChoice.onRelayAck(nowMs, hasMoreInFlight)
  }

  /** Updates the direct path's round-trip time and its variation, as TCP does (RFC 6298). */
  addSample(roundTripMs: number): void {
    const previousMs = this.#roundTripMs
    if (previousMs !== undefined) {
      this.#jitterMs += (Math.abs(roundTripMs - previousMs) - this.#jitterMs) / 4
    }

    this.#roundTripMs = smoothed(previousMs, roundTripMs)
  }

  /** Returns the round-trip time if the pong answers a scheduled ping, or one of a comparison. */
  matchPong(path: PathName, token: number, nowMs: number): number | undefined {
    if (path === 'relay') {
      return this.#pathChoice.matchPong(path, token, nowMs)
    }

    const roundTripMs =
      this.#pings.matchPong(token, nowMs) ?? this.#pathChoice.matchPong(path, token, nowMs)
    if (roundTripMs !== undefined) {
      this.#waitingSinceMs = undefined
      this.#recordResponse('arrived')
    }

    return roundTripMs
  }

  #recordResponse(outcome: 'arrived' | 'overdue'): void {
    const sample = outcome === 'overdue' ? 1 : 0
    this.#loss += (sample - this.#loss) / AVERAGED_RESPONSES
  }

  /** Returns the frames to send on the other path too, after the lane has sent a fragment. */
  redundantCopies(sending: SendingLane): LinkDataFrame[] {
    const isEnabled = this.isDirectUp && this.#settings.redundancy !== 'off'
    if (!isEnabled || !isWorthDuplicating(sending)) {
      return []
    }

    this.#hasUsedBothPaths = true
    return duplicateInFlight(sending)
  }

  // ---- timers -----------------------------------------------------------------------------------

  /** Applies the timeouts that have passed. Returns true if a steady path has just gone silent. */
  advance(nowMs: number): boolean {
    const stateBefore = this.#state
    if (stateBefore.kind === 'probation' && nowMs >= stateBefore.untilMs) {
      this.#state = { kind: 'steady', sinceMs: nowMs }
    }

    // While a response is outstanding, the countdown for streams runs. On a silent path, one is
    // always outstanding, although `#waitingSinceMs` has been cleared.
    const overdueSinceMs = stateBefore.kind === 'silent' ? nowMs : this.#waitingSinceMs
    if (overdueSinceMs !== undefined) {
      this.#streamsLeaveAtMs ??= overdueSinceMs + STREAMS_SILENCE_MS
    }

    if (!this.isDirectAlive || nowMs < this.#silentAtMs()) {
      return false
    }

    this.#goSilent(stateBefore, nowMs)

    // If the path was still on probation, its earlier silence has already been reported.
    return stateBefore.kind === 'steady'
  }

  #goSilent(stateBefore: DirectPathState, nowMs: number): void {
    const hasWorkedLong =
      stateBefore.kind === 'steady' && nowMs - stateBefore.sinceMs >= PATH_STEADY_MS
    this.#recentSilences = hasWorkedLong ? 1 : this.#recentSilences + 1

    this.#state = { kind: 'silent' }
    this.#waitingSinceMs = undefined
    this.#recordResponse('overdue')
  }

  /**
   * Updates whether the direct path is idle and which path is better. Then returns the pings to
   * send now, and records them as sent.
   */
  takeDuePings(isRelayUp: boolean, nowMs: number): readonly Ping[] {
    this.#updateIdleness(isRelayUp, nowMs)
    this.#updatePathChoice(isRelayUp, nowMs)

    // To compare the paths, the same ping goes over both.
    const token = this.#pathChoice.compareIfDue(nowMs)
    if (token !== undefined) {
      this.#waitingSinceMs ??= nowMs
      return PATHS.map((path) => ({ path, token }))
    }

    if (!this.isDirectUp || nowMs < this.#nextPingAtMs()) {
      return []
    }

    if (this.isDirectAlive) {
      this.#waitingSinceMs ??= nowMs
    }

    return [{ path: 'direct', token: this.#pings.start(nowMs) }]
  }

  /** Lets only a steady path with little loss become idle, so that it is pinged rarely. */
  #updateIdleness(isRelayUp: boolean, nowMs: number): void {
    // While the relay is down, the direct path is our only evidence that the peer is still there.
    if (this.#state.kind !== 'steady' || !isRelayUp || this.#loss > IDLE_LOSS_MAX) {
      this.watchClosely(nowMs)
    }

    this.#pings.advance(nowMs)
  }

  #updatePathChoice(isRelayUp: boolean, nowMs: number): void {
    // High jitter suggests packet loss. Adding the jitter to the estimated round-trip time makes a
    // comparison with the relay more likely, and that comparison measures the loss.
    const directMs = (this.#roundTripMs ?? 0) + 2 * this.#jitterMs

    // Unless the direct path is known to work, we pass no estimate, which rules out a comparison.
    const isKnownToWork = this.#state.kind === 'steady' && this.#isConfirmed
    this.#pathChoice.advance(isKnownToWork ? directMs : undefined, isRelayUp, nowMs)
  }

  wakeAtMs(): number | undefined {
    const state = this.#state
    if (state.kind === 'down') {
      return undefined
    }

    const times = [this.#nextPingAtMs(), this.#silentAtMs(), this.#pathChoice.wakeAtMs]
    if (state.kind === 'probation') {
      times.push(state.untilMs)
    }

    return Math.min(...times)
  }

  /**
   * Returns when the path will count as silent. That happens after a few round trips without any
   * incoming frames. If frames still arrive but our own go unanswered, the timeout is longer.
   */
  #silentAtMs(): number {
    if (this.#waitingSinceMs === undefined || this.#state.kind === 'silent') {
      return Number.POSITIVE_INFINITY
    }

    const timeoutMs = silentAfterMs(this.#roundTripMs ?? PATH_SILENCE_MAX_MS, this.#jitterMs)
    const silentMs = Math.max(this.#waitingSinceMs, this.#receivedAtMs) + timeoutMs
    return Math.min(silentMs, this.#waitingSinceMs + ONE_WAY_SILENCE_MS)
  }

  #nextPingAtMs(): number {
    const isInDoubt = this.#state.kind !== 'steady'
    return this.#pings.dueAtMs(isInDoubt, this.#receivedAtMs)
  }
}
