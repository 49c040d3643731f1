// Chooses a room's host: the member that has been connected to the edge for the longest time.
//
// The *host* here is the member that the application sees as the room's leader. A member's *term*
// is the time at which the edge accepted its socket, and the lowest term wins. The edge makes each
// term higher than all that it knows of, so members agree on the host without exchanging a message,
// and one that reconnects returns as the newest. The choice is made in each client
// (client/rooms/members.ts), because a client may hide members that the edge lists.
//
// The edge takes 30 seconds to notice a stalled socket, whereas its member notices within a few. So
// that member *resigns* its term over its direct links, and need not be waited for.
//
// A read-only member cannot answer anybody, so it is the host only while no other candidate may
// send. It may be older than the host that it follows, and then repeats that host's term. The edge
// closes a socket whose right to send changes, so that right is fixed for the length of a term.
//
// Invariants
// 1. A host that may send is replaced only when it has lost its socket, when it leaves, or after a
//    restart.
// 2. Each host that may send has a higher term than the one before, unless a member lies after a
//    restart. A read-only host's term is never lower than the one before.
// 3. While we are disconnected, only a resignation changes the host, because we hear nothing else.

import type { Machine } from '../core/base/machine-interface.ts'

/** Members, including ourselves, are identified by their connection ids. */
export type ElectionInput =
  | {
      readonly kind: 'connected'
      readonly member: string
      readonly term: number
      readonly isReadOnly: boolean
    }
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
  readonly isReadOnly: boolean
}

interface Candidate {
  readonly member: string
  readonly term: number
  readonly isReadOnly: boolean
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
          this.#candidates.set(input.member, { ...input })
        }
        return this.#isConnected ? this.#reelectAfterChange(input.member) : []

      case 'disconnected':
        this.#candidates.delete(input.member)
        return this.#isConnected ? this.#reelectAfterChange(input.member) : []

      case 'resignation': {
        // A resignation that arrives after the member has reconnected names an earlier term.
        const candidate = this.#candidates.get(input.member)
        if (candidate?.term === input.term) {
          candidate.hasResigned = true
        }
        return this.#reelectAfterChange(input.member)
      }
    }
  }

  /** Anyone else who connects is newer than the host, and so can replace only a read-only one. */
  #reelectAfterChange(member: string): readonly ElectedHost[] {
    return member === this.#host?.member || this.#host?.isReadOnly ? this.#elect() : []
  }

  /** Returns the new host, or nothing if the host has not changed. */
  #elect(): readonly ElectedHost[] {
    let best: Candidate | undefined
    for (const candidate of this.#candidates.values()) {
      if (!candidate.hasResigned && (best === undefined || outranks(candidate, best))) {
        best = candidate
      }
    }

    if (best === undefined) {
      return []
    }

    const { member, isReadOnly } = best
    const term = isReadOnly ? Math.max(best.term, this.#host?.term ?? 0) : best.term

    // After a restart, the edge relies on what members claim, so a hostile one can reuse a term.
    // We therefore compare the member too.
    if (member === this.#host?.member && term === this.#host.term) {
      return []
    }

    this.#host = { kind: 'elected', member, term, isReadOnly }
    return [this.#host]
  }
}

function outranks(one: Candidate, other: Candidate): boolean {
  return one.isReadOnly === other.isReadOnly ? one.term < other.term : other.isReadOnly
}
