// This client as a member of one room: its ids, its user and its presence.

import type { KnownMember, Roster } from '../../../protocol/core/room/client/roster.ts'
import type { Fields, Room } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { mergePresence } from '../base/presence.ts'
import type { FramesClient } from './sealed-frames.ts'

type Snapshot = Room<Fields>['self']

export class OwnMember {
  presence: Fields = {}
  /** Increases with each change, so that members can ignore an outdated presence. */
  presenceVersion = 0
  /** The members that have confirmed a message which carried our current presence. */
  knowOurPresence = new WeakSet<KnownMember>()
  readonly #client: FramesClient
  /** The edge's list of members, which also has our own user and rights. */
  readonly #roster: Roster
  #snapshot: Snapshot | undefined

  constructor(client: FramesClient, roster: Roster) {
    this.#client = client
    this.#roster = roster
  }

  get endpoint(): Endpoint {
    const { id, connectionId } = this.#client.parts.identity
    return { id, connectionId, access: this.#roster.access.get(connectionId) }
  }

  /** The value of `room.self`. It is a new object only after a change, so that React detects it. */
  get snapshot(): Snapshot {
    const { presence } = this
    const { id, connectionId, access } = this.endpoint
    const { userId, claims } = access ?? {}

    const last = this.#snapshot
    const isUnchanged =
      last?.presence === presence && last.userId === userId && last.claims === claims
    if (isUnchanged) {
      return last
    }

    this.#snapshot = { id, connectionId, userId, claims, presence } as Snapshot
    return this.#snapshot
  }

  /** Merges the changes into our presence. This sends nothing. */
  changePresence(changes: Fields): void {
    this.presence = mergePresence(this.presence, changes)
    this.presenceVersion = ++this.#client.updateCounter
    this.markPresenceUnsent()
  }

  /** Makes our next message to each member carry our presence. */
  markPresenceUnsent(): void {
    this.knowOurPresence = new WeakSet()
  }
}
