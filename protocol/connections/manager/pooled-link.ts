// One link in the connection pool: its state, and who needs it. A link is *held* if a feature (a
// *holder*) has asked for it to stay open, and *used* while the application or a stream depends on
// it.
//
// States
//   waiting     it is held, but the pool is full or the peer has failed recently
//   connecting  it is being opened
//   up          it is open
//   suspected   it is open, but the peer has been silent for a while
//
// A link that fails has no state of its own: `update` reports it, and the pool removes the link.

import { NEVER } from '../../core/base/units.ts'
import { ANSWER_WAIT_MS } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import type { LinkReport, LinkState } from './types.ts'

/** A link can open or recover without an event, so we poll those that are expected to. */
const POLL_INTERVAL_MS = 1_000

interface OpenState {
  readonly kind: 'up' | 'suspected'
  readonly openedAtMs: number
  /** When we last received something from the peer. */
  readonly receivedAtMs: number
}

type State =
  | { readonly kind: 'waiting' }
  | { readonly kind: 'connecting'; readonly sinceMs: number }
  | OpenState

export class PooledLink {
  readonly peer: string
  readonly #settings: ConnectionSettings
  readonly #holders = new Set<string>()
  #state: State = { kind: 'waiting' }
  #isUsed = false
  #isHeldByPeer = false
  /** Whether we last told the peer that we hold the link. */
  #isAnnouncedAsHeld = false
  /** Since when neither side has needed the link. Undefined while one of them does. */
  #idleSinceMs: number | undefined

  constructor(peer: string, settings: ConnectionSettings) {
    this.peer = peer
    this.#settings = settings
  }

  // ---- who needs the link -----------------------------------------------------------------------

  get holders(): ReadonlySet<string> {
    return this.#holders
  }

  get isHeld(): boolean {
    return this.#holders.size > 0
  }

  get isHeldByPeer(): boolean {
    return this.#isHeldByPeer
  }

  get isUsed(): boolean {
    return this.#isUsed
  }

  /** True if this client holds or uses the link. */
  get isNeeded(): boolean {
    return this.isHeld || this.#isUsed
  }

  hold(holder: string): void {
    this.#holders.add(holder)
  }

  release(holder: string): void {
    this.#holders.delete(holder)
  }

  setHeldByPeer(isHeld: boolean): void {
    this.#isHeldByPeer = isHeld
  }

  /** True if `isHeld` has changed since we last told the peer. */
  get needsAnnouncement(): boolean {
    return this.isHeld !== this.#isAnnouncedAsHeld
  }

  markAnnounced(): void {
    this.#isAnnouncedAsHeld = this.isHeld
  }

  /** Starts the idle timeout if neither side needs the link, and otherwise clears it. */
  updateIdleTimeout(nowMs: number): void {
    const isIdle = !this.isNeeded && !this.#isHeldByPeer
    this.#idleSinceMs = isIdle ? (this.#idleSinceMs ?? nowMs) : undefined
  }

  get idleDeadlineMs(): number {
    return this.#idleSinceMs === undefined ? NEVER : this.#idleSinceMs + this.#settings.idleMs
  }

  /**
   * True if the link counts towards the pool's limit on open links. A link can open before any
   * feature holds it, so one that we do not need yet gets a grace period.
   */
  countsTowardsLimit(nowMs: number): boolean {
    const open = this.#openState
    return open !== undefined && (this.isNeeded || nowMs >= open.openedAtMs + ANSWER_WAIT_MS)
  }

  // ---- the state of the link --------------------------------------------------------------------

  get state(): State['kind'] {
    return this.#state.kind
  }

  get isOpen(): boolean {
    return this.#openState !== undefined
  }

  get #openState(): OpenState | undefined {
    const state = this.#state
    return state.kind === 'up' || state.kind === 'suspected' ? state : undefined
  }

  startConnecting(nowMs: number): void {
    this.#state = { kind: 'connecting', sinceMs: nowMs }
  }

  /**
   * Applies what the client reports about the link. Returns the new state if it has changed, or
   * `failed` if the link has closed, fallen silent, or not opened in time.
   */
  update(report: LinkReport | undefined, nowMs: number): LinkState | undefined {
    this.#isUsed = report?.isUsed ?? this.#isUsed

    if (report?.isUp && this.#hasRecentTraffic(report, nowMs)) {
      return this.#onWorking(report, nowMs)
    }

    // The link does not work. That is a failure if it did before, or if it should by now.
    const hasFailed = this.isOpen || this.#hasConnectTimedOut(nowMs)
    return hasFailed ? 'failed' : undefined
  }

  #onWorking({ receivedAtMs }: LinkReport, nowMs: number): LinkState | undefined {
    const previousKind = this.#state.kind
    const kind = nowMs - receivedAtMs >= this.#settings.suspectMs ? 'suspected' : 'up'
    const openedAtMs = this.#openState?.openedAtMs ?? nowMs
    this.#state = { kind, receivedAtMs, openedAtMs }

    return kind === previousKind ? undefined : kind
  }

  #hasConnectTimedOut(nowMs: number): boolean {
    const state = this.#state
    return state.kind === 'connecting' && nowMs >= state.sinceMs + this.#settings.connectTimeoutMs
  }

  #hasRecentTraffic({ receivedAtMs }: LinkReport, nowMs: number): boolean {
    const { suspectMs, failMs } = this.#settings
    const silenceMs = nowMs - receivedAtMs
    if (silenceMs >= failMs) {
      return false
    }

    // It takes fresher traffic to open a link than to keep it open. Otherwise a link that has just
    // failed, but is still in use, would open and fail over and over.
    return this.isOpen || silenceMs < suspectMs
  }

  /** Returns when the link must next be updated. */
  nextUpdateAtMs(nowMs: number): number {
    const { connectTimeoutMs, suspectMs, failMs } = this.#settings
    const state = this.#state

    switch (state.kind) {
      case 'waiting':
        return NEVER
      case 'connecting':
        return Math.min(state.sinceMs + connectTimeoutMs, nowMs + POLL_INTERVAL_MS)
      case 'up':
        return Math.min(state.receivedAtMs + suspectMs, this.idleDeadlineMs)
      case 'suspected':
        return Math.min(state.receivedAtMs + failMs, nowMs + POLL_INTERVAL_MS)
    }
  }
}
