// Makes and keeps a direct connection to one peer: perfect negotiation, as MDN describes it, with
// repeats and restarts. See README.md beside this file.
//
// Invariants
// 1. There is at most one connection. Inputs about any other are ignored.
// 2. Of two offers that cross, exactly one is answered.
// 3. Every attempt ends: opened, or failed with a reason.
// 4. A failed restart ends an open connection only if that was silent or disconnected.

import { type Machine, randomU32 } from '../../base/machine-interface.ts'
import type { DescriptionFrame, SignalFrame } from '../../wire/frames.ts'
import { type Connection, newConnection } from './connection.ts'
import {
  ATTEMPT_RETRY_MAX_MS,
  ATTEMPT_RETRY_MS,
  ATTEMPT_TIMEOUT_MS,
  CANDIDATE_GATHER_MS,
  ICE_RESTART_AFTER_MS,
  ICE_RESTART_SILENT_MS,
  RECOVERY_MS,
  RECOVERY_RETRY_MAX_MS,
  RECOVERY_RETRY_MS,
  RESTART_TIMEOUT_MS,
  SIGNAL_RESEND_MS,
} from './limits.ts'
import { OfferLimit } from './offer-limit.ts'
import type {
  FailureReason,
  NegotiationConfig,
  NegotiationEffect,
  NegotiationInput,
  NegotiationState,
} from './types.ts'

export class NegotiationMachine implements Machine<NegotiationInput, NegotiationEffect> {
  readonly #config: NegotiationConfig
  #connection: Connection | undefined
  #closedState: NegotiationState = { kind: 'idle' }
  #failures = 0
  #openAtMs = Number.NEGATIVE_INFINITY
  readonly #offers = new OfferLimit()
  #effects: NegotiationEffect[] = []

  constructor(config: NegotiationConfig) {
    this.#config = config
  }

  get state(): NegotiationState {
    if (this.#connection === undefined) return this.#closedState
    return this.#connection.open ? { kind: 'open' } : { kind: 'attempting' }
  }

  get wakeAtMs(): number | undefined {
    const c = this.#connection
    if (c === undefined) return this.#closedState.kind === 'failed' ? this.#closedState.retryAtMs : undefined
    const resendAtMs = c.offering?.frame === undefined ? undefined : c.offering.resendAtMs
    const due = [c.deadlineMs, c.restartAtMs, c.candidatesDueAtMs, resendAtMs].filter(
      (time) => time !== undefined,
    )
    return due.length === 0 ? undefined : Math.min(...due)
  }

  receive(input: NegotiationInput, nowMs: number): readonly NegotiationEffect[] {
    this.#effects = []
    const c = this.#connection
    if ('connection' in input && input.connection !== c?.id) return []
    this.#receive(input, c, nowMs)
    return this.#effects
  }

  #receive(input: NegotiationInput, c: Connection | undefined, nowMs: number): void {
    switch (input.kind) {
      case 'connect':
        if (c === undefined && this.#closedState.kind === 'idle') this.#attempt(nowMs)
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
      case 'heard':
        if (c?.open) this.#recovered(c)
        return
      case 'reachable':
        return this.#repeat(nowMs)
      case 'renewed':
        if (c?.open) this.#restart(c, nowMs)
        return
      case 'networkChanged':
        if (c?.open) return this.#restart(c, nowMs)
        if (c === undefined && this.#closedState.kind !== 'failed') return
        this.#destroy()
        return this.#attempt(nowMs)
      case 'skip':
        if (!c?.open) this.#fail(input.reason, nowMs, ATTEMPT_RETRY_MAX_MS)
        return
      case 'close':
        this.#destroy()
        this.#closedState = { kind: 'idle' }
        return
      case 'wake':
        return this.#wake(c, nowMs)
    }
  }

  // ---- attempts ------------------------------------------------------------------------------------------------

  #attempt(nowMs: number): void {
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
    this.#do({ kind: 'create', connection: id })
    return connection
  }

  #offer(c: Connection, restart: boolean, nowMs: number): void {
    c.round++
    c.offering = { frame: undefined, resendAtMs: nowMs + SIGNAL_RESEND_MS }
    c.candidates = []
    c.candidatesSent = 0
    this.#do({ kind: 'makeOffer', connection: c.id, round: c.round, restart })
  }

  #restart(c: Connection, nowMs: number): void {
    c.restartAtMs = undefined
    if (c.offering !== undefined) return // A restart is in progress.
    c.deadlineMs = nowMs + RESTART_TIMEOUT_MS
    this.#offer(c, true, nowMs)
  }

  #opened(c: Connection): void {
    this.#failures = 0
    c.open = true
    this.#recovered(c)
    this.#do({ kind: 'opened', connection: c.id })
  }

  #recovered(c: Connection): void {
    c.silent = false
    c.disconnected = false
    c.restartAtMs = undefined
    if (c.offering === undefined) c.deadlineMs = undefined
  }

  #iceState(c: Connection, state: 'connected' | 'disconnected' | 'failed' | 'closed', nowMs: number): void {
    if (state === 'closed') return this.#lost(nowMs)
    if (state === 'connected') {
      c.disconnected = false
      // If the link receives nothing, only the link can say that the path works again.
      if (c.open && !c.silent) this.#recovered(c)
      return
    }
    if (!c.open) {
      if (state === 'failed') this.#fail('ice-failed', nowMs)
      return
    }
    c.disconnected = true
    const waitMs = state === 'failed' ? 0 : ICE_RESTART_AFTER_MS
    c.restartAtMs = Math.min(
      c.restartAtMs ?? Number.POSITIVE_INFINITY,
      nowMs + waitMs + this.#politeDelayMs(),
    )
  }

  /** The polite peer restarts later than the other, so that offers seldom cross. */
  #politeDelayMs(): number {
    return this.#config.polite ? 1_000 : 0
  }

  #lost(nowMs: number): void {
    const wasOpen = this.#connection?.open === true
    if (!wasOpen) return this.#fail('ice-failed', nowMs)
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
    this.#do({ kind: 'failed', reason })
  }

  #destroy(): void {
    const c = this.#connection
    if (c === undefined) return
    this.#connection = undefined
    this.#offers.close(c.id)
    if (c.open) this.#do({ kind: 'lost', connection: c.id })
    this.#do({ kind: 'destroy', connection: c.id })
  }

  #wake(c: Connection | undefined, nowMs: number): void {
    if (c === undefined) {
      if (this.#closedState.kind === 'failed' && nowMs >= this.#closedState.retryAtMs) this.#attempt(nowMs)
      return
    }
    if (c.deadlineMs !== undefined && nowMs >= c.deadlineMs) {
      if (c.open) this.#openAtMs = nowMs
      if (!c.open || c.silent || c.disconnected) return this.#fail(c.met ? 'no-path' : 'no-answer', nowMs)
      c.deadlineMs = undefined
      c.offering = undefined // The peer does not answer. The browser can replace this offer by the next one.
    }
    if (c.candidatesDueAtMs !== undefined && nowMs >= c.candidatesDueAtMs) this.#sendCandidates(c, nowMs)
    if (c.restartAtMs !== undefined && nowMs >= c.restartAtMs) this.#restart(c, nowMs)
    if (c.offering?.frame !== undefined && nowMs >= c.offering.resendAtMs) this.#repeat(nowMs)
  }

  // ---- signals to the peer ----------------------------------------------------------------------------------------

  #described(c: Connection, as: 'offer' | 'answer', round: number, sdp: string, nowMs: number): void {
    if (as === 'offer') {
      if (c.offering === undefined || c.round !== round) return // Our offer was given up meanwhile.
      c.offering = {
        frame: { kind: 'offer', connection: c.id, round, sdp },
        resendAtMs: nowMs + SIGNAL_RESEND_MS,
      }
      this.#send(c.offering.frame as SignalFrame)
    } else {
      if (c.answered?.round !== round) return
      c.answered.frame = { kind: 'answer', connection: c.id, round, sdp }
      this.#send(c.answered.frame)
    }
    this.#sendCandidates(c, nowMs)
  }

  #candidate(c: Connection, candidate: string, nowMs: number): void {
    c.candidates.push(candidate)
    c.candidatesDueAtMs = Math.min(
      c.candidatesDueAtMs ?? Number.POSITIVE_INFINITY,
      nowMs + CANDIDATE_GATHER_MS,
    )
  }

  /** Sends candidates after their description. Repeats all of them until there is a path, because they are not acknowledged. */
  #sendCandidates(c: Connection, nowMs: number): void {
    c.candidatesDueAtMs = undefined
    const described = c.offering === undefined ? c.answered : c.offering
    if (described !== undefined && described.frame === undefined) return
    if (c.candidatesSent === c.candidates.length) {
      if (c.deadlineMs === undefined) return
      c.candidatesSent = 0
    }
    if (c.candidates.length === 0) return
    this.#send({ kind: 'candidates', connection: c.id, candidates: c.candidates.slice(c.candidatesSent) })
    c.candidatesSent = c.candidates.length
    if (c.deadlineMs !== undefined) c.candidatesDueAtMs = nowMs + SIGNAL_RESEND_MS
  }

  /** Repeats everything that the peer may have missed. */
  #repeat(nowMs: number): void {
    const c = this.#connection
    if (c === undefined) return
    if (c.offering?.frame !== undefined) {
      c.offering.resendAtMs = nowMs + SIGNAL_RESEND_MS
      this.#send(c.offering.frame)
    } else if (c.deadlineMs === undefined) {
      return // It is open, and no restart is in progress.
    } else if (c.answered?.round === c.round && c.answered.frame !== undefined) {
      this.#send(c.answered.frame)
    }
    c.candidatesSent = 0
    this.#sendCandidates(c, nowMs)
  }

  #send(frame: SignalFrame): void {
    this.#do({ kind: 'signal', frame })
  }

  // ---- signals from the peer ------------------------------------------------------------------------------------

  #signal(frame: SignalFrame, nowMs: number): void {
    const c = this.#connection
    switch (frame.kind) {
      case 'offer':
        return this.#offered(frame, nowMs)
      case 'answer':
        if (c?.id !== frame.connection || c.offering === undefined || c.round !== frame.round)
          return this.#stale()
        c.offering = undefined
        c.met = true
        return this.#do({ kind: 'acceptAnswer', connection: c.id, sdp: frame.sdp })
      case 'candidates':
        if (c?.id !== frame.connection) return this.#stale()
        return this.#do({ kind: 'addCandidates', connection: c.id, candidates: frame.candidates })
      case 'decline':
        if (c?.id !== frame.connection) return this.#stale()
        this.#destroy()
        this.#closedState = { kind: 'declined', reason: frame.reason }
        return
    }
  }

  #offered(offer: DescriptionFrame<'offer'>, nowMs: number): void {
    if (this.#offers.isOver(offer.connection)) return this.#stale()
    const c = this.#connection
    if (c?.id === offer.connection) return this.#offeredAgain(c, offer, nowMs)
    // A connection that replaces another one is always accepted.
    const reason = c === undefined ? this.#config.declineReason() : undefined
    if (reason !== undefined) return this.#send({ kind: 'decline', connection: offer.connection, reason })
    // Both peers started a connection. The polite one gives up its own.
    const crossed = c !== undefined && !c.met
    if (crossed && !this.#config.polite) {
      this.#offers.close(offer.connection)
      return this.#stale()
    }
    if (!this.#offers.admits(nowMs)) return this.#do({ kind: 'drop', reason: 'rate-limited' })
    this.#destroy()
    this.#accept(this.#create(offer.connection, nowMs), offer)
  }

  /** Handles another offer for the same connection: a repeated one, one that crosses ours, or a restart. */
  #offeredAgain(c: Connection, offer: DescriptionFrame<'offer'>, nowMs: number): void {
    if (c.answered?.round === offer.round) {
      // The peer did not get our answer. It needs that before any newer offer of ours.
      if (c.answered.frame !== undefined) this.#send(c.answered.frame)
      if (c.offering === undefined) c.candidatesSent = 0
      return this.#sendCandidates(c, nowMs)
    }
    if (offer.round < c.round || (offer.round === c.round && c.offering === undefined)) return this.#stale()
    if (c.offering !== undefined) {
      if (!this.#config.polite) return this.#stale()
      c.offering = undefined // The browser rolls back our offer when it accepts the peer's.
    }
    if (c.open) c.deadlineMs = nowMs + ATTEMPT_TIMEOUT_MS
    this.#accept(c, offer)
  }

  #accept(c: Connection, offer: DescriptionFrame<'offer'>): void {
    c.met = true
    c.round = offer.round
    c.answered = { round: offer.round, frame: undefined }
    c.candidates = []
    c.candidatesSent = 0
    this.#do({ kind: 'acceptOffer', connection: c.id, round: offer.round, sdp: offer.sdp })
  }

  #stale(): void {
    this.#do({ kind: 'drop', reason: 'stale' })
  }

  #do(effect: NegotiationEffect): void {
    this.#effects.push(effect)
  }
}

/** Waits are short if the peers were connected lately, because the connection may come back at any time. */
function retryDelayMs(failures: number, sinceOpenMs: number): number {
  return sinceOpenMs < RECOVERY_MS
    ? Math.min(RECOVERY_RETRY_MAX_MS, RECOVERY_RETRY_MS * 2 ** failures)
    : Math.min(ATTEMPT_RETRY_MAX_MS, ATTEMPT_RETRY_MS * 2 ** failures)
}
