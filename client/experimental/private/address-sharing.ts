// Keeps this user's private address up to date, and sends it to the peers that need it. An
// *address* holds all that a peer needs in order to write to us over a private route. It changes
// when we choose another last hop for our route, when we block a contact, and at least once a day.
//
// Peers that have recently written to us get it over a private route. If the application has set
// `shareAddress`, we also exchange addresses directly with the members of its rooms.

import { isReservedName } from '../../../protocol/core/base/names.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  encodeAddress,
  type PrivateAddress,
  tryDecodeAddress,
} from '../../../protocol/experimental/private/address.ts'
import { listRoomLinks } from '../../host/index.ts'
import type { RoutesContext } from './context.ts'
import type { PrivateSender } from './sender.ts'

/**
 * How many recent correspondents are notified of a new address immediately. The others learn it
 * from whatever we send them next.
 */
const NOTIFIED_MAX = 8

export class AddressSharing {
  readonly #context: RoutesContext
  readonly #sender: PrivateSender
  readonly #sharesInRooms: boolean
  /** The peers that most recently wrote to us, latest first. */
  #correspondents: readonly PeerId[] = []
  /** The address that we last announced. */
  #announced: PrivateAddress | undefined
  /** The room members that have that address. */
  #informedMembers = new Set<PeerId>()

  constructor(context: RoutesContext, sender: PrivateSender, sharesInRooms: boolean) {
    this.#context = context
    this.#sender = sender
    this.#sharesInRooms = sharesInRooms
  }

  noteCorrespondent(peer: PeerId): void {
    const others = this.#correspondents.filter((other) => other !== peer)
    this.#correspondents = [peer, ...others].slice(0, NOTIFIED_MAX)
  }

  /** Handles the address that a room member has sent us directly. */
  receiveAddress(from: PeerId, bytes: Uint8Array): void {
    const { host, addressBook } = this.#context
    const address = tryDecodeAddress(bytes)
    if (address?.id !== from || !this.#findRoomMembers().includes(from)) {
      return host.report.dropped('unexpected')
    }

    // If its address is new to us, the peer may have opened its routes only now, and missed ours.
    // So the next `update` sends ours again. Doing that for a known address too would never end.
    if (!isSameAddress(addressBook.contacts.get(from), address)) {
      this.#informedMembers.delete(from)
    }

    addressBook.remember(address)
  }

  /** Call this regularly. */
  async update(): Promise<void> {
    await this.#reissueIfNecessary()

    const address = this.#context.ownAddress.current
    if (address === undefined) {
      return
    }

    if (!isSameAddress(this.#announced, address)) {
      this.#announced = address
      this.#informedMembers.clear()
      this.#notifyCorrespondents()
    }

    this.#informRoomMembers(address)
  }

  async #reissueIfNecessary(): Promise<void> {
    const { host, clock, ownAddress, addressBook } = this.#context

    // Our address includes the access key to our mailbox. If a contact has been blocked, we replace
    // that key, so that the contact can no longer leave messages there.
    const blocked = [...addressBook.contacts.keys()].filter(host.peers.isBlocked)
    const changes = { deliveryHop: this.#sender.deliveryHop, renew: blocked.length > 0 }
    await ownAddress.update(clock.time.nowMs(), changes)

    for (const peer of blocked) {
      addressBook.forget(peer)
    }
  }

  #notifyCorrespondents(): void {
    for (const peer of this.#correspondents) {
      const theirAddress = this.#context.addressBook.contacts.get(peer)
      if (theirAddress !== undefined) {
        this.#sender.sendAddressUpdate(theirAddress)
      }
    }
  }

  #informRoomMembers(address: PrivateAddress): void {
    const members = new Set(this.#findRoomMembers())
    for (const peer of members) {
      if (!this.#informedMembers.has(peer)) {
        this.#context.links.send(peer, { kind: 'address', address: encodeAddress(address) })
      }
    }

    this.#informedMembers = members
  }

  /** Returns the peers that are in one of the application's rooms, and have a link to us. */
  #findRoomMembers(): PeerId[] {
    if (!this.#sharesInRooms) {
      return []
    }

    const { isBlocked } = this.#context.host.peers
    const rooms = listRoomLinks(this.#context.host)
    const links = rooms.filter(({ name }) => !isReservedName(name)).flatMap(({ links }) => links)

    return links
      .filter(({ peer, via }) => via !== undefined && !isBlocked(peer))
      .map(({ peer }) => peer)
  }
}

/** A peer gives each of its addresses a later expiry than the one before. */
function isSameAddress(known: PrivateAddress | undefined, address: PrivateAddress): boolean {
  return known?.expiresAtSeconds === address.expiresAtSeconds
}
