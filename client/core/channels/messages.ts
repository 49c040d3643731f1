// A channel's message as we have received it, and the checks on messages that rooms and the client
// share.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  decodeMessage,
  type MessageBody,
  type MessageHeader,
  PREFIX_BYTES_MAX,
} from '../../../protocol/core/channels/messages.ts'
import { LINK_MESSAGE_BYTES_MAX } from '../../../protocol/core/link/limits.ts'
import { DATAGRAM_BYTES_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { DENIED, type Rejection } from '../../../protocol/core/wire/frame-registry.ts'
import { lacks } from '../../../protocol/rooms/client/roster.ts'
import type { Contact, Schema, SendOptions, Via } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { isThenable, report } from '../base/listeners.ts'
import type { Handling } from '../link/handling.ts'
import { NO_ROOM } from '../link/send-options.ts'

export { NO_ROOM }

/** How a message reached us. */
interface TransportInfo {
  readonly endpoint: Endpoint
  readonly via: Via
  /** True if it was sent to the whole room. */
  readonly isBroadcast?: boolean
  /** In bytes. */
  readonly size: number
  /** Acknowledges or rejects the message, and releases it from the sender's flow control window. */
  readonly handling: Handling
}

/** A decoded message, before anyone has checked its sender. `Body` narrows it to certain kinds. */
export type ReceivedMessage<Body extends MessageBody = MessageBody> = Body &
  MessageHeader &
  TransportInfo

/**
 * A message whose sender may use our channels. `From` is the type by which the application sees the
 * sender: a peer in a room, and a contact on the client's own channels.
 */
export type ChannelMessage<From, Body extends MessageBody = MessageBody> = ReceivedMessage<Body> & {
  readonly from: From
  /** Set on a copy of a message that our own identity has sent to this recipient. */
  readonly to?: Contact | undefined
  /** `Channels` adds this to a request. It aborts when the request no longer needs an answer. */
  signal?: AbortSignal
}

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
export function checkSize(
  what: string,
  { length }: Uint8Array,
  { reliable }: SendOptions = {},
): void {
  const reliableMax = LINK_MESSAGE_BYTES_MAX - PREFIX_BYTES_MAX
  const max = reliable === false ? DATAGRAM_BYTES_MAX : reliableMax
  if (length > max) {
    const problem = `${what}: the message has ${length} bytes; ${max} are allowed`
    throw new WaypostError('too-large', problem)
  }
}

const DROP_REASONS: Readonly<Record<Rejection, DropReason>> = {
  'not-in-room': 'not-a-member',
  'not-allowed': 'not-allowed',
  invalid: 'malformed',
  overloaded: 'too-much-held',
  unwanted: 'stranger',
}

interface DropCounter {
  dropped(reason: DropReason): void
}

/** Counts the message as dropped, and makes the sender's call fail. */
export function rejectAndCount(
  counter: DropCounter,
  { handling }: Pick<ReceivedMessage, 'handling'>,
  reason: Rejection,
): void {
  counter.dropped(DROP_REASONS[reason])
  handling.reject(reason)
}

/** The value is invalid if there are `issues`. Otherwise, `value` is the schema's output. */
export interface SchemaResult {
  readonly value?: unknown
  readonly issues?: unknown
}

/**
 * Validates a value with any schema that implements Standard Schema (https://standardschema.dev).
 * Returns a promise only if the schema is asynchronous. Never throws or rejects.
 */
export function runSchema(
  schema: Schema<unknown> | undefined,
  value: unknown,
): SchemaResult | Promise<SchemaResult> {
  if (schema === undefined) {
    return { value }
  }

  try {
    const result = schema['~standard'].validate(value) as SchemaResult | PromiseLike<SchemaResult>
    return isThenable(result)
      ? Promise.resolve(result as PromiseLike<SchemaResult>).catch(onSchemaError)
      : result
  } catch (error) {
    return onSchemaError(error)
  }
}

/**
 * A schema that throws is a bug in the application. We report it, and count the value as invalid.
 */
function onSchemaError(error: unknown): SchemaResult {
  report(error)
  return { issues: [error] }
}
