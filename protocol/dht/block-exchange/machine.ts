// Decides which peer is asked for which block. A block is requested from one peer at a time, and a peer gets a
// window of requests. Another peer is asked if the first one does not have the block, leaves, stalls, or sends
// false data. An idle peer is also asked for blocks that another one has not delivered for a while.
//
// Invariants
// 1. Each wanted block ends with exactly one `got` or `failed`.
// 2. At most one window of requests is pending at a peer. A block is requested from at most two peers at a time.
// 3. A peer that lied is never asked again.

import type { Machine } from '../../core/base/machine-interface.ts'
import {
  EXCHANGE_PEERS_MAX,
  EXCHANGE_RETRY_MS,
  EXCHANGE_STALL_MS,
  EXCHANGE_STEAL_MS,
  EXCHANGE_TRIES_MAX,
  EXCHANGE_WINDOW,
} from '../content-limits.ts'
import type { ExchangeEffect, ExchangeInput } from './types.ts'

interface Provider {
  readonly peer: string
  state: 'resting' | 'open' | 'over'
  /** The peer is not tried again before this time. */
  restUntilMs: number
  failures: number
  /** Requested blocks that have not arrived, in the order of the requests, with their times. */
  readonly asked: Map<string, number>
  readonly missing: Set<string>
  heardAtMs: number
}

const NEVER = Number.POSITIVE_INFINITY

export class ExchangeMachine implements Machine<ExchangeInput, ExchangeEffect> {
  /** In the order of the calls, because content is read in this order. */
  readonly #wanted = new Set<string>()
  readonly #providers = new Map<string, Provider>()
  #searched = false
  #searching = false
  #effects: ExchangeEffect[] = []
  #wakeAtMs = NEVER

  get wakeAtMs(): number | undefined {
    return this.#wakeAtMs === NEVER ? undefined : this.#wakeAtMs
  }

  receive(input: ExchangeInput, nowMs: number): readonly ExchangeEffect[] {
    this.#effects = []
    this.#receive(input, nowMs)
    // `heard` changes only the time of the next wake-up.
    if (input.kind !== 'heard') this.#settle(nowMs)
    this.#wakeAtMs = this.#nextWake()
    return this.#effects
  }

  #receive(input: ExchangeInput, nowMs: number): void {
    switch (input.kind) {
      case 'want':
        this.#wanted.add(input.block)
        return
      case 'provider':
        return this.#add(input.peer)
      case 'searched':
        this.#searched = true
        return
      case 'wake':
        return this.#leaveTheSilent(nowMs)
    }
    const provider = this.#providers.get(input.peer)
    if (provider === undefined) return
    provider.heardAtMs = nowMs
    switch (input.kind) {
      case 'came':
        return this.#came(provider, input.block)
      case 'missing':
        if (provider.asked.delete(input.block)) provider.missing.add(input.block)
        return
      case 'lost':
        return provider.state === 'open' ? this.#rest(provider, nowMs) : undefined
      case 'lied':
        this.#do({ kind: 'drop', reason: input.reason })
        if (provider.state === 'open') this.#do({ kind: 'close', peer: provider.peer })
        provider.asked.clear()
        provider.state = 'over'
    }
  }

  /** A verified block counts, even if its sender has left since. */
  #came(provider: Provider, block: string): void {
    provider.asked.delete(block)
    provider.failures = 0
    if (this.#wanted.delete(block)) this.#do({ kind: 'got', block, peer: provider.peer })
  }

  #add(peer: string): void {
    if (this.#providers.has(peer) || this.#providers.size >= EXCHANGE_PEERS_MAX) return
    this.#providers.set(peer, {
      peer,
      state: 'resting',
      restUntilMs: 0,
      failures: 0,
      asked: new Map(),
      missing: new Set(),
      heardAtMs: 0,
    })
  }

  #leaveTheSilent(nowMs: number): void {
    for (const provider of this.#providers.values()) {
      if (nowMs < silentAtMs(provider)) continue
      this.#do({ kind: 'close', peer: provider.peer })
      this.#rest(provider, nowMs)
    }
  }

  #rest(provider: Provider, nowMs: number): void {
    provider.asked.clear()
    provider.failures++
    provider.state = provider.failures >= EXCHANGE_TRIES_MAX ? 'over' : 'resting'
    provider.restUntilMs = nowMs + EXCHANGE_RETRY_MS * 2 ** (provider.failures - 1)
  }

  #settle(nowMs: number): void {
    for (const provider of this.#providers.values()) this.#open(provider, nowMs)
    // In turns, so that the first peer does not get all requests.
    for (let asked = true; asked; ) {
      asked = false
      for (const provider of this.#providers.values()) asked = this.#askOne(provider, nowMs) || asked
    }
    this.#giveUp()
  }

  /** Opens a stream only if blocks are wanted, because an idle stream costs the peer. */
  #open(provider: Provider, nowMs: number): void {
    if (provider.state !== 'resting' || nowMs < provider.restUntilMs) return
    if (this.#wanted.size === 0) return
    provider.state = 'open'
    provider.heardAtMs = nowMs
    this.#do({ kind: 'open', peer: provider.peer })
  }

  #askOne(provider: Provider, nowMs: number): boolean {
    if (provider.state !== 'open' || provider.asked.size >= EXCHANGE_WINDOW) return false
    const block = this.#nextFor(provider, nowMs)
    if (block === undefined) return false
    if (provider.asked.size === 0) provider.heardAtMs = nowMs
    provider.asked.set(block, nowMs)
    this.#do({ kind: 'ask', peer: provider.peer, block })
    return true
  }

  #nextFor(provider: Provider, nowMs: number): string | undefined {
    let late: string | undefined
    for (const block of this.#wanted) {
      if (provider.asked.has(block) || provider.missing.has(block)) continue
      const others = this.#askedAtMs(block)
      if (others.length === 0) return block
      // Only an idle peer is asked for a block that another peer is asked for already.
      const [sinceMs = NEVER] = others
      if (others.length === 1 && provider.asked.size === 0 && nowMs >= sinceMs + EXCHANGE_STEAL_MS)
        late ??= block
    }
    return late
  }

  #askedAtMs(block: string): readonly number[] {
    return [...this.#providers.values()].flatMap(({ asked }) => asked.get(block) ?? [])
  }

  /** Fails the blocks that no known peer has. Before that, it searches once for more providers. */
  #giveUp(): void {
    if (this.#searching && !this.#searched) return
    const left = [...this.#providers.values()].filter(({ state }) => state !== 'over')
    for (const block of this.#wanted) {
      if (left.some(({ missing }) => !missing.has(block))) continue
      if (!this.#searched) {
        this.#searching = true
        return this.#do({ kind: 'search' })
      }
      this.#wanted.delete(block)
      this.#do({ kind: 'failed', block, why: left.length > 0 ? 'missing' : 'unreachable' })
    }
  }

  #nextWake(): number {
    let atMs = NEVER
    if (this.#wanted.size === 0) return atMs
    const idle = [...this.#providers.values()].some(
      ({ state, asked }) => state === 'open' && asked.size === 0,
    )
    for (const provider of this.#providers.values()) {
      if (provider.state === 'resting') atMs = Math.min(atMs, provider.restUntilMs)
      atMs = Math.min(atMs, silentAtMs(provider))
      const [oldestMs] = provider.asked.values()
      if (idle && oldestMs !== undefined) atMs = Math.min(atMs, this.#stealAtMs(provider))
    }
    return atMs
  }

  /** Returns when the first pending block of this peer may be requested from an idle peer too. */
  #stealAtMs({ asked }: Provider): number {
    for (const [block, sinceMs] of asked) {
      const free = [...this.#providers.values()].some(
        (other) => other.state === 'open' && other.asked.size === 0 && !other.missing.has(block),
      )
      if (free && this.#wanted.has(block) && this.#askedAtMs(block).length === 1)
        return sinceMs + EXCHANGE_STEAL_MS
    }
    return NEVER
  }

  #do(effect: ExchangeEffect): void {
    this.#effects.push(effect)
  }
}

/** Returns when the peer counts as stalled. A peer that owes no blocks may stay silent. */
function silentAtMs({ state, asked, heardAtMs }: Provider): number {
  return state === 'open' && asked.size > 0 ? heardAtMs + EXCHANGE_STALL_MS : NEVER
}
