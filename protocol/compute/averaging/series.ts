// Runs this peer's side of a series of rounds. The rounds of a series share one tag, which is the
// hash of a vector's name, length and compression. Each call of `average` waits for a group,
// exchanges values with it, and adds the mean change to the *base*, which is the previous average
// that the group shares.
//
// A call first asks one peer, the coordinator, for a group (group-request.ts). It then runs a
// *round* with that group. If the round fails, the call asks again. Without compression, the mean
// is *exact*: the peers exchange their whole vectors, and need no base.

import type { Frame } from '../frames.ts'
import { ATTEMPTS_MAX, RING_PEERS_MAX } from '../limits.ts'
import { BaseDownload } from './base-download.ts'
import { Butterfly } from './butterfly.ts'
import type { Call, Round } from './call-state.ts'
import { encodeValues } from './compression.ts'
import { GroupRequest } from './group-request.ts'
import { NO_BASE_HASH } from './plan.ts'
import { Ring } from './ring.ts'
import type { AveragingFrame, Compress, Context, Exchange, StepValues, Vector } from './types.ts'
import { add, interleave } from './vectors.ts'

/** Stands for the base of a round that starts from zero. */
const ZERO_BASE = new Float32Array()

export class Series {
  readonly #context: Context
  readonly #tag: string
  readonly #compress: Compress
  /**
   * The current base and the previous one. We retain the previous base because a new peer may still
   * request it.
   */
  #bases: { readonly vector: Vector; readonly hash: string }[] = []
  /**
   * The part of our last contribution that did not reach the average, because compression dropped
   * it or it arrived late. It is added to our next contribution.
   */
  #residual: Vector | undefined
  /** Peers that have downloaded the base in this round. Each may do so only once. */
  readonly #servedPeers = new Set<string>()
  #lastRoundNumber = 0
  #call: Call | undefined

  constructor(context: Context, tag: string, compress: Compress) {
    this.#context = context
    this.#tag = tag
    this.#compress = compress
  }

  get wakeAtMs(): number {
    const state = this.#call?.state
    if (state === undefined) {
      return Infinity
    }

    if (state.kind === 'waiting') {
      return state.wakeAtMs
    }

    const exchangeAtMs = state.mean ? Infinity : state.exchange!.wakeAtMs
    return Math.min(exchangeAtMs, state.download.wakeAtMs)
  }

  // ---- inputs -----------------------------------------------------------------------------------

  begin(values: Vector): void {
    // A vector that we compress is kept in a shuffled order until `receiveHash` restores it.
    const vector = this.#compress === false ? values : interleave(values, 'spread')
    this.#call = {
      vector,
      beganAtMs: this.#context.nowMs,
      attempts: 1,
      sentBytes: 0,
      state: this.#requestGroup(vector),
    }
  }

  abort(): void {
    const state = this.#call?.state
    if (state?.kind === 'waiting') {
      state.cancel()
    }

    this.#call = undefined
  }

  /** Returns false if the frame is stale or unexpected. */
  receive(from: string, frame: Frame<'wait' | 'group' | 'values' | 'load' | 'base'>): boolean {
    const call = this.#call
    if (frame.kind === 'load') {
      this.#serveBase(from, frame.base)
      return true
    }

    // Between calls, the only frame that we expect is the `wait` with which a coordinator answers
    // our `cancel`.
    if (call === undefined) {
      return frame.kind === 'wait'
    }

    const { state, vector } = call
    switch (frame.kind) {
      case 'wait':
        if (state.kind === 'waiting') {
          state.noteHeartbeat(from)
        }
        return true

      case 'group':
        return state.kind === 'waiting' && this.#joinGroup(call, state, from, frame)

      case 'values':
        if (state.kind === 'waiting') {
          return state.bufferEarlyValues({ from, frame })
        }
        return frame.id === state.group.id && state.exchange?.receive(from, frame) === true

      case 'base':
        return state.kind === 'round' && state.download.receive(from, frame.data, vector.length)
    }
  }

  /** Handles the hash of a downloaded base, or of our result, which becomes the next base. */
  receiveHash(vector: Vector, hash: string): void {
    const round = this.#call?.state
    if (round?.kind !== 'round') {
      return
    }

    if (round.download.isChecking(vector)) {
      // If the peer sent a wrong base, `advance` asks the next one.
      round.download.endAttempt()
      if (hash === round.group.base) {
        round.base = vector
      }
    } else if (round.result === vector) {
      this.#bases = [{ vector, hash }, ...this.#bases.slice(0, 1)]
      this.#residual = round.exchange === undefined ? undefined : round.unsent
      this.#resolve(round, interleave(vector, 'gather'))
    }
  }

  /** Makes whatever progress the latest input or the passage of time allows. */
  advance(): void {
    const call = this.#call
    if (call?.state.kind === 'round' && this.#advanceRound(call.state) === 'failed') {
      if (call.attempts < ATTEMPTS_MAX) {
        call.attempts++
        call.state = this.#requestGroup(call.vector)
      } else {
        this.#call = undefined
        this.#context.emit({ kind: 'reject', tag: this.#tag })
      }
    }

    if (call?.state.kind === 'waiting') {
      call.state.advance()
    }
  }

  #requestGroup({ length }: Vector): GroupRequest {
    return new GroupRequest(this.#context, {
      tag: this.#tag,
      round: this.#lastRoundNumber,
      length,
      isExact: this.#compress === false,
      base: this.#bases[0]?.hash ?? NO_BASE_HASH,
    })
  }

  // ---- running a round --------------------------------------------------------------------------

  /** Starts a round with the group. Returns false if the group is stale or invalid. */
  #joinGroup(call: Call, request: GroupRequest, from: string, group: Frame<'group'>): boolean {
    const { self } = this.#context
    const names = new Set(group.members.map(({ peer }) => peer))
    const [ownBase] = this.#bases

    if (!request.isAnsweredBy(from, group)) {
      return false
    }

    const hasDuplicates = names.size < group.members.length
    const discardsOurBase = ownBase !== undefined && group.base === NO_BASE_HASH
    if (!names.has(self) || hasDuplicates || discardsOurBase) {
      return false
    }

    request.cancelUnlessCoordinator(from)

    // We contribute the change in our vector since the base. A peer that joins late has no base to
    // compare with, so it contributes nothing in this round.
    const { vector } = call
    const contributes = ownBase !== undefined || group.base === NO_BASE_HASH
    const contribution = contributes ? vector.slice() : new Float32Array(vector.length)

    if (ownBase !== undefined) {
      add(contribution, ownBase.vector, -1)
    }

    if (this.#residual !== undefined) {
      add(contribution, this.#residual)
    }

    // A peer that is alone has nothing to exchange, and its own vector is the mean.
    const exchange =
      names.size > 1 ? this.#createExchange(group, contribution, contributes) : undefined
    for (const early of request.earlyValues) {
      if (early.frame.id === group.id) {
        exchange?.receive(early.from, early.frame)
      }
    }

    // If we are alone, the group has no base yet, or the mean is exact, then the mean is the result
    // itself. Otherwise it is a change to the group's base, which we download unless we hold it.
    const isFromZero =
      exchange === undefined || group.base === NO_BASE_HASH || this.#compress === false
    const base = isFromZero
      ? ZERO_BASE
      : this.#bases.find(({ hash }) => hash === group.base)?.vector
    call.state = {
      kind: 'round',
      group,
      exchange,
      unsent: contribution, // The exchange leaves in it only what was not delivered.
      download: new BaseDownload(this.#context, group),
      base,
      mean: exchange ? undefined : vector,
    }

    this.#servedPeers.clear()
    return true
  }

  #createExchange(group: Frame<'group'>, values: Vector, contributes: boolean): Exchange {
    // The compression `top` sends only the largest values. That suits changes, but the first round
    // exchanges whole vectors, and would lose nearly all of their values.
    const compress =
      this.#compress === 'top' && group.base === NO_BASE_HASH ? 'int8' : this.#compress
    const send = (to: string, stepValues: StepValues) =>
      this.#send(to, { kind: 'values', tag: this.#tag, id: group.id, ...stepValues })
    const setup = { group, compress, values, contributes, send }

    const isRing = group.isRing && compress === false && group.members.length <= RING_PEERS_MAX
    return isRing ? new Ring(this.#context, setup) : new Butterfly(this.#context, setup)
  }

  /**
   * Moves the round on. It needs both the mean and the base, which arrive in either order. Their
   * sum is then hashed, and `receiveHash` ends the call.
   */
  #advanceRound(round: Round): 'failed' | 'ok' {
    const mean = round.mean ?? round.exchange!.advance()
    if (mean === 'failed') {
      return 'failed'
    }

    round.mean = mean

    if (round.base === undefined) {
      return round.download.advance()
    }

    if (mean === undefined || round.result !== undefined) {
      return 'ok'
    }

    if (this.#compress === false) {
      this.#resolve(round, mean)
    } else {
      round.result = round.base === ZERO_BASE ? mean : add(mean, round.base)
      this.#context.emit({ kind: 'hash', tag: this.#tag, vector: round.result })
    }

    return 'ok'
  }

  #resolve({ group, exchange }: Round, vector: Vector): void {
    const { sentBytes, beganAtMs } = this.#call!
    this.#call = undefined
    this.#lastRoundNumber = group.round

    const report = {
      number: group.round,
      peers: group.members.length,
      bytes: sentBytes,
      ms: this.#context.nowMs - beganAtMs,
      schedule: exchange instanceof Ring ? 'ring' : 'butterfly',
    } as const

    this.#context.emit({ kind: 'resolve', tag: this.#tag, vector, report })
  }

  /** Sends a base to a peer that has requested it, or no data if we cannot or will not. */
  #serveBase(peer: string, hash: string): void {
    const isRepeat = this.#servedPeers.has(peer)
    const base = isRepeat ? undefined : this.#bases.find((known) => known.hash === hash)

    this.#servedPeers.add(peer)
    this.#send(peer, {
      kind: 'base',
      tag: this.#tag,
      data: encodeValues(base?.vector ?? ZERO_BASE, false),
    })
  }

  #send(to: string, frame: AveragingFrame): void {
    if (this.#call !== undefined && 'data' in frame) {
      this.#call.sentBytes += frame.data.length
    }

    this.#context.emit({ kind: 'send', to, frame })
  }
}
