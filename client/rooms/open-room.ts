// Implements `waypost.room()`. The first call for a name creates an `OpenRoom`, which holds the
// room's state, presence and channels from the start. Once the client is ready, it creates the
// `ActiveRoom` that holds the connection, and the `RoomView` that tracks the members. Each call
// returns a handle of its own, the public `Room`. Closing the last one leaves the room.
//
// As the owner of the room's channels, it also finds the recipients of each message, and chooses
// how that travels: to our own listeners, unreliably, or in order through room-transport.ts.

import type { DropReason } from '../../protocol/core/base/drops.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { encode } from '../../protocol/core/base/formats/basic-codecs.ts'
import { isReservedName, isRoomName } from '../../protocol/core/base/names.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Rejection } from '../../protocol/core/wire/frame-registry.ts'
import { TIMEOUT_MAX_MS } from '../../protocol/rooms/client/limits.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import { ROOM_CREDENTIALS } from '../../protocol/rooms/delivery/frames.ts'
import type {
  Fields,
  Handle,
  Room,
  RoomEvents,
  RoomOptions,
  RoomPeer,
  To,
  Via,
  Waypost,
} from '../core/api.ts'
import { nowMs, wallClockMs } from '../core/base/clock.ts'
import {
  adviceForUserId,
  belongsTo,
  describeRecipient,
  type Endpoint,
  parseRecipient,
} from '../core/base/endpoint.ts'
import { OpenHandle, SharedResource, type Starter } from '../core/base/handles.ts'
import { checkOptions } from '../core/base/options.ts'
import { checkPresence, mergePresence } from '../core/base/presence.ts'
import { Channels } from '../core/channels/channels.ts'
import { type ReceivedMessage, readMessage } from '../core/channels/messages.ts'
import type { ChannelOwner, OwnerSendOptions } from '../core/channels/owner.ts'
import { firstSuccess } from '../core/channels/recipients.ts'
import type { Tracer } from '../core/extensions.ts'
import { createHandling } from '../core/link/handling.ts'
import { rejectionError } from '../core/link/send-options.ts'
import type { PeerStream } from '../core/streams/stream.ts'
import type { ActiveRoom, ActiveRoomOptions } from './active-room.ts'
import type { ViewServices } from './client-services.ts'
import type { RoomRegistry } from './room-registry.ts'
import type { TimedOptions } from './room-transport.ts'
import { RoomView } from './room-view.ts'

/** Like a change of `state`, each of these also causes a `change` event. */
const CHANGE_EVENTS = ['join', 'leave', 'update', 'presence', 'host'] as const
const ROOM_EVENTS = [...CHANGE_EVENTS, 'change', 'missed', 'unapproved'] as const

/** The lists of a room without members. React compares arrays by identity. */
const NOBODY: readonly never[] = []

/** What joining needs from the client (../runtime/client.ts). */
interface JoiningClient extends ViewServices {
  readonly rooms: RoomRegistry
  /** Returns a number that is higher than that of any earlier join. */
  nextStay(): number
  makeRoom(name: string, options: ActiveRoomOptions): ActiveRoom
}

/** The client as the application holds it (../runtime/client-handle.ts). */
interface RoomOwner extends Starter {
  readonly api: Waypost
  readonly scope: Pick<OpenHandle, 'follow'>
  readonly rooms: Map<string, OpenRoom>
  readonly client: JoiningClient | undefined
}

const openRooms = new WeakMap<object, OpenRoom>()

/** Returns what is behind a room that the application has passed to the function `caller`. */
export function getOpenRoom(room: object, caller: string): OpenRoom {
  const open = openRooms.get(room)
  if (open === undefined) {
    throw new TypeError(`${caller}: the first argument must be a room, from waypost.room()`)
  }

  return open
}

export function openRoom(
  owner: RoomOwner,
  name: string,
  options: RoomOptions<Fields> = {},
): Room<Fields> {
  checkArguments(name, options)
  const { presence = {}, password } = options

  const existing = owner.rooms.get(name)
  if (existing === undefined) {
    return new OpenRoom(owner, name, presence, password).createHandle(options)
  }

  // Links and features refer to a room by its name alone, so we can be in only one of each name.
  if (existing.password !== password) {
    throw new TypeError(`room: already in '${name}' with another password; close that room first`)
  }

  existing.updatePresence(presence)
  return existing.createHandle(options)
}

function checkArguments(name: string, options: RoomOptions<Fields>): void {
  checkOptions('room', options, ['presence', 'password', 'timeoutMs', 'signal'], TIMEOUT_MAX_MS)

  if (typeof name !== 'string') {
    throw new TypeError('room: the name must be a string')
  }

  if (!isRoomName(name) || isReservedName(name)) {
    throw new RangeError(`room: invalid room name: ${JSON.stringify(name)}`)
  }

  const { presence = {}, password } = options
  if (password !== undefined && (typeof password !== 'string' || password === '')) {
    throw new TypeError('room: password must be a non-empty string')
  }

  checkPresence(presence)
}

export class OpenRoom implements ChannelOwner {
  readonly waypost: Waypost
  readonly name: string
  /** The same as `name`, for the channels. */
  readonly room: string
  readonly password: string | undefined
  /** Passes the room's state and events to all of its handles. */
  readonly shared: SharedResource<RoomEvents<Fields>>
  readonly channels: Channels<RoomPeer<Fields>>
  /** Undefined until the client is ready. */
  view: RoomView | undefined
  /** Our presence until there is a view. */
  #firstPresence: Fields

  constructor(owner: RoomOwner, name: string, presence: Fields, password: string | undefined) {
    this.waypost = owner.api
    this.name = name
    this.room = name
    this.password = password
    this.#firstPresence = { ...presence }

    const release = () => {
      owner.rooms.delete(name)
      return this.view?.close()
    }

    this.shared = new SharedResource(`the room '${name}'`, ROOM_EVENTS, release, owner)
    this.channels = new Channels(this)

    owner.rooms.set(name, this)
    this.shared.startAfter(owner.scope, () => this.#join(owner.client as JoiningClient))
  }

  #join(client: JoiningClient): void {
    const { name, password } = this

    // A feature may have joined this room for its own purposes, without a password or the means to
    // get the room's key. We leave that room, and join afresh.
    void client.rooms.byName.get(name)?.leave()

    const stay = client.nextStay()
    const { credentials: endpoint } = client.parts.identity.connectionKey
    const credentials = encode(ROOM_CREDENTIALS, { endpoint, stay, passwordProof: NO_BYTES })

    const activeRoom = client.makeRoom(name, { credentials, password })
    this.view = new RoomView(activeRoom, client, this, this.#firstPresence, stay)
    client.rooms.views.set(name, this.view)

    activeRoom.start(this.view)
  }

  get #presence(): Fields {
    return this.view?.self.presence ?? this.#firstPresence
  }

  updatePresence(changes: Fields): void {
    if (this.view === undefined) {
      this.#firstPresence = mergePresence(this.#firstPresence, changes)
    } else {
      this.view.updatePresence(changes)
    }

    this.shared.emit('presence', this.#presence)
  }

  createHandle(options: RoomOptions<Fields>): Room<Fields> {
    const open = this

    // This holds the caller's listeners and pending calls. Its signal aborts when the handle
    // closes.
    const scope = new OpenHandle(this.shared)
    scope.onListener = () => this.view?.onListener()

    const emitChange = () => scope.listeners.emit('change')
    scope.follow(new AbortController().signal, emitChange)
    for (const event of CHANGE_EVENTS) {
      scope.listeners.add(event, emitChange)
    }

    const unlessClosed = <Item>(list: readonly Item[] = NOBODY) =>
      scope.signal.aborted ? NOBODY : list

    // Entering the room elects a host, and tells us the edge's time and our own user.
    const getEnteredView = () => (this.view?.hostTracker.host === undefined ? undefined : this.view)

    const members: Omit<Room<Fields>, keyof Handle> = {
      name: this.name,
      get peers() {
        return unlessClosed(open.view?.members.peers)
      },
      get everyone() {
        const { self, peers } = members
        return self === undefined ? peers : [self, ...peers]
      },
      get unapproved() {
        return unlessClosed(open.view?.unapproved)
      },
      get self() {
        return getEnteredView()?.self.snapshot
      },
      get host() {
        return open.view?.hostTracker.host
      },
      get presence() {
        return open.#presence
      },
      now: () => getEnteredView()?.connection.machine.edgeTimeMs(nowMs()) ?? wallClockMs(),
      updatePresence: (changes) => {
        scope.signal.throwIfAborted()
        this.updatePresence(changes)
      },
      channel: (name, channelOptions) => this.channels.open(name, channelOptions, scope),
    }

    openRooms.set(members, this)
    return scope.expose(members, options)
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** The channels make their calls only once the room is ready. */
  get #view(): RoomView {
    return this.view as RoomView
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

    const { transport, self } = this.#view
    const outcome = Promise.withResolvers<Via>()
    const cancelDeadline = transport.setSendDeadline(options, outcome.reject)

    // The receiving channel accepts or refuses the message, and that verdict settles the send.
    const onVerdict = (rejection?: Rejection) =>
      rejection ? outcome.reject(rejectionError(rejection)) : outcome.resolve('direct')
    const onFinished = () => {} // No link is involved, so there is no flow control to update.
    const handling = createHandling(onVerdict, onFinished)

    const message = readMessage(self.endpoint, bytes, 'direct', handling)
    if (message === undefined) {
      handling.reject('invalid')
    } else {
      this.channels.receive({
        ...message,
        from: { ...self.snapshot, state: 'connected', via: 'direct' },
      })
    }

    return outcome.promise.finally(cancelDeadline)
  }

  /** Sends without acknowledgements. Returns the route to the first recipient. */
  #sendUnreliable(bytes: Uint8Array, to: To | undefined): Via {
    const { client, members, transport } = this.#view
    const endpoints = to === undefined ? members.current : this.#requireRecipients(to)

    if (to === undefined) {
      this.#view.broadcast(bytes)
    } else {
      for (const endpoint of endpoints) {
        transport.sendDatagram(endpoint, bytes)
      }
    }

    const [first] = endpoints
    const firstLink = first && client.links.findByEndpoint(first)
    return firstLink?.via ?? 'relay'
  }

  // ---- finding recipients -----------------------------------------------------------------------

  /** Returns our own endpoint if `to` names this very tab. */
  findOwnEndpoint(to: To): Endpoint | undefined {
    const { endpoint } = this.#view.self
    const isOwnTab = parseRecipient(to).connectionId === endpoint.connectionId
    return isOwnTab && belongsTo(endpoint, to) ? endpoint : undefined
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

    const recipients = this.#view.members.find(to)
    if (recipients.length === 0) {
      throw this.#notInRoomError(to)
    }

    return recipients
  }

  #notInRoomError(to: To): WaypostError {
    const isForOneTab = Boolean(parseRecipient(to).connectionId)
    const includesUs = isForOneTab
      ? this.findOwnEndpoint(to) !== undefined
      : belongsTo(this.#view.self.endpoint, to)
    if (includesUs) {
      return new WaypostError('peer-unreachable', '`to` names nobody in the room but this tab', {
        hint: 'A tab can send itself only messages and requests, with `to: room.self`.',
      })
    }

    const mayBeUserId = typeof to === 'string' && !isPeerId(to)
    return new WaypostError(
      'peer-unreachable',
      `${describeRecipient(to)} is not in the room '${this.name}'`,
      mayBeUserId ? { hint: adviceForUserId(to) } : {},
    )
  }

  // ---- permissions, streams and reports ---------------------------------------------------------

  /** Throws if the recipient has a new key that awaits approval, or we lack the right to send. */
  assertMaySend(to?: To): void {
    const { features, parts } = this.#view.client
    const { roster } = this.#view.connection.machine

    features?.extensions.checkKey?.(to)
    roster.requireRight(parts.identity, 'send')
  }

  /** Called when a channel has dropped a message, because too many were waiting for a listener. */
  onOverflow({ endpoint, isBroadcast }: ReceivedMessage): void {
    // The sender of a room-wide message is not notified when one member rejects it, so we report
    // the loss to our own application.
    if (isBroadcast) {
      this.#view.reportMissed(endpoint.connectionId)
    }
  }

  openStream(endpoint: Endpoint): Promise<PeerStream> {
    return this.#view.client.openStream(endpoint)
  }

  get tracer(): Tracer | undefined {
    return this.#view.client.roomTracer
  }

  get messageLog(): ChannelOwner['messageLog'] {
    return this.#view.client.messageLog
  }

  dropped(reason: DropReason): void {
    this.#view.client.dropped(reason)
  }

  #throwIfClosed(): void {
    if (this.#view.state === 'closed') {
      throw this.shared.closedError(this.shared.error)
    }
  }
}
