// Schedules a download from several peers by deciding which peer to ask for which block.
//
// Each peer may have a limited number of outstanding requests (its window), and a block is normally
// requested from a single peer. The request moves to another peer if the first one lacks the block,
// disconnects, stalls or sends corrupt data. When a block is overdue, an idle peer is asked for it
// too, so that one slow peer cannot hold up the end of the download. client/dht/README.md describes
// the protocol.
//
// Invariants
// 1. Every wanted block ends with exactly one `completed` or `failed` effect.
// 2. A peer never has more than one window of outstanding requests, and a block is requested from
//    at most two peers at a time.
// 3. A peer that sent invalid data is never asked again.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { EXCHANGE_PEERS_MAX } from '../limits.ts'
import type { DhtDrop } from '../types.ts'

/** Blocks and peers are identified by strings that the host chooses. */
export type ExchangeInput =
  /** The reader needs this block. */
  | { readonly kind: 'want'; readonly block: string }
  /** This peer claims to have the content. */
  | { readonly kind: 'provider'; readonly peer: string }
  /** The search for more providers has finished. */
  | { readonly kind: 'searched' }
  | { readonly kind: 'wake' }
  | StreamInput

/** The inputs that report on our stream to a provider. */
type StreamInput =
  /** The peer sent some bytes, so it has not stalled. */
  | { readonly kind: 'progress'; readonly peer: string }
  /** The block arrived and was verified. */
  | { readonly kind: 'received'; readonly peer: string; readonly block: string }
  /** The peer does not have the block. */
  | { readonly kind: 'missing'; readonly peer: string; readonly block: string }
  /** The peer sent a corrupt block or a malformed frame. No more blocks are requested from it. */
  | { readonly kind: 'misbehaved'; readonly peer: string; readonly reason: DhtDrop }
  /** The stream to the peer ended, or could not be opened. */
  | { readonly kind: 'lost'; readonly peer: string }

export type ExchangeEffect =
  /** The host should open a stream to the peer. */
  | { readonly kind: 'open'; readonly peer: string }
  | { readonly kind: 'request'; readonly peer: string; readonly block: string }
  /** The host should reset the stream, because the peer has stalled or sent invalid data. */
  | { readonly kind: 'close'; readonly peer: string }
  /** The first valid copy of a wanted block has arrived. */
  | { readonly kind: 'completed'; readonly block: string; readonly peer: string }
  /**
   * `missing`: the reachable peers do not have the block. `unreachable`: no peer can be reached.
   */
  | { readonly kind: 'failed'; readonly block: string; readonly why: 'missing' | 'unreachable' }
  /**
   * The known peers lack some blocks. The host should search for more providers and then report
   * `searched`. This effect is emitted at most once per download.
   */
  | { readonly kind: 'search' }
  | { readonly kind: 'drop'; readonly reason: DhtDrop }

/**
 * Maximum number of outstanding block requests per peer. Together, the requested blocks are twice
 * as much data as a link keeps in flight, so the link never goes idle.
 */
export const EXCHANGE_WINDOW = 8
/**
 * A block that has not arrived within this time is also requested from an idle peer. The delay
 * equals about thirty slow round trips.
 */
export const EXCHANGE_OVERDUE_MS = 3_000
/**
 * A stream is closed if the peer has outstanding requests and sends nothing for this long. This is
 * twice the time that a device needs to switch networks.
 */
export const EXCHANGE_STALL_MS = 10_000
/** Initial backoff after a stream to a peer fails, and the total number of attempts per peer. */
export const EXCHANGE_RETRY_MS = 500
export const EXCHANGE_TRIES_MAX = 4

/** A peer that claims to have the content. */
interface Provider {
  readonly peer: string
  /** The state of our stream to the peer. A peer that misbehaves or keeps failing is `dropped`. */
  state: 'closed' | 'open' | 'dropped'
  /** The peer is not tried again before this time. */
  retryAtMs: number
  /** Number of streams that have failed since the peer last delivered a block. */
  failures: number
  /** Outstanding requests in the order they were sent, each with the time it was sent. */
  readonly requested: Map<string, number>
  /** Blocks that the peer says it does not have. */
  readonly lacks: Set<string>
  lastProgressAtMs: number
}

export class ExchangeMachine implements Machine<ExchangeInput, ExchangeEffect> {
  /** Blocks that have not arrived yet, in the order in which the reader needs them. */
  readonly #wanted = new Set<string>()
  readonly #providers = new Map<string, Provider>()
  /** The one search for more providers that a download may make. */
  #search: 'not-started' | 'running' | 'finished' = 'not-started'
  #effects: ExchangeEffect[] = []
  #wakeAtMs = NEVER

  get wakeAtMs(): number | undefined {
    return this.#wakeAtMs === NEVER ? undefined : this.#wakeAtMs
  }

  receive(input: ExchangeInput, nowMs: number): readonly ExchangeEffect[] {
    this.#effects = []
    this.#applyInput(input, nowMs)

    // Progress on a stream only postpones its stall timeout, so no request has to be reassigned.
    if (input.kind !== 'progress') {
      this.#assignRequests(nowMs)
    }

    this.#wakeAtMs = this.#computeWakeAtMs()
    return this.#effects
  }

  #applyInput(input: ExchangeInput, nowMs: number): void {
    switch (input.kind) {
      case 'want':
        this.#wanted.add(input.block)
        return
      case 'provider':
        return this.#addProvider(input.peer)
      case 'searched':
        this.#search = 'finished'
        return
      case 'wake':
        return this.#closeStalled(nowMs)
      default:
        return this.#applyStreamInput(input, nowMs)
    }
  }

  #applyStreamInput(input: StreamInput, nowMs: number): void {
    const provider = this.#providers.get(input.peer)
    if (provider === undefined) {
      return
    }

    // Any of these inputs restarts the stall timeout.
    provider.lastProgressAtMs = nowMs

    switch (input.kind) {
      case 'progress':
        return

      case 'received':
        return this.#onBlock(provider, input.block)

      case 'missing':
        if (provider.requested.delete(input.block)) {
          provider.lacks.add(input.block)
        }
        return

      case 'lost':
        if (provider.state === 'open') {
          this.#backOff(provider, nowMs)
        }
        return

      case 'misbehaved':
        this.#emit({ kind: 'drop', reason: input.reason })

        if (provider.state === 'open') {
          this.#emit({ kind: 'close', peer: provider.peer })
        }

        provider.requested.clear()
        provider.state = 'dropped'
    }
  }

  /** Accepts a verified block, even if its sender has disconnected in the meantime. */
  #onBlock(provider: Provider, block: string): void {
    provider.requested.delete(block)
    provider.failures = 0

    if (this.#wanted.delete(block)) {
      this.#emit({ kind: 'completed', block, peer: provider.peer })
    }
  }

  #addProvider(peer: string): void {
    if (this.#providers.has(peer) || this.#providers.size >= EXCHANGE_PEERS_MAX) {
      return
    }

    this.#providers.set(peer, {
      peer,
      state: 'closed',
      retryAtMs: 0,
      failures: 0,
      requested: new Map(),
      lacks: new Set(),
      lastProgressAtMs: 0,
    })
  }

  #closeStalled(nowMs: number): void {
    for (const provider of this.#providers.values()) {
      if (nowMs < stalledAtMs(provider)) {
        continue
      }

      this.#emit({ kind: 'close', peer: provider.peer })
      this.#backOff(provider, nowMs)
    }
  }

  #backOff(provider: Provider, nowMs: number): void {
    provider.requested.clear()
    provider.failures++
    provider.state = provider.failures >= EXCHANGE_TRIES_MAX ? 'dropped' : 'closed'
    provider.retryAtMs = nowMs + backoffMs(provider.failures - 1, EXCHANGE_RETRY_MS, NEVER)
  }

  #assignRequests(nowMs: number): void {
    for (const provider of this.#providers.values()) {
      this.#openIfDue(provider, nowMs)
    }

    // Hand out requests round-robin, so that the first peer does not get all of them.
    let hasSent = true
    while (hasSent) {
      hasSent = false
      for (const provider of this.#providers.values()) {
        if (this.#requestOne(provider, nowMs)) {
          hasSent = true
        }
      }
    }

    this.#failUnavailable()
  }

  /**
   * Opens a stream only while blocks are still needed, because even an idle stream counts against
   * the provider's limit on streams.
   */
  #openIfDue(provider: Provider, nowMs: number): void {
    if (provider.state !== 'closed' || nowMs < provider.retryAtMs) {
      return
    }

    if (this.#wanted.size === 0) {
      return
    }

    provider.state = 'open'
    provider.lastProgressAtMs = nowMs
    this.#emit({ kind: 'open', peer: provider.peer })
  }

  /** Returns true if the provider had room for a request and there was a block to ask it for. */
  #requestOne(provider: Provider, nowMs: number): boolean {
    if (provider.state !== 'open' || provider.requested.size >= EXCHANGE_WINDOW) {
      return false
    }

    const block = this.#chooseBlock(provider, nowMs)
    if (block === undefined) {
      return false
    }

    // The time that a peer spent idle does not count towards its stall timeout.
    if (provider.requested.size === 0) {
      provider.lastProgressAtMs = nowMs
    }

    provider.requested.set(block, nowMs)
    this.#emit({ kind: 'request', peer: provider.peer, block })
    return true
  }

  /** Prefers a block that no peer has been asked for. An idle peer may take an overdue one. */
  #chooseBlock(provider: Provider, nowMs: number): string | undefined {
    let overdue: string | undefined
    for (const block of this.#wanted) {
      if (provider.requested.has(block) || provider.lacks.has(block)) {
        continue
      }

      const isUnrequested = this.#requestTimes(block).length === 0
      if (isUnrequested) {
        return block
      }

      if (isIdle(provider) && nowMs >= this.#overdueAtMs(block)) {
        overdue ??= block
      }
    }

    return overdue
  }

  /** Returns when a second peer may be asked for the block, or `NEVER` unless exactly one was. */
  #overdueAtMs(block: string): number {
    const [firstAtMs, secondAtMs] = this.#requestTimes(block)
    const isRequestedOnce = firstAtMs !== undefined && secondAtMs === undefined
    return isRequestedOnce ? firstAtMs + EXCHANGE_OVERDUE_MS : NEVER
  }

  /** Returns when each outstanding request for the block was sent. */
  #requestTimes(block: string): readonly number[] {
    return [...this.#providers.values()].flatMap(({ requested }) => requested.get(block) ?? [])
  }

  /** Fails the blocks that no known peer can supply, after searching once for more providers. */
  #failUnavailable(): void {
    if (this.#search === 'running') {
      return
    }

    const usable = [...this.#providers.values()].filter(({ state }) => state !== 'dropped')
    for (const block of this.#wanted) {
      const mayBeAvailable = usable.some(({ lacks }) => !lacks.has(block))
      if (mayBeAvailable) {
        continue
      }

      if (this.#search === 'not-started') {
        this.#search = 'running'
        return this.#emit({ kind: 'search' })
      }

      this.#wanted.delete(block)
      this.#emit({ kind: 'failed', block, why: usable.length > 0 ? 'missing' : 'unreachable' })
    }
  }

  #computeWakeAtMs(): number {
    if (this.#wanted.size === 0) {
      return NEVER
    }

    const hasIdleProvider = [...this.#providers.values()].some(isIdle)

    let atMs = NEVER
    for (const provider of this.#providers.values()) {
      if (provider.state === 'closed') {
        atMs = Math.min(atMs, provider.retryAtMs)
      }

      atMs = Math.min(atMs, stalledAtMs(provider))

      if (hasIdleProvider && provider.requested.size > 0) {
        atMs = Math.min(atMs, this.#nextSecondRequestAtMs(provider))
      }
    }

    return atMs
  }

  /**
   * Returns the time at which this peer's oldest outstanding block may also be requested from an
   * idle peer.
   */
  #nextSecondRequestAtMs({ requested }: Provider): number {
    for (const block of requested.keys()) {
      const canIdlePeerHelp = [...this.#providers.values()].some(
        (other) => isIdle(other) && !other.lacks.has(block),
      )
      const overdueAtMs = this.#overdueAtMs(block)
      if (canIdlePeerHelp && this.#wanted.has(block) && overdueAtMs !== NEVER) {
        return overdueAtMs
      }
    }

    return NEVER
  }

  #emit(effect: ExchangeEffect): void {
    this.#effects.push(effect)
  }
}

function isIdle({ state, requested }: Provider): boolean {
  return state === 'open' && requested.size === 0
}

/**
 * Returns the time at which the peer counts as stalled. A peer with no outstanding requests never
 * stalls.
 */
function stalledAtMs({ state, requested, lastProgressAtMs }: Provider): number {
  return state === 'open' && requested.size > 0 ? lastProgressAtMs + EXCHANGE_STALL_MS : NEVER
}
