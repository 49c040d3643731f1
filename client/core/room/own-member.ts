// This client as a member of one room: its ids, its user and its presence.

import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { Fields, HandleState, Room } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { mergePresence } from '../base/presence.ts'
import type { RoomConnection } from './room-connection.ts'
import type { FramesClient } from './sealed-frames.ts'

type Snapshot = Room<Fields>['self']

interface OwnMemberView {
  readonly state: HandleState
  /** Its list of members also has our own user and rights. */
  readonly connection: RoomConnection
}

export class OwnMember {
  presence: Fields = {}
  /** Increases with each change, so that members can ignore an outdated presence. */
  presenceVersion = 0
  /** The members that have confirmed a message which carried our current presence. */
  knowOurPresence = new WeakSet<KnownMember>()
  readonly #view: OwnMemberView
  readonly #client: FramesClient
  #snapshot: Snapshot | undefined

  constructor(view: OwnMemberView, client: FramesClient) {
    this.#view = view
    this.#client = client
  }

  get endpoint(): Endpoint {
    const { id, connectionId } = this.#client.parts.identity
    const { roster } = this.#view.connection.machine
    return { id, connectionId, access: roster.access.get(connectionId) }
  }

  /** The value of `room.self`. It is a new object only after a change, so that React detects it. */
  get snapshot(): Snapshot {
    const { presence } = this
    const { state } = this.#view
    const { id, connectionId, access } = this.endpoint
    const { userId, claims } = access ?? {}

    const last = this.#snapshot
    const isUnchanged =
      last?.presence === presence &&
      last.state === state &&
      last.userId === userId &&
      last.claims === claims
    if (isUnchanged) {
      return last
    }

    this.#snapshot = { id, connectionId, userId, claims, state, presence } as Snapshot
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
