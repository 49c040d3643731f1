// Decides when a client requests TURN credentials: when a connection first needs them, and from
// then on before they expire, for as long as any connection exists. A failed request is repeated
// with backoff, or at once when the device changes its network.
//
// The machine's clock must keep running while the device sleeps, because the credentials expire
// meanwhile.
//
// This is a state machine without I/O. Its *host*, client/core/webrtc/ice-servers.ts, passes events
// to `receive`, makes the requests that it returns, and sends `wake` at `wakeAtMs`.

import { backoffMs } from '../../base/backoff.ts'
import type { Machine, Random } from '../../base/machine-interface.ts'
import { NEVER } from '../../base/units.ts'
import { TURN_RENEW_FRACTION, TURN_RENEW_SPREAD } from './limits.ts'

/** Initial and maximum backoff after a failed request for credentials. */
export const RETRY_BASE_MS = 2_000
export const RETRY_MAX_MS = 120_000

export type RenewalInput =
  /** A new connection is about to use the credentials. */
  | { readonly kind: 'needed' }
  /** A connection has opened, or the last one has closed. */
  | { readonly kind: 'connections'; readonly hasAny: boolean }
  | { readonly kind: 'networkChanged' }
  /**
   * Credentials have arrived. The edge states their lifetime rather than an expiry date, because
   * our clock may differ from its own.
   */
  | { readonly kind: 'granted'; readonly lifetimeMs: number }
  | { readonly kind: 'failed'; readonly retryAfterMs: number }
  | { readonly kind: 'wake' }

/** The host answers with `granted` or `failed`. */
export interface RenewalEffect {
  readonly kind: 'request'
}

export interface RenewalOptions {
  /** Returns true if the edge in use issues credentials. */
  hasTurn(): boolean
  readonly random: Random
}

export class TurnRenewal implements Machine<RenewalInput, RenewalEffect> {
  readonly #options: RenewalOptions
  /** Undefined until the first credentials have arrived. */
  #expiresAtMs: number | undefined
  /** The earliest time for the next request. It is Infinity if the credentials never expire. */
  #requestAtMs = 0
  #wakeAtMs: number | undefined
  #isRequesting = false
  #hasConnections = false
  #failuresInARow = 0

  constructor(options: RenewalOptions) {
    this.#options = options
  }

  get wakeAtMs(): number | undefined {
    return this.#wakeAtMs
  }

  /** Returns undefined if there are no valid credentials. */
  expiresInMs(nowMs: number): number | undefined {
    const remainingMs = (this.#expiresAtMs ?? nowMs) - nowMs
    return remainingMs > 0 ? remainingMs : undefined
  }

  state(nowMs: number): 'valid' | 'requesting' | 'failed' | 'idle' {
    if (this.expiresInMs(nowMs) !== undefined) {
      return 'valid'
    }

    if (this.#isRequesting) {
      return 'requesting'
    }

    return this.#failuresInARow > 0 ? 'failed' : 'idle'
  }

  receive(input: RenewalInput, nowMs: number): readonly RenewalEffect[] {
    switch (input.kind) {
      case 'needed':
      case 'wake':
        return nowMs >= this.#requestAtMs ? this.#request() : []

      case 'connections':
        this.#hasConnections = input.hasAny
        break

      case 'networkChanged':
        if (this.#failuresInARow === 0) {
          return []
        }

        // The new network may work, so we restart the backoff and allow a request at once. The
        // count stays above zero, because the last request has still failed.
        this.#failuresInARow = 1
        this.#requestAtMs = 0
        break

      case 'granted':
        this.#onGranted(input.lifetimeMs, nowMs)
        break

      case 'failed':
        this.#onFailed(input.retryAfterMs, nowMs)
        break
    }

    this.#schedule()
    return []
  }

  #request(): RenewalEffect[] {
    this.#wakeAtMs = undefined
    if (this.#isRequesting || !this.#options.hasTurn()) {
      return []
    }

    this.#isRequesting = true
    return [{ kind: 'request' }]
  }

  #onGranted(lifetimeMs: number, nowMs: number): void {
    const jitter = (this.#options.random() * 2 - 1) * TURN_RENEW_SPREAD

    this.#isRequesting = false
    this.#failuresInARow = 0
    this.#expiresAtMs = nowMs + lifetimeMs
    this.#requestAtMs = nowMs + lifetimeMs * (TURN_RENEW_FRACTION + jitter)
  }

  #onFailed(retryAfterMs: number, nowMs: number): void {
    const { random } = this.#options
    const delayMs = backoffMs(this.#failuresInARow, RETRY_BASE_MS, RETRY_MAX_MS, random)

    this.#isRequesting = false
    this.#failuresInARow++
    this.#requestAtMs = nowMs + Math.max(delayMs, Math.min(retryAfterMs, RETRY_MAX_MS))
  }

  /** Sets the timer for the next request. Without a timer, only `needed` causes one. */
  #schedule(): void {
    const hasRequestedBefore = this.#expiresAtMs !== undefined || this.#failuresInARow > 0
    const shouldRenew = hasRequestedBefore && this.#hasConnections && !this.#isRequesting
    const neverExpires = this.#requestAtMs === NEVER

    this.#wakeAtMs = shouldRenew && !neverExpires ? this.#requestAtMs : undefined
  }
}
