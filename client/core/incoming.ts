// Routes the messages that arrive over a link, which is the connection to one running client of a
// peer. A message of the application goes to a room, or to one of the client's own channels. A
// *service message* is internal, and goes to a feature or to the exchange of a room's key.
//
// `handling` has the callbacks that acknowledge or refuse a message to its sender.

import { tryDecodeCbor } from '../../protocol/core/base/cbor.ts'
import { hasContent } from '../../protocol/core/channels/messages.ts'
import { SERVICE_FEATURE, SERVICE_ROOM_KEY } from '../../protocol/core/wire/frame-registry.ts'
import type { Contact, Via } from './api.ts'
import type { Endpoint } from './base/types.ts'
import type { Channels } from './channels/channels.ts'
import {
  mayUseClientChannels,
  NO_ROOM,
  type ReceivedMessage,
  readMessage,
  reject,
} from './channels/messages.ts'
import type { ClientFeatures } from './extensions.ts'
import { declineMail } from './link/decline-mail.ts'
import type { Handling } from './link/handling.ts'
import type { PeerLink } from './link/peer-link.ts'
import type { ActiveRoom } from './room/active-room.ts'
import type { ClientServices } from './room/client-services.ts'
import type { RoomView } from './room/room-view.ts'

/** The parts of a client (client.ts) to which a message can go. */
interface Receivers extends ClientServices {
  readonly features: ClientFeatures | undefined
  readonly channels: Channels<Contact>
  readonly views: ReadonlyMap<string, RoomView>
  readonly allRooms: ReadonlySet<ActiveRoom>
}

export function routeMessage(
  client: Receivers,
  from: PeerLink,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): void {
  // Reliable service messages go straight to `routeServiceMessage`, but unreliable ones come here.
  if (bytes[0] === SERVICE_FEATURE) {
    return routeServiceMessage(client, from, bytes, handling.finish)
  }

  const message = checkMessage(client, from, bytes, via, handling)
  if (message === undefined) {
    return
  }

  const isForRoom = message.room !== NO_ROOM
  if (isForRoom) {
    return routeToRoom(client, message)
  }

  // The application is in no room with the sender, so only features use this link so far. The
  // sender may be about to join one of our rooms, so the message is held for a while.
  if (!from.isVisible) {
    return client.features
      ? client.features.hold(from, bytes, via, handling)
      : reject(client, message, 'unwanted')
  }

  const sender = { id: from.id, userId: from.access?.userId }
  const deliver = (finalHandling: Handling) =>
    client.channels.receive({ ...message, handling: finalHandling, from: sender })

  // The feature `mail` inspects messages and requests first. Replies go straight to the channels.
  const router = client.features?.extensions.messageRouter
  if (router === undefined || !hasContent(message)) {
    deliver(handling)
  } else {
    router.receive({ ...message, from: sender, data: bytes }, deliver)
  }
}

/** Decodes a message and checks its sender. If either fails, rejects it and returns undefined. */
export function checkMessage(
  client: ClientServices,
  from: Endpoint,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): ReceivedMessage | undefined {
  if (client.links.blocked.has(from.id)) {
    reject(client, { handling }, 'unwanted')
    return
  }

  const message = readMessage(from, bytes, via, handling)
  if (message === undefined) {
    reject(client, { handling }, 'invalid')
    return
  }

  if (isForClientChannel(message) && !mayUseClientChannels(from)) {
    reject(client, message, 'not-allowed')
    return
  }

  return message
}

/** True for a message or a request outside any room. */
export function isForClientChannel(message: ReceivedMessage): boolean {
  return message.room === NO_ROOM && hasContent(message)
}

function routeToRoom(client: Receivers, message: ReceivedMessage): void {
  const view = client.views.get(message.room)
  if (view === undefined) {
    client.dropped('wrong-room')
    message.handling.refuse('not-in-room')
  } else {
    view.receiver.receiveByLink(message)
  }
}

/** Routes a service message by its first byte. Calling `finish` lets the sender send more. */
export function routeServiceMessage(
  client: Receivers,
  from: PeerLink,
  bytes: Uint8Array,
  finish: () => void,
): void {
  if (bytes[0] !== SERVICE_FEATURE) {
    finish()
    return routeKeyMessage(client, from, bytes)
  }

  // Without the feature `mail`, tell a peer that sends us mail that we do not take it.
  if (client.features?.extensions.messageRouter === undefined) {
    declineMail(from, bytes).catch(client.parts.failures.reporter('declining mail'))
  }

  client.features?.receive(from, bytes)
  finish()
}

function routeKeyMessage(client: Receivers, from: PeerLink, bytes: Uint8Array): void {
  const [room, message] = tryDecodeCbor(bytes.subarray(1))
  if (bytes[0] !== SERVICE_ROOM_KEY || !(message instanceof Uint8Array)) {
    return client.dropped('malformed')
  }

  // We search `allRooms`, which includes the rooms that we are leaving, because their members may
  // still need the key for our last messages.
  const newest = [...client.allRooms].findLast((active) => active.view && active.name === room)
  const view = newest?.view
  if (view === undefined) {
    return client.dropped('wrong-room')
  }

  view.keys.receive(from, message)
}
