// Runs this peer's side of all calls of `average` for one vector, which is identified by its *tag*.
//
// A call first asks one peer, the coordinator, for a group (group-request.ts). It then runs a round
// with that group (round.ts), and asks for a new group if the round fails.
//
// With compression, peers exchange only their changes since the previous average, the *base*. The
// series keeps the base between calls, and serves it to peers that join. Without compression, they
// exchange whole vectors, and there is no base.

import { NO_BYTES } from '../../../core/base/units.ts'
import { type Frame, NO_BASE_HASH } from '../frames.ts'
import { AVERAGE_ATTEMPTS_MAX } from '../limits.ts'
import { viewAsBytes } from './compression.ts'
import { EarlyValues } from './early-values.ts'
import { GroupRequest } from './group-request.ts'
import { Round } from './round.ts'
import type { Base, Residual } from './start-exchange.ts'
import type {
  AverageRequest,
  AveragingContext,
  AveragingFailure,
  Compression,
  FrameForMember,
  Vector,
} from './types.ts'
import { normOf, shareOf } from './vectors.ts'

/** Within one round or pause, a peer may download the base again only after this long. */
const SERVE_AGAIN_MS = 30_000

interface AwaitingGroup {
  readonly kind: 'awaitingGroup'
  readonly request: GroupRequest
  readonly earlyValues: EarlyValues
}

type CallState = AwaitingGroup | { readonly kind: 'inRound'; readonly round: Round }

interface Call extends AverageRequest {
  attempts: number
  sentBytes: number
  state: CallState
}

export class Series {
  readonly #context: AveragingContext
  readonly #tag: string
  readonly #compression: Compression
  /**
   * The current base and the previous one. We retain the previous base because a new peer may still
   * request it.
   */
  #bases: readonly Base[] = []
  /**
   * The part of our last contribution that did not reach the average, because compression dropped
   * it or it arrived late. It is added to our next contribution.
   */
  #residual: Residual | undefined
  /**
   * The norm of the base or of our last contributed vector, whichever is larger. Ours is far larger
   * if we are the only peer that changes a model of zeros.
   */
  #previousNorm = 0
  /** When each peer has downloaded the base, since our last round began. */
  readonly #servedAtMs = new Map<string, number>()
  #lastRoundNumber = 0
  #sharedRounds = 0
  #call: Call | undefined

  constructor(context: AveragingContext, tag: string, compression: Compression) {
    this.#context = context
    this.#tag = tag
    this.#compression = compression
  }

  get wakeAtMs(): number {
    if (this.#call === undefined) {
      return Infinity
    }

    const { state } = this.#call
    return state.kind === 'inRound' ? state.round.wakeAtMs : state.request.wakeAtMs
  }

  // ---- inputs -----------------------------------------------------------------------------------

  begin(request: AverageRequest): void {
    this.#call = {
      ...request,
      attempts: 1,
      sentBytes: 0,
      state: this.#requestGroup(request),
    }
  }

  abort(): void {
    const state = this.#call?.state
    if (state?.kind === 'awaitingGroup') {
      state.request.cancel()
    }

    this.#call = undefined
  }

  /** Returns false if the frame is stale or unexpected. */
  receive(from: string, frame: FrameForMember): boolean {
    const call = this.#call
    if (frame.kind === 'baseRequest') {
      this.#serveBase(from, frame.baseHash)
      return true
    }

    // Between calls, we expect only a coordinator's reply to a request that we have cancelled.
    if (call === undefined) {
      return frame.kind === 'coordinatorAlive'
    }

    const { state } = call
    switch (frame.kind) {
      case 'coordinatorAlive':
        return true

      case 'wrongLength':
      case 'diverged':
        if (state.kind !== 'awaitingGroup' || !state.request.isAnsweredBy(from, frame)) {
          return false
        }

        state.request.onAnswered(from)
        this.#reject(toFailure(frame, call.vector))
        return true

      case 'group':
        return state.kind === 'awaitingGroup' && this.#joinGroup(call, state, from, frame)

      case 'values':
        if (state.kind === 'awaitingGroup') {
          return state.earlyValues.add(from, frame)
        }
        return state.round.receiveValues(from, frame)

      case 'baseData':
        return state.kind === 'inRound' && state.round.receiveBase(from, frame)
    }
  }

  /** Tells a coordinator which base we have, if any. */
  offerBase(coordinator: string): void {
    const [base] = this.#bases
    if (base === undefined) {
      return
    }

    const frame = {
      kind: 'baseOffer',
      tag: this.#tag,
      lastRound: this.#lastRoundNumber,
      vectorLength: base.vector.length,
      baseHash: base.hash,
      sharedRounds: this.#sharedRounds,
    } as const
    this.#context.emit({ kind: 'send', to: coordinator, frame })
  }

  /** Passes on the answer to a `hash` effect, which the current round has emitted. */
  onHashComputed(vector: Vector, hash: string): void {
    if (this.#call?.state.kind === 'inRound') {
      this.#call.state.round.onHashComputed(vector, hash)
    }
  }

  /** Makes whatever progress the latest input or the passage of time allows. */
  advance(): void {
    const call = this.#call
    if (call?.state.kind === 'inRound') {
      this.#advanceRound(call, call.state.round)
    }

    // This includes the new request after a round that has just failed.
    if (call?.state.kind === 'awaitingGroup') {
      call.state.request.advance()
    }
  }

  /** A vector with a new length starts without a base. */
  #basesFor({ length }: Vector): readonly Base[] {
    return this.#bases.filter(({ vector }) => vector.length === length)
  }

  #requestGroup({ vector, examples, waitMs }: AverageRequest): AwaitingGroup {
    const { length } = vector
    const [base] = this.#basesFor(vector)
    const isExact = this.#compression === 'none'

    const request = new GroupRequest(this.#context, {
      tag: this.#tag,
      lastRound: this.#lastRoundNumber,
      vectorLength: length,
      examples,
      waitMs,
      isExact,
      baseHash: base?.hash ?? NO_BASE_HASH,
      sharedRounds: this.#sharedRounds,
      // An exact mean is for any values, so no vector is too large for it.
      norm: isExact ? 0 : normOf(vector),
      previousNorm: base === undefined ? 0 : this.#previousNorm,
    })

    return { kind: 'awaitingGroup', request, earlyValues: new EarlyValues(length) }
  }

  // ---- running a round --------------------------------------------------------------------------

  /** Starts a round with the group. Returns false if the group is stale or invalid. */
  #joinGroup(
    call: Call,
    { request, earlyValues }: AwaitingGroup,
    from: string,
    group: Frame<'group'>,
  ): boolean {
    const { self } = this.#context
    const names = new Set(group.members.map(({ peer }) => peer))

    if (!request.isAnsweredBy(from, group)) {
      return false
    }

    const bases = this.#basesFor(call.vector)
    const lacksExamples = group.members.some(({ examples }) => examples === 0)
    const hasDuplicates = names.size < group.members.length
    const discardsOurBase = bases.length > 0 && group.baseHash === NO_BASE_HASH
    if (!names.has(self) || lacksExamples || hasDuplicates || discardsOurBase) {
      return false
    }

    request.onAnswered(from)
    this.#context.emit({ kind: 'joined', coordinator: from, group })

    const round = new Round(this.#context, {
      group,
      compression: this.#compression,
      vector: call.vector,
      bases,
      residual: this.#residual,
      send: (to, frame) => this.#send(to, frame),
    })
    for (const early of earlyValues.frames) {
      round.receiveValues(early.from, early.frame)
    }

    call.state = { kind: 'inRound', round }
    this.#servedAtMs.clear()
    return true
  }

  #advanceRound(call: Call, round: Round): void {
    const status = round.advance()
    switch (status.kind) {
      case 'failed':
        return this.#retry(call)

      case 'exactMean':
        return this.#resolve(call, round, status.mean, false)

      case 'newBase':
        return this.#adoptBase(call, round, status.base, status.residual)
    }
  }

  #adoptBase(call: Call, round: Round, base: Base, residual: Vector | undefined): void {
    const [previous] = this.#basesFor(call.vector)
    const hasContributed = previous !== undefined || round.group.baseHash === NO_BASE_HASH

    // If we have only missed some rounds, the new base still descends from our last one.
    const isReplaced = previous !== undefined && !base.history.includes(previous.history.at(-1)!)

    this.#bases = previous === undefined ? [base] : [base, previous]
    this.#previousNorm = Math.max(normOf(base.vector), hasContributed ? normOf(call.vector) : 0)
    this.#residual = residual && {
      values: residual,
      share: shareOf(round.group, this.#context.self),
    }

    this.#resolve(call, round, base.vector.slice(), isReplaced)
  }

  #retry(call: Call): void {
    if (call.attempts < AVERAGE_ATTEMPTS_MAX) {
      call.attempts++
      call.state = this.#requestGroup(call)
    } else {
      this.#reject({ kind: 'roundsFailed' })
    }
  }

  #reject(failure: AveragingFailure): void {
    this.#call = undefined
    this.#context.emit({ kind: 'reject', tag: this.#tag, failure })
  }

  #resolve({ sentBytes }: Call, { group }: Round, vector: Vector, isReplaced: boolean): void {
    this.#call = undefined
    this.#lastRoundNumber = group.round
    this.#sharedRounds = group.sharedRounds

    const report = {
      roundNumber: group.round,
      peerCount: group.members.length,
      sentBytes,
      isReplaced,
    }

    this.#context.emit({ kind: 'resolve', tag: this.#tag, vector, report })
  }

  /** Sends a base to a peer that has requested it, or no data if we cannot or will not. */
  #serveBase(peer: string, hash: string): void {
    const { nowMs } = this.#context
    const isRepeat = nowMs < (this.#servedAtMs.get(peer) ?? -Infinity) + SERVE_AGAIN_MS
    const base = isRepeat ? undefined : this.#bases.find((known) => known.hash === hash)
    if (base !== undefined) {
      this.#servedAtMs.set(peer, nowMs)
    }

    this.#send(peer, {
      kind: 'baseData',
      tag: this.#tag,
      history: base?.history ?? [],
      data: base === undefined ? NO_BYTES : viewAsBytes(base.vector),
    })
  }

  #send(to: string, frame: Frame<'values' | 'baseData'>): void {
    if (this.#call !== undefined) {
      this.#call.sentBytes += frame.data.length
    }

    this.#context.emit({ kind: 'send', to, frame })
  }
}

function toFailure(refusal: Frame<'wrongLength' | 'diverged'>, vector: Vector): AveragingFailure {
  return refusal.kind === 'diverged'
    ? { kind: 'diverged', norm: normOf(vector), normMax: refusal.normMax }
    : { kind: 'wrongLength', length: vector.length, groupLength: refusal.vectorLength }
}
