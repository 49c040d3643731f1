// Implements presence in large rooms. The edge stores each member's presence in the roster,
// encrypted with a key that the members pass to each other. A joining peer therefore needs a link
// to only one member to see everyone's presence. This module is loaded when a room becomes large.
//
// Because all members have that key, each entry is also signed. The certificate of the signing key
// has 5.3 kB, which is too much to repeat with each cursor movement. We broadcast it once, before
// our first signed entry. Members that join later or miss the broadcast request it with a signal,
// which needs no link. protocol/core/group-encryption/README.md has the layouts.
//
// An entry waits in `#unread` until we have both the room's key and its author's certificate. A
// signature does not show that an entry is the newest one, so the membership machine ignores
// versions that it has already passed.

import { concat, equalBytes } from '../../../protocol/core/base/bytes.ts'
import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { type AeadKey, SIZES } from '../../../protocol/core/crypto/suite.ts'
import {
  addressOf,
  certifiedKey,
  createSigner,
} from '../../../protocol/core/group-encryption/certificate.ts'
import { SIGNATURE_BYTES } from '../../../protocol/core/group-encryption/limits.ts'
import type { RoomContext } from '../../../protocol/core/group-encryption/sender.ts'
import { PASSWORD_MARK, PRESENCE_CERTIFICATE } from '../../../protocol/core/wire/frame-registry.ts'
import type { Contact } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { oncePer } from '../base/once-per.ts'
import type { Endpoint } from '../base/types.ts'
import type { Channels } from '../channels/channels.ts'
import { type ReceivedMessage, tryDecodeCbor } from '../channels/messages.ts'
import type { Identity } from '../identity/identity.ts'
import { UNACKNOWLEDGED } from '../link/peer-link.ts'
import { type BroadcastOwner, openRoomContext } from './broadcasts.ts'
import type { RoomConnection } from './room-connection.ts'

/** A key's id is a prefix of its hash, so that a member cannot substitute a different key. */
const KEY_ID_BYTES = 8
const SEALED_AT = KEY_ID_BYTES + SIZES.nonce

/**
 * How long a member waits for the room's key before creating one itself. The member with the lowest
 * connection id does not wait.
 */
const KEY_WAIT_MS = 3_000
/** Timeout for a key request, after which we try another member. */
const KEY_ANSWER_MS = 10_000
/**
 * After this many failed key requests, pending ones no longer keep us from creating a key, because
 * hostile members can keep them going.
 */
const KEY_FAILURES_MAX = 3
/**
 * Delay before we request another key from the same member, or repeat a request for its
 * certificate.
 */
export const RETRY_MS = 5_000
/**
 * Maximum number of unanswered certificate requests. Their answers add up to 340 kB, well below the
 * edge's limit for slow readers.
 */
export const CERTIFICATE_REQUESTS_MAX = 64
/**
 * Minimum interval between the certificates that we send to one member, so that its tiny requests
 * cannot use up our bandwidth.
 */
const ANSWER_INTERVAL_MS = 1_000
/**
 * Ed25519 in JavaScript blocks the thread. After a verification that took more than a millisecond,
 * we let entries replace each other for this long, so that a slow device skips cursor positions
 * instead of falling behind.
 */
export const SLOW_PAUSE_MS = 100

export interface RosterPresenceOwner extends Pick<BroadcastOwner, 'dropped'> {
  /** True if this client should create the room's key. That is the case for exactly one member. */
  readonly isFirst: boolean
  isMember(endpoint: Endpoint): boolean
  requestKey(endpoint: Endpoint, id: string): Promise<unknown>
  publish(sealed: Uint8Array): void
  /** Sends a signal to one member, or a broadcast to all. Either may be lost. */
  send(payload: Uint8Array, to?: string): void
  /** Receives a member's verified version and presence. */
  received(endpoint: Endpoint, values: readonly unknown[], size: number): void
}

interface RoomKey {
  readonly id: Uint8Array
  readonly bytes: Uint8Array
  readonly aead: AeadKey
}

interface Author {
  /** A connection has only one certificate, so we verify only the first one that arrives. */
  hasCertificate?: true
  verifyingKey?: Uint8Array | undefined
  answerAtMs?: number
  owesKey?: boolean
}

/**
 * A client keeps its signing key across rooms and joins, because members may not notice that it
 * left and joined again.
 */
const signers = new WeakMap<Identity, ReturnType<typeof createSigner>>()

export class RosterPresence {
  readonly #context: RoomContext
  readonly #self: Identity
  readonly #owner: RosterPresenceOwner
  readonly #keys = new Map<string, RoomKey>()
  readonly #authorOf = oncePer<Endpoint, Author>(() => ({}))
  /** The newest entry of each member that we have not decrypted yet. */
  readonly #unread = new Map<Endpoint, { readonly keyId: string; readonly sealed: Uint8Array }>()
  /** The ids of the keys that we are currently requesting. */
  readonly #requested = new Set<string>()
  #keyFailures = 0
  /**
   * The members that we have recently asked for a key, and those that owe us a certificate.
   * `#retryLater` clears both.
   */
  readonly #recentlyAsked = new Set<Endpoint>()
  readonly #certificateRequests = new Set<Endpoint>()
  #retry: ReturnType<typeof setTimeout> | undefined
  #pause: ReturnType<typeof setTimeout> | undefined
  #isClosed = false
  #hasSentCertificate = false
  #presence: readonly unknown[] | undefined
  #waiting: ReturnType<typeof setTimeout> | undefined
  /** The key with which we encrypt our own presence. */
  #ownKey: RoomKey | undefined

  constructor(context: RoomContext, self: Identity, owner: RosterPresenceOwner) {
    this.#context = context
    this.#self = self
    this.#owner = owner
  }

  /** Returns the key with the id that a member has requested. */
  keyOf(id: unknown): Uint8Array | undefined {
    return this.#keys.get(String(id))?.bytes
  }

  /**
   * Publishes our version and presence as soon as there is a key. If no key exists, the member with
   * the lowest connection id creates one.
   */
  async publish(presence: readonly unknown[]): Promise<void> {
    this.#presence = presence
    if (this.#ownKey !== undefined) return this.#publish(this.#ownKey)
    if ((this.#requested.size > 0 && this.#keyFailures < KEY_FAILURES_MAX) || this.#isClosed) return
    if (this.#owner.isFirst) return this.#makeKey()
    this.#waiting ??= setTimeout(() => this.#makeKey(), KEY_WAIT_MS)
  }

  /** Receives a member's entry in the roster. */
  receive(member: Endpoint, sealed: Uint8Array): void {
    if (sealed.length < SEALED_AT) return
    const entry = { keyId: toBase64url(sealed.subarray(0, KEY_ID_BYTES)), sealed }
    this.#unread.set(member, entry)
    // Going through all unread entries each time would make a join take quadratic time.
    this.#read([[member, entry]])
  }

  /**
   * Receives a member's certificate, or a request for ours, which consists of the type byte alone.
   */
  async receiveCertificate(from: Endpoint, bytes: Uint8Array): Promise<void> {
    const author = this.#authorOf(from)
    if (bytes.length === 1) {
      if (!signers.has(this.#self)) {
        // We have signed nothing that needs a certificate.
        return this.#owner.dropped('unwanted')
      }
      if (nowMs() < (author.answerAtMs ?? 0)) return this.#owner.dropped('rate-limited')
      author.answerAtMs = nowMs() + ANSWER_INTERVAL_MS
      return this.#owner.send((await this.#signer()).certificate, from.connectionId)
    }
    if (author.hasCertificate) return
    author.hasCertificate = true
    author.verifyingKey = await certifiedKey(this.#context, from, bytes)
    if (author.verifyingKey === undefined) this.#owner.dropped('signature')
    this.#certificateRequests.delete(from)
    this.#read()
  }

  close(): void {
    this.#isClosed = true
    for (const timer of [this.#waiting, this.#retry, this.#pause]) clearTimeout(timer)
  }

  /** Opens the entries for which we have both keys, and requests what is missing for the others. */
  #read(entries = [...this.#unread]): void {
    if (this.#isClosed || this.#pause !== undefined) return
    for (const [member, { keyId, sealed }] of entries) {
      const key = this.#keys.get(keyId)
      const { verifyingKey, hasCertificate } = this.#authorOf(member)
      const isEmpty = sealed.length === SEALED_AT + SIZES.tag
      if (!this.#owner.isMember(member)) this.#unread.delete(member)
      else if (key === undefined) void this.#requestKey(member, keyId)
      else if (isEmpty || verifyingKey !== undefined) void this.#open(key, member, sealed)
      else if (!hasCertificate && this.#requestCertificate(member)) this.#moveToEnd(member)
    }
  }

  /**
   * Moves a member's entry to the end of the queue, so that members who never answer cannot hold up
   * the others.
   */
  #moveToEnd(member: Endpoint): void {
    const entry = this.#unread.get(member)
    this.#unread.delete(member)
    if (entry !== undefined) this.#unread.set(member, entry)
  }

  /** Returns true if a request was sent. */
  #requestCertificate(member: Endpoint): boolean {
    const requests = this.#certificateRequests
    if (requests.has(member) || requests.size >= CERTIFICATE_REQUESTS_MAX) return false
    requests.add(member)
    this.#owner.send(Uint8Array.of(PRESENCE_CERTIFICATE), member.connectionId)
    this.#retryLater()
    return true
  }

  /**
   * Even a member that answers is asked only once per `RETRY_MS`, because each key with a lower id
   * makes the whole room publish again.
   */
  async #requestKey(member: Endpoint, id: string): Promise<void> {
    const author = this.#authorOf(member)
    if (this.#requested.has(id) || author.owesKey || this.#recentlyAsked.has(member)) return
    author.owesKey = true
    this.#requested.add(id)
    // The request is retried below.
    const answer = await this.#owner.requestKey(member, id).catch(() => undefined)
    const isKey = answer instanceof Uint8Array && answer.length === SIZES.aeadKey
    if (!isKey || (await this.#addKey(answer)) !== id) {
      this.#keyFailures++
      this.#moveToEnd(member)
    }
    author.owesKey = false
    this.#recentlyAsked.add(member)
    this.#retryLater()
    this.#requested.delete(id)
    this.#read() // After a failure, this requests the key from the next member that uses it.
    if (this.#ownKey === undefined && this.#presence !== undefined)
      await this.publish(this.#presence)
  }

  #retryLater(): void {
    if (this.#isClosed) return
    this.#retry ??= setTimeout(() => {
      this.#retry = undefined
      this.#recentlyAsked.clear()
      this.#certificateRequests.clear()
      this.#read()
    }, RETRY_MS)
  }

  async #makeKey(): Promise<void> {
    if (this.#ownKey === undefined) await this.#addKey(this.#context.suite.random(SIZES.aeadKey))
  }

  /**
   * Stores a key and returns its id. If several keys have been created, all members converge on the
   * key with the lowest id.
   */
  async #addKey(bytes: Uint8Array): Promise<string> {
    const { hash, aead } = this.#context.suite
    const key = {
      id: (await hash.sha256(bytes)).slice(0, KEY_ID_BYTES),
      bytes,
      aead: await aead.key(bytes),
    }
    const id = toBase64url(key.id)
    this.#keys.set(id, key)
    if (this.#ownKey === undefined || id < toBase64url(this.#ownKey.id)) {
      this.#ownKey = key
      await this.#publish(key)
    }
    return id
  }

  #signer(): ReturnType<typeof createSigner> {
    const signer = signers.get(this.#self) ?? createSigner(this.#context, this.#self)
    signers.set(this.#self, signer)
    return signer
  }

  /**
   * Without presence, a client's first join gets an empty entry, which needs no certificate. Later
   * versions must be signed to count.
   */
  async #sign(values: readonly unknown[]): Promise<Uint8Array> {
    const presence = encodeCbor(values, 'presence')
    if (equalBytes(presence, encodeCbor([1, {}], 'presence'))) return new Uint8Array()
    const { key, certificate } = await this.#signer()
    if (!this.#hasSentCertificate) this.#owner.send(certificate)
    this.#hasSentCertificate = true
    return concat([await key.sign(concat([this.#context.tag, presence])), presence])
  }

  async #publish(key: RoomKey): Promise<void> {
    const presence = this.#presence
    if (presence === undefined) return
    const nonce = this.#context.suite.random(SIZES.nonce)
    const sealed = await key.aead.seal(nonce, addressOf(this.#self), await this.#sign(presence))
    if (presence === this.#presence && key === this.#ownKey)
      this.#owner.publish(concat([key.id, nonce, sealed]))
  }

  async #open({ aead }: RoomKey, member: Endpoint, sealed: Uint8Array): Promise<void> {
    this.#unread.delete(member)
    const { verifyingKey } = this.#authorOf(member)
    const nonce = sealed.slice(KEY_ID_BYTES, SEALED_AT)
    const entry = await aead.open(nonce, addressOf(member), sealed.slice(SEALED_AT))
    if (entry === undefined) return this.#owner.dropped('unopened')
    // Any member could have written an empty entry, so it gets version 0, which replaces no real
    // presence.
    if (entry.length === 0 || verifyingKey === undefined)
      return this.#owner.received(member, [0, {}], 0)
    const [signature, presence] = [
      entry.subarray(0, SIGNATURE_BYTES),
      entry.subarray(SIGNATURE_BYTES),
    ]
    const { ed25519, tag } = this.#context
    const startMs = nowMs()
    const isSigned = ed25519
      .verify(verifyingKey, signature, concat([tag, presence]))
      .catch(() => false)
    if (nowMs() - startMs > 1) this.#pause ??= setTimeout(() => this.#resume(), SLOW_PAUSE_MS)
    if (await isSigned)
      this.#owner.received(member, tryDecodeCbor(presence).slice(0, 2), presence.length)
    else this.#owner.dropped('signature')
  }

  #resume(): void {
    this.#pause = undefined
    this.#read()
  }
}

interface PresenceRoom<From extends Contact> {
  readonly room: string
  readonly everyone: readonly Endpoint[]
  readonly channels: Channels<From>
  receive(message: ReceivedMessage): void
}

/** Resolves to undefined if the room ends before Ed25519 has loaded. */
export async function openRosterPresence<From extends Contact>(
  room: PresenceRoom<From>,
  { parts, dropped }: BroadcastOwner,
  connection: RoomConnection,
) {
  const keys = room.channels.openReserved('presence-key')
  const mark = Uint8Array.of(connection.listener.proven === undefined ? 0 : PASSWORD_MARK)
  const context = await openRoomContext(parts, connection)
  if (context === undefined) return undefined
  const isMember = (endpoint: Endpoint) =>
    connection.machine.roster.of(endpoint.connectionId) === endpoint
  const roster = new RosterPresence(context, parts.identity, {
    get isFirst() {
      return room.everyone.every(({ connectionId }) => parts.identity.connectionId < connectionId)
    },
    isMember,
    dropped,
    requestKey: (to, id) => keys.request(id, { to, timeoutMs: KEY_ANSWER_MS }),
    publish: (sealed) =>
      connection.dispatch({ kind: 'describe', metadata: concat([mark, sealed]) }),
    send: (payload, to) =>
      connection.dispatch(
        to ? { kind: 'signal', to, payload } : { kind: 'broadcast', token: 0, payload },
      ),
    received: (endpoint, values, size) => {
      if (!isMember(endpoint)) return
      const message = { endpoint, room: room.room, values: ['', ...values], size }
      room.receive({ ...message, position: undefined, via: 'relay', handling: UNACKNOWLEDGED })
    },
  })
  keys.on('message', (id) => roster.keyOf(id))
  return roster
}
