// The messages of channels. Each one is decoded once, here, and all other layers work with its
// named fields. WIRE.md shows the encodings under "Messages of channels".
//
// A message is a sequence of CBOR values:
// 1. optionally its *position*, which says where it belongs in the order of its sender's messages;
// 2. optionally its sender's presence, as two values: a version and the presence itself;
// 3. the room's name;
// 4. the body, whose first value shows which kind of message it is.

import { POSITION, type Position } from '../../rooms/delivery/frames.ts'
import { encode, tryDecode, unlessMalformed } from '../base/formats/basic-codecs.ts'
import { concat } from '../base/formats/bytes.ts'
import { decodeCbor, encodeCbor } from '../base/formats/cbor.ts'

/** Maximum length of a channel's name. Every message carries that name. */
export const CHANNEL_NAME_LENGTH_MAX = 128
export const MESSAGE_ID_BYTES = 16
/** Maximum size of what a room puts in front of a reliable message: a position and a presence. */
export const PREFIX_BYTES_MAX = 1_000

/** A presence update starts with this instead of a channel's name. No channel has an empty name. */
const PRESENCE_CHANNEL = ''

interface Content {
  readonly channel: string
  readonly id: Uint8Array
  /** The application's value, or its compressed encoding if `isCompressed` is true. */
  readonly value: unknown
  readonly isCompressed: boolean
}

export interface PlainMessage extends Content {
  readonly kind: 'message'
}

export interface Request extends Content {
  readonly kind: 'request'
  readonly requestNumber: number
}

/** A message that is delivered to the listeners of a channel. */
export type ContentMessage = PlainMessage | Request

export interface Reply {
  readonly kind: 'reply'
  readonly requestNumber: number
  /** True if the request was invalid, or its listener threw or returned what cannot be sent. */
  readonly hasFailed: boolean
  readonly value?: unknown
}

/** The sender has stopped waiting for the reply to its request. */
export interface Cancel {
  readonly kind: 'cancel'
  readonly requestNumber: number
}

export interface PresenceUpdate {
  readonly kind: 'presence'
  readonly version: number
  readonly presence: object
}

/** The sender has lost its socket, and gives up its claim to be the room's host. */
export interface Resignation {
  readonly kind: 'resignation'
  readonly term: number
}

export type MessageBody = ContentMessage | Reply | Cancel | PresenceUpdate | Resignation

export interface MessageHeader {
  /** The room's name, or '' for the client's own channels. */
  readonly room: string
  /**
   * The message's position in its sender's order. Only reliable messages to one member have one.
   */
  readonly position?: Position | undefined
  /** The sender's presence at the time of sending, unless the receiver is known to have it. */
  readonly senderPresence?: PresenceUpdate | undefined
}

export function isMessageOrRequest<Message extends MessageBody>(
  message: Message,
): message is Extract<Message, ContentMessage> {
  return message.kind === 'message' || message.kind === 'request'
}

/** Throws a `TypeError` if the application's value cannot be encoded. */
export function encodeMessage(room: string, body: MessageBody): Uint8Array {
  const nameInErrors = body.kind === 'request' ? 'message' : body.kind
  return encodeCbor([room, ...toWireValues(body)], nameInErrors)
}

/** Prefixes an encoded message, with or without presence, with its position. */
export function withPosition(position: Position, message: Uint8Array): Uint8Array {
  return concat([encodeCbor([encode(POSITION, position)], 'position'), message])
}

/** Prefixes an encoded message with its sender's presence. */
export function withPresence(version: number, presence: object, message: Uint8Array): Uint8Array {
  return concat([encodeCbor([version, presence], 'presence'), message])
}

/**
 * Lists a body's fields in their order on the wire. The kind itself is not sent, because the first
 * value implies it. Fields marked with `?` are left out when they are not needed.
 *
 *     message, request   channel, id, value, requestNumber?, isCompressed?
 *     reply              requestNumber, value?   (no value means that the request has failed)
 *     cancel             null, requestNumber
 *     resignation        false, term
 *     presence           '', version, presence
 */
function toWireValues(body: MessageBody): readonly unknown[] {
  switch (body.kind) {
    case 'message':
      return body.isCompressed
        ? [body.channel, body.id, body.value, undefined, true]
        : [body.channel, body.id, body.value]
    case 'request':
      return body.isCompressed
        ? [body.channel, body.id, body.value, body.requestNumber, true]
        : [body.channel, body.id, body.value, body.requestNumber]
    case 'reply':
      return body.hasFailed ? [body.requestNumber] : [body.requestNumber, body.value]
    case 'cancel':
      return [null, body.requestNumber]
    case 'resignation':
      return [false, body.term]
    case 'presence':
      return [PRESENCE_CHANNEL, body.version, body.presence]
  }
}

/** Returns undefined if the bytes are not a valid message. */
export function decodeMessage(bytes: Uint8Array): (MessageHeader & MessageBody) | undefined {
  const decoded = unlessMalformed(() => decodeCbor(bytes)) ?? []

  // The position is optional, and comes first.
  const [first] = decoded
  const position = first instanceof Uint8Array ? tryDecode(POSITION, first) : undefined
  const afterPosition = position === undefined ? decoded : decoded.slice(1)

  // The sender's presence is optional too, and takes two values.
  const senderPresence = readPresence(afterPosition)
  const [room, ...values] = senderPresence === undefined ? afterPosition : afterPosition.slice(2)

  const body = readBody(values)
  if (typeof room !== 'string' || body === undefined) {
    return undefined
  }

  return { room, position, senderPresence, ...body }
}

/** The inverse of `toWireValues`. The type of the first value shows which kind of message it is. */
function readBody(values: readonly unknown[]): MessageBody | undefined {
  const [first, second] = values

  if (typeof first === 'number') {
    return { kind: 'reply', requestNumber: first, hasFailed: values.length === 1, value: second }
  }

  if (first === null && typeof second === 'number') {
    return { kind: 'cancel', requestNumber: second }
  }

  if (first === false && typeof second === 'number') {
    return { kind: 'resignation', term: second }
  }

  return first === PRESENCE_CHANNEL ? readPresence(values.slice(1)) : readContent(values)
}

function readPresence(values: readonly unknown[]): PresenceUpdate | undefined {
  const [version, presence] = values
  if (!Number.isSafeInteger(version) || typeof presence !== 'object' || presence === null) {
    return undefined
  }

  return { kind: 'presence', version: version as number, presence }
}

function readContent(values: readonly unknown[]): ContentMessage | undefined {
  const [channel, id, value, requestNumber, compressionFlag] = values
  if (typeof channel !== 'string' || channel.length > CHANNEL_NAME_LENGTH_MAX) {
    return undefined
  }

  if (!(id instanceof Uint8Array) || id.length !== MESSAGE_ID_BYTES) {
    return undefined
  }

  const content = { channel, id, value, isCompressed: compressionFlag === true }
  if (requestNumber === undefined) {
    return { kind: 'message', ...content }
  }

  if (typeof requestNumber === 'number') {
    return { kind: 'request', ...content, requestNumber }
  }

  return undefined
}

// ---- message ids --------------------------------------------------------------------------------
//
// An id starts with ten random bytes, so that several endpoints of one sender need no coordination,
// and ends with the time of sending in milliseconds. That way `sentAt` takes no extra space, and is
// the same on every path. The lowest bit of the first byte is a flag.

const SENT_AT_OFFSET = 10
const FOR_ALL_ENDPOINTS = 1

export interface MessageFlags {
  /** Asks the receiving endpoint to forward the message to the peer's other endpoints. */
  readonly isForAllEndpoints: boolean
}

/** `randomBytes` must have `MESSAGE_ID_BYTES` bytes. */
export function messageId(
  randomBytes: Uint8Array,
  sentAtMs: number,
  flags: MessageFlags,
): Uint8Array {
  const id = randomBytes.slice()

  // The flag replaces one of the random bits.
  id[0] = ((id[0] ?? 0) << 1) | (flags.isForAllEndpoints ? FOR_ALL_ENDPOINTS : 0)

  // The time is a big-endian integer of six bytes.
  let remaining = sentAtMs
  for (let index = MESSAGE_ID_BYTES - 1; index >= SENT_AT_OFFSET; index--) {
    id[index] = remaining % 256
    remaining = Math.floor(remaining / 256)
  }

  return id
}

export function isForAllEndpoints(id: Uint8Array): boolean {
  return ((id[0] ?? 0) & FOR_ALL_ENDPOINTS) !== 0
}

export function readSentAtMs(id: Uint8Array): number {
  return id.subarray(SENT_AT_OFFSET).reduce((ms, byte) => ms * 256 + byte, 0)
}
