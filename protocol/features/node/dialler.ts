// Decides when a Node peer dials the TCP addresses at which it may find other peers. An address is
// dialled with backoff until a peer is found there, and again once that peer is lost. An address
// that several sources report is dialled only once. The host, client/features/node/finder.ts, opens
// the sockets.

import type { Machine, Random } from '../../core/base/machine-interface.ts'
import { type Address, parseAddress } from './addresses.ts'
import { REDIAL_MS, SOURCE_ADDRESSES_MAX, SOURCE_PERIOD_MS } from './limits.ts'

/** An address is retried at least as often as the sources are queried. */
const BACKOFF_MS_MAX = SOURCE_PERIOD_MS

/** The host returns this object with the outcome of the attempt. */
export interface DialAttempt {
  readonly address: Address
  /** The source that is credited with finding the peer. */
  readonly source: string
}

export type DiallerInput<Peer> =
  /** Replaces the addresses that the source has reported before. */
  | { readonly kind: 'reported'; readonly source: string; readonly addresses: readonly string[] }
  | { readonly kind: 'reached'; readonly attempt: DialAttempt; readonly peer: Peer }
  | { readonly kind: 'failed'; readonly attempt: DialAttempt; readonly cause: unknown }
  /** The host sends this every REDIAL_MS, because a peer can be lost at any time. */
  | { readonly kind: 'wake' }

export type DiallerEffect =
  | { readonly kind: 'dial'; readonly attempt: DialAttempt }
  | { readonly kind: 'invalidAddress'; readonly source: string; readonly text: string }
  /** Only the first of a series of failures is reported. */
  | { readonly kind: 'unreachable'; readonly attempt: DialAttempt; readonly cause: unknown }

interface DiallerOptions<Peer> {
  /** Returns false if the peer has already been found, or is this client itself. */
  isWanted(peer: Peer): boolean
  readonly random: Random
}

interface Target<Peer> {
  readonly address: Address
  /** The sources that report this address, starting with the first to do so. */
  readonly sources: Set<string>
  /** Who last answered at this address. */
  peer?: Peer
  /** The attempts since a peer was last found here. Each one doubles the delay. */
  attemptCount: number
  isDialling: boolean
  /** The earliest time for the next attempt. */
  dueAtMs: number
}

export class Dialler<Peer> implements Machine<DiallerInput<Peer>, DiallerEffect> {
  /** The machine requests no timer, because the host sends `wake` at a fixed interval. */
  readonly wakeAtMs = undefined
  readonly #options: DiallerOptions<Peer>
  readonly #targets = new Map<string, Target<Peer>>()
  /** An attempt keeps its target even if the sources stop reporting the address meanwhile. */
  readonly #attempts = new Map<DialAttempt, Target<Peer>>()

  constructor(options: DiallerOptions<Peer>) {
    this.#options = options
  }

  receive(input: DiallerInput<Peer>, nowMs: number): readonly DiallerEffect[] {
    switch (input.kind) {
      case 'reported':
        return [...this.#replaceAddresses(input.source, input.addresses), ...this.#dialDue(nowMs)]

      case 'reached': {
        const target = this.#endAttempt(input.attempt, nowMs)
        target.peer = input.peer
        return []
      }

      case 'failed': {
        const { attempt, cause } = input
        const { attemptCount } = this.#endAttempt(attempt, nowMs)
        const isFirstFailure = attemptCount === 1
        return isFirstFailure ? [{ kind: 'unreachable', attempt, cause }] : []
      }

      case 'wake':
        return this.#dialDue(nowMs)
    }
  }

  #replaceAddresses(source: string, addresses: readonly string[]): DiallerEffect[] {
    const effects: DiallerEffect[] = []
    const reported = addresses.slice(0, SOURCE_ADDRESSES_MAX)

    for (const text of reported) {
      const address = parseAddress(text)
      if (address === undefined) {
        effects.push({ kind: 'invalidAddress', source, text })
        continue
      }

      const target = this.#targets.get(text) ?? {
        address,
        sources: new Set(),
        attemptCount: 0,
        isDialling: false,
        dueAtMs: 0,
      }
      target.sources.add(source)
      this.#targets.set(text, target)
    }

    // An address is forgotten once no source reports it any more.
    for (const [text, { sources }] of this.#targets) {
      if (!reported.includes(text)) {
        sources.delete(source)
      }

      if (sources.size === 0) {
        this.#targets.delete(text)
      }
    }

    return effects
  }

  #dialDue(nowMs: number): DiallerEffect[] {
    const effects: DiallerEffect[] = []

    for (const target of this.#targets.values()) {
      if (this.#isFound(target)) {
        // If the peer is lost later, the backoff starts from the beginning.
        target.attemptCount = 0
      } else if (!target.isDialling && nowMs >= target.dueAtMs) {
        effects.push({ kind: 'dial', attempt: this.#startAttempt(target) })
      }
    }

    return effects
  }

  /** Returns true if a peer has answered at this address, and we need not look for it now. */
  #isFound({ peer }: Target<Peer>): boolean {
    if (peer === undefined) {
      return false
    }

    return !this.#options.isWanted(peer)
  }

  #startAttempt(target: Target<Peer>): DialAttempt {
    // There is always a source, because a target is deleted with its last one.
    const [firstSource = ''] = target.sources
    const attempt = { address: target.address, source: firstSource }

    target.isDialling = true
    this.#attempts.set(attempt, target)
    return attempt
  }

  #endAttempt(attempt: DialAttempt, nowMs: number): Target<Peer> {
    const target = this.#attempts.get(attempt) as Target<Peer>
    this.#attempts.delete(attempt)
    target.isDialling = false

    // The jitter keeps two peers from dialling each other at the same moment again.
    const delayMs = REDIAL_MS * 2 ** target.attemptCount * (0.5 + this.#options.random())
    target.dueAtMs = nowMs + Math.min(BACKOFF_MS_MAX, delayMs)
    target.attemptCount++

    return target
  }
}
