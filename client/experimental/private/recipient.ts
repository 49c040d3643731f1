// Finds the private address to write to, for the option `to` of a private channel (channels.ts).
// The application passes either the text of an address, or a peer that is in our address book.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { isPeerId, type PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type PrivateAddress,
  tryDecodeAddress,
} from '../../../protocol/experimental/private/address.ts'
import type { Contact, To } from '../../host/index.ts'
import type { AddressBook } from './address-book.ts'

/** Returns the recipient's newest address. Throws if we know none, or if it has expired. */
export function resolveRecipient(
  to: To | undefined,
  addressBook: AddressBook,
  nowMs: number,
): PrivateAddress {
  const idOrAddress = typeof to === 'string' ? to.trim() : (to as Partial<Contact> | undefined)?.id
  if (typeof idOrAddress !== 'string') {
    throw new TypeError('`to` must be an address, a peer or its id')
  }

  const givenAddress = isPeerId(idOrAddress)
    ? requireContact(addressBook, idOrAddress)
    : requireAddress(idOrAddress)

  const address = addressBook.newest(givenAddress)
  if (address.expiresAtSeconds * 1_000 < nowMs) {
    throw new WaypostError('not-found', `the address of ${address.id} has expired`, {
      hint: 'Ask for a new address.',
    })
  }

  return address
}

function requireContact(addressBook: AddressBook, id: PeerId): PrivateAddress {
  const address = addressBook.contacts.get(id)
  if (address === undefined) {
    throw new WaypostError('not-found', `no private address of ${id} is known`, {
      hint: 'Ask the peer for its address.',
    })
  }

  return address
}

function requireAddress(text: string): PrivateAddress {
  const address = tryDecodeAddress(fromBase64url(text) ?? new Uint8Array())
  if (address === undefined) {
    throw new RangeError(
      '`to` is not an address from `routes.address()`; check that it is complete',
    )
  }

  return address
}
