// Sends the messages of a room's channels. It finds the members that `to` names, and chooses how a
// message travels: to our own listeners, unreliably, or in order through message-delivery.ts.
//
// A member is an *endpoint*, such as one browser tab, so a peer or a user can have several.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { withPresence } from '../../../protocol/core/channels/messages.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { MembershipInput } from '../../../protocol/core/room/membership/machine.ts'
import type { HandleState, To, Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { adviceForUserId, belongsTo, describeRecipient, parseRecipient } from '../base/recipient.ts'
import {
  type Arrival,
  type ChannelOwner,
  type OwnerSendOptions,
  type ReceivedMessage,
  readMessage,
} from '../channels/messages.ts'
import { firstSuccess } from '../channels/recipients.ts'
import type { ClientFeatures } from '../client-features.ts'
import { rejectionError } from '../link/deliveries.ts'
import { createHandling } from '../link/handling.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { Tracer } from '../tracer.ts'
import type { ClientServices } from './client-services.ts'
import type { MessageDelivery } from './message-delivery.ts'
import type { HandleSource } from './room-handle.ts'
import { sendDatagram, setSendDeadline, type TimedOptions } from './sending.ts'

/** What sending needs from the client. */
export interface SenderServices extends ClientServices {
  readonly features: ClientFeatures | undefined
  readonly roomTracer: Tracer | undefined
  openStream(endpoint: Endpoint): Promise<PeerStream>
}

/** What sending needs from the room's view (room-view.ts), besides what its handles see. */
export interface SendingView extends HandleSource {
  readonly state: HandleState
  readonly delivery: MessageDelivery
  readonly presenceVersion: number
  /** Feeds the membership machine, which paces our presence and our unreliable broadcasts. */
  dispatch(input: MembershipInput<Arrival>): void
  reportMissed(connectionId: string): void
}

/** The `ChannelOwner` of a room: its channels call this class to reach the members. */
export class RoomSender implements ChannelOwner {
  /** The name of the room. */
  readonly room: string
  readonly #view: SendingView
  readonly #client: SenderServices
  /** The members that have confirmed a message which carried our current presence. */
  #knowOurPresence = new WeakSet<KnownMember>()

  constructor(view: SendingView, client: SenderServices) {
    this.room = view.name
    this.#view = view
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

    if (to === undefined) {
      return this.#sendReliable(bytes, limits)
    }

    // The message goes to all endpoints that `to` names, and the first confirmation is enough.
    const sending = this.#findEndpoints(to).map((member) =>
      this.#sendReliable(bytes, limits, member),
    )
    return firstSuccess(sending)
  }

  /** Makes our next message to each member carry our presence. */
  resendPresence(): void {
    this.#knowOurPresence = new WeakSet()
  }

  /**
   * Sends to one member or to everyone.
   *
   * A member must see our current presence before our message, but presence updates travel
   * separately and may be slower. So we attach our presence to each message until the member has
   * confirmed one. Messages stay in order only within one priority, and we track this only for
   * `normal`. Messages of any other priority always carry our presence.
   */
  async #sendReliable(
    message: Uint8Array,
    options: OwnerSendOptions & TimedOptions,
    to?: KnownMember,
  ): Promise<Via> {
    const { delivery, members, presence, presenceVersion, state } = this.#view
    const recipients = to === undefined ? members.everyone : [to]
    const knowOurPresence = this.#knowOurPresence

    const isTracked = state === 'connected' && (options.priority ?? 'normal') === 'normal'
    const isPresenceKnown = isTracked && recipients.every((member) => knowOurPresence.has(member))
    const bytes = isPresenceKnown ? message : withPresence(presenceVersion, presence, message)

    const via = await (to !== undefined && options.isUnordered
      ? delivery.sendUnordered(bytes, options, to.connectionId)
      : delivery.send(bytes, options, to?.connectionId))

    if (isTracked) {
      for (const member of recipients) {
        knowOurPresence.add(member)
      }
    }

    return via
  }

  /** Passes a message to our own channels, as if it had arrived over a direct link. */
  async #sendToSelf(bytes: Uint8Array, options: TimedOptions): Promise<Via> {
    // Listeners must not run before the call that sends to them has returned.
    await Promise.resolve()
    this.#checkOpen()

    const { active, selfAndHost, presence, channels } = this.#view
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
    const endpoints = to === undefined ? this.#view.members.everyone : this.#findEndpoints(to)

    if (to === undefined) {
      // Broadcasts are paced according to how many other members are sending too.
      const otherSenders = this.#view.active.connection.machine.activeSenders(nowMs())
      this.#view.dispatch({ kind: 'sendUnreliable', data: bytes, otherSenders })
    } else {
      for (const { connectionId } of endpoints) {
        sendDatagram(links, connectionId, bytes)
      }
    }

    const [first] = endpoints
    const firstLink = first && links.all.get(first.connectionId)
    return firstLink?.via ?? 'relay'
  }

  // ---- finding recipients -----------------------------------------------------------------------

  findOwnEndpoint(to: To): Endpoint | undefined {
    const { endpoint } = this.#view.selfAndHost
    const isThisTab = parseRecipient(to).connectionId === endpoint.connectionId
    return isThisTab && belongsTo(endpoint, to) ? endpoint : undefined
  }

  listEveryone(): readonly Endpoint[] | undefined {
    this.#checkOpen()

    const { everyone } = this.#view.members

    // While we are reconnecting, an empty list does not mean that the room is empty.
    const knowsMembers = everyone.length > 0 || this.#view.state === 'connected'
    return knowsMembers ? everyone : undefined
  }

  findEndpoint(to: To): Endpoint {
    return this.#view.members.mostActive(this.#findEndpoints(to))
  }

  /** Returns the members that `to` names. Throws if there are none. */
  #findEndpoints(to: To): readonly KnownMember[] {
    this.#checkOpen()

    const { members, selfAndHost } = this.#view
    const { connectionId } = parseRecipient(to)

    // `to` may name one particular endpoint. If that has left, no other takes its place.
    const candidates = connectionId === undefined ? members.everyone : members.only(connectionId)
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

    const { roster } = this.#view.active.connection.machine
    roster.requireRight(this.#client.parts.identity, 'send')
  }

  /** Called when a channel has dropped a message, because too many were waiting for a listener. */
  onOverflow({ endpoint, position }: ReceivedMessage): void {
    // The sender of a room-wide message is not notified when one member rejects it, so we report
    // the loss to our own application.
    if (position?.kind === 'roomWide') {
      this.#view.reportMissed(endpoint.connectionId)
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
    if (this.#view.state === 'closed') {
      throw this.#view.shared.closedError()
    }
  }
}
