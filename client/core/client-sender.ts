// Sends the messages of the client's own channels, those from `waypost.channel()`. They belong to
// no room, so every message needs the option `to`.
//
// With the feature `mail`, its *router* chooses how a reliable message travels. Everything else
// goes over a *link*, the connection to one endpoint (such as a tab) of a peer in one of our rooms.

import type { DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { MailOptions, To, Via } from './api.ts'
import { type FeatureName, importHint } from './base/missing-feature.ts'
import {
  adviceForUserId,
  belongsTo,
  describeRecipient,
  type Endpoint,
  parseRecipient,
} from './base/types.ts'
import { NO_ROOM } from './channels/messages.ts'
import type { ChannelOwner, Mailable, OwnerSendOptions } from './channels/owner.ts'
import { type MessageRouter, ROUTER_OPTIONS } from './extensions.ts'
import type { PeerLink } from './link/peer-link.ts'
import type { ActiveRoom } from './room/active-room.ts'
import type { SenderServices } from './room/room-sender.ts'
import type { PeerStream } from './streams/stream.ts'

const OFFLINE_HINT = `Only mail reaches a peer that is offline. ${importHint('mail')}`

/** What sending needs from the client (client.ts). */
interface SendingClient extends SenderServices {
  readonly isClosed: boolean
  readonly rooms: ReadonlyMap<string, ActiveRoom>
  hasFeature(feature: FeatureName): boolean
  requireFeature(feature: FeatureName, what: string): void
}

export class ClientSender implements ChannelOwner {
  readonly room = NO_ROOM
  readonly extraOptions = ROUTER_OPTIONS
  /** Receipts may arrive much later, so only a client whose identity is stored asks for them. */
  readonly wantsReceipts: boolean
  readonly #client: SendingClient

  constructor(client: SendingClient) {
    this.#client = client
    this.wantsReceipts = client.parts.isPersistent
  }

  async send(
    bytes: Uint8Array,
    { to, ...options }: OwnerSendOptions,
    mailable?: Mailable,
  ): Promise<Via> {
    if (to === undefined) {
      throw new TypeError('send: `to` is missing; name a peer')
    }

    const mailOption = ROUTER_OPTIONS.find((name) => (options as MailOptions)[name] !== undefined)
    if (mailOption !== undefined) {
      this.#client.requireFeature('mail', `send: ${mailOption}`)
    }

    // Only ordinary messages are `mailable`. Requests and replies always use a link.
    const router = this.#router
    if (router && mailable && options.reliable !== false) {
      return router.send({ to, ...mailable, data: bytes, options })
    }

    const link = this.linkTo(to, 'send')

    // An unreliable message is dropped silently if there is no link.
    if (options.reliable === false) {
      link?.connect()
      link?.sendDatagram(bytes)
      return link?.via ?? 'relay'
    }

    if (link === undefined) {
      throwUnreachable(to, this.#client.hasFeature('mail') ? undefined : OFFLINE_HINT)
    }

    // Replies have their own queue (or *lane*) in the link, so they never wait behind messages.
    const lane = options.isUnordered ? 'replies' : 'messages'
    const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS
    return link.send(lane, bytes, { ...options, timeoutMs })
  }

  /** Throws if the recipient's key has changed, or if our user lacks the right `mail`. */
  assertMaySend(to?: To): void {
    this.#client.features?.extensions.checkKey?.(to)

    // We learn our rights from rooms, so we consult those that we share with the recipient.
    for (const room of this.#client.rooms.values()) {
      if (to && room.members.some((member) => belongsTo(member, to))) {
        room.connection.machine.roster.requireRight(this.#client.parts.identity, 'mail')
      }
    }
  }

  findEndpoint(to: To): Endpoint {
    return this.linkTo(to, 'request') ?? throwUnreachable(to)
  }

  /**
   * Returns the link to the endpoint in `to`. If that endpoint is not connected, returns the link
   * to another endpoint of the peer or user.
   *
   * `caller` names the application's call, such as 'send'. With it, a closed client or a peer id
   * that is malformed or our own causes an error. Without it, this only looks for a link.
   */
  linkTo(to: To, caller?: string): PeerLink | undefined {
    const { id = this.#findPeerOfUser(to), connectionId = '' } = parseRecipient(to)
    if (id === undefined) {
      return undefined
    }

    const { links } = this.#client
    let link = links.all.get(connectionId)
    const isNamedEndpoint = link?.isInRoom && link.id === id
    if (!isNamedEndpoint) {
      link = caller === undefined ? links.of(id) : links.find(id, caller, adviceForUserId)
    }

    // Features have links of their own, to peers that share no room with the application. Those
    // links are not visible, and the application must not use them.
    return link?.isVisible ? link : undefined
  }

  /** Returns the peer id of the user's most recent link. */
  #findPeerOfUser(user: To): Endpoint['id'] | undefined {
    const links = [...this.#client.links.all.values()]
    return links.findLast((link) => link.isVisible && belongsTo(link, user))?.id
  }

  onListen(event: string): void {
    if (this.#router !== undefined) {
      this.#router.listenerAdded(event)
    } else if (event === 'receipt') {
      this.#client.requireFeature('mail', "the event 'receipt'")
    }
  }

  readonly isSelf = (to: To) => this.#router?.isSelf(to) ?? false

  get onSend(): ChannelOwner['onSend'] {
    return this.#client.features?.onSend
  }

  get #router(): MessageRouter | undefined {
    return this.#client.features?.extensions.messageRouter
  }

  get isClosed(): boolean {
    return this.#client.isClosed
  }

  openStream(endpoint: Endpoint): Promise<PeerStream> {
    return this.#client.openStream(endpoint)
  }

  dropped(reason: DropReason): void {
    this.#client.dropped(reason)
  }
}

function throwUnreachable(to: To, hint?: string): never {
  const problem = `${describeRecipient(to)} is in no room with this client`
  throw new WaypostError('peer-unreachable', problem, { hint })
}
