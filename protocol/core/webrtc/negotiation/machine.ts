// Establishes and maintains a WebRTC connection to one peer. It follows the perfect negotiation
// pattern that MDN describes: when both peers send an offer at once, the one that is designated as
// *polite* withdraws its own.
//
// Signals travel through the room and can be lost, so offers and candidates are resent until they
// are answered. Each signal carries its connection id and its offer-answer round, so that we can
// ignore outdated signals. When an open connection stops working, the machine first tries an ICE
// restart, and then a new connection with backoff. See README.md.
//
// Invariants
// 1. There is at most one current connection, and inputs about any other connection are ignored.
// 2. When both peers send an offer at the same time, exactly one of the offers is answered.
// 3. Every attempt eventually either opens or fails with a reason.
// 4. A failed restart closes an open connection only if that connection was silent or disconnected.
// 5. No attempt begins while signals cannot reach the peer.

import { backoffMs } from '../../base/backoff.ts'
import type { DropReason } from '../../base/drops.ts'
import { type Machine, type Random, randomU32 } from '../../base/machine-interface.ts'
import { FULL, take } from '../../base/token-bucket.ts'
import { NEVER } from '../../base/units.ts'
import type { DeclineReason } from '../../wire/frame-registry.ts'
import type { FrameOf, SignalFrame } from '../../wire/frames.ts'
import type { SkipReason } from '../paths/profile.ts'

/**
 * An unanswered offer is resent after this time, because the room's socket may have been
 * reconnecting.
 */
export const SIGNAL_RESEND_MS = 3_000
/**
 * An attempt fails if no channel has opened after this time. We need our own timeout because
 * Chromium reports no failure when it cannot resolve any candidate.
 */
export const ATTEMPT_TIMEOUT_MS = 16_000
/**
 * The rate at which a peer may start new connections. The limit is needed because Chromium allows
 * only 500 connections per page, and counts closed ones until they are garbage-collected. Excess
 * offers are dropped, and the peer resends them.
 */
export const OFFERS_PER_SECOND = 1 / 2
export const OFFERS_BURST = 8
/** ICE restarts if an open connection is disconnected for this long. */
const ICE_RESTART_AFTER_MS = 1_500
/**
 * ICE is restarted this long after the link reports that the path has gone silent. The link itself
 * takes about a second to notice the silence.
 */
const ICE_RESTART_SILENT_MS = 1_000
/**
 * An ICE restart counts as failed after this time. If the connection is still broken by then, it is
 * closed and a new one is attempted.
 */
export const RESTART_TIMEOUT_MS = 8_000
/**
 * Peers that had a direct connection within the last `RECOVERY_MS` retry with this short backoff,
 * so they reconnect within ten seconds of the path working again.
 */
const RECOVERY_MS = 600_000
const RECOVERY_RETRY_MS = 1_000
const RECOVERY_RETRY_MAX_MS = 8_000
/** The backoff between attempts for peers that have not had a direct connection recently. */
export const ATTEMPT_RETRY_MS = 15_000
export const ATTEMPT_RETRY_MAX_MS = 300_000
/**
 * The first candidate of a round is sent at once, so that ICE can start. So is the first reflexive
 * one, which peers behind different NATs need. Others that are gathered within this time share a
 * frame.
 */
const CANDIDATE_GATHER_MS = 20

export type FailureReason =
  | 'no-answer' // the peer did not answer our offer
  | 'no-path' // no pair of candidates worked in time
  | 'ice-failed' // the browser reports that no pair of candidates can work
  | 'not-supported' // the browser could not apply a session description
  | SkipReason // the attempt was skipped because it could not succeed

export interface NegotiationConfig {
  /** True for the peer that gives up its own offer if both peers offer. */
  readonly polite: boolean
  /** Returns why new connections are declined now, or undefined if they are accepted. */
  readonly declineReason: () => DeclineReason | undefined
  /** False while no room or circuit reaches the peer. A `reachable` input ends that time. */
  readonly canSignal: () => boolean
  readonly random: Random
}

export type NegotiationInput =
  | { readonly kind: 'connect' }
  | { readonly kind: 'signal'; readonly frame: SignalFrame }
  /** The browser has created our offer or answer. */
  | {
      readonly kind: 'described'
      readonly connection: number
      readonly as: 'offer' | 'answer'
      readonly round: number
      readonly sdp: string
    }
  | { readonly kind: 'candidate'; readonly connection: number; readonly candidate: string }
  | { readonly kind: 'broken'; readonly connection: number }
  | {
      readonly kind: 'iceState'
      readonly connection: number
      readonly state: 'connected' | 'disconnected' | 'failed' | 'closed'
    }
  | { readonly kind: 'channelsOpen'; readonly connection: number }
  | { readonly kind: 'channelsClosed'; readonly connection: number }
  /** The link has stopped receiving on the open connection, or has started again. */
  | { readonly kind: 'silent' }
  | { readonly kind: 'responsive' }
  /** The connection uses TURN credentials that have been replaced and will expire. */
  | { readonly kind: 'renewed'; readonly connection: number }
  /** Signals can reach the peer again. Earlier signals may have been lost. */
  | { readonly kind: 'reachable' }
  | { readonly kind: 'networkChanged' }
  /** The networks of the two peers allow no direct connection. */
  | { readonly kind: 'skip'; readonly reason: SkipReason }
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type NegotiationEffect =
  | { readonly kind: 'create'; readonly connection: number }
  | {
      readonly kind: 'makeOffer'
      readonly connection: number
      readonly round: number
      readonly restart: boolean
    }
  | {
      readonly kind: 'acceptOffer'
      readonly connection: number
      readonly round: number
      readonly sdp: string
    }
  | { readonly kind: 'acceptAnswer'; readonly connection: number; readonly sdp: string }
  | {
      readonly kind: 'addCandidates'
      readonly connection: number
      readonly candidates: readonly string[]
    }
  | { readonly kind: 'destroy'; readonly connection: number }
  | { readonly kind: 'signal'; readonly frame: SignalFrame }
  | { readonly kind: 'opened'; readonly connection: number }
  | { readonly kind: 'failed'; readonly reason: FailureReason }
  | { readonly kind: 'drop'; readonly reason: DropReason }

type NegotiationState =
  | { readonly kind: 'idle' }
  | { readonly kind: 'attempting' }
  | { readonly kind: 'open' }
  | { readonly kind: 'failed'; readonly reason: FailureReason; readonly retryAtMs: number }
  | { readonly kind: 'declined'; readonly reason: DeclineReason }

interface Connection {
  readonly id: number
  round: number
  /**
   * Our offer in this round, until it is answered. `frame` is set once the browser has created the
   * offer.
   */
  offering: { frame: FrameOf<'offer'> | undefined; resendAtMs: number } | undefined
  /** The peer's last round that we answered. The answer is kept in case it must be resent. */
  answered: { readonly round: number; frame: FrameOf<'answer'> | undefined } | undefined
  /** True once we have received a description from the peer. */
  met: boolean
  open: boolean
  /** True if the connection is open but the link receives nothing on it. */
  silent: boolean
  /** True if the connection is open but ICE reports it as disconnected. */
  disconnected: boolean
  /** The attempt or restart fails at this time. */
  deadlineMs: number | undefined
  /** ICE restarts at this time, unless the connection recovers. */
  restartAtMs: number | undefined
  /** Our candidates of this round, and how many of them were sent. */
  candidates: string[]
  candidatesSent: number
  candidatesDueAtMs: number | undefined
}

function newConnection(id: number, deadlineMs: number): Connection {
  return {
    id,
    round: 0,
    offering: undefined,
    answered: undefined,
    met: false,
    open: false,
    silent: false,
    disconnected: false,
    deadlineMs,
    restartAtMs: undefined,
    candidates: [],
    candidatesSent: 0,
    candidatesDueAtMs: undefined,
  }
}

/**
 * Maximum number of closed connections whose ids are remembered. Signals for older connections are
 * unlikely to arrive, because each connection lasts at least a round trip.
 */
const CLOSED_IDS_MAX = 8
const RATE = { perSecond: OFFERS_PER_SECOND, burst: OFFERS_BURST }

export class NegotiationMachine implements Machine<NegotiationInput, NegotiationEffect> {
  readonly #config: NegotiationConfig
  #connection: Connection | undefined
  #closedState: NegotiationState = { kind: 'idle' }
  /** True if an attempt is due, but waits until signals can reach the peer. */
  #isPostponed = false
  #failures = 0
  #openAtMs = Number.NEGATIVE_INFINITY
  /** The ids of recently closed connections, which late frames must not reopen. */
  #closedIds: number[] = []
  /** The token bucket that limits how often the peer may start a connection. */
  #paidUntilMs = FULL
  #effects: NegotiationEffect[] = []

  constructor(config: NegotiationConfig) {
    this.#config = config
  }

  get state(): NegotiationState {
    if (this.#connection === undefined) {
      return this.#closedState
    }

    return this.#connection.open ? { kind: 'open' } : { kind: 'attempting' }
  }

  get wakeAtMs(): number | undefined {
    if (this.#isPostponed) {
      return undefined
    }

    const c = this.#connection
    if (c === undefined) {
      return this.#closedState.kind === 'failed' ? this.#closedState.retryAtMs : undefined
    }

    const resendAtMs = c.offering?.frame === undefined ? undefined : c.offering.resendAtMs
    const due = [c.deadlineMs, c.restartAtMs, c.candidatesDueAtMs, resendAtMs].filter(
      (time) => time !== undefined,
    )

    return due.length === 0 ? undefined : Math.min(...due)
  }

  receive(input: NegotiationInput, nowMs: number): readonly NegotiationEffect[] {
    this.#effects = []

    const c = this.#connection
    if ('connection' in input && input.connection !== c?.id) {
      return []
    }

    this.#receive(input, c, nowMs)
    return this.#effects
  }

  #receive(input: NegotiationInput, c: Connection | undefined, nowMs: number): void {
    switch (input.kind) {
      case 'connect':
        if (c === undefined && this.#closedState.kind === 'idle') {
          this.#attempt(nowMs)
        }
        return

      case 'signal':
        return this.#signal(input.frame, nowMs)

      case 'described':
        return this.#described(c as Connection, input.as, input.round, input.sdp, nowMs)

      case 'candidate':
        return this.#candidate(c as Connection, input.candidate, nowMs)

      case 'broken':
        return this.#fail('not-supported', nowMs)

      case 'iceState':
        return this.#iceState(c as Connection, input.state, nowMs)

      case 'channelsOpen':
        return this.#opened(c as Connection)

      case 'channelsClosed':
        return this.#lost(nowMs)

      case 'silent':
        if (c?.open) {
          c.silent = true
          c.restartAtMs ??= nowMs + ICE_RESTART_SILENT_MS + this.#politeDelayMs()
        }

        return

      case 'responsive':
        if (c?.open) {
          this.#recovered(c)
        }
        return

      case 'reachable':
        return this.#isPostponed ? this.#attempt(nowMs) : this.#repeat(nowMs)

      case 'renewed':
        if (c?.open) {
          this.#restart(c, nowMs)
        }
        return

      case 'networkChanged':
        if (c?.open) {
          return this.#restart(c, nowMs)
        }

        if (c === undefined && this.#closedState.kind !== 'failed') {
          return
        }

        this.#destroy()
        return this.#attempt(nowMs)

      case 'skip':
        if (!c?.open) {
          this.#fail(input.reason, nowMs, ATTEMPT_RETRY_MAX_MS)
        }
        return

      case 'close':
        this.#isPostponed = false
        this.#destroy()
        this.#closedState = { kind: 'idle' }
        return

      case 'wake':
        return this.#wake(c, nowMs)
    }
  }

  // ---- attempts ---------------------------------------------------------------------------------

  #attempt(nowMs: number): void {
    this.#isPostponed = !this.#config.canSignal()

    if (this.#isPostponed) {
      return
    }

    if (this.#config.declineReason() !== undefined) {
      this.#closedState = { kind: 'idle' }
      return
    }

    const id = randomU32(this.#config.random) || 1
    this.#offer(this.#create(id, nowMs), false, nowMs)
  }

  #create(id: number, nowMs: number): Connection {
    const connection = newConnection(id, nowMs + ATTEMPT_TIMEOUT_MS)
    this.#connection = connection
    this.#isPostponed = false
    this.#emit({ kind: 'create', connection: id })

    return connection
  }

  #offer(c: Connection, restart: boolean, nowMs: number): void {
    c.round++
    c.offering = { frame: undefined, resendAtMs: nowMs + SIGNAL_RESEND_MS }
    c.candidates = []
    c.candidatesSent = 0
    this.#emit({ kind: 'makeOffer', connection: c.id, round: c.round, restart })
  }

  #restart(c: Connection, nowMs: number): void {
    c.restartAtMs = undefined

    if (c.offering !== undefined) {
      return // A restart is in progress.
    }

    c.deadlineMs = nowMs + RESTART_TIMEOUT_MS
    this.#offer(c, true, nowMs)
  }

  #opened(c: Connection): void {
    this.#failures = 0
    c.open = true
    this.#recovered(c)
    this.#emit({ kind: 'opened', connection: c.id })
  }

  #recovered(c: Connection): void {
    c.silent = false
    c.disconnected = false
    c.restartAtMs = undefined

    if (c.offering === undefined) {
      c.deadlineMs = undefined
    }
  }

  #iceState(
    c: Connection,
    state: 'connected' | 'disconnected' | 'failed' | 'closed',
    nowMs: number,
  ): void {
    if (state === 'closed') {
      return this.#lost(nowMs)
    }

    if (state === 'connected') {
      c.disconnected = false

      // ICE can report `connected` although no data gets through. If the link has reported silence,
      // only the link can confirm that the path works again.
      if (c.open && !c.silent) {
        this.#recovered(c)
      }

      return
    }

    if (!c.open) {
      if (state === 'failed') {
        this.#fail('ice-failed', nowMs)
      }

      return
    }

    c.disconnected = true
    const waitMs = state === 'failed' ? 0 : ICE_RESTART_AFTER_MS
    c.restartAtMs = Math.min(c.restartAtMs ?? NEVER, nowMs + waitMs + this.#politeDelayMs())
  }

  /**
   * The polite peer restarts ICE later than the other peer, so that they rarely send offers at the
   * same time.
   */
  #politeDelayMs(): number {
    return this.#config.polite ? 1_000 : 0
  }

  #lost(nowMs: number): void {
    const wasOpen = this.#connection?.open === true
    if (!wasOpen) {
      return this.#fail('ice-failed', nowMs)
    }

    this.#openAtMs = nowMs
    this.#destroy()
    this.#closedState = {
      kind: 'failed',
      reason: 'no-path',
      retryAtMs: nowMs + 500 + this.#config.random() * 1_000 + this.#politeDelayMs(),
    }
  }

  #fail(
    reason: FailureReason,
    nowMs: number,
    delayMs = retryDelayMs(this.#failures++, nowMs - this.#openAtMs),
  ): void {
    this.#destroy()
    const waitMs = delayMs * (1 + this.#config.random() / 4)
    this.#closedState = { kind: 'failed', reason, retryAtMs: nowMs + waitMs }
    this.#emit({ kind: 'failed', reason })
  }

  #destroy(): void {
    const c = this.#connection
    if (c === undefined) {
      return
    }

    this.#connection = undefined
    this.#markClosed(c.id)
    this.#emit({ kind: 'destroy', connection: c.id })
  }

  #markClosed(id: number): void {
    this.#closedIds = [...this.#closedIds.slice(1 - CLOSED_IDS_MAX), id]
  }

  #wake(c: Connection | undefined, nowMs: number): void {
    if (c === undefined) {
      if (this.#closedState.kind === 'failed' && nowMs >= this.#closedState.retryAtMs) {
        this.#attempt(nowMs)
      }

      return
    }

    if (c.deadlineMs !== undefined && nowMs >= c.deadlineMs) {
      if (c.open) {
        this.#openAtMs = nowMs
      }

      if (!c.open || c.silent || c.disconnected) {
        return this.#fail(c.met ? 'no-path' : 'no-answer', nowMs)
      }

      c.deadlineMs = undefined

      // The peer has not answered. The browser lets the next offer replace this one.
      c.offering = undefined
    }

    if (c.candidatesDueAtMs !== undefined && nowMs >= c.candidatesDueAtMs) {
      this.#sendCandidates(c, nowMs)
    }

    if (c.restartAtMs !== undefined && nowMs >= c.restartAtMs) {
      this.#restart(c, nowMs)
    }

    if (c.offering?.frame !== undefined && nowMs >= c.offering.resendAtMs) {
      this.#repeat(nowMs)
    }
  }

  // ---- signals to the peer ----------------------------------------------------------------------

  #described(
    c: Connection,
    as: 'offer' | 'answer',
    round: number,
    sdp: string,
    nowMs: number,
  ): void {
    if (as === 'offer') {
      if (c.offering === undefined || c.round !== round) {
        // We have abandoned this offer in the meantime.
        return
      }

      c.offering = {
        frame: { kind: 'offer', connection: c.id, round, sdp },
        resendAtMs: nowMs + SIGNAL_RESEND_MS,
      }
      this.#send(c.offering.frame as SignalFrame)
    } else {
      if (c.answered?.round !== round) {
        return
      }

      c.answered.frame = { kind: 'answer', connection: c.id, round, sdp }
      this.#send(c.answered.frame)
    }

    this.#sendCandidates(c, nowMs)
  }

  #candidate(c: Connection, candidate: string, nowMs: number): void {
    const isFirstReflexive = isReflexive(candidate) && !c.candidates.some(isReflexive)
    const waitMs = c.candidates.length === 0 || isFirstReflexive ? 0 : CANDIDATE_GATHER_MS

    c.candidates.push(candidate)
    c.candidatesDueAtMs = Math.min(c.candidatesDueAtMs ?? NEVER, nowMs + waitMs)
  }

  /**
   * Sends our ICE candidates, but only after the offer or answer that they belong to. Candidates
   * are not acknowledged, so all are repeated until the connection opens.
   */
  #sendCandidates(c: Connection, nowMs: number): void {
    c.candidatesDueAtMs = undefined

    const described = c.offering === undefined ? c.answered : c.offering
    if (described !== undefined && described.frame === undefined) {
      return
    }

    if (c.candidatesSent === c.candidates.length) {
      if (c.deadlineMs === undefined) {
        return
      }

      c.candidatesSent = 0
    }

    if (c.candidates.length === 0) {
      return
    }

    this.#send({
      kind: 'candidates',
      connection: c.id,
      candidates: c.candidates.slice(c.candidatesSent),
    })

    c.candidatesSent = c.candidates.length

    if (c.deadlineMs !== undefined) {
      c.candidatesDueAtMs = nowMs + SIGNAL_RESEND_MS
    }
  }

  /** Repeats everything that the peer may have missed. */
  #repeat(nowMs: number): void {
    const c = this.#connection
    if (c === undefined) {
      return
    }

    if (c.offering?.frame !== undefined) {
      c.offering.resendAtMs = nowMs + SIGNAL_RESEND_MS
      this.#send(c.offering.frame)
    } else if (c.deadlineMs === undefined) {
      return // The connection is open, and no restart is in progress.
    } else if (c.answered?.round === c.round && c.answered.frame !== undefined) {
      this.#send(c.answered.frame)
    }

    c.candidatesSent = 0
    this.#sendCandidates(c, nowMs)
  }

  #send(frame: SignalFrame): void {
    this.#emit({ kind: 'signal', frame })
  }

  // ---- signals from the peer --------------------------------------------------------------------

  #signal(frame: SignalFrame, nowMs: number): void {
    const c = this.#connection
    switch (frame.kind) {
      case 'offer':
        return this.#offered(frame, nowMs)

      case 'answer':
        if (c?.id !== frame.connection || c.offering === undefined || c.round !== frame.round) {
          return this.#stale()
        }

        c.offering = undefined
        c.met = true
        return this.#emit({ kind: 'acceptAnswer', connection: c.id, sdp: frame.sdp })

      case 'candidates':
        if (c?.id !== frame.connection) {
          return this.#stale()
        }
        return this.#emit({ kind: 'addCandidates', connection: c.id, candidates: frame.candidates })

      case 'decline':
        if (c?.id !== frame.connection) {
          return this.#stale()
        }

        this.#destroy()
        this.#closedState = { kind: 'declined', reason: frame.reason }
        return
    }
  }

  #offered(offer: FrameOf<'offer'>, nowMs: number): void {
    if (this.#closedIds.includes(offer.connection)) {
      return this.#stale()
    }

    const c = this.#connection
    if (c?.id === offer.connection) {
      return this.#offeredAgain(c, offer, nowMs)
    }

    // An offer that replaces an existing connection is never declined.
    const reason = c === undefined ? this.#config.declineReason() : undefined
    if (reason !== undefined) {
      return this.#send({ kind: 'decline', connection: offer.connection, reason })
    }

    // Both peers started a connection. The polite one gives up its own.
    const crossed = c !== undefined && !c.met
    if (crossed && !this.#config.polite) {
      this.#markClosed(offer.connection)
      return this.#stale()
    }

    const taken = take(this.#paidUntilMs, RATE, 1, nowMs)
    if (!taken.ok) {
      return this.#emit({ kind: 'drop', reason: 'rate-limited' })
    }

    this.#paidUntilMs = taken.paidUntilMs
    this.#destroy()
    this.#accept(this.#create(offer.connection, nowMs), offer)
  }

  /**
   * Handles another offer for the current connection. It is either a duplicate, an ICE restart, or
   * an offer that was sent at the same time as ours.
   */
  #offeredAgain(c: Connection, offer: FrameOf<'offer'>, nowMs: number): void {
    if (c.answered?.round === offer.round) {
      // The peer did not receive our answer, and must receive it before any newer offer from us.
      if (c.answered.frame !== undefined) {
        this.#send(c.answered.frame)
      }

      if (c.offering === undefined) {
        c.candidatesSent = 0
      }

      return this.#sendCandidates(c, nowMs)
    }

    if (offer.round < c.round || (offer.round === c.round && c.offering === undefined)) {
      return this.#stale()
    }

    if (c.offering !== undefined) {
      if (!this.#config.polite) {
        return this.#stale()
      }

      c.offering = undefined // The browser rolls back our offer when it accepts the peer's.
    }

    if (c.open) {
      c.deadlineMs = nowMs + ATTEMPT_TIMEOUT_MS
    }

    this.#accept(c, offer)
  }

  #accept(c: Connection, offer: FrameOf<'offer'>): void {
    c.met = true
    c.round = offer.round
    c.answered = { round: offer.round, frame: undefined }
    c.candidates = []
    c.candidatesSent = 0
    this.#emit({ kind: 'acceptOffer', connection: c.id, round: offer.round, sdp: offer.sdp })
  }

  #stale(): void {
    this.#emit({ kind: 'drop', reason: 'stale' })
  }

  #emit(effect: NegotiationEffect): void {
    this.#effects.push(effect)
  }
}

function isReflexive(candidate: string): boolean {
  return candidate.includes(' typ srflx')
}

/**
 * The backoff is short if the peers were connected recently, because the path may come back at any
 * moment.
 */
function retryDelayMs(failures: number, sinceOpenMs: number): number {
  return sinceOpenMs < RECOVERY_MS
    ? backoffMs(failures, RECOVERY_RETRY_MS, RECOVERY_RETRY_MAX_MS)
    : backoffMs(failures, ATTEMPT_RETRY_MS, ATTEMPT_RETRY_MAX_MS)
}
