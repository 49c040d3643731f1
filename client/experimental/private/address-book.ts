// Stores the private addresses of this user's contacts. An *address* holds all that we need to
// write to a peer over a private route. Peers issue new ones regularly, and we keep the newest of
// each.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  encodeAddress,
  type PrivateAddress,
  tryDecodeAddress,
} from '../../../protocol/experimental/private/address.ts'
import type { FeatureHost } from '../../host/index.ts'
import type { OwnAddress } from './own-address.ts'

const CONTACT_PREFIX = 'contact/'
/** Maximum number of stored contacts. Beyond that, the least recently used one is evicted. */
const CONTACTS_MAX = 1_000

export class AddressBook {
  readonly #host: FeatureHost
  readonly #ownAddress: OwnAddress
  readonly #contacts = new BoundedMap<PeerId, PrivateAddress>(CONTACTS_MAX, (_, id) =>
    this.forget(id),
  )

  private constructor(host: FeatureHost, ownAddress: OwnAddress) {
    this.#host = host
    this.#ownAddress = ownAddress
  }

  static async open(host: FeatureHost, ownAddress: OwnAddress): Promise<AddressBook> {
    const book = new AddressBook(host, ownAddress)

    for (const [, bytes] of await host.storage.list(CONTACT_PREFIX)) {
      const contact = tryDecodeAddress(bytes)
      if (contact !== undefined) {
        book.#contacts.set(contact.id, contact)
      }
    }

    return book
  }

  get contacts(): ReadonlyMap<PeerId, PrivateAddress> {
    return this.#contacts
  }

  /** Returns the newest known address of the same mailbox, which may be the given one. */
  newest(address: PrivateAddress): PrivateAddress {
    // A user may also write to itself.
    const isOwn = address.id === this.#host.self.id
    const known = isOwn ? this.#ownAddress.current : this.#contacts.get(address.id)

    return known === undefined || supersedes(address, known) ? address : known
  }

  /**
   * Records a contact's address. Call this only with an address that its owner has signed or sent
   * over an authenticated link.
   */
  remember(address: PrivateAddress): void {
    const known = this.#contacts.get(address.id)
    if (known !== undefined && !supersedes(address, known)) {
      // Setting it again marks the contact as recently used.
      this.#contacts.set(address.id, known)
      return
    }

    // Keep a copy, because the address refers to the bytes of the whole message in which it
    // arrived.
    const bytes = encodeAddress(address)
    this.#contacts.set(address.id, tryDecodeAddress(bytes) as PrivateAddress)
    this.#commit(address.id, bytes)
  }

  forget(id: PeerId): void {
    this.#contacts.delete(id)
    this.#commit(id, undefined)
  }

  /** Stores an encoded address, or deletes the contact if there is none. */
  #commit(id: PeerId, bytes: Uint8Array | undefined): void {
    this.#host.storage
      .commit(new Map([[CONTACT_PREFIX + id, bytes]]))
      .catch(this.#host.report.failure('storing a contact'))
  }
}

/** Of two addresses of one mailbox, the later expiry wins. One with another mailbox always wins. */
function supersedes(address: PrivateAddress, known: PrivateAddress): boolean {
  return address.mailbox !== known.mailbox || address.expiresAtSeconds > known.expiresAtSeconds
}
