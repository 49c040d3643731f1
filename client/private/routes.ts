// Puts the parts of private routes together, and gives each frame to its part. Also keeps this
// user's address current, and tells it to the peers that need it.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { isReservedName } from '../../protocol/core/base/names.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { encodeAddress, type PrivateAddress, tryDecodeAddress } from '../../protocol/private/address.ts'
import { censusOf, type Layer } from '../../protocol/private/directory.ts'
import {
  type Cell,
  isCover,
  PRIVATE_ENVELOPE_BYTES,
  tryDecodeRouteFrame,
} from '../../protocol/private/frames.ts'
import { POLL_TICKS, SEND_TICKS } from '../../protocol/private/limits.ts'
import { checkOptions, type Endpoint, within } from '../core/index.ts'
import type { AddressBook } from './address-book.ts'
import type { PrivateRoutes } from './api.ts'
import { PrivateChannels } from './channels.ts'
import type { RoutesContext } from './context.ts'
import type { RunningHop } from './hop.ts'
import { HopLinks } from './hop-links.ts'
import { Inbox, type SeenMessages } from './inbox.ts'
import { RunningUser } from './user.ts'

export interface RoutesSetup extends Omit<RoutesContext, 'links'> {
  readonly book: AddressBook
  readonly seen: SeenMessages
  readonly trusted: readonly PeerId[]
  readonly wanted: Layer | undefined
  readonly sharesAddress: boolean
  /** Undefined if this client does not forward. */
  readonly Hop: typeof RunningHop | undefined
}

/** Correspondents that hear of a new address at once. The others learn it from their next receipt. */
const NOTIFIED_MAX = 8

export function startRoutes(setup: RoutesSetup): Pick<PrivateRoutes, 'channel' | 'address' | 'status'> {
  const { channels, address, status } = new Routes(setup)
  return {
    channel: ((name, options) => channels.open(name, options)) as PrivateRoutes['channel'],
    address,
    status,
  }
}

class Routes {
  readonly channels: PrivateChannels
  readonly #context: RoutesContext
  readonly #book: AddressBook
  readonly #user: RunningUser
  readonly #hop: RunningHop | undefined
  readonly #inbox: Inbox
  readonly #sharesAddress: boolean
  /** The peers that we heard from last by a private route. */
  #correspondents: readonly PeerId[] = []
  /** Members of the application's rooms that have our address. */
  #told = new Set<string>()
  #announced: PrivateAddress | undefined
  #nextTick = Promise.withResolvers<void>()

  constructor({ host, closed, directory, book, seen, trusted, wanted, sharesAddress, Hop }: RoutesSetup) {
    const context = { host, closed, directory, links: new HopLinks(host, closed) }
    this.#context = context
    this.#book = book
    this.#sharesAddress = sharesAddress
    this.#hop = Hop && new Hop(context, wanted)
    this.#user = new RunningUser(context, book, trusted)
    this.channels = new PrivateChannels(context, book, this.#user)
    this.#inbox = new Inbox(context, book, seen, {
      message: (body, via) => this.channels.receive(body, via),
      owesReceipt: ({ from, id }) => {
        this.#heardFrom(from.id)
        this.#user.sendReceipt(from, id)
      },
      receipt: (body) => {
        this.#heardFrom(body.from.id)
        this.#user.receiptCame(body)
      },
    })
    host.onMessage((from, bytes) => closed.aborted || this.#receive(from, bytes))
    host.edges.on('moved', () => this.#inbox.edgeMoved())
    directory.every(POLL_TICKS, () => this.#inbox.visitMailbox())
    directory.every(1, () => this.#updateAddress())
  }

  status: PrivateRoutes['status'] = () => {
    const { directory, closed } = this.#context
    const hops = directory.usable()
    const isReady = this.#user.machine.isReady && !closed.aborted
    return { isReady, hops: hops.length, users: censusOf(hops).users, layer: this.#hop?.layer }
  }

  address: PrivateRoutes['address'] = async (options = {}) => {
    checkOptions('address', options, ['renew', 'timeoutMs', 'signal'])
    const { directory, closed } = this.#context
    const { renew = false, timeoutMs = SEND_TICKS * directory.tickMs, signal } = options
    const usable = async () => {
      if (renew) await this.#book.update(directory.time.nowMs(), { renew })
      while (this.#book.address === undefined || this.#book.address.accessKey !== this.#inbox.accessKey)
        await this.#nextTick.promise
      return toBase64url(encodeAddress(this.#book.address))
    }
    const late = () => this.#user.lateError('address')
    return within('address', { timeoutMs, signal, closed, late }, usable)
  }

  #receive(tab: Endpoint, bytes: Uint8Array): void {
    const [from, frame] = [tab.id, tryDecodeRouteFrame(bytes)]
    if (frame === undefined) return this.#context.host.dropped('malformed')
    if (frame.kind === 'address') return this.#addressCame(from, frame.address)
    if (frame.kind === 'status') return this.#user.runner.dispatch({ ...frame, from })
    // Our delivery hop may also use us as its entry hop. Then its own cells name a next hop.
    if (frame.kind === 'cell' && frame.next === undefined && from === this.#user.machine.hopAt('delivery'))
      return void this.#delivered(from, frame).catch(this.#context.host.reportFailure('receiving a cell'))
    void this.#hop?.receive(from, frame)
  }

  async #delivered(from: PeerId, { box }: Cell): Promise<void> {
    const envelope = box.subarray(0, PRIVATE_ENVELOPE_BYTES)
    const { runner, loopId } = this.#user
    if (isCover(envelope)) return runner.dispatch({ kind: 'cell', from, content: 'cover' })
    const body = await this.#inbox.open(envelope)
    if (body?.kind === 'loop' && equalBytes(body.id, loopId))
      return runner.dispatch({ kind: 'cell', from, content: body.sentAtMs / this.#context.directory.tickMs })
    runner.dispatch({ kind: 'cell', from, content: 'envelope' })
    if (body !== undefined) await this.#inbox.receive(body, 'relay')
  }

  #heardFrom(peer: PeerId): void {
    this.#correspondents = [peer, ...this.#correspondents.filter((other) => other !== peer)].slice(
      0,
      NOTIFIED_MAX,
    )
  }

  /** The peers that the application shares a room and a link with. */
  #roomMembers(): PeerId[] {
    if (!this.#sharesAddress) return []
    const { links, isBlocked } = this.#context.host
    const all = links.rooms.flatMap((room) => (isReservedName(room.name) ? [] : room.links))
    return all.filter(({ peer, via }) => via !== undefined && !isBlocked(peer)).map(({ peer }) => peer)
  }

  #addressCame(from: PeerId, bytes: Uint8Array): void {
    const address = tryDecodeAddress(bytes)
    if (address?.id !== from || !this.#roomMembers().includes(from))
      return this.#context.host.dropped('unexpected')
    // The peer may have opened its routes after we sent ours. A repeated address is its answer to ours.
    const known = this.#book.contacts.get(from)
    if (known?.endSeconds !== address.endSeconds) this.#told.delete(from)
    this.#book.learn(address)
  }

  async #updateAddress(): Promise<void> {
    const { host, directory, links } = this.#context
    const { machine } = this.#user
    const blocked = [...this.#book.contacts.keys()].filter(host.isBlocked)
    const changes = {
      delivery: machine.hopAt('delivery'),
      ranking: machine.choice.ranking,
      renew: blocked.length > 0,
    }
    await this.#book.update(directory.time.nowMs(), changes)
    for (const peer of blocked) this.#book.forget(peer)
    this.#nextTick.resolve()
    this.#nextTick = Promise.withResolvers()
    const { address, contacts } = this.#book
    if (address === undefined) return
    if (address !== this.#announced) {
      this.#announced = address
      this.#told.clear()
      for (const contact of this.#correspondents.map((peer) => contacts.get(peer)))
        if (contact !== undefined) this.#user.sendReceipt(contact)
    }
    const members = new Set(this.#roomMembers())
    for (const peer of members)
      if (!this.#told.has(peer)) links.send(peer, { kind: 'address', address: encodeAddress(address) })
    this.#told = members
  }
}
