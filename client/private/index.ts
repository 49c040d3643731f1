// `waypost/experimental/private`: sends messages through three other peers, so that observers
// cannot tell who writes to whom.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isReservedName } from '../../protocol/core/base/names.ts'
import { checkPeerId, type PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  encodeAddress,
  type PrivateAddress,
  tryDecodeAddress,
} from '../../protocol/private/address.ts'
import { censusOf, LAYERS } from '../../protocol/private/directory.ts'
import {
  type Cell,
  isCover,
  PRIVATE_ENVELOPE_BYTES,
  tryDecodeRouteFrame,
} from '../../protocol/private/frames.ts'
import { POLL_TICKS, SEND_TICKS } from '../../protocol/private/limits.ts'
import {
  checkChoice,
  checkOptions,
  type Endpoint,
  getFeatureHost,
  type HandleEvents,
  loadCode,
  openHandle,
  type Resource,
  type Waypost,
  within,
} from '../core/index.ts'
import { getEdges, isServer, listRoomLinks, lockLostError } from '../core/internals.ts'
import { AddressBook } from './address-book.ts'
import type { PrivateRoutes, PrivateRoutesOptions } from './api.ts'
import { PrivateChannels } from './channels.ts'
import type { RoutesContext } from './context.ts'
import { Directory } from './directory.ts'
import type { RunningHop } from './hop.ts'
import { HopLinks } from './hop-links.ts'
import { Inbox, type SeenMessages } from './inbox.ts'
import { RunningUser } from './user.ts'

/**
 * How many recent correspondents are notified of a new address immediately. Other correspondents
 * learn the address from the next receipt that we send them.
 */
const NOTIFIED_MAX = 8

/**
 * Assembles the parts of private routes, and routes each incoming frame to the right part. It also
 * keeps this user's address up to date, and sends it to the peers that need it.
 */
class Routes {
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
  #announced: PrivateAddress | undefined
  #nextTick = Promise.withResolvers<void>()

  constructor(
    context: RoutesContext,
    seen: SeenMessages,
    hop: RunningHop | undefined,
    { trustedHops = [], shareAddress }: PrivateRoutesOptions,
  ) {
    const { host, closed, directory } = context
    this.#context = context
    this.#sharesAddress = shareAddress === true
    this.#hop = hop
    this.#user = new RunningUser(context, [...trustedHops] as PeerId[])
    this.channels = new PrivateChannels(context, this.#user)
    this.#inbox = new Inbox(context, seen, {
      message: (body, via) => this.channels.receive(body, via),
      owesReceipt: ({ from, id }) => {
        this.#noteCorrespondent(from.id)
        this.#user.sendReceipt(from, id)
      },
      receipt: (body) => {
        this.#noteCorrespondent(body.from.id)
        this.#user.onReceipt(body)
      },
    })

    host.peers.onMessage((from, bytes) => closed.aborted || this.#receive(from, bytes))
    getEdges(host).on('moved', () => this.#inbox.edgeMoved())
    directory.every(POLL_TICKS, () => this.#inbox.syncMailbox())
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
    const { directory, closed, book } = this.#context
    const { renew = false, timeoutMs = SEND_TICKS * directory.tickMs, signal } = options
    const usable = async () => {
      if (renew) {
        await book.update(directory.time.nowMs(), { renew })
      }

      while (book.address === undefined || book.address.accessKey !== this.#inbox.accessKey) {
        await this.#nextTick.promise
      }

      return toBase64url(encodeAddress(book.address))
    }

    const late = () => this.#user.timeoutError('address')
    return within('address', { timeoutMs, signal, closed, late }, usable)
  }

  #receive(endpoint: Endpoint, bytes: Uint8Array): void {
    const [from, frame] = [endpoint.id, tryDecodeRouteFrame(bytes)]
    if (frame === undefined) {
      return this.#context.host.report.dropped('malformed')
    }

    if (frame.kind === 'address') {
      return this.#onAddress(from, frame.address)
    }

    if (frame.kind === 'status') {
      return this.#user.runner.dispatch({ ...frame, from })
    }

    // Our delivery hop may itself be a user that has chosen us as its entry hop. We can tell its
    // two kinds of cell apart, because a cell that it sends as a user has a `next` hop, and a cell
    // that it delivers to us has none.
    if (
      frame.kind === 'cell' &&
      frame.next === undefined &&
      from === this.#user.machine.hopAt('delivery')
    ) {
      this.#delivered(from, frame).catch(this.#context.host.report.failure('receiving a cell'))
      return
    }

    void this.#hop?.receive(from, frame)
  }

  async #delivered(from: PeerId, { box }: Cell): Promise<void> {
    const envelope = box.subarray(0, PRIVATE_ENVELOPE_BYTES)
    const { runner, loopId } = this.#user

    if (isCover(envelope)) {
      return runner.dispatch({ kind: 'cell', from, content: 'cover' })
    }

    const body = await this.#inbox.open(envelope)
    if (body?.kind === 'loop' && equalBytes(body.id, loopId)) {
      return runner.dispatch({
        kind: 'cell',
        from,
        content: body.sentAtMs / this.#context.directory.tickMs,
      })
    }

    runner.dispatch({ kind: 'cell', from, content: 'envelope' })

    if (body !== undefined) {
      await this.#inbox.receive(body, 'relay')
    }
  }

  #noteCorrespondent(peer: PeerId): void {
    this.#correspondents = [peer, ...this.#correspondents.filter((other) => other !== peer)].slice(
      0,
      NOTIFIED_MAX,
    )
  }

  /** Returns the peers that are in one of the application's rooms and have a link to us. */
  #roomMembers(): PeerId[] {
    if (!this.#sharesAddress) {
      return []
    }

    const { isBlocked } = this.#context.host.peers
    const rooms = listRoomLinks(this.#context.host)
    const all = rooms.flatMap((room) => (isReservedName(room.name) ? [] : room.links))
    return all
      .filter(({ peer, via }) => via !== undefined && !isBlocked(peer))
      .map(({ peer }) => peer)
  }

  #onAddress(from: PeerId, bytes: Uint8Array): void {
    const { host, book } = this.#context
    const address = tryDecodeAddress(bytes)
    if (address?.id !== from || !this.#roomMembers().includes(from)) {
      return host.report.dropped('unexpected')
    }

    // Resend our address, because the peer may have opened its routes after we first sent it. We do
    // not resend it if we already had the peer's address, because the peer is then only replying to
    // ours.
    const known = book.contacts.get(from)
    if (known?.endSeconds !== address.endSeconds) {
      this.#sharedWith.delete(from)
    }

    book.remember(address)
  }

  async #updateAddress(): Promise<void> {
    const { host, directory, links, book } = this.#context
    const { machine } = this.#user
    const blocked = [...book.contacts.keys()].filter(host.peers.isBlocked)
    const changes = {
      delivery: machine.hopAt('delivery'),
      ranking: machine.choice.ranking,
      renew: blocked.length > 0,
    }

    await book.update(directory.time.nowMs(), changes)

    for (const peer of blocked) {
      book.forget(peer)
    }

    this.#nextTick.resolve()
    this.#nextTick = Promise.withResolvers()

    const { address, contacts } = book
    if (address === undefined) {
      return
    }

    if (address !== this.#announced) {
      this.#announced = address
      this.#sharedWith.clear()

      for (const contact of this.#correspondents.map((peer) => contacts.get(peer))) {
        if (contact !== undefined) {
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

export type {
  PrivateChannel,
  PrivateRoutes,
  PrivateRoutesOptions,
  PrivateSendOptions,
  PrivateStatus,
} from './api.ts'

const OPEN_TIMEOUT_MS = 20_000

/**
 * Opens private routes. From then on, the client sends and receives one cell per tick until the
 * routes are closed. Only one tab per identity can have them open at a time.
 *
 * @example
 * const routes = await openPrivateRoutes(waypost)
 * routes.channel('tips').on('message', (text) => console.log(text))
 * const address = await routes.address()
 */
export async function openPrivateRoutes(
  waypost: Waypost,
  options: PrivateRoutesOptions = {},
): Promise<PrivateRoutes> {
  checkOptions('openPrivateRoutes', options, [
    'hop',
    'trustedHops',
    'shareAddress',
    'timeoutMs',
    'signal',
  ])

  const { hop = isServer(), trustedHops = [], timeoutMs = OPEN_TIMEOUT_MS, signal } = options
  if (typeof hop !== 'boolean') {
    checkChoice('openPrivateRoutes: hop', hop, LAYERS)
  }

  if (!Array.isArray(trustedHops)) {
    throw new TypeError('openPrivateRoutes: trustedHops must be an array of peer ids')
  }

  for (const id of trustedHops) {
    checkPeerId(id)
  }

  const host = getFeatureHost(waypost, 'private')
  host.peers.requireRight('mail')
  getEdges(host).forgetRefusal()

  const create = async (resource: Resource<HandleEvents>) => {
    const { closed } = resource
    resource.timeoutError = () =>
      new WaypostError('timeout', 'this identity already has private routes open in another tab', {
        hint: 'Close them there first.',
      })

    const unlock = await host.storage.lock('tab', {
      onLost: () => void resource.end(lockLostError()),
    })

    if (closed.aborted) {
      unlock()
    }

    closed.throwIfAborted()
    resource.onEnd = unlock
    resource.timeoutError = () =>
      new WaypostError(
        'edge-unreachable',
        'openPrivateRoutes: the edge did not return a list of hops',
      )

    const [directory, book, seen] = await Promise.all([
      Directory.open(host, closed),
      AddressBook.open(host),
      Inbox.restore(host),
    ])

    const hopCode = hop === false ? undefined : await loadCode(() => import('./hop.ts'))
    closed.throwIfAborted()

    const context = { host, closed, directory, book, links: new HopLinks(host, closed) }
    const running =
      hopCode && new hopCode.RunningHop(context, typeof hop === 'string' ? hop : undefined)
    resource.setState('connected')

    return new Routes(context, seen, running, options)
  }

  return openHandle(host, {
    title: 'private routing',
    key: '',
    events: [],
    limits: { timeoutMs, ...(signal && { signal }) },
    settings: {
      hop: options.hop,
      trustedHops: `${trustedHops}`,
      shareAddress: options.shareAddress === true,
    },
    create,
    api: ({ channels, address, status }, handle) => {
      const channel = ((name, options) =>
        channels.open(name, options, handle)) as PrivateRoutes['channel']
      return handle.guard({ channel, address, status }, { address: 0 })
    },
  })
}
