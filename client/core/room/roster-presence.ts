// Implements presence in large rooms. The edge stores each member's presence in the roster, encrypted with a key that the members pass to
// each other. A joining peer therefore needs a link to only one member to see everyone's presence. This module is loaded when a room
// becomes large.

import { concat, utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { type AeadKey, SIZES, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { PASSWORD_MARK } from '../../../protocol/core/wire/frame-registry.ts'
import type { Contact } from '../api.ts'
import type { Endpoint } from '../base/types.ts'
import type { Channels } from '../channels/channels.ts'
import { type ReceivedMessage, tryDecodeCbor } from '../channels/messages.ts'
import type { ClientParts } from '../client-parts.ts'
import { UNACKNOWLEDGED } from '../link/peer-link.ts'
import type { RoomConnection } from './room-connection.ts'

/** A key's id is a prefix of its hash, so that a member cannot substitute a different key. */
const KEY_ID_BYTES = 8
const SEALED_AT = KEY_ID_BYTES + SIZES.nonce

/** How long a member waits for the room's key before creating one itself. The member with the lowest connection id does not wait. */
const KEY_WAIT_MS = 3_000
/** Timeout for a key request, after which we try another member. */
const KEY_ANSWER_MS = 10_000
/** Delay before we request a key again from the members that failed to provide it. */
const KEY_RETRY_MS = 5_000

export interface RosterPresenceOwner {
  /** True if this client should create the room's key. That is the case for exactly one member. */
  readonly isFirst: boolean
  isMember(endpoint: Endpoint): boolean
  requestKey(endpoint: Endpoint, id: string): Promise<unknown>
  publish(sealed: Uint8Array): void
  /** Receives a member's decrypted presence. */
  received(endpoint: Endpoint, presence: Uint8Array): void
}

interface RoomKey {
  readonly id: Uint8Array
  readonly bytes: Uint8Array
  readonly aead: AeadKey
}

interface SealedPresence {
  readonly endpoint: Endpoint
  readonly sealed: Uint8Array
}

export class RosterPresence {
  readonly #suite: Suite
  readonly #self: Endpoint
  readonly #owner: RosterPresenceOwner
  readonly #keys = new Map<string, RoomKey>()
  /** The ids of the keys that we are currently requesting. */
  readonly #requested = new Set<string>()
  /** Encrypted presence data whose key we do not have yet, keyed by connection id. */
  readonly #awaitingKey = new Map<string, SealedPresence>()
  /** Like `#awaitingKey`, but for members that failed to provide the key. Those requests are retried later. */
  readonly #unanswered = new Map<string, SealedPresence>()
  #retry: ReturnType<typeof setTimeout> | undefined
  #isClosed = false
  #presence: Uint8Array | undefined
  #waiting: ReturnType<typeof setTimeout> | undefined
  /** The key with which we encrypt our own presence. */
  #ownKey: RoomKey | undefined

  constructor(suite: Suite, self: Endpoint, owner: RosterPresenceOwner) {
    this.#suite = suite
    this.#self = self
    this.#owner = owner
  }

  /** Returns the key with the id that a member has requested. */
  keyOf(id: unknown): Uint8Array | undefined {
    return this.#keys.get(String(id))?.bytes
  }

  /** Publishes our presence as soon as there is a key. If no key exists, the member with the lowest connection id creates one. */
  async publish(presence: Uint8Array): Promise<void> {
    this.#presence = presence
    if (this.#ownKey !== undefined) return this.#publish(this.#ownKey)
    if (this.#requested.size > 0 || this.#isClosed) return
    if (this.#owner.isFirst) return this.#makeKey()
    this.#waiting ??= setTimeout(() => this.#makeKey(), KEY_WAIT_MS)
  }

  close(): void {
    this.#isClosed = true
    clearTimeout(this.#waiting)
    clearTimeout(this.#retry)
  }

  async #makeKey(): Promise<void> {
    if (this.#ownKey === undefined) await this.#addKey(this.#suite.random(SIZES.aeadKey))
  }

  /** Reads a member's presence from the roster, as soon as we have the key to decrypt it. */
  async receive(endpoint: Endpoint, sealed: Uint8Array): Promise<void> {
    this.#unanswered.delete(endpoint.connectionId)
    this.#awaitingKey.delete(endpoint.connectionId)
    if (sealed.length < SEALED_AT || this.#isClosed) return
    const id = keyIdOf(sealed)
    const key = this.#keys.get(id)
    if (key !== undefined) return this.#open(key, { endpoint, sealed })
    this.#awaitingKey.set(endpoint.connectionId, { endpoint, sealed })
    if (this.#requested.has(id)) return
    this.#requested.add(id)
    const answer = await this.#owner.requestKey(endpoint, id).catch(() => undefined) // The request is retried below.
    this.#requested.delete(id)
    const isKey = answer instanceof Uint8Array && answer.length === SIZES.aeadKey
    if (isKey && (await this.#addKey(answer)) === id) return
    const unread = this.#awaitingKey.get(endpoint.connectionId)
    if (unread !== undefined && keyIdOf(unread.sealed) === id) {
      this.#awaitingKey.delete(endpoint.connectionId)
      this.#unanswered.set(endpoint.connectionId, unread)
      if (!this.#isClosed) this.#retry ??= setTimeout(() => this.#retryRequests(), KEY_RETRY_MS)
    }
    await this.#requestFromNext(id)
  }

  #retryRequests(): void {
    this.#retry = undefined
    const unanswered = [...this.#unanswered.values()]
    this.#unanswered.clear()
    for (const { endpoint, sealed } of unanswered)
      if (this.#owner.isMember(endpoint)) void this.receive(endpoint, sealed)
  }

  /** Requests the key from another member that uses it, after the previous member failed to respond. */
  async #requestFromNext(id: string): Promise<void> {
    const next = [...this.#awaitingKey.values()].find(({ sealed }) => keyIdOf(sealed) === id)
    if (next !== undefined) await this.receive(next.endpoint, next.sealed)
    else if (this.#presence !== undefined) await this.publish(this.#presence)
  }

  /** Stores a key and returns its id. If several keys have been created, all members converge on the key with the lowest id. */
  async #addKey(bytes: Uint8Array): Promise<string> {
    const hash = await this.#suite.hash.sha256(bytes)
    const key = { id: hash.slice(0, KEY_ID_BYTES), bytes, aead: await this.#suite.aead.key(bytes) }
    const id = toBase64url(key.id)
    this.#keys.set(id, key)
    if (this.#ownKey === undefined || id < toBase64url(this.#ownKey.id)) {
      this.#ownKey = key
      await this.#publish(key)
    }
    const unread = [...this.#awaitingKey.values(), ...this.#unanswered.values()].filter(
      ({ sealed }) => keyIdOf(sealed) === id,
    )
    await Promise.all(unread.map(({ endpoint, sealed }) => this.receive(endpoint, sealed)))
    return id
  }

  async #publish({ id, aead }: RoomKey): Promise<void> {
    const presence = this.#presence
    if (presence === undefined) return
    const nonce = this.#suite.random(SIZES.nonce)
    const sealed = await aead.seal(nonce, addressOf(this.#self), presence)
    if (presence === this.#presence) this.#owner.publish(concat([id, nonce, sealed]))
  }

  async #open({ aead }: RoomKey, { endpoint, sealed }: SealedPresence): Promise<void> {
    const nonce = sealed.slice(KEY_ID_BYTES, SEALED_AT)
    const presence = await aead.open(nonce, addressOf(endpoint), sealed.slice(SEALED_AT))
    if (presence !== undefined) this.#owner.received(endpoint, presence)
  }
}

interface PresenceRoom {
  readonly room: string
  readonly everyone: readonly Endpoint[]
  receive(message: ReceivedMessage): void
}

export function openRosterPresence<From extends Contact>(
  room: PresenceRoom,
  { suite, identity }: Pick<ClientParts, 'identity' | 'suite'>,
  connection: RoomConnection,
  channels: Channels<From>,
): RosterPresence {
  const keys = channels.openReserved('presence-key')
  const mark = Uint8Array.of(connection.listener.proven === undefined ? 0 : PASSWORD_MARK)
  const roster = new RosterPresence(suite, identity, {
    get isFirst() {
      return room.everyone.every(({ connectionId }) => identity.connectionId < connectionId)
    },
    isMember: ({ connectionId }) => connection.machine.roster.of(connectionId) !== undefined,
    requestKey: (to, id) => keys.request(id, { to, timeoutMs: KEY_ANSWER_MS }),
    publish: (sealed) => connection.dispatch({ kind: 'describe', metadata: concat([mark, sealed]) }),
    received: (endpoint, bytes) => {
      if (connection.machine.roster.of(endpoint.connectionId) === undefined) return
      const values = ['', ...tryDecodeCbor(bytes).slice(0, 2)]
      room.receive({
        endpoint,
        room: room.room,
        values,
        position: undefined,
        via: 'relay',
        size: bytes.length,
        handling: UNACKNOWLEDGED,
      })
    },
  })
  keys.on('message', (id) => roster.keyOf(id))
  return roster
}

function keyIdOf(sealed: Uint8Array): string {
  return toBase64url(sealed.subarray(0, KEY_ID_BYTES))
}

/** Binds a presence to its endpoint, so that the edge cannot show one member's presence as another's. */
function addressOf({ id, connectionId }: Endpoint): Uint8Array {
  return utf8(`${id} ${connectionId}`)
}
