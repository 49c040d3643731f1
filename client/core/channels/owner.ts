// What a set of channels needs from its *owner*, which carries their messages. There are three
// owners. A room reaches its members. The client reaches any peer, even by mail. The feature
// `private` reaches a peer through other peers.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { ContentMessage, Reply } from '../../../protocol/core/channels/messages.ts'
import type { HandleEvents, SendOptions, To, Via } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { SharedResource } from '../base/handles.ts'
import type { Tracer } from '../extensions.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { ReceivedMessage } from './messages.ts'

export interface OwnerSendOptions extends SendOptions {
  readonly to?: To
  /** If true, the message does not wait for earlier room-wide messages or for a slow listener. */
  readonly isUnordered?: boolean
}

/** What it takes to store a message in a mailbox. Requests and replies cannot be stored. */
export interface Mailable {
  readonly id: Uint8Array
  readonly channel: string
}

/** Shows the developer what the channels carry. Only the option `debug` creates one. */
export interface MessageLog {
  sent(message: SentMessage, sending: Promise<Via>): void
  /** This is called again if a waiting message is checked against a new schema. */
  received(message: ReceivedMessage<ContentMessage | Reply>, reception?: Reception): void
}

type SentMessage = (ContentMessage | Reply) & {
  readonly room: string
  readonly to: To | undefined
  readonly size: number
}

export interface Reception {
  readonly hasListener: boolean
  /** Why the schema has refused the message, if it has. */
  readonly issues: unknown
}

/** Each owner has the members of `EveryOwner`, and those of its own kind. */
export interface ChannelOwner extends EveryOwner, Partial<RoomOnly & ClientOnly & PrivateOnly> {}

interface EveryOwner {
  /** The first value of every message: the room's name, or `NO_ROOM`. */
  readonly room: string
  /** The application's calls wait until this is ready, before they ask the owner for anything. */
  readonly shared: Pick<
    SharedResource<HandleEvents>,
    'client' | 'isReady' | 'whenReady' | 'setFailure' | 'clearFailure'
  >
  /**
   * Sends to one peer, or to everyone in the room if `options.to` is missing. Resolves with the
   * route that the message took.
   */
  send(bytes: Uint8Array, options: OwnerSendOptions, mailable?: Mailable): Promise<Via>
  /** Returns the endpoint to which a request or a stream goes. Throws if `to` has none. */
  findEndpoint(to: To): Endpoint
  /** Throws if our user lacks the right to send, or the recipient's new key awaits approval. */
  assertMaySend(to: To | undefined): void
  readonly client: ChannelClient
}

/** What channels ask of the client itself, whichever owner they have. */
export interface ChannelClient {
  openStream(endpoint: Endpoint): Promise<PeerStream>
  /** Counts a discarded message for `status()`. */
  dropped(reason: DropReason): void
  /** Private routes have none, because it would record who has written to whom. */
  readonly messageLog?: MessageLog | undefined
}

interface RoomOnly {
  /** Records messages for tracing. The client has none, because mail must not be traced. */
  readonly tracer: Tracer | undefined
  /** Returns our own endpoint if `to` names this very tab, which can send itself messages. */
  findOwnEndpoint(to: To): Endpoint | undefined
  /** Returns the other members, or undefined while we are reconnecting and know of none. */
  listEveryone(): readonly Endpoint[] | undefined
  /** Called when a message is rejected, because too many are already waiting for a listener. */
  onOverflow(message: ReceivedMessage): void
}

interface ClientOnly {
  /** The names of the options for mail, which `send()` accepts in addition to `SendOptions`. */
  readonly extraOptions: readonly string[]
  /** Once this is true, no message is delivered, so that mail still has it after a restart. */
  readonly isClosed: boolean
  /**
   * Leaves the sender itself out of a list in `to`. Returns undefined to keep the list as it is.
   */
  withoutSelf(list: readonly To[]): readonly To[] | undefined
  /** Called when the application adds a listener to any channel. */
  onListen(event: string): void
}

interface PrivateOnly {
  /** True if a peer is not notified when we stop waiting for its reply. */
  readonly cancelsSilently: boolean
}
