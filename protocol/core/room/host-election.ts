// Chooses a room's host: the member that has been connected to the edge for the longest time.
//
// The *host* here is the member that the application sees as the room's leader. A member's *term*
// is the time at which the edge accepted its socket, and the lowest term wins. The edge makes each
// term higher than all that it knows of, so members agree on the host without exchanging a message,
// and one that reconnects returns as the newest. The choice is made in each client
// (client/core/room/self-and-host.ts), because the edge cannot tell who knows a room's password.
//
// The edge takes 30 seconds to notice a stalled socket, whereas its member notices within a few. So
// that member *resigns* its term over its direct links, and need not be waited for.
//
// Invariants
// 1. The host changes only when it has lost its socket, when it leaves, or after a restart.
// 2. Each host has a higher term than the one before, unless a member lies after a restart.
// 3. While we are disconnected, only a resignation changes the host, because we hear nothing else.

import type { Machine } from '../base/machine-interface.ts'

/** Members, including ourselves, are identified by their connection ids. */
export type ElectionInput =
  | { readonly kind: 'connected'; readonly member: string; readonly term: number }
  /** The member is reconnecting, or has left. */
  | { readonly kind: 'disconnected'; readonly member: string }
  /** The member has lost the socket of this term, which the edge may not know yet. */
  | { readonly kind: 'resignation'; readonly member: string; readonly term: number }
  /** We have entered or re-entered the room, and have reported all of its members. */
  | { readonly kind: 'entered' }
  /** Our socket is lost. */
  | { readonly kind: 'interrupted' }

export interface ElectedHost {
  readonly kind: 'elected'
  readonly member: string
  readonly term: number
}

interface Candidate {
  readonly term: number
  hasResigned?: boolean
}

export class HostElection implements Machine<ElectionInput, ElectedHost> {
  readonly wakeAtMs = undefined
  /** The members that the edge lists as connected. */
  readonly #candidates = new Map<string, Candidate>()
  #host: ElectedHost | undefined
  #isConnected = false

  receive(input: ElectionInput): readonly ElectedHost[] {
    switch (input.kind) {
      case 'entered':
        this.#isConnected = true
        return this.#elect()

      case 'interrupted':
        this.#isConnected = false
        return []

      case 'connected':
        if (this.#candidates.get(input.member)?.term !== input.term) {
          this.#candidates.set(input.member, { term: input.term })
        }
        return this.#isConnected ? this.#reelectIfHost(input.member) : []

      case 'disconnected':
        this.#candidates.delete(input.member)
        return this.#isConnected ? this.#reelectIfHost(input.member) : []

      case 'resignation': {
        // A resignation that arrives after the member has reconnected names an earlier term.
        const candidate = this.#candidates.get(input.member)
        if (candidate?.term === input.term) {
          candidate.hasResigned = true
        }
        return this.#reelectIfHost(input.member)
      }
    }
  }

  /** Anyone else who connects is newer than the host, so only a change of the host matters. */
  #reelectIfHost(member: string): readonly ElectedHost[] {
    return member === this.#host?.member ? this.#elect() : []
  }

  /** Returns the new host, or nothing if the host has not changed. */
  #elect(): readonly ElectedHost[] {
    let oldest: ElectedHost | undefined
    for (const [member, { term, hasResigned }] of this.#candidates) {
      const isOlder = oldest === undefined || term < oldest.term
      if (isOlder && !hasResigned) {
        oldest = { kind: 'elected', member, term }
      }
    }

    // After a restart, the edge relies on what members claim, so a hostile one can reuse a term.
    // We therefore compare the member too.
    const isSame = oldest?.member === this.#host?.member && oldest?.term === this.#host?.term
    if (oldest === undefined || isSame) {
      return []
    }

    this.#host = oldest
    return [oldest]
  }
}
