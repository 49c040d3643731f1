// Everything that a room's channels need from their room, which is their `ChannelOwner`. Above all,
// it chooses how a message travels: to our own listeners, unreliably, or in order through
// room-transport.ts. It also finds recipients, checks our right to send, and opens streams.
//
// A member is an *endpoint*, such as one browser tab, so a peer or a user can have several.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Fields, HandleEvents, HandleState, RoomPeer, To, Via } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { SharedResource } from '../base/handles.ts'
import type { Channels } from '../channels/channels.ts'
import { type ReceivedMessage, readMessage } from '../channels/messages.ts'
import type { ChannelOwner, OwnerSendOptions } from '../channels/owner.ts'
import { firstSuccess } from '../channels/recipients.ts'
import type { ClientFeatures } from '../client-features.ts'
import { rejectionError } from '../link/errors.ts'
import { createHandling } from '../link/handling.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { Tracer } from '../tracer.ts'
import type { ClientServices } from './client-services.ts'
import { namesTab, requireRecipients } from './find-recipients.ts'
import type { MemberList } from './member-list.ts'
import type { OwnMember } from './own-member.ts'
import type { RoomConnection } from './room-connection.ts'
import type { RoomTransport } from './room-transport.ts'
import { sendDatagram, setSendDeadline, type TimedOptions } from './sending.ts'

/** What sending needs from the client. */
export interface SenderServices extends ClientServices {
  readonly features: ClientFeatures | undefined
  readonly roomTracer: Tracer | undefined
  openStream(endpoint: Endpoint): Promise<PeerStream>
}

/** The room as the application holds it (open-room.ts). */
interface SendingRoom {
  readonly name: string
  readonly shared: ChannelOwner['shared']
  readonly view: SendingView | undefined
}

/** What sending needs from the room's view (room-view.ts). */
export interface SendingView {
  readonly client: SenderServices
  readonly name: string
  readonly state: HandleState
  /** Creates the error with which calls fail once the room has closed. */
  readonly shared: Pick<SharedResource<HandleEvents>, 'error' | 'closedError'>
  readonly connection: RoomConnection
  readonly self: OwnMember
  readonly members: MemberList
  readonly channels: Channels<RoomPeer<Fields>>
  readonly transport: RoomTransport
  /** Emits the application's `missed` event. */
  readonly gate: { reportMissed(connectionId: string): void }
  /** Sends to everyone without acknowledgements, as often as the room's rate limit allows. */
  broadcast(bytes: Uint8Array): void
}

export class RoomSender implements ChannelOwner {
  /** The name of the room. */
  readonly room: string
  readonly shared: ChannelOwner['shared']
  readonly #room: SendingRoom

  constructor(room: SendingRoom) {
    this.room = room.name
    this.shared = room.shared
    this.#room = room
  }

  /** The channels make their calls only once the room is ready. */
  get #view(): SendingView {
    return this.#room.view as SendingView
  }

  get #client(): SenderServices {
    return this.#view.client
  }

  async send(bytes: Uint8Array, { to, ...options }: OwnerSendOptions): Promise<Via> {
    this.#throwIfClosed()

    const timedOptions = { ...options, timeoutMs: options.timeoutMs ?? DEFAULT_TIMEOUT_MS }
    if (to !== undefined && this.findOwnEndpoint(to)) {
      const sending = this.#sendToSelf(bytes, timedOptions)

      // The sender of an unreliable message never learns that it was rejected.
      return options.reliable === false ? sending.catch(() => 'direct') : sending
    }

    if (options.reliable === false) {
      return this.#sendUnreliable(bytes, to)
    }

    if (to === undefined) {
      return this.#sendReliable(bytes, timedOptions)
    }

    // The message goes to all endpoints that `to` names, and the first confirmation is enough.
    const sends = this.#requireRecipients(to).map((member) =>
      this.#sendReliable(bytes, timedOptions, member),
    )
    return firstSuccess(sends)
  }

  /** Sends to one member, or to everyone if there is no `recipient`. */
  async #sendReliable(
    message: Uint8Array,
    options: OwnerSendOptions & TimedOptions,
    recipient?: KnownMember,
  ): Promise<Via> {
    const { transport, members, self } = this.#view
    const recipients = recipient === undefined ? members.current : [recipient]
    const { bytes, confirm } = self.attachPresence(
      message,
      recipients,
      options.priority ?? 'normal',
    )

    let sending: Promise<Via>
    if (recipient === undefined) {
      sending = transport.broadcast(bytes, options)
    } else if (options.isUnordered) {
      sending = transport.sendUnordered(recipient, bytes, options)
    } else {
      sending = transport.sendTo(recipient, bytes, options)
    }

    const via = await sending
    confirm()
    return via
  }

  /** Passes a message to our own channels, as if it had arrived over a direct link. */
  async #sendToSelf(bytes: Uint8Array, options: TimedOptions): Promise<Via> {
    // Listeners must not run before the call that sends to them has returned.
    await Promise.resolve()
    this.#throwIfClosed()

    const { connection, self, channels } = this.#view
    const outcome = Promise.withResolvers<Via>()
    const cancelDeadline = setSendDeadline(connection, options, outcome.reject)

    // The receiving channel accepts or refuses the message, and that verdict settles the send.
    const onVerdict = (rejection?: Rejection) =>
      rejection ? outcome.reject(rejectionError(rejection)) : outcome.resolve('direct')
    const onFinished = () => {} // No link is involved, so there is no flow control to update.
    const handling = createHandling(onVerdict, onFinished)

    const message = readMessage(self.endpoint, bytes, 'direct', handling)
    if (message === undefined) {
      handling.reject('invalid')
    } else {
      channels.receive({
        ...message,
        from: { ...self.snapshot, state: 'connected', via: 'direct' },
      })
    }

    return outcome.promise.finally(cancelDeadline)
  }

  /** Sends without acknowledgements. Returns the route to the first recipient. */
  #sendUnreliable(bytes: Uint8Array, to: To | undefined): Via {
    const { links } = this.#client
    const endpoints = to === undefined ? this.#view.members.current : this.#requireRecipients(to)

    if (to === undefined) {
      this.#view.broadcast(bytes)
    } else {
      for (const endpoint of endpoints) {
        sendDatagram(links, endpoint, bytes)
      }
    }

    const [first] = endpoints
    const firstLink = first && links.findByEndpoint(first)
    return firstLink?.via ?? 'relay'
  }

  // ---- finding recipients -----------------------------------------------------------------------

  /** Returns our own endpoint if `to` names this very tab. */
  findOwnEndpoint(to: To): Endpoint | undefined {
    const { endpoint } = this.#view.self
    return namesTab(to, endpoint) ? endpoint : undefined
  }

  /** Returns all other members, or undefined if we do not know them at the moment. */
  listEveryone(): readonly Endpoint[] | undefined {
    this.#throwIfClosed()

    // While we are reconnecting, an empty list does not mean that the room is empty.
    const { current } = this.#view.members
    const knowsMembers = current.length > 0 || this.#view.state === 'online'
    return knowsMembers ? current : undefined
  }

  /** Returns the most active of the members that `to` names. Throws if there are none. */
  findEndpoint(to: To): Endpoint {
    return this.#view.members.mostActive(this.#requireRecipients(to))
  }

  #requireRecipients(to: To): readonly KnownMember[] {
    this.#throwIfClosed()
    return requireRecipients(this.#view, to)
  }

  // ---- permissions, streams and reports ---------------------------------------------------------

  /** Throws if the recipient has a new key that awaits approval, or we lack the right to send. */
  assertMaySend(to?: To): void {
    const { features, parts } = this.#client
    const { roster } = this.#view.connection.machine

    features?.extensions.checkKey?.(to)
    roster.requireRight(parts.identity, 'send')
  }

  /** Called when a channel has dropped a message, because too many were waiting for a listener. */
  onOverflow({ endpoint, isBroadcast }: ReceivedMessage): void {
    // The sender of a room-wide message is not notified when one member rejects it, so we report
    // the loss to our own application.
    if (isBroadcast) {
      this.#view.gate.reportMissed(endpoint.connectionId)
    }
  }

  openStream(endpoint: Endpoint): Promise<PeerStream> {
    return this.#client.openStream(endpoint)
  }

  get tracer(): Tracer | undefined {
    return this.#client.roomTracer
  }

  dropped(reason: DropReason): void {
    this.#client.dropped(reason)
  }

  #throwIfClosed(): void {
    if (this.#view.state === 'closed') {
      const { shared } = this.#view
      throw shared.closedError(shared.error)
    }
  }
}
