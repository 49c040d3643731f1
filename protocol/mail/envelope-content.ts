// Defines what an envelope contains once it is decrypted, and the frames that carry the same
// content when a link lets mail bypass the mailbox. README.md shows the layouts.
//
// A *link* is a live connection between two tabs. A *sequence* is the numbered messages from one
// sender to one recipient at one priority.

import * as t from '../core/base/codec.ts'
import { peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { ACKNOWLEDGEMENT, messageNumberCodec, sequenceIdCodec } from './acknowledgement.ts'
import { priorityCodec } from './frames.ts'
import { ACCESS_KEY_BYTES, MAIL_PARTS_MAX, MAIL_PREDECESSORS_MAX } from './limits.ts'

/** How a message has travelled: over a link, which is direct or relayed, or through a mailbox. */
export type Path = 'direct' | 'relay' | 'mailbox'

export const messageIdCodec = t.base64url(16)
export const ackKeyCodec = t.base64url(32)

/** An optional value of less than 256 bytes. */
export function maybe<Value>(codec: t.Codec<Value>): t.Codec<Value | undefined> {
  return t.sized(t.optional(codec), t.u8)
}

/** An earlier message of the same sequence, which the receiver has not acknowledged yet. */
const PREDECESSOR = t.record({ number: messageNumberCodec, expiresAtMs: t.u48 })
export type Predecessor = t.Infer<typeof PREDECESSOR>

const MESSAGE_HEADER = t.record({
  id: messageIdCodec,
  sequenceId: sequenceIdCodec,
  priority: priorityCodec,
  number: messageNumberCodec,
  /** The oldest message of the sequence for which the sender still wants an acknowledgement. */
  oldestNumber: messageNumberCodec,
  expiresAtMs: t.u48,
  /** The receiver holds this message until each of these has arrived or expired. */
  predecessors: t.list(PREDECESSOR, { count: t.u8, max: MAIL_PREDECESSORS_MAX }),
  /** The key with which the receiving device acknowledges the sequence. */
  ackKey: ackKeyCodec,
})
/** A message's place in its sequence. */
export type MessageHeader = t.Infer<typeof MESSAGE_HEADER>

/** A message, or a piece of one that is too large for a single envelope. */
export const PART = t.checked(
  t.record({
    header: MESSAGE_HEADER,
    index: t.u8,
    count: t.atMost(t.u8, MAIL_PARTS_MAX),
    bytes: t.rest,
  }),
  ({ header, index, count }) =>
    index < count && header.oldestNumber > 0 && header.oldestNumber <= header.number,
)
export type Part = t.Infer<typeof PART>

const CONTENT = t.record({
  /** The key to the sender's mailbox, with which the recipient can answer without proof of work. */
  accessKey: maybe(t.bytes(ACCESS_KEY_BYTES)),
  /**
   * Two devices may each have begun an encrypted session with the other. This hash of both session
   * ids shows that the same device is in both.
   */
  deviceProof: maybe(t.bytes(32)),
  /** Missing if the envelope is an empty reply, which only gives the session new keys. */
  part: t.optional(PART),
})
export type Content = t.Infer<typeof CONTENT>

const LINK_FRAME = t.union({
  /** Names the endpoint's device. A client without a persistent identity has none. */
  hello: { wantsReply: t.flag, device: t.optional(peerIdCodec) },
  content: CONTENT,
  /**
   * A mailed acknowledgement is authenticated by being encrypted with `ackKey`. A link is already
   * encrypted, so here the key is simply included.
   */
  acknowledgement: { ackKey: ackKeyCodec, acknowledgement: ACKNOWLEDGEMENT },
  /**
   * Tells the receiver of a sequence that its acknowledgement has been stored, so that it does not
   * have to mail it as well.
   */
  ackConfirmed: { sequenceId: sequenceIdCodec, revision: t.u48 },
  /** A listener has handled a message that was not mail, such as one to a single tab. */
  handled: { id: messageIdCodec },
})
export type LinkFrame = t.Infer<typeof LINK_FRAME>

/** The data of mail to our own devices, which tells them what we have sent to somebody else. */
export const OWN_COPY = t.record({
  to: peerIdCodec,
  userId: t.sized(t.optional(t.text)),
  original: t.rest,
})

export const encodeContent = (content: Content) => t.encode(CONTENT, content)
export const tryDecodeContent = (bytes: Uint8Array) => t.tryDecode(CONTENT, bytes)

export const encodeLinkFrame = (frame: LinkFrame) => t.encode(LINK_FRAME, frame)
export const tryDecodeLinkFrame = (bytes: Uint8Array) => t.tryDecode(LINK_FRAME, bytes)
