// The keys and record formats of mail's storage.
//
//   out/<message>              a message in the outbox
//   out/<message>/<i>          its parts, as plaintext or envelopes
//   unread/<peer>/<message>    a sent message, until its receipt arrives or a later one is mailed
//   in/<number>                a received message that the application has not handled
//   part/<peer>/<message>/<i>  a part of an incomplete message
//   peer/<address>             the session record and access keys for one device of a peer
//   receipts/<peer>            receipts that are waiting to be sent
//   ids/<number>               a block of ids of received messages
//   published/<edge>           the hour of the signed prekey that an edge was last given
//   prekeys, access            this client's own keys
//   device                     the id of this device
//
// Storage is authenticated, so a record that cannot be parsed must come from another version, and is ignored.

import * as t from '../../protocol/core/base/codec.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { type MailReceipt, MESSAGE_ID_BYTES } from '../../protocol/mail/envelope-content.ts'
import { priorityCodec } from '../../protocol/mail/frames.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'

export const OUT = 'out/'
const UNREAD = 'unread/'
export const IN = 'in/'
export const PART = 'part/'
export const PEER = 'peer/'
export const RECEIPTS = 'receipts/'
export const IDS = 'ids/'
export const PREKEYS = 'prekeys'
export const DEVICE = 'device'
export const ACCESS = 'access'

export type Changes = Map<string, Uint8Array | undefined>

export function numbered(prefix: string, number: number): string {
  return prefix + number
}

export function numberOf(prefix: string, name: string): number {
  return Number(name.slice(prefix.length))
}

export function outName(id: string, part: number): string {
  return `${OUT}${id}/${part}`
}

export function unreadName(to: string, id = ''): string {
  return `${UNREAD}${to}/${id}`
}

export function partName(from: string, id: string, index: number): string {
  return `${PART}${from}/${id}/${index}`
}

/** A message in the outbox. Its parts are stored under separate keys. */
export interface OutRecord {
  readonly to: string
  readonly priority: Priority
  /** Messages are numbered in the order in which they were sent. */
  readonly order: number
  readonly sentAtMs: number
  readonly expiresAtMs: number
  /** False if the envelope carries only receipts. */
  readonly isMessage: boolean
  readonly parts: number
  /** How many of the envelopes have been stored by mailboxes. Undefined until the parts are encrypted. */
  readonly stored: number | undefined
  /**
   * The devices that the message is encrypted for, each with an equal, consecutive share of the envelopes. An
   * empty address means that the device's mailbox refused the message.
   */
  readonly addresses: readonly string[]
  /** The receipts included in the envelopes, which are requeued if the message is never sent. */
  readonly receipts: readonly MailReceipt[]
}

const VERSION = 1
const NOT_SEALED = 0xffff

const text = t.sized(t.text)
const messageId = t.bytes(MESSAGE_ID_BYTES)
const accessKey = t.bytes(ACCESS_KEY_BYTES)
const receipts = t.list(t.record({ state: t.oneOf('delivered', 'read', 'failed'), id: messageId }))
const optionalKey = t.sized(t.optional(accessKey), t.u8)

/** Returns the functions that convert one kind of record to and from its stored bytes. */
function format<Value>(codec: t.Codec<Value>) {
  const versioned = t.prefixed(VERSION, codec)
  return {
    pack: (value: Value): Uint8Array => t.encode(versioned, value),
    unpack: (bytes: Uint8Array) => t.tryDecode(versioned, bytes),
  }
}

export const { pack: packOut, unpack: unpackOut } = format<OutRecord>(
  t.record({
    to: text,
    priority: priorityCodec,
    order: t.u64,
    sentAtMs: t.u64,
    expiresAtMs: t.u64,
    isMessage: t.flag,
    parts: t.u16,
    stored: t.mapped<number, number | undefined>(
      t.u16,
      (count) => (count === NOT_SEALED ? undefined : count),
      (count) => count ?? NOT_SEALED,
    ),
    addresses: t.list(text, { count: t.u8 }),
    receipts,
  }),
)

const IN_RECORD = t.record({
  priority: priorityCodec,
  sentAtMs: t.u64,
  id: messageId,
  from: text,
  data: t.rest,
})
export type InRecord = t.Infer<typeof IN_RECORD>
export const { pack: packIn, unpack: unpackIn } = format(IN_RECORD)

/** This client's access keys, newest first. */
const ACCESS_RECORD = t.record({ madeAtMs: t.u64, keys: t.list(accessKey) })
export type AccessRecord = t.Infer<typeof ACCESS_RECORD>
export const { pack: packAccess, unpack: unpackAccess } = format(ACCESS_RECORD)

export const { pack: packPeer, unpack: unpackPeer } = format(
  t.record({ accessKey: optionalKey, sentKey: optionalKey, sessionRecord: t.rest }),
)

export const { pack: packReceipts, unpack: unpackReceipts } = format(receipts)
