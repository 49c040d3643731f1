// Runs this peer's side of all calls of `average` for one vector, which is identified by its *tag*.
//
// A call first asks one peer, the coordinator, for a group (group-request.ts). It then runs a
// *round* with that group (round.ts), and asks for a new group if the round fails. Between calls,
// the series keeps the *base*, which is the previous average, and serves it to peers that join.

import { NO_BYTES } from '../../core/base/units.ts'
import type { Frame } from '../frames.ts'
import { ATTEMPTS_MAX } from '../limits.ts'
import { encodeValues, UNCOMPRESSED } from './compression.ts'
import { GroupRequest } from './group-request.ts'
import { NO_BASE_HASH } from './plan.ts'
import { type Base, Round } from './round.ts'
import type { AveragingFrame, Compress, Context, Vector } from './types.ts'
import { interleave } from './vectors.ts'

interface Call {
  /** The application's vector. If it is to be compressed, its values are interleaved. */
  readonly vector: Vector
  readonly beganAtMs: number
  attempts: number
  sentBytes: number
  state: GroupRequest | Round
}

export class Series {
  readonly #context: Context
  readonly #tag: string
  readonly #compress: Compress
  /**
   * The current base and the previous one. We retain the previous base because a new peer may still
   * request it.
   */
  #bases: readonly Base[] = []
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
    return this.#call?.state.wakeAtMs ?? Infinity
  }

  // ---- inputs -----------------------------------------------------------------------------------

  begin(values: Vector): void {
    const vector = this.#compress === UNCOMPRESSED ? values : interleave(values, 'spread')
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

    const { state } = call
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
        return state.receiveValues(from, frame)

      case 'base':
        return state.kind === 'round' && state.receiveBase(from, frame.data)
    }
  }

  receiveHash(vector: Vector, hash: string): void {
    if (this.#call?.state.kind === 'round') {
      this.#call.state.receiveHash(vector, hash)
    }
  }

  /** Makes whatever progress the latest input or the passage of time allows. */
  advance(): void {
    const call = this.#call
    if (call?.state.kind === 'round') {
      this.#advanceRound(call, call.state)
    }

    // This includes the new request after a round that has just failed.
    if (call?.state.kind === 'waiting') {
      call.state.advance()
    }
  }

  #requestGroup({ length }: Vector): GroupRequest {
    return new GroupRequest(this.#context, {
      tag: this.#tag,
      round: this.#lastRoundNumber,
      length,
      isExact: this.#compress === UNCOMPRESSED,
      base: this.#bases[0]?.hash ?? NO_BASE_HASH,
    })
  }

  // ---- running a round --------------------------------------------------------------------------

  /** Starts a round with the group. Returns false if the group is stale or invalid. */
  #joinGroup(call: Call, request: GroupRequest, from: string, group: Frame<'group'>): boolean {
    const { self } = this.#context
    const names = new Set(group.members.map(({ peer }) => peer))

    if (!request.isAnsweredBy(from, group)) {
      return false
    }

    const hasDuplicates = names.size < group.members.length
    const discardsOurBase = this.#bases.length > 0 && group.base === NO_BASE_HASH
    if (!names.has(self) || hasDuplicates || discardsOurBase) {
      return false
    }

    request.cancelUnlessCoordinator(from)

    const round = new Round(this.#context, {
      group,
      compress: this.#compress,
      vector: call.vector,
      bases: this.#bases,
      residual: this.#residual,
      send: (to, frame) => this.#send(to, frame),
    })
    for (const early of request.earlyValues) {
      round.receiveValues(early.from, early.frame)
    }

    call.state = round
    this.#servedPeers.clear()
    return true
  }

  #advanceRound(call: Call, round: Round): void {
    const status = round.advance()
    switch (status.kind) {
      case 'failed':
        return this.#retry(call)

      case 'exactMean':
        return this.#resolve(call, round, status.mean)

      case 'newBase':
        this.#bases = [status.base, ...this.#bases.slice(0, 1)]
        this.#residual = status.residual
        return this.#resolve(call, round, interleave(status.base.vector, 'gather'))
    }
  }

  #retry(call: Call): void {
    if (call.attempts < ATTEMPTS_MAX) {
      call.attempts++
      call.state = this.#requestGroup(call.vector)
    } else {
      this.#call = undefined
      this.#context.emit({ kind: 'reject', tag: this.#tag })
    }
  }

  #resolve({ sentBytes, beganAtMs }: Call, { group, schedule }: Round, vector: Vector): void {
    this.#call = undefined
    this.#lastRoundNumber = group.round

    const report = {
      number: group.round,
      peers: group.members.length,
      bytes: sentBytes,
      ms: this.#context.nowMs - beganAtMs,
      schedule,
    }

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
      data: base === undefined ? NO_BYTES : encodeValues(base.vector, UNCOMPRESSED),
    })
  }

  #send(to: string, frame: AveragingFrame): void {
    if (this.#call !== undefined && 'data' in frame) {
      this.#call.sentBytes += frame.data.length
    }

    this.#context.emit({ kind: 'send', to, frame })
  }
}
