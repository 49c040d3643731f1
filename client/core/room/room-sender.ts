// Sends the messages of a room's channels. It finds the members that `to` names, and chooses how a
// message travels: to our own listeners, unreliably, or in order through message-delivery.ts.
//
// A member is an *endpoint*, such as one browser tab, so a peer or a user can have several.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { MembershipInput } from '../../../protocol/core/room/membership/machine.ts'
import type { HandleState, To, Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import {
  adviceForUserId,
  belongsTo,
  describeRecipient,
  type Endpoint,
  parseRecipient,
} from '../base/types.ts'
import {
  type Arrival,
  type ChannelOwner,
  type OwnerSendOptions,
  type ReceivedMessage,
  readMessage,
} from '../channels/messages.ts'
import { firstSuccess } from '../channels/recipients.ts'
import type { ClientFeatures, Tracer } from '../extensions.ts'
import { rejectionError } from '../link/deliveries.ts'
import { createHandling } from '../link/handling.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { ClientServices } from './key-session-types.ts'
import type { MessageDelivery } from './message-delivery.ts'
import type { HandleSource } from './room-handle.ts'
import { sendDatagram, setSendDeadline, type TimedOptions } from './sending.ts'

/** What sending needs from the client. */
export interface SenderServices extends ClientServices {
  readonly features: ClientFeatures | undefined
  readonly roomTracer: Tracer | undefined
  openStream(endpoint: Endpoint): Promise<PeerStream>
}

/** What sending needs from the room, besides what its handles see. */
export interface SendingRoom extends HandleSource {
  readonly state: HandleState
  readonly delivery: MessageDelivery
  /** Feeds the membership machine, which paces our presence and our unreliable broadcasts. */
  dispatch(input: MembershipInput<Arrival>): void
  reportMissed(connectionId: string): void
}

/** The `ChannelOwner` of a room: its channels call this class to reach the members. */
export class RoomSender implements ChannelOwner {
  /** The name of the room. */
  readonly room: string
  readonly #room: SendingRoom
  readonly #client: SenderServices

  constructor(room: SendingRoom, client: SenderServices) {
    this.room = room.name
    this.#room = room
    this.#client = client
  }

  async send(bytes: Uint8Array, { to, ...options }: OwnerSendOptions): Promise<Via> {
    this.#checkOpen()
    this.#client.links.messageAtMs = nowMs()

    const limits = { ...options, timeoutMs: options.timeoutMs ?? DEFAULT_TIMEOUT_MS }
    if (to !== undefined && this.findOwnEndpoint(to)) {
      const sending = this.#sendToSelf(bytes, limits)

      // The sender of an unreliable message never learns that it was rejected.
      return options.reliable === false ? sending.catch(() => 'direct') : sending
    }

    if (options.reliable === false) {
      return this.#sendUnreliable(bytes, to)
    }

    const { delivery } = this.#room
    if (to === undefined) {
      return delivery.send(bytes, limits)
    }

    // The message goes to all endpoints that `to` names, and the first confirmation is enough.
    const sending = this.#findEndpoints(to).map(({ connectionId }) => {
      // A member delivers our messages only once it has our presence. If that is still waiting to
      // be sent to this member, this input sends it now.
      this.#room.dispatch({ kind: 'addressing', member: connectionId })
      return options.isUnordered
        ? delivery.sendUnordered(bytes, limits, connectionId)
        : delivery.send(bytes, limits, connectionId)
    })

    return firstSuccess(sending)
  }

  /** Passes a message to our own channels, as if it had arrived over a direct link. */
  async #sendToSelf(bytes: Uint8Array, options: TimedOptions): Promise<Via> {
    // Listeners must not run before the call that sends to them has returned.
    await Promise.resolve()
    this.#checkOpen()

    const { active, selfAndHost, presence, channels } = this.#room
    const outcome = Promise.withResolvers<Via>()
    const cancelDeadline = setSendDeadline(active.connection, options, outcome.reject)

    // The receiving channel accepts or refuses the message through this, which settles the send.
    const handling = createHandling(
      (rejection) =>
        rejection ? outcome.reject(rejectionError(rejection)) : outcome.resolve('direct'),
      () => {},
    )

    const message = readMessage(selfAndHost.endpoint, bytes, 'direct', handling)
    if (message === undefined) {
      handling.refuse('invalid')
    } else {
      const self = selfAndHost.self(presence)
      channels.receive({ ...message, from: { ...self, state: 'connected', via: 'direct' } })
    }

    return outcome.promise.finally(cancelDeadline)
  }

  /** Sends without acknowledgements. Returns the route to the first recipient. */
  #sendUnreliable(bytes: Uint8Array, to: To | undefined): Via {
    const { links } = this.#client
    const endpoints = to === undefined ? this.#room.members.everyone : this.#findEndpoints(to)

    if (to === undefined) {
      // Broadcasts are paced according to how many other members are sending too.
      const otherSenders = this.#room.active.connection.machine.activeSenders(nowMs())
      this.#room.dispatch({ kind: 'unreliable', data: bytes, otherSenders })
    } else {
      for (const { connectionId } of endpoints) {
        sendDatagram(links, connectionId, bytes)
      }
    }

    const firstLink = links.all.get(endpoints[0]?.connectionId ?? '')
    return firstLink?.via ?? 'relay'
  }

  // ---- finding recipients -----------------------------------------------------------------------

  findOwnEndpoint(to: To): Endpoint | undefined {
    const { endpoint } = this.#room.selfAndHost
    const isThisTab = parseRecipient(to).connectionId === endpoint.connectionId
    return isThisTab && belongsTo(endpoint, to) ? endpoint : undefined
  }

  listEveryone(): readonly Endpoint[] | undefined {
    this.#checkOpen()

    const { everyone } = this.#room.members

    // While we are reconnecting, an empty list does not mean that the room is empty.
    const knowsMembers = everyone.length > 0 || this.#room.state === 'connected'
    return knowsMembers ? everyone : undefined
  }

  /** Returns the peer's reachable endpoint from which we most recently received something. */
  findEndpoint(to: To): Endpoint {
    const { members } = this.#room
    const rank = (endpoint: KnownMember) => {
      const receivedAtMs = members.get(endpoint.connectionId)?.receivedAtMs ?? 0

      // An unreachable endpoint ranks below even one that has never sent anything.
      return members.isReachable(endpoint) ? receivedAtMs : -1
    }

    return this.#findEndpoints(to).reduce((best, endpoint) =>
      rank(endpoint) > rank(best) ? endpoint : best,
    )
  }

  /** Returns the members that `to` names. Throws if there are none. */
  #findEndpoints(to: To): readonly KnownMember[] {
    this.#checkOpen()

    const { members, selfAndHost } = this.#room
    const { connectionId } = parseRecipient(to)

    // `to` may name one particular endpoint, by its connection id.
    const named = members.get(connectionId ?? '')?.endpoint
    if (named && belongsTo(named, to) && members.has(named.connectionId)) {
      return [named]
    }

    // A named endpoint that has left is not replaced by another one of the same peer.
    const candidates = connectionId === undefined ? members.everyone : []
    const found = candidates.filter((endpoint) => belongsTo(endpoint, to))
    if (found.length > 0) {
      return found
    }

    const isOnlyUs = connectionId ? this.findOwnEndpoint(to) : belongsTo(selfAndHost.endpoint, to)
    if (isOnlyUs) {
      throw new WaypostError('peer-unreachable', '`to` names nobody in the room but this tab', {
        hint: 'A tab can send itself only messages and requests, with `to: room.self`.',
      })
    }

    throw new WaypostError(
      'peer-unreachable',
      `${describeRecipient(to)} is not in the room '${this.room}'`,
      typeof to === 'string' && !isPeerId(to) ? { hint: adviceForUserId(to) } : {},
    )
  }

  // ---- the rest of what channels need -----------------------------------------------------------

  checkRight(to?: To): void {
    this.#client.features?.extensions.checkKey?.(to)

    const { roster } = this.#room.active.connection.machine
    roster.requireRight(this.#client.parts.identity, 'send')
  }

  /** Called when a channel has dropped a message, because too many were waiting for a listener. */
  onOverflow({ endpoint, position }: ReceivedMessage): void {
    // The sender of a room-wide message is not notified when one member rejects it, so we report
    // the loss to our own application.
    if (position?.kind === 'roomWide') {
      this.#room.reportMissed(endpoint.connectionId)
    }
  }

  openStream(endpoint: Endpoint): Promise<PeerStream> {
    return this.#client.openStream(endpoint)
  }

  get tracer() {
    return this.#client.roomTracer
  }

  dropped(reason: DropReason): void {
    this.#client.dropped(reason)
  }

  #checkOpen(): void {
    if (this.#room.state === 'closed') {
      throw this.#room.shared.closedError()
    }
  }
}
