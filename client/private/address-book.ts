// Stores this user's private address together with its secrets, and the addresses of its contacts.
//
// A private message travels through three other peers, called *hops*. An address holds all that a
// sender needs: our *delivery hop*, which is the last of the three, a *prekey* (a public key) to
// encrypt to, and the mailbox and *access key* with which to leave a message while we are offline.
// Addresses expire, so routes.ts calls `update` regularly to issue new ones.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { decodeCbor, encodeCbor } from '../../protocol/core/base/cbor.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import { type KemKeyPair, SIZES } from '../../protocol/core/crypto/suite.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_PREKEY_ROTATION_MS, MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import {
  encodeAddress,
  type PrivateAddress,
  tryDecodeAddress,
} from '../../protocol/private/address.ts'
import { privateMailboxId } from '../../protocol/private/crypto/mailbox-id.ts'
import { MAILBOX_SALT_BYTES } from '../../protocol/private/frames.ts'
import { ADDRESS_DAYS } from '../../protocol/private/limits.ts'
import type { FeatureHost } from '../core/index.ts'

interface StoredPrekey {
  readonly seed: Uint8Array
  readonly madeAtMs: number
}

interface LocalState {
  /** Together with our peer id, this determines the id of our mailbox. */
  readonly salt: Uint8Array
  readonly accessKey: Uint8Array
  /** Our prekeys, newest first. */
  readonly prekeys: readonly StoredPrekey[]
  /** Our order of preference among hops, which keeps our route the same across reloads. */
  readonly ranking: readonly PeerId[]
  /** When our newest address expires, in seconds since 1970. */
  readonly endSeconds: number
}

interface AddressChanges {
  /** The delivery hop that we use now. */
  readonly delivery?: PeerId | undefined
  readonly ranking?: readonly PeerId[]
  /** Replaces the access key, so that our mailbox stops accepting earlier addresses. */
  readonly renew?: boolean
}

const STATE_KEY = 'own'
const CONTACT_PREFIX = 'contact/'
/**
 * A prekey is retained until every address that contains it has expired, and so has all mail sent
 * to those addresses.
 */
const PREKEY_RETENTION_MS = MAIL_PREKEY_ROTATION_MS + ADDRESS_DAYS * DAY_MS + MAIL_TTL_MS
/** Maximum number of stored contacts. Beyond that, the least recently used one is evicted. */
const CONTACTS_MAX = 1_000

export class AddressBook {
  readonly #host: FeatureHost
  readonly #updating = new SerialQueue()
  readonly #contacts = new BoundedMap<PeerId, PrivateAddress>(CONTACTS_MAX, (_, id) =>
    this.forget(id),
  )
  #state: LocalState
  #prekeys: readonly KemKeyPair[] = []
  #address: PrivateAddress | undefined

  private constructor(host: FeatureHost, state: LocalState) {
    this.#host = host
    this.#state = state
  }

  static async open(host: FeatureHost): Promise<AddressBook> {
    const { storage, suite } = host
    const stored = await storage.get(STATE_KEY)
    const initialState = {
      salt: suite.random(MAILBOX_SALT_BYTES),
      accessKey: suite.random(SIZES.hash),
      prekeys: [],
      ranking: [],
      endSeconds: 0,
    }

    const state = stored === undefined ? initialState : (decodeCbor(stored)[0] as LocalState)
    const book = new AddressBook(host, state)

    for (const [, bytes] of await storage.list(CONTACT_PREFIX)) {
      const contact = tryDecodeAddress(bytes)
      if (contact !== undefined) {
        book.#contacts.set(contact.id, contact)
      }
    }

    await book.update(Date.now())
    return book
  }

  /** Our own address. It is undefined until this user has a delivery hop. */
  get address(): PrivateAddress | undefined {
    return this.#address
  }

  /** The key pairs with which we open messages, newest first. */
  get prekeys(): readonly KemKeyPair[] {
    return this.#prekeys
  }

  /** What we have stored about ourselves. */
  get state(): LocalState {
    return this.#state
  }

  get contacts(): ReadonlyMap<PeerId, PrivateAddress> {
    return this.#contacts
  }

  /**
   * Issues a new address if the delivery hop has changed, if `renew` is set, or if the current
   * address is a day old. The secrets are stored before the address is used.
   */
  update(nowMs: number, changes: AddressChanges = {}): Promise<void> {
    return this.#updating.run(() => this.#update(nowMs, changes))
  }

  async #update(nowMs: number, changes: AddressChanges): Promise<void> {
    const { suite } = this.#host
    const { delivery = this.#address?.delivery, ranking = this.#state.ranking, renew } = changes

    // All addresses have the same lifetime, so comparing their expiries compares their ages.
    const endSeconds = Math.floor((nowMs + ADDRESS_DAYS * DAY_MS) / 1_000)
    const isFirstUpdate = this.#prekeys.length === 0
    const isADayOld = endSeconds - this.#state.endSeconds > DAY_MS / 1_000
    const shouldRefreshPrekeys = isFirstUpdate || isADayOld

    const needsAddress = shouldRefreshPrekeys || renew || delivery !== this.#address?.delivery
    if (!needsAddress) {
      if (ranking !== this.#state.ranking) {
        await this.#saveState({ ...this.#state, prekeys: this.#retainedPrekeys(nowMs), ranking })
      }
      return
    }

    const prekeys = this.#retainedPrekeys(nowMs)
    const prekeyAgeMs = nowMs - (prekeys[0]?.madeAtMs ?? 0)
    if (shouldRefreshPrekeys && prekeyAgeMs > MAIL_PREKEY_ROTATION_MS) {
      prekeys.unshift({ seed: suite.random(SIZES.kemSeed), madeAtMs: nowMs })
    }

    await this.#saveState({
      salt: this.#state.salt,
      accessKey: renew ? suite.random(SIZES.hash) : this.#state.accessKey,
      prekeys,
      ranking,
      // Contacts recognize the newer of two addresses by its later expiry, so the expiry must
      // increase even if we issue two addresses within a second.
      endSeconds: Math.max(endSeconds, this.#state.endSeconds + 1),
    })

    if (shouldRefreshPrekeys) {
      this.#prekeys = await Promise.all(prekeys.map(({ seed }) => suite.kem.keyPair(seed)))
    }

    if (delivery !== undefined) {
      this.#address = await this.#createAddress(delivery)
    }
  }

  /** Leaves out the prekeys that nobody can use any more. */
  #retainedPrekeys(nowMs: number): StoredPrekey[] {
    return this.#state.prekeys.filter(({ madeAtMs }) => nowMs - madeAtMs < PREKEY_RETENTION_MS)
  }

  async #saveState(state: LocalState): Promise<void> {
    await this.#host.storage.commit(new Map([[STATE_KEY, encodeCbor([state], 'state')]]))
    this.#state = state
  }

  async #createAddress(delivery: PeerId): Promise<PrivateAddress> {
    const { suite, self } = this.#host
    const { salt, accessKey, endSeconds } = this.#state
    const mailbox = await privateMailboxId(suite.hash, self.bytes, salt)
    const prekey = (this.#prekeys[0] as KemKeyPair).publicKey

    return { id: self.id, mailbox, accessKey, delivery, prekey, endSeconds }
  }

  /**
   * Records a contact's address. Call this only with an address that its owner has signed or sent
   * over an authenticated link.
   */
  remember(address: PrivateAddress): void {
    const known = this.#contacts.get(address.id)
    const newest = this.newest(address)

    // Store a copy, because the address refers to the bytes of the whole envelope in which it
    // arrived.
    const bytes = encodeAddress(newest)
    this.#contacts.set(address.id, tryDecodeAddress(bytes) as PrivateAddress)

    if (newest !== known) {
      this.#storeContact(address.id, bytes)
    }
  }

  forget(id: PeerId): void {
    this.#contacts.delete(id)
    this.#storeContact(id, undefined)
  }

  /** Returns the newest known address of the same mailbox, which may be the given one. */
  newest(address: PrivateAddress): PrivateAddress {
    const known = address.id === this.#address?.id ? this.#address : this.#contacts.get(address.id)
    const isKnownNewer =
      known?.mailbox === address.mailbox && known.endSeconds >= address.endSeconds

    return isKnownNewer ? known : address
  }

  #storeContact(id: PeerId, bytes: Uint8Array | undefined): void {
    this.#host.storage
      .commit(new Map([[CONTACT_PREFIX + id, bytes]]))
      .catch(this.#host.report.failure('storing a contact'))
  }
}
