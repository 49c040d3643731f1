// The interface between channels and their owner, which is a room or the client, and the messages
// that pass between the two. A room's channels reach its members. The client's own channels reach
// any peer, even by mail. An *endpoint* is one running client of a peer, such as a browser tab.

import { unlessMalformed } from '../../../protocol/core/base/basic-codecs.ts'
import { decodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  decodeMessage,
  type MessageBody,
  type MessageHeader,
  PREFIX_BYTES_MAX,
} from '../../../protocol/core/channels/messages.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import { lacks } from '../../../protocol/core/room/client/roster.ts'
import { DATAGRAM_BYTES_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { DENIED, type Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import type { Contact, Peer, SendOptions, To, Via } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { SendListener } from '../client-features.ts'
import type { Handling } from '../link/handling.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { Tracer } from '../tracer.ts'

/** Stands in for the name of a room in the messages of the client's own channels. */
export const NO_ROOM = ''

export interface OwnerSendOptions extends SendOptions {
  readonly to?: To
  /** If true, the message does not wait for earlier room-wide messages or for a slow listener. */
  readonly isUnordered?: boolean
}

export interface ChannelOwner {
  /** The first value of every message: the room's name, or `NO_ROOM`. */
  readonly room: string
  /** The options that `send()` accepts in addition to `SendOptions`. */
  readonly extraOptions?: readonly string[]
  /** True if reliable messages ask their receiver for receipts. */
  readonly wantsReceipts?: boolean
  /** True if a peer is not notified when we stop waiting for its reply. */
  readonly cancelsSilently?: boolean
  /**
   * Records messages for tracing. Only rooms have one, because the client's own channels carry
   * mail, which must not be traced.
   */
  readonly tracer?: Tracer | undefined
  /**
   * Once this is true, messages are neither delivered nor acknowledged, so a transport that stores
   * them still has them after a restart.
   */
  readonly isClosed?: boolean
  readonly onSend?: SendListener | undefined
  /** Called when the application adds a listener to any channel. */
  onListen?(event: string): void
  /** True for a recipient that `send()` skips in a list, because it is the sender. */
  readonly isSelf?: (to: To) => boolean | undefined
  /**
   * Sends to one peer, or to everyone in the room if `options.to` is missing. Resolves with the
   * route that the message took. Only a plain message has `id` and `channel`, which allow it to be
   * stored in the peer's mailbox. Requests and replies have neither.
   */
  send(
    bytes: Uint8Array,
    options: OwnerSendOptions,
    id?: Uint8Array,
    channel?: string,
  ): Promise<Via>
  /**
   * Returns the endpoint to which a request or a stream for this peer is sent. Throws if the peer
   * has no endpoint.
   */
  findEndpoint(to: To): Endpoint
  /**
   * Returns our own endpoint if `to` names this very tab. A tab can send requests to itself, but
   * cannot open streams to itself.
   */
  findOwnEndpoint?(to: To): Endpoint | undefined
  /** Throws `not-allowed` if the user may not send on these channels. */
  checkRight(to: To | undefined): void
  /**
   * Returns the endpoints that receive a file that is sent to everyone in a room, or undefined if
   * they are not known right now.
   */
  listEveryone?(): readonly Endpoint[] | undefined
  /**
   * Called when a message is rejected because too many messages are already waiting for a listener.
   */
  onOverflow?(message: ReceivedMessage): void
  openStream(endpoint: Endpoint): Promise<PeerStream>
  /** Counts a discarded message for `status()`. */
  dropped(reason: DropReason): void
}

/** How a message reached us. */
interface TransportInfo {
  readonly endpoint: Endpoint
  readonly via: Via
  readonly size: number
  /** Acknowledges or refuses the message, and releases it from the sender's flow control window. */
  readonly handling: Handling
}

export type ReceivedMessage<Body extends MessageBody = MessageBody> = Body &
  MessageHeader &
  TransportInfo

/**
 * An incoming message, stream or call for a room. It can arrive before the edge has announced its
 * sender as a member, so the room may hold it, and later calls either `proceed` or `refuse`.
 */
export interface Arrival {
  readonly from: Endpoint
  /** The size that it counts against the room's limit while it waits. */
  readonly bytes: number
  /** True if the sender's `join` event must be emitted before this item is processed. */
  readonly followsJoin: boolean
  /**
   * True if it came through the room on the edge. The edge accepts that only from members, so the
   * sender was one at the time, even if it has left since.
   */
  readonly isFrame?: boolean
  /** Called once the sender is a member, unless `refuse` is called instead. */
  proceed(sender: { readonly endpoint: Endpoint; readonly peer: Peer<object> }): void
  refuse(reason: Rejection): void
}

interface Parties<From> {
  readonly from: From
  /** Set on a copy of a message that our own identity has sent to this recipient. */
  readonly to?: Contact | undefined
  /**
   * `Channels` sets this on a request. It is aborted when the request no longer needs an answer.
   */
  signal?: AbortSignal
}

export type ChannelMessage<From, Body extends MessageBody = MessageBody> = ReceivedMessage<Body> &
  Parties<From>

/** Returns undefined if the bytes are not a valid message. */
export function readMessage(
  endpoint: Endpoint,
  bytes: Uint8Array,
  via: Via,
  handling: Handling,
): ReceivedMessage | undefined {
  const message = decodeMessage(bytes)
  return message && { ...message, endpoint, via, size: bytes.length, handling }
}

/** Messages and streams on the client's own channels, outside any room, need the right `mail`. */
export function mayUseClientChannels(from: Endpoint): boolean {
  return !lacks(from, DENIED.mail)
}

/** Throws `too-large` if an encoded message cannot be sent. `what` names the call. */
export function checkSize(what: string, { length }: Uint8Array, { reliable }: SendOptions): void {
  const reliableMax = LINK_MESSAGE_BYTES_MAX - PREFIX_BYTES_MAX
  const max = reliable === false ? DATAGRAM_BYTES_MAX : reliableMax
  if (length > max) {
    const problem = `${what}: the message has ${length} bytes; ${max} are allowed`
    throw new WaypostError('too-large', problem)
  }
}

/** Returns no values if the bytes are malformed. */
export function tryDecodeCbor(bytes: Uint8Array): readonly unknown[] {
  return unlessMalformed(() => decodeCbor(bytes)) ?? []
}

const DROP_REASONS: Readonly<Record<Rejection, DropReason>> = {
  'not-in-room': 'not-a-member',
  'not-allowed': 'not-allowed',
  invalid: 'malformed',
  overloaded: 'too-much-held',
  unwanted: 'stranger',
}

/** Counts the message as dropped, and makes the sender's call fail. */
export function reject(
  owner: Pick<ChannelOwner, 'dropped'>,
  { handling }: Pick<ReceivedMessage, 'handling'>,
  reason: Rejection,
): void {
  owner.dropped(DROP_REASONS[reason])
  handling.refuse(reason)
}
