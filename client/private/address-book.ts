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

interface OwnState {
  /** Together with our peer id, this determines the id of our mailbox. */
  readonly salt: Uint8Array
  readonly accessKey: Uint8Array
  /** Our prekeys, newest first. */
  readonly prekeys: readonly { readonly seed: Uint8Array; readonly madeAtMs: number }[]
  /** Our order of preference among hops, which keeps our route the same across reloads. */
  readonly ranking: readonly PeerId[]
  /** When our newest address expires, in seconds since 1970. */
  readonly endSeconds: number
}

const OWN_KEY = 'own'
const CONTACT_PREFIX = 'contact/'
/**
 * A prekey is retained until every address that contains it has expired, and so has all mail sent
 * to those addresses.
 */
const PREKEY_RETENTION_MS = MAIL_PREKEY_ROTATION_MS + ADDRESS_DAYS * DAY_MS + MAIL_TTL_MS
/** Maximum number of stored contacts. Beyond that, the least recently used one is evicted. */
const CONTACTS_MAX = 1_000

export class AddressBook {
  /** Our own address. It is undefined until this user has a delivery hop. */
  address: PrivateAddress | undefined
  prekeys: readonly KemKeyPair[] = []
  own: OwnState
  readonly contacts = new BoundedMap<PeerId, PrivateAddress>(CONTACTS_MAX, (_, id) =>
    this.forget(id),
  )
  readonly #host: FeatureHost
  readonly #updating = new SerialQueue()

  private constructor(host: FeatureHost, own: OwnState) {
    this.#host = host
    this.own = own
  }

  static async open(host: FeatureHost): Promise<AddressBook> {
    const { storage, suite } = host
    const stored = await storage.get(OWN_KEY)
    const fresh = {
      salt: suite.random(MAILBOX_SALT_BYTES),
      accessKey: suite.random(SIZES.hash),
      prekeys: [],
      ranking: [],
      endSeconds: 0,
    }

    const own = stored === undefined ? fresh : (decodeCbor(stored)[0] as OwnState)
    const book = new AddressBook(host, own)

    for (const [, bytes] of await storage.list(CONTACT_PREFIX)) {
      const contact = tryDecodeAddress(bytes)
      if (contact !== undefined) {
        book.contacts.set(contact.id, contact)
      }
    }

    await book.update(Date.now())
    return book
  }

  /**
   * Issues a new address if the delivery hop has changed, if `renew` is set, or if the current
   * address is a day old. The secrets are stored before the address is used.
   */
  update(
    nowMs: number,
    changes: { delivery?: PeerId | undefined; ranking?: readonly PeerId[]; renew?: boolean } = {},
  ): Promise<void> {
    return this.#updating.run(async () => {
      const { storage, suite, self } = this.#host
      const {
        delivery = this.address?.delivery,
        ranking = this.own.ranking,
        renew = false,
      } = changes

      const endSeconds = Math.floor((nowMs + ADDRESS_DAYS * DAY_MS) / 1_000)
      const isFirstUpdate = this.prekeys.length === 0
      const isADayOld = endSeconds - this.own.endSeconds > DAY_MS / 1_000
      const isDue = isFirstUpdate || isADayOld
      const needsAddress = isDue || renew || delivery !== this.address?.delivery
      if (!needsAddress && ranking === this.own.ranking) {
        return
      }

      // Drop the prekeys that nobody can use any more, and add a new one if the newest is old.
      const prekeys = this.own.prekeys.filter(
        ({ madeAtMs }) => nowMs - madeAtMs < PREKEY_RETENTION_MS,
      )
      const prekeyAgeMs = nowMs - (prekeys[0]?.madeAtMs ?? 0)
      if (isDue && prekeyAgeMs > MAIL_PREKEY_ROTATION_MS) {
        prekeys.unshift({ seed: suite.random(SIZES.kemSeed), madeAtMs: nowMs })
      }

      // Contacts recognize the newer of two addresses by its later expiry, so the expiry must
      // increase even if we issue two addresses within a second.
      const nextEndSeconds = Math.max(endSeconds, this.own.endSeconds + 1)
      const own = {
        salt: this.own.salt,
        accessKey: renew ? suite.random(SIZES.hash) : this.own.accessKey,
        prekeys,
        ranking,
        endSeconds: needsAddress ? nextEndSeconds : this.own.endSeconds,
      }

      await storage.commit(new Map([[OWN_KEY, encodeCbor([own], 'state')]]))
      this.own = own

      if (isDue) {
        this.prekeys = await Promise.all(prekeys.map(({ seed }) => suite.kem.keyPair(seed)))
      }

      if (!needsAddress || delivery === undefined) {
        return
      }

      const mailbox = await privateMailboxId(suite.hash, self.bytes, own.salt)
      const prekey = (this.prekeys[0] as KemKeyPair).publicKey
      this.address = {
        id: self.id,
        mailbox,
        accessKey: own.accessKey,
        delivery,
        prekey,
        endSeconds: own.endSeconds,
      }
    })
  }

  /**
   * Records a contact's address. Call this only with an address that its owner has signed or sent
   * over an authenticated link.
   */
  remember(address: PrivateAddress): void {
    const known = this.contacts.get(address.id)
    const newest = this.newest(address)

    // Store a copy, because the address refers to the bytes of the whole envelope in which it
    // arrived.
    const bytes = encodeAddress(newest)
    this.contacts.set(address.id, tryDecodeAddress(bytes) as PrivateAddress)

    if (newest !== known) {
      this.#store(address.id, bytes)
    }
  }

  forget(id: PeerId): void {
    this.contacts.delete(id)
    this.#store(id, undefined)
  }

  /** Returns the newest known address of the same mailbox, which may be the given one. */
  newest(address: PrivateAddress): PrivateAddress {
    const known = address.id === this.address?.id ? this.address : this.contacts.get(address.id)
    const isKnownNewer =
      known?.mailbox === address.mailbox && known.endSeconds >= address.endSeconds

    return isKnownNewer ? known : address
  }

  #store(id: PeerId, bytes: Uint8Array | undefined): void {
    this.#host.storage
      .commit(new Map([[CONTACT_PREFIX + id, bytes]]))
      .catch(this.#host.report.failure('storing a contact'))
  }
}
