// Routes the messages that arrive over a link, to a room, to the client's own channels, or to a
// feature.
//
// An application's message comes with a `Handling`, through which we `accept` or `reject` it, and
// `finish` it once the sender may send more. `client.dropped` counts a discarded message.

import { tryDecode } from '../../protocol/core/base/formats/basic-codecs.ts'
import { isMessageOrRequest } from '../../protocol/core/channels/messages.ts'
import { encodeAbsenceNotice } from '../../protocol/core/wire/feature-absence.ts'
import {
  SERVICE_EXTRA_SIGNAL,
  SERVICE_FEATURE,
  SERVICE_FEATURE_ABSENT,
  SERVICE_FEATURE_EXPECTED,
  SERVICE_ROOM,
} from '../../protocol/core/wire/frame-registry.ts'
import { ROOM_MESSAGE } from '../../protocol/rooms/delivery/frames.ts'
import type { Contact, Via } from '../core/api.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import type { Channels } from '../core/channels/channels.ts'
import type { ClientStreams } from '../core/channels/client-streams.ts'
import {
  mayUseClientChannels,
  NO_ROOM,
  type ReceivedMessage,
  readMessage,
  rejectAndCount,
} from '../core/channels/messages.ts'
import type { ClientFeatures } from '../core/extensions.ts'
import type { Handling } from '../core/link/handling.ts'
import type { PeerLink } from '../core/link/peer-link.ts'
import type { ClientServices } from '../rooms/client-services.ts'
import type { RoomRegistry } from '../rooms/room-registry.ts'

/** The parts of a client (client.ts) to which a message can go. */
interface Receivers extends ClientServices {
  readonly features: ClientFeatures | undefined
  readonly channels: Channels<Contact>
  readonly rooms: RoomRegistry
  readonly streams: ClientStreams | undefined
}

/**
 * Routes a message of the application, or a datagram. A link does not tell whose datagram it is,
 * so those of features arrive here too.
 */
export function routeMessage(
  client: Receivers,
  from: PeerLink,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): void {
  const isFeatureDatagram = bytes[0] === SERVICE_FEATURE
  if (isFeatureDatagram) {
    client.features?.peers.receive(from, bytes)
    return handling.finish()
  }

  const message = decodeOrReject(client, from, bytes, via, handling)
  if (message === undefined) {
    return
  }

  if (message.room !== NO_ROOM) {
    return routeToRoom(client, message)
  }

  // The application hears only from peers with which it has shared a room.
  const hasSharedRoom = from.isVisible
  if (hasSharedRoom) {
    routeToClientChannels(client, message, bytes)
  } else if (client.features !== undefined) {
    // A feature has opened this link, and the sender may be about to join one of our rooms.
    client.features.holdUntilJoined(from, bytes, via, handling)
  } else {
    rejectAndCount(client, message, 'unwanted')
  }
}

/** Decodes a message and checks its sender. If either fails, rejects it and returns undefined. */
export function decodeOrReject(
  client: ClientServices,
  from: Endpoint,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): ReceivedMessage | undefined {
  if (client.links.blocked.has(from.id)) {
    rejectAndCount(client, { handling }, 'unwanted')
    return
  }

  const message = readMessage(from, bytes, via, handling)
  if (message === undefined) {
    rejectAndCount(client, { handling }, 'invalid')
    return
  }

  if (isForClientChannel(message) && !mayUseClientChannels(from)) {
    rejectAndCount(client, message, 'not-allowed')
    return
  }

  return message
}

export function isForClientChannel(message: ReceivedMessage): boolean {
  return message.room === NO_ROOM && isMessageOrRequest(message)
}

function routeToRoom(client: Receivers, message: ReceivedMessage): void {
  const view = client.rooms.views.get(message.room)
  if (view === undefined) {
    // It is we who are not in this room, so the drop must not count as the sender's `not-a-member`.
    client.dropped('wrong-room')
    message.handling.reject('not-in-room')
  } else {
    view.transport.receiveMessage(message)
  }
}

function routeToClientChannels(
  client: Receivers,
  message: ReceivedMessage,
  data: Uint8Array,
): void {
  const { id, access } = message.endpoint
  const from = { id, userId: access?.userId }
  const deliver = () => client.channels.receive({ ...message, from })

  // If a feature supplies a router, that sees each message and request first.
  const router = client.features?.extensions.messageRouter
  if (router !== undefined && isMessageOrRequest(message)) {
    router.receive({ ...message, from, data }, deliver)
  } else {
    deliver()
  }
}

/** Routes one of the client's own reliable messages by its first byte. */
export function routeServiceMessage(
  client: Receivers,
  from: PeerLink,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): void {
  if (bytes[0] === SERVICE_ROOM) {
    return routeRoomMessage(client, from, bytes.subarray(1), via, handling)
  }

  // Finishing first lets the sender go on even if a feature throws.
  handling.finish()

  switch (bytes[0]) {
    case SERVICE_FEATURE:
      return void client.features?.peers.receive(from, bytes)

    case SERVICE_FEATURE_EXPECTED:
      return deliverOrReportAbsence(client, from, bytes.subarray(1))

    case SERVICE_FEATURE_ABSENT:
      return client.features?.peers.receiveAbsenceNotice(from, bytes.subarray(1))

    case SERVICE_EXTRA_SIGNAL:
      return client.streams?.receiveSignal(from, bytes.subarray(1))

    default:
      return client.dropped('malformed')
  }
}

/** Passes a message to its feature. Unless that will answer, we notify the waiting sender. */
function deliverOrReportAbsence(client: Receivers, from: PeerLink, message: Uint8Array): void {
  const isPresent = client.features?.peers.receive(from, message)
  if (!isPresent) {
    from
      .send('service', encodeAbsenceNotice(message), { share: 'live', isAnswer: true })
      .catch(client.parts.failures.reporter('answering a feature'))
  }
}

/** Routes a broadcast's frame, or a message about a room's keys or lost broadcasts. */
export function routeRoomMessage(
  client: Receivers,
  from: PeerLink,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): void {
  const message = tryDecode(ROOM_MESSAGE, bytes)
  if (message === undefined) {
    return rejectAndCount(client, { handling }, 'invalid')
  }

  // `rooms.all` includes the rooms that we are leaving, whose members may still need our key.
  const newest = [...client.rooms.all].findLast(({ view, name }) => view && name === message.room)
  if (newest?.view === undefined) {
    client.dropped('wrong-room')
    return handling.reject('not-in-room')
  }

  newest.view.transport.receiveRoomMessage({ ...message, from, size: bytes.length, via, handling })
}
