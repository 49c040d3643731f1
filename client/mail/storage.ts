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
//   prekeys, accessKey         this client's own keys
//
// Storage is authenticated, so a record that cannot be parsed must come from another version, and
// is ignored.

import * as t from '../../protocol/core/base/codec.ts'
import { peerIdCodec } from '../../protocol/core/identity/peer-id-codec.ts'
import { SESSION_RECORD } from '../../protocol/mail/crypto/session.ts'
import { MESSAGE_ID_BYTES } from '../../protocol/mail/envelope-content.ts'
import { priorityCodec } from '../../protocol/mail/frames.ts'
import { ACCESS_KEY_BYTES } from '../../protocol/mail/limits.ts'

export const OUT = 'out/'
const UNREAD = 'unread/'
export const IN = 'in/'
export const PART = 'part/'
export const PEER = 'peer/'
export const RECEIPTS = 'receipts/'
export const IDS = 'ids/'
export const OWN_PREKEYS = 'prekeys'
export const ACCESS_KEY = 'accessKey'
export const PUBLISHED = 'published/'

export type Changes = Map<string, Uint8Array | undefined>

export function outName(id: string, part: number): string {
  return `${OUT}${id}/${part}`
}

export function unreadName(to: string, id = ''): string {
  return `${UNREAD}${to}/${id}`
}

export function partName(from: string, id: string, index: number): string {
  return `${PART}${from}/${id}/${index}`
}

const VERSION = 1

const messageId = t.bytes(MESSAGE_ID_BYTES)
const receipts = t.list(t.record({ state: t.oneOf('delivered', 'read', 'failed'), id: messageId }))
const optionalKey = t.sized(t.optional(t.bytes(ACCESS_KEY_BYTES)), t.u8)

/** Returns the functions that convert one kind of record to and from its stored bytes. */
function format<Value>(codec: t.Codec<Value>) {
  const versioned = t.prefixed(VERSION, codec)
  return {
    pack: (value: Value): Uint8Array => t.encode(versioned, value),
    unpack: (bytes: Uint8Array) => t.tryDecode(versioned, bytes),
  }
}

/** A message in the outbox. Its parts are stored under separate keys. */
const OUT_RECORD = t.record({
  to: peerIdCodec,
  priority: priorityCodec,
  /** Messages are numbered in the order in which they were sent. */
  order: t.u64,
  sentAtMs: t.u64,
  expiresAtMs: t.u64,
  /** False if the envelope carries only receipts. */
  isMessage: t.flag,
  keepForNextLogin: t.flag,
  parts: t.u16,
  /**
   * How many of the envelopes have been stored by mailboxes. It is undefined until the parts are
   * encrypted.
   */
  stored: t.sized(t.optional(t.u16), t.u8),
  /**
   * The devices that the message is encrypted for, each with an equal, consecutive share of the
   * envelopes. An empty address means that the device's mailbox refused the message.
   */
  addresses: t.list(t.sized(t.text), { count: t.u8 }),
  /** The receipts included in the envelopes, which are requeued if the message is never sent. */
  receipts,
})
export type OutRecord = t.Infer<typeof OUT_RECORD>
export const { pack: packOut, unpack: unpackOut } = format(OUT_RECORD)

const IN_RECORD = t.record({
  priority: priorityCodec,
  sentAtMs: t.u64,
  id: messageId,
  from: peerIdCodec,
  data: t.rest,
})
export type InRecord = t.Infer<typeof IN_RECORD>
export const { pack: packIn, unpack: unpackIn } = format(IN_RECORD)

const PEER_RECORD = t.record({
  /** The peer's access key, with which we can write to its mailbox without a proof of work. */
  accessKey: optionalKey,
  /** True once we have sent the peer the access key to our own mailbox. */
  hasOurKey: t.flag,
  /**
   * The latest envelopes that no receipt has confirmed, each with the outbox id of its message, or
   * '' if it has only receipts.
   */
  unconfirmed: t.list(t.record({ envelopeId: t.sized(t.text), id: t.sized(t.text) }), {
    count: t.u8,
  }),
  sessionRecord: SESSION_RECORD,
})
export type PeerState = t.Infer<typeof PEER_RECORD>
export const { pack: packPeer, unpack: unpackPeer } = format(PEER_RECORD)

export const { pack: packReceipts, unpack: unpackReceipts } = format(receipts)
