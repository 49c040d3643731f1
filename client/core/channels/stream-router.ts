// Routes a byte stream that a peer has opened to the channel that its header names, if the peer may
// send there. The channel belongs to a room, or to the client itself. The rules are the same as for
// messages.

import { WireError } from '../../../protocol/core/base/bytes.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Contact, Fields, RoomPeer } from '../api.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from '../link/links.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { PeerStream } from '../streams/stream.ts'
import { type AdmittingRoom, admitContent } from './admit-content.ts'
import type { Downloads } from './files/receive.ts'
import { mayUseClientChannels, NO_ROOM } from './messages.ts'
import { type IncomingStream, receiveStream } from './transfers.ts'
import { passToChannel, type StreamChannels } from './waiting-streams.ts'

interface RoomReceiver extends AdmittingRoom {
  readonly channels: StreamChannels<RoomPeer<Fields>>
}

/** The parts of a client to which a stream can go. */
export interface StreamReceivers {
  readonly parts: ClientParts
  readonly links: Links
  readonly channels: StreamChannels<Contact>
  /** The application's rooms, by name. */
  readonly rooms: { readonly views: ReadonlyMap<string, RoomReceiver> }
  dropped(reason: DropReason): void
}

/** Reads the stream's header, and then passes the stream to its channel or refuses it. */
export async function routeStream(
  client: StreamReceivers,
  downloads: Downloads,
  stream: PeerStream,
  from: PeerLink,
): Promise<void> {
  let incoming: IncomingStream

  try {
    incoming = await receiveStream(stream, (offer) => downloads.receiveOffer(stream, from, offer))
  } catch (error) {
    return onHeaderFailure(client, stream, error)
  }

  // A blocked peer gets the same refusal as a peer that shares no room with us.
  if (client.links.blocked.has(from.id)) {
    stream.refuse('not-a-member')
  } else if (incoming.room === NO_ROOM) {
    routeToClient(client, incoming, from)
  } else {
    routeToRoom(client, incoming, from)
  }
}

function onHeaderFailure(client: StreamReceivers, stream: PeerStream, error: unknown): void {
  // If the stream itself has failed, its sender already knows the cause.
  if (error instanceof WaypostError) {
    return
  }

  const isPeersFault = error instanceof RangeError || error instanceof WireError
  if (isPeersFault) {
    client.dropped('malformed')
  } else {
    client.parts.failures.reporter('receiving a stream')(error)
  }

  stream.refuse('malformed')
}

function routeToClient(client: StreamReceivers, incoming: IncomingStream, from: PeerLink): void {
  // A link is visible once the application has shared a room with its peer.
  if (!from.isVisible) {
    return incoming.stream.refuse('not-a-member')
  }

  if (!mayUseClientChannels(from)) {
    return incoming.stream.refuse('not-allowed')
  }

  passToChannel(client.channels, incoming, { id: from.id, userId: from.access?.userId })
}

function routeToRoom(client: StreamReceivers, incoming: IncomingStream, from: PeerLink): void {
  const { stream } = incoming
  const room = client.rooms.views.get(incoming.room)
  if (room === undefined) {
    return stream.refuse('not-a-member')
  }

  // A stream can arrive before the room has told the application that its sender has joined.
  // `admitContent` then holds it back until that has happened.
  admitContent(
    room,
    from,
    (peer) => passToChannel(room.channels, incoming, peer),
    (reason) => stream.refuse(reason === 'not-allowed' ? reason : 'not-a-member'),
  )
}
