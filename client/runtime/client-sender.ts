// Sends the messages of the client's own channels, those from `waypost.channel()`. They belong to
// no room, so every message needs the option `to`.
//
// With the feature `mail`, its router chooses how a reliable message travels. Everything else goes
// over the link to a peer in one of our rooms.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { MailOptions, To, Via } from '../core/api.ts'
import {
  adviceForUserId,
  belongsTo,
  describeRecipient,
  type Endpoint,
  type PeerId,
  parseRecipient,
} from '../core/base/endpoint.ts'
import { NO_ROOM } from '../core/channels/messages.ts'
import type {
  ChannelClient,
  ChannelOwner,
  Mailable,
  OwnerSendOptions,
} from '../core/channels/owner.ts'
import type { ClientParts } from '../core/client-parts.ts'
import {
  type ClientFeatures,
  type MessageRouter,
  mailRequiredError,
  OPEN_MAIL_HINT,
  ROUTER_OPTIONS,
} from '../core/extensions.ts'
import type { Links } from '../core/link/links.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { RoomConnection } from '../rooms/room-connection.ts'

const OFFLINE_HINT = `Only mail reaches a peer that is offline. ${OPEN_MAIL_HINT}`

/** What sending needs from the client (client.ts). */
interface SendingClient extends ChannelClient {
  readonly parts: ClientParts
  readonly features: ClientFeatures | undefined
  readonly isClosed: boolean
  readonly closedError: WaypostError | undefined
  readonly peering:
    | { readonly links: Links; readonly connections: ReadonlySet<RoomConnection> }
    | undefined
  readonly shared: ChannelOwner['shared']
  readonly enabledFeatures: ReadonlyMap<string, unknown>
  findRecipient(id: string, callName: string, getHint: (id: string) => string): PeerLink | undefined
}

export class ClientSender implements ChannelOwner {
  readonly room = NO_ROOM
  readonly extraOptions = ROUTER_OPTIONS
  readonly shared: ChannelOwner['shared']
  readonly client: SendingClient

  constructor(client: SendingClient) {
    this.shared = client.shared
    this.client = client
  }

  /**
   * Sends an encoded message, and resolves to the route that it took. `mailable` has the id and
   * channel of a message that may wait in a mailbox. Requests and replies may not, and have none.
   */
  async send(
    bytes: Uint8Array,
    { to, ...options }: OwnerSendOptions,
    mailable?: Mailable,
  ): Promise<Via> {
    if (to === undefined) {
      throw new TypeError('send: `to` is missing; name a peer')
    }

    const mailOption = ROUTER_OPTIONS.find((name) => (options as MailOptions)[name] !== undefined)
    const hasMail = this.client.enabledFeatures.has('mail')
    if (mailOption !== undefined && !hasMail) {
      throw mailRequiredError(`send: ${mailOption}`)
    }

    if (options.reliable === false) {
      return this.#sendDatagram(to, bytes)
    }

    if (this.#router !== undefined && mailable !== undefined) {
      return this.#router.send({ to, ...mailable, data: bytes, options })
    }

    const link = this.checkAndFindLink(to, 'send')
    if (link === undefined) {
      throwUnreachable(to, hasMail ? undefined : OFFLINE_HINT)
    }

    // What must not wait behind earlier messages, such as a reply, has its own queue in the link.
    const queue = options.isUnordered ? 'replies' : 'messages'
    const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS
    return link.send(queue, bytes, { ...options, timeoutMs, room: NO_ROOM })
  }

  /**
   * An unreliable message may be lost without notice, so a missing link is not an error. `Via` has
   * no value for a lost message, and we report `relay` for it.
   */
  #sendDatagram(to: To, bytes: Uint8Array): Via {
    const link = this.checkAndFindLink(to, 'send')
    link?.connect()
    link?.sendDatagram(bytes)

    return link?.via ?? 'relay'
  }

  /** Throws if nothing may be sent to this recipient. */
  assertMaySend(to?: To): void {
    if (this.client.closedError) {
      throw this.client.closedError
    }

    // This throws if the recipient's user has a new key that is not approved yet.
    this.client.features?.extensions.checkKey?.(to)

    // To send outside a room, our user needs the right named `mail`, whichever features we use.
    // Only rooms tell us our rights, so we check in each room that we share with the recipient.
    for (const room of this.client.peering?.connections ?? []) {
      if (to && room.isCurrent && room.members.some((member) => belongsTo(member, to))) {
        room.machine.roster.requireRight(this.client.parts.identity, 'mail')
      }
    }
  }

  // ---- finding the recipient's link -------------------------------------------------------------

  findEndpoint(to: To): Endpoint {
    return this.checkAndFindLink(to, 'request') ?? throwUnreachable(to)
  }

  /** Returns the link to the endpoint in `to`, or else to another endpoint of its peer or user. */
  findLink(to: To): PeerLink | undefined {
    return this.#findVisibleLink(to, (peer) => this.#links?.findByPeer(peer))
  }

  /**
   * Like `findLink`, but throws if the client is closed, or if the peer id is malformed or our own.
   * `callName` goes into the error's message.
   */
  checkAndFindLink(to: To, callName: string): PeerLink | undefined {
    return this.#findVisibleLink(to, (peer) =>
      this.client.findRecipient(peer, callName, adviceForUserId),
    )
  }

  /** Prefers the endpoint that `to` names, and otherwise lets `findByPeer` choose a link. */
  #findVisibleLink(
    to: To,
    findByPeer: (peer: PeerId) => PeerLink | undefined,
  ): PeerLink | undefined {
    const { id, connectionId } = parseRecipient(to)
    const peer = id === undefined ? this.#findPeerOfUser(to) : id
    if (peer === undefined) {
      return undefined
    }

    // `hasRelay` is false once we no longer share a room or another route with that endpoint.
    const namedLink = connectionId
      ? this.#links?.findByEndpoint({ id: peer, connectionId })
      : undefined
    const link = namedLink?.hasRelay ? namedLink : findByPeer(peer)

    // Features have links of their own, to peers that share no room with the application. Those
    // links are not visible, and the application must not use them. A feature's room or circuit can
    // also keep the link to a former member alive, which must not prolong that member's access.
    return link?.isVisible && !link.hasLostAccess ? link : undefined
  }

  /** Returns the peer id of the user's most recent link. */
  #findPeerOfUser(user: To): PeerId | undefined {
    const links = [...(this.#links?.all.values() ?? [])]
    return links.findLast((link) => link.isVisible && belongsTo(link, user))?.id
  }

  // ---- what the channels ask of the client and its features -------------------------------------

  onListen(event: string): void {
    this.#router?.listenerAdded(event)
  }

  withoutSelf(list: readonly To[]): readonly To[] | undefined {
    return this.#router?.withoutSelf(list)
  }

  get isClosed(): boolean {
    return this.client.isClosed
  }

  get #links(): Links | undefined {
    return this.client.peering?.links
  }

  get #router(): MessageRouter | undefined {
    return this.client.features?.extensions.messageRouter
  }
}

export function throwUnreachable(to: To, hint?: string): never {
  const problem = `${describeRecipient(to)} is in no room with this client`
  throw new WaypostError('peer-unreachable', problem, { hint })
}
