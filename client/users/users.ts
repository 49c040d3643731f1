// This client's view of the *user directory*, the edge's record of which identity key and which
// devices belong to each user. `Users` combines three parts:
//
// `Enroller` *enrols* this device, which means entering it and its identity in the directory.
// `Lookups` asks the directory about other users. `Pins` stores the answers: a *pin* is the key
// that this device has recorded for a user, and lets it notice when that key changes.

import type { DeviceCredentials } from '../../protocol/core/access/device-key.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import type { Pin } from '../../protocol/users/pins.ts'
import { type FeatureHost, Listeners, type To, withLock } from '../core/index.ts'
import { extendCore, getAccount, getEdges } from '../core/internals.ts'
import { Enroller, isFatal } from './enrolment.ts'
import { Lookups, type Sender } from './lookups.ts'
import { keyChangedError, Pins } from './pins.ts'
import { request } from './requests.ts'

/** A device has taken over the mailbox of another, as reported by `onDeviceReplaced()`. */
export interface DeviceReplacement {
  /** The device that gets no more mail until it connects again. */
  readonly device: { readonly id: string; readonly name: string }
  /** The device that has taken its place. */
  readonly by: { readonly id: string; readonly name: string }
  readonly at: Date
}

interface UsersEvents {
  deviceReplaced(replacement: DeviceReplacement): void
}

export class Users {
  readonly events = new Listeners<UsersEvents>('users', ['deviceReplaced'])
  /**
   * `connect()` waits for this promise, and fails if it rejects. It is the result of starting this
   * device's enrolment, which only a persistent identity does.
   */
  readonly ready: Promise<void>
  readonly pins: Pins
  readonly #host: FeatureHost
  readonly #lookups: Lookups
  readonly #enroller: Enroller
  /**
   * True once this device has begun to remove itself from the directory. The edge then refuses it,
   * which is expected and must not close the client.
   */
  #isRemovingSelf = false

  constructor(host: FeatureHost) {
    this.#host = host
    this.pins = new Pins(host)
    this.#lookups = new Lookups(host, this.pins)
    this.#enroller = new Enroller(host, this)
    this.ready = host.self.isPersistent ? this.#enroller.start() : Promise.resolve()
    this.ready.catch(() => {}) // `connect()` reports the error.

    extendCore(host, {
      ready: this.ready,
      hasPredecessor: () => Boolean(this.#enroller.user?.previousIds.length),
      isImpostor: (userId, id) => {
        this.#lookups.checkUnknownKey(userId, id)
        return this.pins.table.contradicts(userId, id)
      },
      checkKey: (to) => to && this.checkKey(to),
      userOfKey: (id) => this.pins.table.findUser(id),
      leave: async () => this.#enroller.user && this.removeDevice(await this.deviceId()),
    })

    host.signal.addEventListener('abort', () => this.#enroller.cancelRetries())
  }

  get userId(): string | undefined {
    return this.#enroller.user?.userId
  }

  /** Resolves to this client's own entry, or to undefined if it has none yet. */
  async enrolment() {
    await this.ready
    const user = this.#enroller.user
    if (user === undefined) {
      return undefined
    }

    const note = user.note === undefined ? undefined : fromBase64url(user.note)
    return { ...user, note }
  }

  /** Enrols now if that has not succeeded yet, and rejects with the edge's refusal. */
  async requireEnrolment(): Promise<void> {
    await this.ready
    await this.#enroller.requireEnrolment()
  }

  // ---- this device ------------------------------------------------------------------------------

  /**
   * Resolves to the id of this device, which is the hash of its key. All tabs of the identity share
   * it.
   */
  async deviceId(): Promise<PeerId> {
    const key = await this.#getOrCreateDeviceKey()
    return peerIdText(await this.#host.suite.hash.sha256(key))
  }

  /** Resolves to what this device shows the edge to prove that a mailbox is its own. */
  async deviceCredentials(): Promise<DeviceCredentials> {
    return { id: await this.deviceId(), key: toBase64url(await this.#getOrCreateDeviceKey()) }
  }

  /**
   * Resolves to this device's random secret, and creates it on first use. It is not included in
   * backups, and the user's other devices never learn it.
   */
  async #getOrCreateDeviceKey(): Promise<Uint8Array> {
    const { storage, suite } = this.#host
    const known = await storage.get('device')
    if (known !== undefined) {
      return known
    }

    return withLock(storage, 'device', async () => {
      const key = (await storage.get('device')) ?? suite.random(PEER_ID_BYTES)
      await storage.commit(new Map([['device', key]]))
      return key
    })
  }

  /**
   * Removes a device at all edges, and resolves to whether any of them had listed it. This client
   * stays open, even if it is that device.
   */
  async removeDevice(id: string): Promise<boolean> {
    const isSelf = id === (await this.deviceId())
    this.#isRemovingSelf ||= isSelf

    const path = isSelf ? `v1/devices/${id}?isSelf=1` : `v1/devices/${id}`
    const init = { method: 'DELETE', withNewToken: true }
    const { configured } = getEdges(this.#host)
    const removals = configured.map((edge) => request<{ wasListed: boolean }>(edge, path, init))

    // A failure is reported only after all edges have answered.
    await Promise.allSettled(removals)

    const answers = await Promise.all(removals).catch((error) => {
      this.#isRemovingSelf = false
      throw error
    })

    return answers.some(({ wasListed }) => wasListed)
  }

  /**
   * Closes the client if this error means that the edge will no longer admit its identity or
   * device.
   */
  closeIfFatal(error: unknown): void {
    if (isFatal(error) && !this.#isRemovingSelf) {
      void this.close(error)
    }
  }

  /**
   * Closes the client. If the reason is that this device has been removed, we store that, so that
   * it does not open the user's data again when it starts offline. A client with `auth` goes by its
   * login instead, because a new login admits the device again.
   */
  close(error: WaypostError): Promise<void> {
    if (error.reason === 'device-removed') {
      this.#enroller.storeRemoval().catch(this.#host.report.failure('storing the removal'))
    }

    return getAccount(this.#host).close(error)
  }

  // ---- other users ------------------------------------------------------------------------------

  /**
   * Resolves to the key to which a user's messages and documents go, and rejects with `key-changed`
   * if the user's new key awaits approval. With `isFresh`, the edge must answer.
   */
  async find(userId: string, options?: { isFresh?: boolean }): Promise<UserRecord> {
    const pin = await this.findPin(userId, options)
    if (pin.change !== undefined) {
      throw keyChangedError(userId)
    }

    return { userId, id: pin.id, previousIds: this.pins.table.listFormerKeys(pin) }
  }

  /**
   * Like `find`, but does not reject if the user's new key awaits approval. Use it for purposes
   * that give the user no messages or access.
   */
  async findPin(userId: string, options?: { isFresh?: boolean }): Promise<Pin> {
    if (typeof userId !== 'string') {
      throw new TypeError('userId must be a string')
    }

    const pin = (await this.#lookups.findByUser(userId, options)) ?? (await this.#addUser(userId))
    if (pin === undefined) {
      throw identityError('user-unknown', `the user '${userId}' has never connected`)
    }

    return pin
  }

  /**
   * Asks the application's server to enrol a user who has never logged in, and looks the user up
   * again. Only a server that derives its users' keys can do that.
   */
  async #addUser(userId: string): Promise<Pin | undefined> {
    const { login } = getAccount(this.#host)
    if (!login?.hasServerSecret) {
      return undefined
    }

    await login.addUser(userId)
    return this.#lookups.findByUser(userId, { isFresh: true })
  }

  /** Throws `key-changed` if this is a user, or a key of a user, whose new key awaits approval. */
  checkKey(to: To): void {
    const refusal = this.pins.findRefusal(to)
    if (refusal !== undefined) {
      throw refusal
    }
  }

  findSender(peer: PeerId): Promise<Sender> {
    return this.#lookups.findSender(peer)
  }

  /** Resolves to the user whose pinned key this is, or to undefined if there is none. */
  async findUserId(peer: string): Promise<string | undefined> {
    const holder = await this.#lookups.findByKey(peer)
    return holder.kind === 'user' ? holder.userId : undefined
  }

  /** Resolves to the most recently seen device of a user's identity, according to the edge. */
  async findLastDevice(peer: string): Promise<string | undefined> {
    const path = `v1/users?peer=${peer}&withDevice=1`
    const { deviceId } = await request<{ deviceId?: string }>(this.#host.edge, path)
    return deviceId
  }
}
