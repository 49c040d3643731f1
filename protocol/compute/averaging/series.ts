// Runs this peer's side of a series of rounds. The rounds of a series share one tag, which is the
// hash of a vector's name, length and compression. Each call of `average` waits for a group,
// exchanges values with it, and adds the mean change to the *base*, which is the previous average
// that the group shares.
//
// A call first *waits*: it asks one peer, the coordinator, for a group. It then runs a *round* with
// that group. If the round fails, the call waits again. call-state.ts describes both states.

import { randomU32 } from '../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import { ATTEMPTS_MAX, GATHER_MS_MAX, RING_PEERS_MAX, ROUND_TRIP_MS_MAX } from '../limits.ts'
import { Butterfly } from './butterfly.ts'
import type { Call, Round, Waiting } from './call-state.ts'
import { decodeValues, encodeValues } from './compression.ts'
import { loadMs, stallsAtMs } from './plan.ts'
import { Ring } from './ring.ts'
import type { AveragingFrame, Compress, Context, Exchange, StepValues, Vector } from './types.ts'
import { add, interleave } from './vectors.ts'

/** A coordinator is replaced if it sends nothing for this long. */
const COORDINATOR_SILENCE_MS = 2_000
/**
 * A replaced coordinator is skipped for this long. If it was replaced only for being silent, it is
 * used again as soon as it responds.
 */
export const SKIP_COORDINATOR_MS = 60_000
/**
 * Values that arrive before the `group` frame are buffered, up to a limit (see `#holdEarlyValues`).
 * Each frame counts as this much larger than its data, and the slack below leaves room for that.
 */
const EARLY_FRAME_OVERHEAD_BYTES = 256
const EARLY_SLACK_BYTES = 4_096

/** Stands for the base of a round that starts from zero. */
const NO_BASE = new Float32Array()

export class Series {
  readonly #context: Context
  readonly #tag: string
  readonly #compress: Compress
  /**
   * The current base and the previous one. We retain the previous base because a new peer may still
   * request it. Exact means do not use a base.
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
      return Math.min(state.silentAtMs, state.untilMs)
    }

    const exchangeAtMs = state.mean ? Infinity : state.exchange!.wakeAtMs
    return Math.min(exchangeAtMs, this.#loadDeadlineMs(state))
  }

  // ---- inputs -----------------------------------------------------------------------------------

  begin(own: Vector): void {
    const vector = this.#compress === false ? own : interleave(own, 'spread')
    this.#call = {
      vector,
      beganMs: this.#context.nowMs,
      attempts: 1,
      sentBytes: 0,
      state: this.#beginWaiting(),
    }
  }

  abort(): void {
    const state = this.#call?.state
    if (state?.kind === 'waiting') {
      this.#cancel(state)
    }

    this.#call = undefined
  }

  /** Returns false if the frame is stale or unexpected. */
  receive(from: string, frame: Frame<'wait' | 'group' | 'values' | 'load' | 'base'>): boolean {
    const call = this.#call
    if (frame.kind === 'load') {
      return this.#serveBase(from, frame.base)
    }

    // Between calls, the only frame that we expect is the `wait` with which a coordinator answers
    // our `cancel`.
    if (call === undefined) {
      return frame.kind === 'wait'
    }

    const { state, vector } = call
    switch (frame.kind) {
      case 'wait':
        if (state.kind === 'waiting' && state.contacted.at(-1) === from) {
          state.silentAtMs = this.#context.nowMs + COORDINATOR_SILENCE_MS
        }
        return true

      case 'group':
        return state.kind === 'waiting' && this.#joinGroup(call, state, from, frame)

      case 'values':
        if (state.kind === 'waiting') {
          return this.#holdEarlyValues(state, { from, frame }, vector.length)
        }
        return frame.id === state.group.id && state.exchange?.receive(from, frame) === true

      case 'base':
        return state.kind === 'round' && this.#receiveBase(state, from, frame.data, vector.length)
    }
  }

  /** Handles the hash of a downloaded base, or of our result, which becomes the next base. */
  hashed(vector: Vector, hash: string): void {
    const round = this.#call?.state
    if (round?.kind !== 'round') {
      return
    }

    if (round.loading?.vector === vector) {
      // If the holder sent a wrong base, `advance` asks the next holder.
      round.loading = undefined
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
        call.state = this.#beginWaiting()
      } else {
        this.#call = undefined
        this.#context.emit({ kind: 'reject', tag: this.#tag })
      }
    }

    if (call?.state.kind === 'waiting') {
      this.#contactCoordinator(call.state, call.vector.length)
    }
  }

  // ---- waiting for a group ----------------------------------------------------------------------

  #beginWaiting(): Waiting {
    const ticket = randomU32(this.#context.random)
    return {
      kind: 'waiting',
      ticket,
      contacted: [],
      failed: [],
      early: [],
      silentAtMs: Infinity,
      untilMs: Infinity,
    }
  }

  /**
   * Sends `ready` whenever the coordinator changes. The coordinator is the peer whose id is closest
   * to the tag, excluding peers that timed out as coordinators.
   */
  #contactCoordinator(state: Waiting, length: number): void {
    const { self, peers, skipped, nowMs } = this.#context
    const current = state.contacted.at(-1)
    const isOverdue = nowMs >= this.wakeAtMs

    // The coordinator has gone silent, or has kept us waiting for too long.
    if (isOverdue && current !== undefined && current !== self) {
      state.failed.push(current)
      skipped.set(current, {
        untilMs: nowMs + SKIP_COORDINATOR_MS,
        wasSilent: nowMs < state.untilMs,
      })
    }

    const coordinator = [...peers]
      .filter((peer) => !skipped.has(peer) && !state.failed.includes(peer))
      .reduce((a, b) => (isNearer(this.#tag, a, b) ? a : b), self)
    if (coordinator === current && !isOverdue) {
      return
    }

    if (coordinator !== current) {
      this.#cancel(state)
    }

    state.contacted.push(coordinator)
    state.silentAtMs = nowMs + COORDINATOR_SILENCE_MS
    state.untilMs = state.silentAtMs + GATHER_MS_MAX + loadMs(length)
    this.#send(coordinator, this.#readyFrame(state.ticket, length))
  }

  /** Describes our vector and our links, from which the coordinator plans the round. */
  #readyFrame(ticket: number, length: number): Frame<'ready'> {
    const { peers, linkTo, clusters } = this.#context
    const links = [...peers].map((peer) => ({ peer, ...linkTo(peer) }))

    const slowestMs = Math.max(0, ...links.map(({ roundTripMs }) => roundTripMs))
    const measured = clusters ? links.filter(({ roundTripMs }) => roundTripMs > 0) : []
    const roundTrips = measured.map(({ peer, roundTripMs }) => ({
      peer,
      ms: Math.min(ROUND_TRIP_MS_MAX, Math.ceil(roundTripMs)),
    }))

    return {
      kind: 'ready',
      tag: this.#tag,
      ticket,
      round: this.#lastRoundNumber,
      length,
      isExact: this.#compress === false,
      base: this.#bases[0]?.hash ?? '',
      uplinkKbps: Math.round(links.reduce((sum, { kbps }) => sum + kbps, 0)),
      roundTripMs: Math.min(ROUND_TRIP_MS_MAX, Math.round(slowestMs)),
      relayed: links.filter(({ isRelayed }) => isRelayed).slice(0, RING_PEERS_MAX),
      roundTrips,
    }
  }

  #cancel({ contacted }: Waiting): void {
    if (contacted.length > 0) {
      this.#send(contacted.at(-1)!, { kind: 'cancel', tag: this.#tag })
    }
  }

  /** Holds values until the `group` frame arrives, but at most two whole vectors per sender. */
  #holdEarlyValues(state: Waiting, early: Waiting['early'][number], length: number): boolean {
    const held = [...state.early.filter(({ from }) => from === early.from), early]
    const sizes = held.map(({ frame }) => frame.data.length + EARLY_FRAME_OVERHEAD_BYTES)
    const bytes = sizes.reduce((sum, size) => sum + size, 0)

    const bytesMax = 2 * length * Float32Array.BYTES_PER_ELEMENT + EARLY_SLACK_BYTES
    if (bytes > bytesMax) {
      return false
    }

    state.early.push(early)
    return true
  }

  // ---- running a round --------------------------------------------------------------------------

  /** Starts a round with the group. Returns false if the group is stale or invalid. */
  #joinGroup(call: Call, state: Waiting, from: string, group: Frame<'group'>): boolean {
    const { self, linkTo } = this.#context
    const names = new Set(group.members.map(({ peer }) => peer))
    const [ownBase] = this.#bases

    if (group.ticket !== state.ticket || !state.contacted.includes(from)) {
      return false
    }

    const hasDuplicates = names.size < group.members.length
    const discardsOurBase = ownBase !== undefined && group.base === ''
    if (!names.has(self) || hasDuplicates || discardsOurBase) {
      return false
    }

    // An earlier coordinator has answered after all, so we withdraw from the current one.
    if (from !== state.contacted.at(-1)) {
      this.#cancel(state)
    }

    // We contribute the change in our vector since the base. A peer that joins late has no base to
    // compare with, so it contributes nothing in this round.
    const { vector } = call
    const contributes = ownBase !== undefined || group.base === ''
    const unsent = contributes ? vector.slice() : new Float32Array(vector.length)

    if (ownBase !== undefined) {
      add(unsent, ownBase.vector, -1)
    }

    if (this.#residual !== undefined) {
      add(unsent, this.#residual)
    }

    // A peer that is alone has nothing to exchange, and its own vector is the mean.
    const exchange = names.size > 1 ? this.#createExchange(group, unsent, contributes) : undefined
    for (const early of state.early) {
      if (early.frame.id === group.id) {
        exchange?.receive(early.from, early.frame)
      }
    }

    const holders = group.members
      .filter(({ peer, hasBase }) => hasBase && peer !== self)
      .map(({ peer }) => peer)
      .sort((a, b) => linkTo(a).roundTripMs - linkTo(b).roundTripMs)

    // If we are alone, the group has no base yet, or the mean is exact, then the mean is the result
    // itself. Otherwise it is a change to the group's base, which we download unless we hold it.
    const isFromZero = exchange === undefined || group.base === '' || this.#compress === false
    const base = isFromZero ? NO_BASE : this.#bases.find(({ hash }) => hash === group.base)?.vector
    call.state = {
      kind: 'round',
      group,
      exchange,
      unsent,
      holders,
      base,
      mean: exchange ? undefined : vector,
    }

    this.#servedPeers.clear()
    return true
  }

  #createExchange(group: Frame<'group'>, values: Vector, contributes: boolean): Exchange {
    // The first round exchanges whole vectors rather than changes, and `top` would discard nearly
    // all of their values.
    const compress = this.#compress === 'top' && group.base === '' ? 'int8' : this.#compress
    const send = (to: string, stepValues: StepValues) =>
      this.#send(to, { kind: 'values', tag: this.#tag, id: group.id, ...stepValues })
    const setup = { group, compress, values, contributes, send }

    const isRing = group.isRing && compress === false && group.members.length <= RING_PEERS_MAX
    return isRing ? new Ring(this.#context, setup) : new Butterfly(this.#context, setup)
  }

  /**
   * Moves the round on. It needs both the mean and the base, which arrive in either order. Their
   * sum is then hashed, and `hashed` ends the call.
   */
  #advanceRound(round: Round): 'failed' | undefined {
    const mean = round.mean ?? round.exchange!.advance()
    if (mean === 'failed') {
      return mean
    }

    round.mean = mean

    if (round.base === undefined) {
      return this.#loadBase(round)
    }

    if (mean === undefined || round.result !== undefined) {
      return undefined
    }

    if (this.#compress === false) {
      this.#resolve(round, mean)
      return
    }

    round.result = round.base === NO_BASE ? mean : add(mean, round.base)
    this.#context.emit({ kind: 'hash', tag: this.#tag, vector: round.result })
    return undefined
  }

  #resolve({ group, exchange }: Round, vector: Vector): void {
    const { sentBytes, beganMs } = this.#call!
    this.#call = undefined
    this.#lastRoundNumber = group.round

    const report = {
      number: group.round,
      peers: group.members.length,
      bytes: sentBytes,
      ms: this.#context.nowMs - beganMs,
      schedule: exchange instanceof Ring ? 'ring' : 'butterfly',
    } as const

    this.#context.emit({ kind: 'resolve', tag: this.#tag, vector, report })
  }

  // ---- transferring the base to a new peer ------------------------------------------------------

  /** Requests the group's base from one holder at a time. */
  #loadBase(round: Round): 'failed' | undefined {
    const { peers, nowMs } = this.#context
    const { loading, holders, group } = round
    if (loading !== undefined && nowMs < this.#loadDeadlineMs(round) && peers.has(loading.from)) {
      return undefined
    }

    while (holders.length > 0 && !peers.has(holders[0]!)) {
      holders.shift()
    }

    const from = holders.shift()
    if (from === undefined) {
      return 'failed'
    }

    round.loading = { from, beganMs: nowMs }
    this.#send(from, { kind: 'load', tag: this.#tag, base: group.base })
    return undefined
  }

  #loadDeadlineMs({ loading, group }: Round): number {
    return loading ? stallsAtMs(this.#context, loading.beganMs, group.timeMs) : Infinity
  }

  #receiveBase(round: Round, from: string, data: Uint8Array, length: number): boolean {
    const { loading } = round
    if (loading?.from !== from || loading.vector !== undefined) {
      return false
    }

    const vector = decodeValues(data, length, false)
    if (vector === undefined) {
      round.loading = undefined
    } else {
      round.loading = { ...loading, vector }
      this.#context.emit({ kind: 'hash', tag: this.#tag, vector })
    }

    return true
  }

  /** Sends a base to a peer that has requested it, or no data if we cannot or will not. */
  #serveBase(peer: string, hash: string): boolean {
    const isRepeat = this.#servedPeers.has(peer)
    const base = isRepeat ? undefined : this.#bases.find((known) => known.hash === hash)

    this.#servedPeers.add(peer)
    this.#send(peer, {
      kind: 'base',
      tag: this.#tag,
      data: encodeValues(base?.vector ?? NO_BASE, false),
    })

    return true
  }

  #send(to: string, frame: AveragingFrame): void {
    if (this.#call !== undefined && 'data' in frame) {
      this.#call.sentBytes += frame.data.length
    }

    this.#context.emit({ kind: 'send', to, frame })
  }
}

/** Returns true if `a` is closer to the tag than `b` is, by XOR distance. */
function isNearer(tag: string, a: string, b: string): boolean {
  let i = 0
  while (i < a.length && a[i] === b[i]) {
    i++
  }

  return (a.charCodeAt(i) ^ tag.charCodeAt(i)) < (b.charCodeAt(i) ^ tag.charCodeAt(i))
}
