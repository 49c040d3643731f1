// Runs one *round* of averaging: one attempt of a group of peers to average their vectors.
//
// The *base* is the group's previous average. Each peer *contributes* the change in its vector
// since the base, and the result is the base plus the mean of these changes. If the group has no
// base yet, or wants an exact mean, the peers contribute their whole vectors instead.
//
// A round exchanges the contributions, and meanwhile downloads the base if we lack it. Once it has
// both, it has the result hashed, because the next round names its base by that hash.

import type { Frame } from '../frames.ts'
import { RING_PEERS_MAX } from '../limits.ts'
import { BaseDownload } from './base-download.ts'
import { Butterfly } from './butterfly.ts'
import { UNCOMPRESSED } from './compression.ts'
import { NO_BASE_HASH } from './plan.ts'
import { Ring } from './ring.ts'
import type { Compress, Context, Exchange, RoundReport, StepValues, Vector } from './types.ts'
import { add } from './vectors.ts'

export interface Base {
  readonly vector: Vector
  readonly hash: string
}

export interface RoundSetup {
  readonly group: Frame<'group'>
  readonly compress: Compress
  readonly vector: Vector
  /** The bases that we hold, newest first. */
  readonly bases: readonly Base[]
  /** What our previous round could not deliver. */
  readonly residual: Vector | undefined
  send(to: string, frame: Frame<'values'>): void
}

export type RoundStatus =
  | { readonly kind: 'running' | 'failed' }
  | { readonly kind: 'exactMean'; readonly mean: Vector }
  /** `residual` is the part of our contribution that was lost to compression, or came too late. */
  | { readonly kind: 'newBase'; readonly base: Base; readonly residual: Vector | undefined }

type BaseState =
  | { readonly kind: 'unneeded' }
  | { readonly kind: 'downloading'; readonly download: BaseDownload }
  | { readonly kind: 'held'; readonly vector: Vector }

export class Round {
  readonly kind = 'round'
  readonly group: Frame<'group'>
  readonly #context: Context
  readonly #setup: RoundSetup
  /** The exchange subtracts from this vector whatever it delivers. */
  readonly #contribution: Vector
  /** Undefined if we are the only member. */
  readonly #exchange: Exchange | undefined
  #base: BaseState
  // A round learns these three values in this order.
  #mean: Vector | undefined
  #result: Vector | undefined
  #resultHash: string | undefined

  constructor(context: Context, setup: RoundSetup) {
    const { group, vector, bases, residual } = setup
    this.group = group
    this.#context = context
    this.#setup = setup

    // A peer that joins late has no base to compare with, so it contributes nothing in this round.
    const [ownBase] = bases
    const contributes = ownBase !== undefined || group.base === NO_BASE_HASH
    this.#contribution = contributes ? vector.slice() : new Float32Array(vector.length)

    if (ownBase !== undefined) {
      add(this.#contribution, ownBase.vector, -1)
    }

    if (residual !== undefined) {
      add(this.#contribution, residual)
    }

    const isAlone = group.members.length === 1
    if (isAlone) {
      this.#mean = vector
      this.#base = { kind: 'unneeded' }
    } else {
      this.#exchange = this.#startExchange(contributes)
      this.#base = this.#findBase()
    }
  }

  get schedule(): RoundReport['schedule'] {
    return this.#exchange instanceof Ring ? 'ring' : 'butterfly'
  }

  get wakeAtMs(): number {
    const exchange = this.#mean === undefined ? this.#exchange : undefined
    return Math.min(exchange?.wakeAtMs ?? Infinity, this.#download?.wakeAtMs ?? Infinity)
  }

  /** Returns false if the frame is for another round, or is not expected from this peer. */
  receiveValues(from: string, frame: Frame<'values'>): boolean {
    return frame.id === this.group.id && this.#exchange?.receive(from, frame) === true
  }

  /** Returns false if we are not waiting for a base from this peer. */
  receiveBase(from: string, data: Uint8Array): boolean {
    return this.#download?.receive(from, data, this.#setup.vector.length) === true
  }

  /** Handles the hash of our result, or of a downloaded base. */
  receiveHash(vector: Vector, hash: string): void {
    if (vector === this.#result) {
      this.#resultHash = hash
    } else if (this.#download?.isChecking(vector)) {
      // If the peer has sent a wrong base, `advance` asks the next one.
      this.#download.endAttempt()
      if (hash === this.group.base) {
        this.#base = { kind: 'held', vector }
      }
    }
  }

  /** Makes whatever progress the latest input or the passage of time allows. */
  advance(): RoundStatus {
    if (this.#mean === undefined) {
      const outcome = this.#exchange?.advance()
      if (outcome === 'failed') {
        return { kind: 'failed' }
      }

      if (outcome !== 'running') {
        this.#mean = outcome
      }
    }

    if (this.#base.kind === 'downloading') {
      return { kind: this.#base.download.advance() }
    }

    return this.#mean === undefined ? { kind: 'running' } : this.#finish(this.#mean)
  }

  #finish(mean: Vector): RoundStatus {
    if (this.#setup.compress === UNCOMPRESSED) {
      return { kind: 'exactMean', mean }
    }

    if (this.#result === undefined) {
      this.#result = this.#base.kind === 'held' ? add(mean, this.#base.vector) : mean
      this.#context.emit({ kind: 'hash', tag: this.group.tag, vector: this.#result })
    }

    if (this.#resultHash === undefined) {
      return { kind: 'running' }
    }

    return {
      kind: 'newBase',
      base: { vector: this.#result, hash: this.#resultHash },
      residual: this.#exchange === undefined ? undefined : this.#contribution,
    }
  }

  get #download(): BaseDownload | undefined {
    return this.#base.kind === 'downloading' ? this.#base.download : undefined
  }

  #findBase(): BaseState {
    const { group, compress, bases } = this.#setup
    if (group.base === NO_BASE_HASH || compress === UNCOMPRESSED) {
      return { kind: 'unneeded' }
    }

    const held = bases.find(({ hash }) => hash === group.base)
    return held === undefined
      ? { kind: 'downloading', download: new BaseDownload(this.#context, group) }
      : { kind: 'held', vector: held.vector }
  }

  #startExchange(contributes: boolean): Exchange {
    const { group } = this

    // The compression `top` sends only the largest values. That suits changes, but the first round
    // exchanges whole vectors, and would lose nearly all of their values.
    const requested = this.#setup.compress
    const compress = requested === 'top' && group.base === NO_BASE_HASH ? 'int8' : requested

    const send = (to: string, values: StepValues) =>
      this.#setup.send(to, { kind: 'values', tag: group.tag, id: group.id, ...values })
    const setup = { group, compress, values: this.#contribution, contributes, send }

    const isRing =
      group.isRing && compress === UNCOMPRESSED && group.members.length <= RING_PEERS_MAX
    return isRing ? new Ring(this.#context, setup) : new Butterfly(this.#context, setup)
  }
}
