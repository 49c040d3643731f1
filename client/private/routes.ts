// Assembles the parts of private routes, and passes each incoming frame to the right part. It also
// keeps this user's address up to date, and sends it to the peers that need it.
//
// The parts are the user (user.ts), which sends, the inbox (inbox.ts), which receives, and
// optionally a hop (hop.ts), which forwards the fixed-size packets (*cells*) of other users. A
// route leads through three hops, of which the recipient chooses the last. Our *address* names that
// delivery hop, and our mailbox.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { isReservedName } from '../../protocol/core/base/names.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  encodeAddress,
  type PrivateAddress,
  tryDecodeAddress,
} from '../../protocol/private/address.ts'
import { takeCensus } from '../../protocol/private/directory.ts'
import {
  type Cell,
  isCover,
  PRIVATE_ENVELOPE_BYTES,
  tryDecodeRouteFrame,
} from '../../protocol/private/frames.ts'
import { POLL_TICKS, SEND_TIMEOUT_TICKS } from '../../protocol/private/limits.ts'
import { checkOptions, within } from '../core/index.ts'
import { getEdges, listRoomLinks } from '../core/internals.ts'
import type { PrivateRoutes, PrivateRoutesOptions } from './api.ts'
import { PrivateChannels } from './channels.ts'
import type { RoutesContext } from './context.ts'
import type { RunningHop } from './hop.ts'
import { Inbox, type ReceivedMessages } from './inbox.ts'
import { RunningUser } from './user.ts'

/**
 * How many recent correspondents are notified of a new address immediately. Other correspondents
 * learn the address from the next receipt that we send them.
 */
const NOTIFIED_MAX = 8

export class Routes {
  readonly channels: PrivateChannels
  readonly #context: RoutesContext
  readonly #user: RunningUser
  readonly #hop: RunningHop | undefined
  readonly #inbox: Inbox
  readonly #sharesAddress: boolean
  /** The peers that most recently wrote to us over a private route. */
  #correspondents: readonly PeerId[] = []
  /** Members of the application's rooms that have our address. */
  #sharedWith = new Set<string>()
  /** The address that our correspondents were last notified of. */
  #notifiedAddress: PrivateAddress | undefined
  /** Resolves after the next periodic update of our address. */
  #nextAddressUpdate = Promise.withResolvers<void>()

  constructor(
    context: RoutesContext,
    received: ReceivedMessages,
    hop: RunningHop | undefined,
    { trustedHops = [], shareAddress }: PrivateRoutesOptions,
  ) {
    const { host, closed, clock } = context
    this.#context = context
    this.#sharesAddress = shareAddress === true
    this.#hop = hop
    this.#user = new RunningUser(context, [...trustedHops] as PeerId[])
    this.channels = new PrivateChannels(context, this.#user)
    this.#inbox = new Inbox(context, received, {
      deliver: (body, via) => this.channels.receive(body, via),
      sendReceipt: ({ from, id }) => {
        this.#noteCorrespondent(from.id)
        this.#user.sendReceipt(from, id)
      },
      onReceipt: (body) => {
        this.#noteCorrespondent(body.from.id)
        this.#user.onReceipt(body)
      },
    })

    host.peers.onMessage((from, bytes) => {
      if (!closed.aborted) {
        this.#receive(from.id, bytes)
      }
    })

    getEdges(host).on('moved', () => this.#inbox.onEdgeMoved())
    clock.every(POLL_TICKS, () => this.#inbox.syncMailbox())
    clock.every(1, () => this.#updateAddress())
  }

  status: PrivateRoutes['status'] = () => {
    const { directory, closed } = this.#context
    const hops = directory.usableHops()
    const isReady = this.#user.isReady && !closed.aborted

    return { isReady, hops: hops.length, users: takeCensus(hops).users, layer: this.#hop?.layer }
  }

  address: PrivateRoutes['address'] = async (options = {}) => {
    checkOptions('address', options, ['renew', 'timeoutMs', 'signal'])
    const { clock, closed, book } = this.#context
    const { renew = false, timeoutMs = SEND_TIMEOUT_TICKS * clock.tickMs, signal } = options

    const waitForAddress = async () => {
      if (renew) {
        await book.update(clock.time.nowMs(), { renew })
      }

      // An address is usable once we have a delivery hop, and our mailbox accepts its access key.
      while (book.address === undefined || !this.#inbox.isAccessKeySet(book.address.accessKey)) {
        await this.#nextAddressUpdate.promise
      }

      return toBase64url(encodeAddress(book.address))
    }

    const timeoutError = () => this.#user.timeoutError('address')
    return within('address', { timeoutMs, signal, closed, timeoutError }, waitForAddress)
  }

  #receive(from: PeerId, bytes: Uint8Array): void {
    const frame = tryDecodeRouteFrame(bytes)
    if (frame === undefined) {
      return this.#context.host.report.dropped('malformed')
    }

    if (frame.kind === 'address') {
      return this.#receiveAddress(from, frame.address)
    }

    if (frame.kind === 'status') {
      return this.#user.onEntryStatus(from, frame)
    }

    // Our delivery hop may itself be a user that has chosen us as its entry hop. We can tell its
    // two kinds of cell apart, because a cell that it sends as a user has a `next` hop, and a cell
    // that it delivers to us has none.
    const isFromDeliveryHop = from === this.#user.deliveryHop
    if (frame.kind === 'cell' && frame.next === undefined && isFromDeliveryHop) {
      this.#receiveDeliveredCell(from, frame).catch(
        this.#context.host.report.failure('receiving a cell'),
      )
      return
    }

    this.#hop?.receive(from, frame).catch(this.#context.host.report.failure('acting as a hop'))
  }

  async #receiveDeliveredCell(from: PeerId, { box }: Cell): Promise<void> {
    const envelope = box.subarray(0, PRIVATE_ENVELOPE_BYTES)
    if (isCover(envelope)) {
      return this.#user.onCellDelivered(from, 'cover')
    }

    const body = await this.#inbox.open(envelope)

    // A loop is a cell that we sent to ourselves to test the route.
    if (body !== undefined && this.#user.isOwnLoop(body)) {
      return this.#user.onLoopReturned(from, body)
    }

    this.#user.onCellDelivered(from, 'envelope')

    if (body !== undefined) {
      await this.#inbox.receive(body, 'relay')
    }
  }

  #noteCorrespondent(peer: PeerId): void {
    const others = this.#correspondents.filter((other) => other !== peer)
    this.#correspondents = [peer, ...others].slice(0, NOTIFIED_MAX)
  }

  /**
   * Returns the peers with which we exchange addresses: those that are in one of the application's
   * rooms and have a link to us. The list is empty unless `shareAddress` is set.
   */
  #roomMembers(): PeerId[] {
    if (!this.#sharesAddress) {
      return []
    }

    const { isBlocked } = this.#context.host.peers
    const rooms = listRoomLinks(this.#context.host)
    const links = rooms.filter(({ name }) => !isReservedName(name)).flatMap(({ links }) => links)

    return links
      .filter(({ peer, via }) => via !== undefined && !isBlocked(peer))
      .map(({ peer }) => peer)
  }

  #receiveAddress(from: PeerId, bytes: Uint8Array): void {
    const { host, book } = this.#context
    const address = tryDecodeAddress(bytes)
    if (address?.id !== from || !this.#roomMembers().includes(from)) {
      return host.report.dropped('unexpected')
    }

    // If the peer's address is new to us, the peer may have opened its routes only now, and missed
    // ours. We therefore send ours again in the next tick. If we already had its address, the peer
    // is only replying to us, and answering again would never end.
    const known = book.contacts.get(from)
    if (known?.endSeconds !== address.endSeconds) {
      this.#sharedWith.delete(from)
    }

    book.remember(address)
  }

  async #updateAddress(): Promise<void> {
    const { host, clock, book } = this.#context

    // Our address includes the access key to our mailbox. If a contact has been blocked, we replace
    // that key, so that the contact can no longer leave messages there.
    const blocked = [...book.contacts.keys()].filter(host.peers.isBlocked)
    const changes = {
      delivery: this.#user.deliveryHop,
      ranking: this.#user.ranking,
      renew: blocked.length > 0,
    }

    await book.update(clock.time.nowMs(), changes)

    for (const peer of blocked) {
      book.forget(peer)
    }

    this.#nextAddressUpdate.resolve()
    this.#nextAddressUpdate = Promise.withResolvers()

    if (book.address !== undefined) {
      this.#distributeAddress(book.address)
    }
  }

  /** Sends our address to the recent correspondents and room members that do not have it yet. */
  #distributeAddress(address: PrivateAddress): void {
    const { links, book } = this.#context
    const { contacts } = book

    if (address !== this.#notifiedAddress) {
      this.#notifiedAddress = address
      this.#sharedWith.clear()

      for (const contact of this.#correspondents.map((peer) => contacts.get(peer))) {
        if (contact !== undefined) {
          // A receipt without a message id only carries our new address.
          this.#user.sendReceipt(contact)
        }
      }
    }

    const members = new Set(this.#roomMembers())
    for (const peer of members) {
      if (!this.#sharedWith.has(peer)) {
        links.send(peer, { kind: 'address', address: encodeAddress(address) })
      }
    }

    this.#sharedWith = members
  }
}
