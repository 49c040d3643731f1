// Answers the key requests of other members.
//
// A room's keys form *chains* (chain.ts). A chain begins with a secret for the members who are in
// the room at the time, its *founders*, and each later join advances the key by one *step*. Each
// chain also has a separate key for the members' presence. The answer to a request is a *grant*,
// which holds the secret from which the asker computes its keys.
//
// A chain's keys go only to a member that is in the room now, and that founded the chain or joined
// during it. It gets no keys from before its own step. Presence keys are the exception: any member
// in the room gets them, because it must read the presence that others published before it came.
//
// A request that we cannot answer yet waits, because we are probably fetching the same key, or are
// about to see the asker join.

import { BoundedMap } from '../../base/bounded-map.ts'
import type { ChainSeed, KeyChain } from './chain.ts'
import type { KeyStore } from './key-store.ts'
import { ANSWER_RATE, WAITING_ASKERS_MAX, WAITING_REQUESTS_PER_ASKER } from './limits.ts'
import type { MemberTable } from './members.ts'
import { CURRENT, type KeyAnswer, type KeyRequest } from './messages.ts'

export type ServerEffect =
  | { readonly kind: 'sendAnswer'; readonly to: string; readonly message: KeyAnswer }
  | { readonly kind: 'drop'; readonly reason: 'rate-limited' }

interface WaitingRequest {
  readonly request: KeyRequest
  readonly expiresAtMs: number
}

export class KeyServer {
  readonly #members: MemberTable
  readonly #store: KeyStore
  /** The requests that we could not answer yet, by the endpoint that sent them. */
  readonly #waiting = new BoundedMap<string, Set<WaitingRequest>>(WAITING_ASKERS_MAX)

  constructor(members: MemberTable, store: KeyStore) {
    this.#members = members
    this.#store = store
  }

  /** Queues a request. It replaces the endpoint's earlier request for the same key. */
  add(endpoint: string, request: KeyRequest, expiresAtMs: number): void {
    const earlier = [...(this.#waiting.get(endpoint) ?? [])]
    const others = earlier.filter((waiting) => waiting.request.wanted !== request.wanted)
    const requests = [...others, { request, expiresAtMs }]
    this.#waiting.set(endpoint, new Set(requests.slice(-WAITING_REQUESTS_PER_ASKER)))
  }

  /** Answers what can be answered. Newcomers get `currentChain`, and wait while there is none. */
  serve(currentChain: KeyChain | undefined, nowMs: number): ServerEffect[] {
    const effects: ServerEffect[] = []

    for (const [endpoint, requests] of this.#waiting) {
      for (const waiting of requests) {
        if (waiting.expiresAtMs <= nowMs) {
          requests.delete(waiting)
          continue
        }

        const effect = this.#tryToAnswer(endpoint, waiting.request, currentChain, nowMs)
        if (effect !== undefined) {
          requests.delete(waiting)
          effects.push(effect)
        }
      }

      if (requests.size === 0) {
        this.#waiting.delete(endpoint)
      }
    }

    return effects
  }

  /** Returns undefined if the request cannot be answered yet. */
  #tryToAnswer(
    endpoint: string,
    request: KeyRequest,
    currentChain: KeyChain | undefined,
    nowMs: number,
  ): ServerEffect | undefined {
    // The asker must be in our roster, under the endpoint that its link has authenticated.
    const asker = this.#members.findPresent(request.asker)
    if (asker?.entry.endpoint !== endpoint) {
      return undefined
    }

    if (!asker.limits.allows(ANSWER_RATE, nowMs)) {
      return { kind: 'drop', reason: 'rate-limited' }
    }

    const message = this.#findAnswer(request, currentChain)
    if (message === undefined) {
      return undefined
    }

    // The asker's rate limit is charged only now that we answer. A waiting request is tried again
    // after every input, and would otherwise use up the allowance.
    asker.limits.tryTake(ANSWER_RATE, nowMs)
    return { kind: 'sendAnswer', to: request.asker, message }
  }

  /**
   * Looks up the wanted key: the current one, a presence key, or a key of some chain. `seedFor`
   * enforces the rule above, and returns undefined for a member that is not entitled to the key.
   */
  #findAnswer(request: KeyRequest, currentChain: KeyChain | undefined): KeyAnswer | undefined {
    const { wanted, asker: askerHash } = request
    if (wanted === CURRENT) {
      if (currentChain === undefined) {
        return undefined
      }

      const seed = currentChain.seedFor(askerHash, currentChain.newest.id)
      return seed && this.#createGrant(request, currentChain, seed)
    }

    const presenceKey = this.#store.presenceKeys.get(wanted)
    if (presenceKey !== undefined) {
      return { kind: 'presenceGrant', wanted, secret: presenceKey.secret.slice() }
    }

    for (const { chain } of this.#store.epochsWith(wanted)) {
      // A member that joined while the chain was being announced asks for the chain's first key,
      // to which it is not entitled. It gets the keys from its own step on instead.
      const seed = chain.seedFor(askerHash, wanted) ?? chain.seedFor(askerHash, chain.newest.id)
      if (seed !== undefined) {
        return this.#createGrant(request, chain, seed)
      }
    }

    return undefined
  }

  #createGrant({ wanted, foundersHash }: KeyRequest, chain: KeyChain, seed: ChainSeed): KeyAnswer {
    // The list of founders can be long, so it is left out if the asker has sent its correct hash.
    const knowsFounders = foundersHash === chain.foundersHash

    // A newcomer also needs the older keys under which the members have published their presence.
    const isNewcomer = wanted === CURRENT

    return {
      kind: 'grant',
      wanted,
      ...seed,
      founders: knowsFounders ? [] : seed.founders,
      olderPresenceSecrets: isNewcomer
        ? this.#store.presenceKeys.otherSecrets(chain.presence.id)
        : [],
    }
  }
}
