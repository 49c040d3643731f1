// Monitors a link's direct path and decides whether to use it. The path must be open and
// responsive, meaning that the peer answers data with acknowledgements and pings with pongs. While
// the relay also works, `PathChoice` compares the two. README.md has the timeouts.
//
// The link (machine.ts) reports what it sends and receives, and asks this class which path to use
// and when to ping. A path that stops responding goes from `alive` to `silent`. When frames arrive
// again, it is on `probation` for a while before it counts as `alive` again.
//
// This code is downloaded only when a link first gets a direct path. Sending a message over both
// paths (redundancy.ts) needs one too, so the link reaches that code through this class.

import { backoffMs } from '../base/backoff.ts'
import type { PathName } from '../base/traffic.ts'
import { RELAY_CENTS } from '../webrtc/paths/limits.ts'
import { PATHS, PathChoice, type PathPrices, silentAfterMs } from '../webrtc/paths/path-choice.ts'
import type { Frame, LinkDataFrame } from '../wire/frames.ts'
import {
  FRAGMENT_BYTES_MAX,
  type LinkSettings,
  PATH_SILENCE_MAX_MS,
  PATH_SILENCE_MIN_MS,
} from './limits.ts'
import { DatagramPacker, duplicateInFlight, isWorthDuplicating } from './redundancy.ts'
import { smoothed } from './round-trip.ts'
import type { SendingLane } from './sender.ts'

/** By default, a direct path in use is pinged if nothing has arrived on it for this long. */
export const PATH_PING_MS = 2_000
/** A healthy path becomes idle once its link has carried nothing for this long. */
const PATH_IDLE_AFTER_MS = 10_000
/** The ping interval of an idle path. Many NATs forget a UDP mapping after 30 seconds. */
const PATH_IDLE_PING_MS = 25_000
/**
 * One ping and its pong show both sides that an idle path works. One side (the *polite* one)
 * therefore waits this much longer before pinging, and normally receives the other's ping first.
 */
const POLITE_DELAY_MS = 2_000
/**
 * A path that has lost more than this fraction of its recent pings does not become idle, and so
 * keeps the short ping interval.
 */
const IDLE_LOSS_MAX = 0.1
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
/** Approximate number of pings over which the loss rate is averaged. */
const LOSS_PINGS = 8

type State =
  | { readonly kind: 'down' }
  /**
   * The path is open, but nothing has arrived recently. If the relay is available, only pings are
   * sent here.
   */
  | { readonly kind: 'silent' }
  /** The path has recovered from a silence, and is on probation until `untilMs`. */
  | { readonly kind: 'probation'; readonly untilMs: number }
  | { readonly kind: 'alive'; readonly sinceMs: number }

interface Ping {
  readonly path: PathName
  readonly token: number
}

interface IdleOptions {
  /** True on exactly one side of the link. */
  readonly polite?: boolean
  /** The path is never idle while this returns true, however little it carries. */
  readonly isHeld?: () => boolean
}

export class PathHealth {
  /** Wraps and unwraps the datagrams on this path. */
  readonly datagrams: DatagramPacker
  #state: State = { kind: 'down' }
  #receivedAtMs = 0
  #pingedAtMs = 0
  /**
   * When the path last carried traffic or was in doubt. It becomes idle `PATH_IDLE_AFTER_MS` later.
   */
  #activeAtMs = 0
  #isIdle = false
  /** When the path last stopped being idle. */
  #idleEndedAtMs = 0
  /** The token of the last ping. */
  #pingToken = 0
  /**
   * When we began to wait for a response to our data or pings, or undefined if none is due. The
   * wait also ends when the path goes silent.
   */
  #waitingSinceMs: number | undefined
  /**
   * Since when the peer has not responded. Unlike `#waitingSinceMs`, this outlasts the path going
   * silent, because streams wait longer than that before they move (`keepsStreams`).
   */
  #unansweredSinceMs: number | undefined
  /**
   * How often the path has gone silent in quick succession. Each occurrence doubles its probation
   * period.
   */
  #recentSilences = 0
  /**
   * True once a frame has arrived since the path opened. The state does not show this, because a
   * path is `alive` from the moment it opens.
   */
  #hasReceivedFrame = false
  #roundTripMs: number | undefined
  #jitterMs = 0
  /** True until our last ping is answered. */
  #isPingPending = false
  /** The moving average of the fraction of pings that were lost. */
  #lossRate = 0
  /** True once a message has taken both paths. */
  #hasUsedBothPaths = false
  /** True if the next ping should be sent at once. */
  #isPingDue = false
  readonly #pathChoice: PathChoice
  readonly #settings: Partial<LinkSettings>
  readonly #idleOptions: IdleOptions

  /** `settings` is read for each decision, so a change applies to the next ping. */
  constructor(
    prices: PathPrices = () => ({ direct: 0, relay: RELAY_CENTS }),
    settings: Partial<LinkSettings> = {},
    idleOptions: IdleOptions = {},
  ) {
    this.#idleOptions = idleOptions
    this.#settings = settings
    this.datagrams = new DatagramPacker(settings)
    this.#pathChoice = new PathChoice(prices)
  }

  get isUp(): boolean {
    return this.#state.kind !== 'down'
  }

  /** True while the peer answers on this path. */
  get isAlive(): boolean {
    return this.#state.kind === 'alive' || this.#state.kind === 'probation'
  }

  /**
   * Returns since when the peer has been silent, or undefined while the path is down. Nothing is
   * expected on an idle path, so that time does not count.
   */
  silentSinceMs(nowMs: number): number | undefined {
    if (!this.isUp) {
      return undefined
    }

    return this.#isIdle ? nowMs : Math.max(this.#receivedAtMs, this.#idleEndedAtMs)
  }

  /** Returns to the short ping interval, because the path is in use or may have broken. */
  markActive(nowMs: number): void {
    this.#activeAtMs = nowMs
  }

  /** True if the direct path works, but the relay has performed better. */
  get isRelayBetter(): boolean {
    return this.#state.kind === 'alive' && this.#pathChoice.path === 'relay'
  }

  /** Returns the path for messages. `relay` is undefined while the relay is down. */
  choose(relay: 'relay' | undefined): PathName | undefined {
    if (this.#state.kind === 'alive') {
      return this.#pathChoice.path
    }

    // A silent or recovering direct path is used only if there is no relay.
    return relay ?? (this.isUp ? 'direct' : undefined)
  }

  /**
   * True if streams should stay on the direct path, even though messages may have moved to the
   * relay.
   */
  keepsStreams(nowMs: number): boolean {
    const unansweredSinceMs = this.#unansweredSinceMs ?? nowMs
    const isWithinTimeout = nowMs < unansweredSinceMs + STREAMS_SILENCE_MS
    return this.#hasReceivedFrame && this.#pathChoice.path === 'direct' && isWithinTimeout
  }

  get roundTripMs(): number | undefined {
    return this.#roundTripMs
  }

  /**
   * The smoothed variation of the round-trip time, and the fraction of recent pings that were not
   * answered before the next one was sent.
   */
  get quality(): { readonly jitterMs?: number; readonly loss?: number } {
    return this.#roundTripMs === undefined ? {} : { jitterMs: this.#jitterMs, loss: this.#lossRate }
  }

  // ---- events on the link -----------------------------------------------------------------------
  //
  // The link reports what it sends and receives. Sending data or a ping starts a wait for the
  // response, and the timers below declare the path silent if that wait lasts too long.

  /**
   * Records that the direct path has opened. It counts as alive at once, because opening it has
   * already taken a successful round trip.
   */
  onOpen(nowMs: number): void {
    this.#pathChoice.onOpen()
    this.datagrams.reset()

    this.#state = { kind: 'alive', sinceMs: nowMs }
    this.markActive(nowMs)
    this.#isPingDue = true
    this.#pingedAtMs = Number.NEGATIVE_INFINITY
    this.#receivedAtMs = nowMs
    this.#waitingSinceMs = undefined
    this.#hasReceivedFrame = false
    this.#recentSilences = 0
    this.#isPingPending = false
    this.#lossRate = 0
  }

  onClose(): void {
    this.#state = { kind: 'down' }
    this.#roundTripMs = undefined
    this.#hasReceivedFrame = false
    this.#unansweredSinceMs = undefined
    this.#waitingSinceMs = undefined
  }

  /**
   * Records an incoming frame. Returns true if it is the direct path's first, or ends a silence.
   */
  receive(path: PathName, frame: Frame | undefined, nowMs: number): boolean {
    this.#recordTraffic(frame, nowMs)

    if (path === 'relay' || this.#state.kind === 'down') {
      return false
    }

    this.#receivedAtMs = nowMs

    if (frame?.kind === 'linkAck' || frame?.kind === 'linkPong') {
      this.#unansweredSinceMs = undefined
    }

    const wasAlreadyResponsive = this.#state.kind !== 'silent' && this.#hasReceivedFrame
    if (wasAlreadyResponsive) {
      return false
    }

    // A path that has worked and then failed is put on probation. A new one is trusted at once.
    if (this.#hasReceivedFrame) {
      const probationMs = backoffMs(
        this.#recentSilences - 1,
        PATH_PROBATION_MS,
        PATH_PROBATION_MAX_MS,
      )
      this.#state = { kind: 'probation', untilMs: nowMs + probationMs }
    } else {
      this.#state = { kind: 'alive', sinceMs: nowMs }
      this.#hasReceivedFrame = true
    }

    return true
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
    if (frame?.kind === 'linkData') {
      // Large fragments mean that a stream has more data waiting, so it counts as bulk traffic
      // however slow the connection is.
      const isBulk = frame.lane === 'streams' && frame.fragment.length > FRAGMENT_BYTES_MAX / 2
      this.markActive(nowMs)
      this.#pathChoice.onData(isBulk ? Number.POSITIVE_INFINITY : frame.fragment.length, nowMs)
    } else if (frame?.kind === 'linkDatagram') {
      this.markActive(nowMs)
      this.#pathChoice.onData(frame.data.length, nowMs)
    }
  }

  /** Records an acknowledgement that arrived on either path. */
  onAck(path: PathName, nowMs: number, hasMoreInFlight: boolean): void {
    if (path === 'direct') {
      const expectsMore = hasMoreInFlight && this.#pathChoice.path === 'direct'
      this.#waitingSinceMs = expectsMore ? nowMs : undefined
      return
    }

    // When a message is sent over both paths, the peer may acknowledge it only on the relay. We
    // would then wait in vain for a response on the direct path, and declare that path silent. So
    // we ping it, and the pong ends the wait.
    if (this.#hasUsedBothPaths && !this.#isPingPending) {
      this.#isPingDue = this.#waitingSinceMs !== undefined
    }

    this.#pathChoice.onRelayAck(nowMs, hasMoreInFlight)
  }

  /** Updates the smoothed round-trip time and its variation, as TCP does (RFC 6298). */
  addSample(roundTripMs: number): void {
    const previousMs = this.#roundTripMs
    if (previousMs !== undefined) {
      this.#jitterMs += (Math.abs(roundTripMs - previousMs) - this.#jitterMs) / 4
    }

    this.#roundTripMs = smoothed(previousMs, roundTripMs)
  }

  /** Handles a pong. Returns the round-trip time if the pong matches an outstanding ping. */
  matchPong(path: PathName, token: number, nowMs: number): number | undefined {
    // Two kinds of ping are in use: our own liveness pings, and those with which `PathChoice`
    // compares the two paths. A pong that does not answer our last ping is passed on to it.
    const answersOwnPing = path === 'direct' && token === this.#pingToken
    if (!answersOwnPing) {
      const roundTripMs = this.#pathChoice.matchPong(path, token, nowMs)
      if (path === 'direct' && roundTripMs !== undefined) {
        this.#waitingSinceMs = undefined
      }

      return roundTripMs
    }

    this.#waitingSinceMs = undefined

    if (this.#isPingPending) {
      this.#lossRate -= this.#lossRate / LOSS_PINGS
    }

    this.#isPingPending = false
    return nowMs - this.#pingedAtMs
  }

  // ---- timers -----------------------------------------------------------------------------------

  /** Applies the timeouts that have passed. Returns true if the path has just become silent. */
  advance(nowMs: number): boolean {
    const state = this.#state
    if (state.kind === 'probation' && nowMs >= state.untilMs) {
      this.#state = { kind: 'alive', sinceMs: nowMs }
    }

    // Remember when the wait began, before a silence below can clear it.
    this.#unansweredSinceMs ??= state.kind === 'silent' ? nowMs : this.#waitingSinceMs

    const wasWorking = state.kind === 'alive' || state.kind === 'probation'
    if (!wasWorking || nowMs < this.#silentAtMs()) {
      return false
    }

    const wasSteady = state.kind === 'alive' && nowMs - state.sinceMs >= PATH_STEADY_MS
    this.#recentSilences = wasSteady ? 1 : this.#recentSilences + 1
    this.#state = { kind: 'silent' }
    this.#waitingSinceMs = undefined

    // We return false if the path was still on probation, because its earlier silence has already
    // been reported.
    return state.kind === 'alive'
  }

  /** Returns the pings to send now, and records them as sent. */
  takeDuePings(isRelayUp: boolean, nowMs: number): readonly Ping[] {
    this.#updateIdle(isRelayUp, nowMs)

    // High jitter suggests packet loss. Adding the jitter to the estimated round-trip time makes a
    // comparison with the relay more likely, and that comparison measures the loss.
    const isMeasured = this.#state.kind === 'alive' && this.#hasReceivedFrame
    const directMs = isMeasured ? (this.#roundTripMs ?? 0) + 2 * this.#jitterMs : undefined
    const token = this.#pathChoice.takePing(directMs, isRelayUp, nowMs)
    if (token !== undefined) {
      // `PathChoice` wants to compare the paths, so the same ping goes over both.
      this.#waitingSinceMs ??= nowMs
      return PATHS.map((path) => ({ path, token }))
    }

    if (this.#state.kind === 'down' || nowMs < this.#nextPingAtMs()) {
      return []
    }

    return [this.#startLivenessPing(nowMs)]
  }

  #startLivenessPing(nowMs: number): Ping {
    this.#pingedAtMs = nowMs
    this.#isPingDue = false

    // The previous ping counts as lost if it is still unanswered.
    if (this.#isPingPending) {
      this.#lossRate += (1 - this.#lossRate) / LOSS_PINGS
    }

    this.#pingToken = (this.#pingToken + 1) >>> 0
    this.#isPingPending = true

    if (this.#state.kind !== 'silent') {
      this.#waitingSinceMs ??= nowMs
    }

    return { path: 'direct', token: this.#pingToken }
  }

  /**
   * Decides whether the path is idle, in which case it is pinged less often. It is never idle while
   * the relay is down, because it is then our only evidence that the peer is still there.
   */
  #updateIdle(isRelayUp: boolean, nowMs: number): void {
    const needsWatching =
      this.#state.kind !== 'alive' || !isRelayUp || this.#lossRate > IDLE_LOSS_MAX
    if (needsWatching) {
      this.markActive(nowMs)
    }

    const isIdle = nowMs >= this.#activeAtMs + PATH_IDLE_AFTER_MS && !this.#idleOptions.isHeld?.()
    if (this.#isIdle && !isIdle) {
      this.#idleEndedAtMs = nowMs
    }

    this.#isIdle = isIdle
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

  /** A path in doubt is pinged often. A healthy one is pinged only when nothing arrives on it. */
  #nextPingAtMs(): number {
    const { kind } = this.#state
    if (this.#isPingDue) {
      return this.#pingedAtMs // That is in the past, so the ping goes out at once.
    }

    if (kind === 'silent' || kind === 'probation') {
      return this.#pingedAtMs + PATH_SILENCE_MIN_MS
    }

    const activeIntervalMs = this.#settings.pingIntervalMs ?? PATH_PING_MS
    const idleIntervalMs = PATH_IDLE_PING_MS + (this.#idleOptions.polite ? POLITE_DELAY_MS : 0)
    const intervalMs = this.#isIdle ? Math.max(activeIntervalMs, idleIntervalMs) : activeIntervalMs

    return Math.max(this.#receivedAtMs, this.#pingedAtMs) + intervalMs
  }

  // ---- redundancy -------------------------------------------------------------------------------

  /** Returns the frames to send on the other path too, after the lane has sent a fragment. */
  redundantCopies(sending: SendingLane): LinkDataFrame[] {
    const isEnabled = this.isUp && this.#settings.redundancy !== 'off'
    if (!isEnabled || !isWorthDuplicating(sending)) {
      return []
    }

    this.#hasUsedBothPaths = true
    return duplicateInFlight(sending)
  }
}
