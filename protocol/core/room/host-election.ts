// Chooses a room's host: the member that has been connected to the edge for the longest time.
//
// The *host* here is the member that the application sees as the room's leader. The edge gives each
// connected member a unique `connectedAtMs`, which is later than any before it, also across
// restarts. The host's value is its *term*. Members therefore agree on the host without exchanging
// a message, and a member that the edge has lost returns as the newest one. The choice is made in
// each client (client/core/room/self-and-host.ts), because the edge cannot tell who knows a room's
// password.
//
// Invariants
// 1. The host changes only when the edge has lost its socket, when it leaves, or after a restart.
// 2. Each host has a higher term than the one before.
// 3. The host does not change while we are disconnected, because we cannot know its successor.

import type { Machine } from '../base/machine-interface.ts'

/** Members, including ourselves, are identified by their connection ids. */
export type ElectionInput =
  /** `connectedAtMs` is 0 if the member is reconnecting or has left. */
  | { readonly kind: 'member'; readonly member: string; readonly connectedAtMs: number }
  /** We have entered or re-entered the room, and have reported all of its members. */
  | { readonly kind: 'entered' }
  /** Our socket is lost. */
  | { readonly kind: 'interrupted' }

export interface ElectedHost {
  readonly kind: 'elected'
  readonly member: string
  readonly term: number
}

export class HostElection implements Machine<ElectionInput, ElectedHost> {
  readonly wakeAtMs = undefined
  /** The members that are connected, and since when. */
  readonly #connectedAtMs = new Map<string, number>()
  #host: ElectedHost | undefined
  #isInRoom = false

  receive(input: ElectionInput): readonly ElectedHost[] {
    if (input.kind !== 'member') {
      this.#isInRoom = input.kind === 'entered'
      return this.#elect()
    }

    const { member, connectedAtMs } = input
    const isDisconnected = connectedAtMs === 0
    if (isDisconnected) {
      this.#connectedAtMs.delete(member)
    } else {
      this.#connectedAtMs.set(member, connectedAtMs)
    }

    // Anyone else who connects is newer than the host, so only a change of the host matters.
    return member === this.#host?.member ? this.#elect() : []
  }

  /** Returns the new host, or nothing if the host has not changed. */
  #elect(): readonly ElectedHost[] {
    if (!this.#isInRoom) {
      return []
    }

    let oldest: ElectedHost | undefined
    for (const [member, term] of this.#connectedAtMs) {
      if (oldest === undefined || term < oldest.term) {
        oldest = { kind: 'elected', member, term }
      }
    }

    const isSame = oldest?.member === this.#host?.member && oldest?.term === this.#host?.term
    if (oldest === undefined || isSame) {
      return []
    }

    this.#host = oldest
    return [oldest]
  }
}
