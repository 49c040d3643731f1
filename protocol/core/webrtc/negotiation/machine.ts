// Decides when two peers offer, answer, replace and give up a direct connection. See README.md.
//
// A connection has one offer and one answer. It is never repaired, only replaced, because the link
// takes the relay meanwhile and loses nothing.
//
// Invariants
// 1. There is at most one connection, and signals about any other are ignored.
// 2. When both peers offer at once, exactly one of the offers is answered.
// 3. Every attempt either opens or fails with a reason.
// 4. No attempt begins while signals cannot reach the peer.

import { backoffMs } from '../../base/backoff.ts'
import type { DropReason } from '../../base/drops.ts'
import { type Machine, type Random, randomU32 } from '../../base/machine-interface.ts'
import { RateLimiter } from '../../base/token-bucket.ts'
import { NEVER } from '../../base/units.ts'
import type { DeclineReason } from '../../wire/frame-registry.ts'
import type { SignalOf } from '../../wire/signal-frames.ts'

/** Chromium reports no failure when it cannot resolve any candidate, so we need a timeout. */
export const ATTEMPT_TIMEOUT_MS = 16_000

/**
 * A silent connection is replaced after this time. Until then it may only be saturated, or the
 * peer's page may be busy.
 */
export const SILENCE_MAX_MS = 8_000
/** For this long after our network has changed, there is no such doubt. */
const NETWORK_CHANGE_MS = 5_000

/** The waits after a failed attempt. They are short if the peers were connected recently. */
export const RETRY_MIN_MS = 15_000
export const RETRY_MAX_MS = 300_000
const RECOVERY_RETRY_MIN_MS = 500
const RECOVERY_RETRY_MAX_MS = 8_000
const RECOVERY_WINDOW_MS = 600_000

/** Both peers notice a broken connection. The polite one waits, so that offers rarely cross. */
const POLITE_DELAY_MS = 1_000

/** Chromium allows a page 500 connections, and counts closed ones until they are collected. */
export const OFFER_RATE = { perSecond: 1 / 2, burst: 8 }
/** A device has a few candidates for each of its network interfaces and ICE servers. */
export const CANDIDATES_MAX = 100

/** Why the feature `connections` has called an attempt off. */
export type SkipReason = 'udp-blocked' | 'symmetric-nats' | 'rarely-works'

export type FailureReason =
  | 'no-answer' // the peer did not answer our offer
  | 'no-path' // no pair of candidates worked in time, or the connection has broken
  | 'ice-failed' // the platform reports that no pair of candidates can work
  | 'not-supported' // the platform has thrown an error
  | SkipReason

export type NegotiationState =
  | { readonly kind: 'idle' | 'attempting' | 'open' }
  | { readonly kind: 'failed'; readonly reason: FailureReason; readonly retryAtMs: number }
  | { readonly kind: 'declined'; readonly reason: DeclineReason; readonly untilMs: number }

export interface NegotiationConfig {
  /** True for the one peer that gives up its own offer if both have made one. */
  readonly isPolite: boolean
  /** Returns why we want no new connection now, if that is so. */
  readonly declineReason: () => DeclineReason | undefined
  /** Returns false if we have none of the offer's transports. */
  readonly accepts: (offer: string) => boolean
  /** False while no relay reaches the peer. A `signalingRestored` input ends that time. */
  readonly canSignal: () => boolean
  readonly random: Random
}

export type NegotiationInput =
  | { readonly kind: 'connect' | 'disconnect' }
  /** A signal of the peer. */
  | SignalOf<'offer' | 'answer' | 'candidate' | 'decline'>
  /** The connection has opened, has ended by itself, or could not be set up. */
  | { readonly kind: 'opened' | 'lost' | 'unsupported' }
  /** The peer has stopped answering on the open connection, or has begun again. */
  | { readonly kind: 'silent' | 'responsive' }
  /** The open connection must be replaced, because of its TURN server or its credentials. */
  | { readonly kind: 'replace'; readonly inMs: number }
  | { readonly kind: 'skip'; readonly reason: SkipReason }
  | { readonly kind: 'signalingRestored' | 'networkChanged' | 'wake' }

export type NegotiationEffect =
  /** Create a connection. It answers the offer if there is one, and otherwise makes its own. */
  | { readonly kind: 'create'; readonly connection: number; readonly offer: string | undefined }
  /** Apply this signal of the peer to the connection. */
  | SignalOf<'answer' | 'candidate'>
  /** Send this signal. */
  | SignalOf<'decline'>
  | { readonly kind: 'opened' | 'destroy' }
  /** An attempt has found no way between the two networks. */
  | { readonly kind: 'unreachable' }
  | { readonly kind: 'drop'; readonly reason: DropReason }

interface Connection {
  readonly id: number
  /** True while our offer is unanswered. */
  isOffering: boolean
  candidates: number
  /** When the attempt times out, or when the open connection is due to be replaced. */
  endAtMs: number
  /** When it is replaced unless it answers again. */
  silentUntilMs: number
}

export class NegotiationMachine implements Machine<NegotiationInput, NegotiationEffect> {
  state: NegotiationState = { kind: 'idle' }

  readonly #config: NegotiationConfig
  readonly #offers = new RateLimiter()
  /** Set while the state is `attempting` or `open`. */
  #connection: Connection | undefined
  /** True if an attempt is due, but waits until signals can reach the peer. */
  #isPostponed = false
  #failuresInARow = 0
  #wasOpenAtMs = -NEVER
  #networkChangedAtMs = -NEVER
  #effects: NegotiationEffect[] = []

  constructor(config: NegotiationConfig) {
    this.#config = config
  }

  get wakeAtMs(): number | undefined {
    const { state } = this
    if (state.kind === 'failed') {
      return this.#isPostponed ? undefined : state.retryAtMs
    }

    const { endAtMs = NEVER, silentUntilMs = NEVER } = this.#connection ?? {}
    const atMs = Math.min(endAtMs, silentUntilMs)
    return atMs === NEVER ? undefined : atMs
  }

  receive(input: NegotiationInput, nowMs: number): readonly NegotiationEffect[] {
    this.#effects = []
    if (this.state.kind === 'open') {
      this.#wasOpenAtMs = nowMs
    }

    this.#dispatch(input, nowMs)
    return this.#effects
  }

  #dispatch(input: NegotiationInput, nowMs: number): void {
    const { kind: state } = this.state
    const connection = this.#connection
    const open = state === 'open' ? connection : undefined
    const politeMs = this.#config.isPolite ? POLITE_DELAY_MS : 0

    switch (input.kind) {
      case 'connect':
        return this.#mayConnect(nowMs) ? this.#offer(nowMs) : undefined

      case 'signalingRestored':
        return this.#isPostponed ? this.#offer(nowMs) : undefined

      case 'disconnect':
        return this.#enter({ kind: 'idle' })

      case 'offer':
        return this.#answer(input, nowMs)

      case 'answer':
      case 'candidate':
      case 'decline':
        return this.#receiveSignal(input, nowMs)

      case 'opened':
        if (connection !== undefined && !open) {
          this.state = { kind: 'open' }
          this.#failuresInARow = 0
          connection.endAtMs = NEVER
          this.#effects.push(input as { kind: 'opened' })
        }
        return

      case 'lost':
        return open ? this.#fail('no-path', nowMs + politeMs) : this.#fail('ice-failed', nowMs)

      case 'unsupported':
        return this.#fail('not-supported', nowMs)

      case 'skip':
        // Another attempt would fare no better, unless a network changes.
        if (!open) {
          this.#enter({ kind: 'failed', reason: input.reason, retryAtMs: nowMs + RETRY_MAX_MS })
        }
        return

      case 'silent':
      case 'responsive':
        if (open) {
          const hasMoved = nowMs < this.#networkChangedAtMs + NETWORK_CHANGE_MS
          const waitMs = hasMoved ? 0 : SILENCE_MAX_MS + politeMs
          open.silentUntilMs = input.kind === 'silent' ? nowMs + waitMs : NEVER
        }
        return

      case 'replace':
        if (open) {
          open.endAtMs = Math.min(open.endAtMs, nowMs + input.inMs)
        }
        return

      case 'networkChanged': {
        // A connection that still answers is kept. What did not work may do so on the new network.
        const isStuck = open ? open.silentUntilMs !== NEVER : connection || state === 'failed'
        this.#networkChangedAtMs = nowMs
        return isStuck ? this.#offer(nowMs) : undefined
      }

      case 'wake':
        if (nowMs < (this.wakeAtMs ?? NEVER)) {
          return
        }

        return state === 'attempting'
          ? this.#fail(connection?.isOffering ? 'no-answer' : 'no-path', nowMs)
          : this.#offer(nowMs)
    }
  }

  #mayConnect(nowMs: number): boolean {
    const { state } = this
    return state.kind === 'idle' || (state.kind === 'declined' && nowMs >= state.untilMs)
  }

  /** Ends the current connection, if any, and begins an attempt as soon as that is possible. */
  #offer(nowMs: number): void {
    const { canSignal, declineReason, random } = this.#config

    if (this.#connection !== undefined) {
      this.#enter({ kind: 'failed', reason: 'no-path', retryAtMs: nowMs })
      return // The limits must not count the old connection, so `wake` makes the offer.
    }

    if (!canSignal()) {
      this.#isPostponed = true
    } else if (declineReason() === undefined) {
      this.#create(randomU32(random), undefined, nowMs)
    } else {
      this.#enter({ kind: 'idle' })
    }
  }

  #answer({ connection: id, sdp }: SignalOf<'offer'>, nowMs: number): void {
    const { accepts, declineReason, isPolite } = this.#config
    const connection = this.#connection

    // An offer that replaces a connection does not add to their number.
    const reason =
      (connection ? undefined : declineReason()) ?? (accepts(sdp) ? undefined : 'no-webrtc')

    if (reason !== undefined) {
      this.#effects.push({ kind: 'decline', connection: id, reason })
    } else if (connection?.isOffering && !isPolite) {
      this.#effects.push({ kind: 'drop', reason: 'stale' })
    } else if (this.#offers.take(OFFER_RATE, 1, nowMs).ok) {
      this.#create(id, sdp, nowMs)
    } else {
      this.#effects.push({ kind: 'drop', reason: 'rate-limited' })
    }
  }

  #create(id: number, offer: string | undefined, nowMs: number): void {
    this.#enter({ kind: 'attempting' })
    this.#connection = {
      id,
      isOffering: offer === undefined,
      candidates: 0,
      endAtMs: nowMs + ATTEMPT_TIMEOUT_MS,
      silentUntilMs: NEVER,
    }

    this.#effects.push({ kind: 'create', connection: id, offer })
  }

  #receiveSignal(signal: SignalOf<'answer' | 'candidate' | 'decline'>, nowMs: number): void {
    const connection = this.#connection
    const isCandidate = signal.kind === 'candidate'

    // An answer or a refusal comes once, and candidates follow the description.
    if (connection?.id !== signal.connection || connection.isOffering === isCandidate) {
      this.#effects.push({ kind: 'drop', reason: 'stale' })
    } else if (signal.kind === 'decline') {
      // A full peer may have an idle connection later. The other reasons do not change.
      const { reason } = signal
      const waitMs =
        reason === 'too-many'
          ? backoffMs(this.#failuresInARow++, RETRY_MIN_MS, RETRY_MAX_MS)
          : NEVER
      this.#enter({ kind: 'declined', reason, untilMs: nowMs + waitMs })
    } else if (isCandidate && ++connection.candidates > CANDIDATES_MAX) {
      this.#effects.push({ kind: 'drop', reason: 'rate-limited' })
    } else {
      connection.isOffering = false
      this.#effects.push(signal)
    }
  }

  /** Ends the connection, and schedules the next attempt with a backoff from `fromMs`. */
  #fail(reason: FailureReason, fromMs: number): void {
    if (this.#connection === undefined) {
      return
    }

    if (this.state.kind === 'attempting' && (reason === 'no-path' || reason === 'ice-failed')) {
      this.#effects.push({ kind: 'unreachable' })
    }

    const failures = this.#failuresInARow++
    const waitMs =
      fromMs < this.#wasOpenAtMs + RECOVERY_WINDOW_MS
        ? backoffMs(failures, RECOVERY_RETRY_MIN_MS, RECOVERY_RETRY_MAX_MS)
        : backoffMs(failures, RETRY_MIN_MS, RETRY_MAX_MS)

    const jitter = 1 + this.#config.random() / 4
    this.#enter({ kind: 'failed', reason, retryAtMs: fromMs + waitMs * jitter })
  }

  /** Ends the connection or the postponed attempt, if there is one. */
  #enter(state: NegotiationState): void {
    if (this.#connection !== undefined) {
      this.#effects.push({ kind: 'destroy' })
    }

    this.state = state
    this.#connection = undefined
    this.#isPostponed = false
  }
}
