// This client as a member of one room: its ids, its user and its presence.
//
// A member must see our current presence before our next message, but presence updates travel
// separately and may be slower. So our messages carry the presence too, until one of them has been
// sent successfully. Later messages of the same priority cannot overtake that one.

import { isServerUser } from '../../../protocol/core/access/server-user.ts'
import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import { withPresence } from '../../../protocol/core/channels/messages.ts'
import type { KnownMember, Roster } from '../../../protocol/core/room/client/roster.ts'
import type { Contact, Fields, HandleState, ReadyRoom } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { mergePresence } from '../base/presence.ts'
import type { Identity } from '../identity/identity.ts'
import type { UpdateCounter } from './client-services.ts'

/** What the application sees as `room.self`. */
type Snapshot = ReadyRoom<Fields>['self']

/** `room.everyone` lists us beside our peers, so our state must have the same names as theirs. */
const PEER_STATES = {
  loading: 'reconnecting',
  online: 'connected',
  offline: 'reconnecting',
  closed: 'closed',
} as const

interface PreparedMessage {
  /** The message, with our presence if a recipient may lack it. */
  readonly bytes: Uint8Array
  /** Call this when the message has been sent successfully. */
  confirm(): void
}

export class OwnMember {
  presence: Fields = {}
  /** Increases with each change, so that members can ignore an outdated presence. */
  presenceVersion = 0
  readonly #identity: Identity
  /** The edge's list of members, which also has our own user and rights. */
  readonly #roster: Roster
  readonly #room: { readonly state: HandleState }
  /** Belongs to the client, so that our versions keep rising if we leave and join again. */
  readonly #counter: UpdateCounter
  #membersWithOurPresence = new WeakSet<KnownMember>()
  #snapshot: Snapshot | undefined

  constructor(
    identity: Identity,
    roster: Roster,
    room: { readonly state: HandleState },
    counter: UpdateCounter,
  ) {
    this.#identity = identity
    this.#roster = roster
    this.#room = room
    this.#counter = counter
  }

  get endpoint(): Endpoint {
    const { id, connectionId } = this.#identity
    return { id, connectionId, access: this.#roster.access.get(connectionId) }
  }

  /** The value of `room.self`. It is a new object only after a change, so that React detects it. */
  get snapshot(): Snapshot {
    const { presence } = this
    const state = PEER_STATES[this.#room.state]
    const { id, connectionId, access } = this.endpoint
    const { userId, claims } = (access ?? {}) as Omit<Contact, 'id'>

    const last = this.#snapshot
    const isUnchanged =
      last?.presence === presence &&
      last.state === state &&
      last.userId === userId &&
      last.claims === claims
    if (isUnchanged) {
      return last
    }

    const marks = { isSelf: true, isServer: isServerUser(access) }
    this.#snapshot = { id, userId, claims, connectionId, ...marks, state, presence } as Snapshot
    return this.#snapshot
  }

  /** Merges the changes into our presence. This sends nothing. */
  changePresence(changes: Fields): void {
    this.presence = mergePresence(this.presence, changes)
    this.presenceVersion = this.#counter.nextUpdateNumber()
    this.markPresenceUnsent()
  }

  /** Makes our next message to each member carry our presence. */
  markPresenceUnsent(): void {
    this.#membersWithOurPresence = new WeakSet()
  }

  /** Adds our presence to a reliable message, unless all recipients are known to have it. */
  attachPresence(
    message: Uint8Array,
    recipients: readonly KnownMember[],
    priority: Priority,
  ): PreparedMessage {
    // `confirm` must add to the set as it is now. If our presence changes while the message is on
    // its way, the set is replaced, and the recipients rightly do not count as having the new one.
    const informed = this.#membersWithOurPresence

    // We keep track only for messages of normal priority, and only while we are connected.
    const isTracked = this.#room.state === 'online' && priority === 'normal'
    const isRedundant = isTracked && recipients.every((member) => informed.has(member))

    return {
      bytes: isRedundant ? message : withPresence(this.presenceVersion, this.presence, message),
      confirm() {
        if (isTracked) {
          for (const member of recipients) {
            informed.add(member)
          }
        }
      },
    }
  }
}
