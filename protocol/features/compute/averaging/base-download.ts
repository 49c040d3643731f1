// A round of averaging yields only the mean change since the group's previous average, the *base*.
// A member that lacks the base downloads it during the round, from one holder at a time. round.ts
// drives the download.

import type { Frame } from '../frames.ts'
import { decodeValues } from './compression.ts'
import type { Base } from './start-exchange.ts'
import { stallDeadlineMs } from './timeouts.ts'
import type { AveragingContext, Vector } from './types.ts'

/** A request to one holder. */
interface Attempt {
  readonly from: string
  readonly beganAtMs: number
  /** Set once the base has arrived, while its hash is being checked. */
  received?: Omit<Base, 'hash'>
}

export class BaseDownload {
  readonly #context: AveragingContext
  readonly #group: Frame<'group'>
  /** The peers that have the base and that we have not asked yet, nearest first. */
  readonly #sources: string[]
  #attempt: Attempt | undefined

  /** Nothing is requested until `advance` is called. */
  constructor(context: AveragingContext, group: Frame<'group'>) {
    const { self, linkTo } = context
    this.#context = context
    this.#group = group
    this.#sources = group.holders
      .filter((peer) => peer !== self)
      .sort((a, b) => linkTo(a).roundTripMs - linkTo(b).roundTripMs)
  }

  /** When the current request counts as stalled. */
  get wakeAtMs(): number {
    if (this.#attempt === undefined) {
      return Infinity
    }

    return stallDeadlineMs({
      beganAtMs: this.#attempt.beganAtMs,
      estimatedMs: this.#group.estimatedMs,
      progressAtMs: this.#context.progressAtMs(),
    })
  }

  /** Asks the next holder, unless the current one may still deliver. Fails if none is left. */
  advance(): 'failed' | 'running' {
    const { peers, nowMs, emit } = this.#context
    if (this.#attempt !== undefined && nowMs < this.wakeAtMs && peers.has(this.#attempt.from)) {
      return 'running'
    }

    let from = this.#sources.shift()
    while (from !== undefined && !peers.has(from)) {
      from = this.#sources.shift()
    }

    if (from === undefined) {
      return 'failed'
    }

    const { tag, baseHash } = this.#group
    this.#attempt = { from, beganAtMs: nowMs }
    emit({ kind: 'send', to: from, frame: { kind: 'baseRequest', tag, baseHash } })

    return 'running'
  }

  /**
   * Decodes a received base of `length` values, and emits the effect that hashes it. Returns false
   * if we were not waiting for this peer.
   */
  receive(from: string, { data, history }: Frame<'baseData'>, length: number): boolean {
    const attempt = this.#attempt
    if (attempt?.from !== from || attempt.received !== undefined) {
      return false
    }

    const vector = decodeValues(data, length, 'none')
    if (vector === undefined) {
      this.#attempt = undefined
    } else {
      attempt.received = { vector, history }
      this.#context.emit({ kind: 'hash', tag: this.#group.tag, vector })
    }

    return true
  }

  /**
   * Takes the hash of a received vector, and returns the base if it is the group's. After a wrong
   * one, `advance` asks the next holder.
   */
  onHashComputed(vector: Vector, hash: string): Base | undefined {
    const received = this.#attempt?.received
    if (received?.vector !== vector) {
      return undefined
    }

    this.#attempt = undefined
    return hash === this.#group.baseHash ? { ...received, hash } : undefined
  }
}
