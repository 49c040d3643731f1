// This client's view of the *user directory*, the edge's record of which identity and which devices
// belong to each user. A user's *key* is that identity's key pair, and a `keyId` is its peer id.
//
// `Enroller` *enrols* this device, which means entering it and its identity in the directory.
// `Lookups` asks the directory about other users. `Pins` stores the answers: a *pin* is the key
// that this device has recorded for a user, and lets it notice when that key changes.

import type { DeviceCredentials } from '../../protocol/core/access/device-key.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import { hasPendingKey, type Pin } from '../../protocol/users/pins.ts'
import { type FeatureHost, Listeners, type To } from '../core/index.ts'
import { extendCore, getAccount, getEdges } from '../core/internals.ts'
import { getOrCreateDeviceSecret } from './device-secret.ts'
import { Enroller } from './enrolment.ts'
import { mustCloseClient } from './enrolment-errors.ts'
import { Lookups, type Sender } from './lookups.ts'
import { OwnEntryStore } from './own-entry.ts'
import { keyChangedError, Pins } from './pins.ts'
import { requestDirectory } from './requests.ts'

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

/** The directory's entry for this client's own user. */
interface OwnUser extends UserRecord {
  /** What the device that last replaced the identity has left for the user's other devices. */
  readonly note: Uint8Array | undefined
}

interface LookupOptions {
  /** If true, the edge must answer, and we rely neither on a recent answer nor on the pin. */
  readonly bypassCache?: boolean
}

export class Users {
  /** The feature `mail` emits these, because the edge reports them on the mailbox's socket. */
  readonly events = new Listeners<UsersEvents>('users', ['deviceReplaced'])
  /**
   * Resolves once this device's enrolment has started, or at once if the identity is not persistent
   * and so does not enrol. The client's start waits for this promise, and fails if it rejects.
   */
  readonly ready: Promise<void>
  readonly pins: Pins
  readonly #host: FeatureHost
  readonly #lookups: Lookups
  readonly #ownEntryStore: OwnEntryStore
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
    this.#ownEntryStore = new OwnEntryStore(host, this.pins)
    this.#enroller = new Enroller({
      host,
      ownEntryStore: this.#ownEntryStore,
      deviceId: () => this.deviceId(),
      deviceCredentials: () => this.deviceCredentials(),
      onBackgroundFailure: (error) => {
        this.closeIfFatal(error)
        host.report.failure('enrolling')(error)
      },
    })

    this.ready = host.self.isPersistent ? this.#enroller.start() : Promise.resolve()
    this.ready.catch(() => {}) // The client's start reports the error.

    this.#registerCoreHooks()
  }

  /** The core knows nothing about users, and asks us through these hooks. */
  #registerCoreHooks(): void {
    extendCore(this.#host, {
      ready: this.ready,
      hasPredecessor: () => this.#hasReplacedAnIdentity(),
      isImpostor: (userId, keyId) => this.#isImpostor(userId, keyId as PeerId),
      userOfKey: (keyId) => this.pins.table.findUser(keyId as PeerId),
      checkKey: (to) => {
        if (to !== undefined) {
          this.checkKey(to)
        }
      },
      leave: () => this.#signOutThisDevice(),
    })
  }

  get userId(): string | undefined {
    return this.#ownEntryStore.entry?.userId
  }

  /** Resolves to undefined if the directory has no entry for us yet. */
  async getOwnEntry(): Promise<OwnUser | undefined> {
    await this.ready
    const { entry } = this.#ownEntryStore
    if (entry === undefined) {
      return undefined
    }

    const note = entry.note === undefined ? undefined : fromBase64url(entry.note)
    return { ...entry, note }
  }

  /** Enrols now unless we have an entry, and rejects with the edge's refusal. */
  async enrolUnlessListed(): Promise<void> {
    await this.ready
    await this.#enroller.enrolUnlessListed()
  }

  #hasReplacedAnIdentity(): boolean {
    const { entry } = this.#ownEntryStore
    return entry !== undefined && entry.previousIds.length > 0
  }

  // ---- this device ------------------------------------------------------------------------------

  /**
   * Resolves to the id of this device, which all tabs of the identity share. It is the hash of the
   * device's secret, in the format of a peer id.
   */
  async deviceId(): Promise<PeerId> {
    const secret = await getOrCreateDeviceSecret(this.#host)
    return peerIdText(await this.#host.suite.hash.sha256(secret))
  }

  /** Resolves to what this device shows the edge to prove that a mailbox is its own. */
  async deviceCredentials(): Promise<DeviceCredentials> {
    return {
      id: await this.deviceId(),
      key: toBase64url(await getOrCreateDeviceSecret(this.#host)),
    }
  }

  /**
   * Removes a device at all edges, and resolves to whether any of them had listed it. This client
   * stays open, even if it is that device.
   */
  async removeDevice(deviceId: string): Promise<boolean> {
    const path = `v1/devices/${deviceId}`
    if (deviceId !== (await this.deviceId())) {
      return this.#deleteAtAllEdges(path)
    }

    this.#isRemovingSelf = true
    try {
      return await this.#deleteAtAllEdges(`${path}?isSelf=1`)
    } catch (error) {
      this.#isRemovingSelf = false
      throw error
    }
  }

  async #signOutThisDevice(): Promise<void> {
    if (this.#ownEntryStore.entry !== undefined) {
      await this.removeDevice(await this.deviceId())
    }
  }

  async #deleteAtAllEdges(path: string): Promise<boolean> {
    const init = { method: 'DELETE', withNewToken: true }
    const removals = getEdges(this.#host).configured.map((edge) =>
      requestDirectory<{ wasListed: boolean }>(edge, path, init),
    )

    // A failure is reported only after all edges have answered.
    await Promise.allSettled(removals)
    const answers = await Promise.all(removals)

    return answers.some(({ wasListed }) => wasListed)
  }

  /**
   * Closes the client if this error means that the edge will no longer admit its identity or
   * device.
   */
  closeIfFatal(error: unknown): void {
    if (mustCloseClient(error) && !this.#isRemovingSelf) {
      void this.close(error)
    }
  }

  /** Closes the client. If this device has been removed, we store that for its next start. */
  close(error: WaypostError): Promise<void> {
    if (error.reason === 'device-removed') {
      this.#ownEntryStore.storeRemoval().catch(this.#host.report.failure('storing the removal'))
    }

    return getAccount(this.#host).close(error)
  }

  // ---- other users ------------------------------------------------------------------------------

  /**
   * Resolves to the identity to which a user's messages and documents go. Rejects as `requirePin`
   * does, and with `key-changed` if the user's new key awaits approval.
   */
  async requireRecord(userId: string, options?: LookupOptions): Promise<UserRecord> {
    const pin = await this.requirePin(userId, options)
    if (hasPendingKey(pin)) {
      throw keyChangedError(userId)
    }

    return { userId, id: pin.id, previousIds: this.pins.table.listFormerKeys(pin) }
  }

  /**
   * Resolves to the user's pin, even if a new key awaits approval. Use it for purposes that give
   * the user no messages or access. Rejects if the user is unknown, and cannot be added.
   */
  async requirePin(userId: string, options?: LookupOptions): Promise<Pin> {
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
    return this.#lookups.findByUser(userId, { bypassCache: true })
  }

  /** Throws `key-changed` if this is a user, or a key of a user, whose new key awaits approval. */
  checkKey(to: To): void {
    const refusal = this.pins.findRefusal(to)
    if (refusal !== undefined) {
      throw refusal
    }
  }

  /**
   * Returns true if the pins show that a member of a room cannot be this user. If its key is new to
   * us, we also ask the directory, and the core checks again once that has changed a pin.
   */
  #isImpostor(userId: string, keyId: PeerId): boolean {
    this.#lookups.checkUnknownKey(userId, keyId)
    return this.pins.table.contradicts(userId, keyId)
  }

  /** Says whether mail from this key comes from a user or a guest, or why it cannot be trusted. */
  findSender(keyId: PeerId): Promise<Sender> {
    return this.#lookups.findSender(keyId)
  }

  /** Resolves to the user whose pinned key this is, or to undefined if there is none. */
  async findUserId(keyId: string): Promise<string | undefined> {
    const owner = await this.#lookups.findKeyOwner(keyId as PeerId)
    return owner.kind === 'user' ? owner.userId : undefined
  }

  /** Resolves to the most recently seen device of the user with this key, if the edge knows one. */
  async findLastDevice(keyId: string): Promise<string | undefined> {
    const path = `v1/users?peer=${keyId}&withDevice=1`
    const { deviceId } = await requestDirectory<{ deviceId?: string }>(this.#host.edge, path)
    return deviceId
  }
}
