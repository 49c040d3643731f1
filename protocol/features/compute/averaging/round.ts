// Runs one *round* of averaging: one attempt of a group of peers to average their vectors.
//
// Without compression, the peers exchange their whole vectors, and the mean is the result. With
// compression, they exchange only their changes since the group's previous average, the *base*. The
// result is then the base plus the mean change, and becomes the next base. Peers name a base by its
// hash, and a peer that lacks the group's base downloads it during the exchange.

import { type Frame, NO_BASE_HASH } from '../frames.ts'
import { HISTORY_ROUNDS_MAX } from '../limits.ts'
import { BaseDownload } from './base-download.ts'
import { type Base, type RoundSetup, startExchange } from './start-exchange.ts'
import type { AveragingContext, Exchange, Vector } from './types.ts'
import { addInPlace } from './vectors.ts'

export type RoundStatus =
  | { readonly kind: 'running' | 'failed' }
  | { readonly kind: 'exactMean'; readonly mean: Vector }
  /** `residual` is the part of our change that was lost to compression, or arrived too late. */
  | { readonly kind: 'newBase'; readonly base: Base; readonly residual: Vector | undefined }

/** A round goes through these phases in order. Without compression, it skips the middle two. */
type Phase =
  | { readonly kind: 'exchanging' }
  | { readonly kind: 'awaitingBase'; readonly mean: Vector; readonly residual: Vector | undefined }
  | { readonly kind: 'hashing'; readonly result: Vector; readonly residual: Vector | undefined }
  | { readonly kind: 'ended'; readonly status: RoundStatus }

/** The group's base. Its download runs alongside the phases, and only `awaitingBase` needs it. */
type BaseState =
  | { readonly kind: 'unneeded' }
  | { readonly kind: 'downloading'; readonly download: BaseDownload }
  | { readonly kind: 'held'; readonly base: Base }

export class Round {
  readonly group: Frame<'group'>
  readonly #context: AveragingContext
  readonly #setup: RoundSetup
  readonly #exchange: Exchange
  #baseState: BaseState
  #phase: Phase = { kind: 'exchanging' }

  constructor(context: AveragingContext, setup: RoundSetup) {
    this.group = setup.group
    this.#context = context
    this.#setup = setup
    this.#exchange = startExchange(context, setup)
    this.#baseState = findBase(context, setup)
  }

  get wakeAtMs(): number {
    const exchangeAtMs = this.#phase.kind === 'exchanging' ? this.#exchange.wakeAtMs : Infinity
    return Math.min(exchangeAtMs, this.#download?.wakeAtMs ?? Infinity)
  }

  get #download(): BaseDownload | undefined {
    return this.#baseState.kind === 'downloading' ? this.#baseState.download : undefined
  }

  /** The history that this round continues. A peer that goes on alone continues its own. */
  get #earlierRounds(): readonly number[] {
    const base = this.#baseState.kind === 'held' ? this.#baseState.base : this.#setup.bases[0]
    return base?.history ?? []
  }

  /** Returns false if the frame is for another round, or is not expected from this peer. */
  receiveValues(from: string, frame: Frame<'values'>): boolean {
    return frame.groupId === this.group.groupId && this.#exchange.receive(from, frame)
  }

  /** Returns false if we are not waiting for a base from this peer. */
  receiveBase(from: string, frame: Frame<'baseData'>): boolean {
    return this.#download?.receive(from, frame, this.#setup.vector.length) === true
  }

  /** Answers the effect `hash`, which is emitted for our result and for each downloaded base. */
  onHashComputed(vector: Vector, hash: string): void {
    const phase = this.#phase
    const isOurResult = phase.kind === 'hashing' && vector === phase.result

    if (isOurResult) {
      const history = [...this.#earlierRounds, this.group.groupId].slice(-HISTORY_ROUNDS_MAX)
      return this.#end({
        kind: 'newBase',
        base: { vector, hash, history },
        residual: phase.residual,
      })
    }

    const base = this.#download?.onHashComputed(vector, hash)
    if (base !== undefined) {
      this.#baseState = { kind: 'held', base }
    }
  }

  /** Makes whatever progress the latest input or the passage of time allows. */
  advance(): RoundStatus {
    if (this.#phase.kind === 'exchanging') {
      this.#advanceExchange()
    }

    if (this.#phase.kind === 'ended') {
      return this.#phase.status
    }

    const downloadStatus = this.#download?.advance()
    if (downloadStatus === 'failed') {
      return { kind: 'failed' }
    }

    const isBaseMissing = this.#baseState.kind === 'downloading'
    if (this.#phase.kind === 'awaitingBase' && !isBaseMissing) {
      this.#startHashingResult(this.#phase.mean, this.#phase.residual)
    }

    return { kind: 'running' }
  }

  #advanceExchange(): void {
    const status = this.#exchange.advance()
    if (status.kind === 'running') {
      return
    }

    if (status.kind === 'failed') {
      this.#end({ kind: 'failed' })
    } else if (this.#setup.compression === 'none') {
      this.#end({ kind: 'exactMean', mean: status.mean })
    } else {
      this.#phase = { kind: 'awaitingBase', mean: status.mean, residual: status.residual }
    }
  }

  /** The result is the mean plus the base, if there is one. It reuses the mean's memory. */
  #startHashingResult(mean: Vector, residual: Vector | undefined): void {
    const result = mean
    if (this.#baseState.kind === 'held') {
      addInPlace(result, this.#baseState.base.vector)
    }

    this.#phase = { kind: 'hashing', result, residual }
    this.#context.emit({ kind: 'hash', tag: this.group.tag, vector: result })
  }

  #end(status: RoundStatus): void {
    this.#phase = { kind: 'ended', status }
  }
}

function findBase(context: AveragingContext, { group, compression, bases }: RoundSetup): BaseState {
  // In these cases the mean is that of whole vectors, and not of changes.
  const continuesAlone = group.members.length === 1 && bases.length > 0
  const isFirstRound = group.baseHash === NO_BASE_HASH
  if (compression === 'none' || isFirstRound || continuesAlone) {
    return { kind: 'unneeded' }
  }

  const held = bases.find(({ hash }) => hash === group.baseHash)
  return held === undefined
    ? { kind: 'downloading', download: new BaseDownload(context, group) }
    : { kind: 'held', base: held }
}
