// Defines what an envelope contains once it is decrypted. README.md shows the layouts.

import * as t from '../core/base/codec.ts'
import { peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { messageNumberCodec, sequenceIdCodec } from './acknowledgement.ts'
import { priorityCodec } from './frames.ts'
import { ACCESS_KEY_BYTES, ACK_KEY_BYTES, MAIL_PARTS_MAX, MAIL_PREDECESSORS_MAX } from './limits.ts'

const MESSAGE_ID_BYTES = 16
const DEVICE_PROOF_BYTES = 32

export const messageIdCodec = t.base64url(MESSAGE_ID_BYTES)
export const ackKeyCodec = t.base64url(ACK_KEY_BYTES)

/**
 * An optional value of less than 256 bytes. A bare `t.optional` must be the last field, because it
 * is absent if the input ends there. With a length in front, it can be anywhere.
 */
export function sizedOptional<Value>(codec: t.Codec<Value>): t.Codec<Value | undefined> {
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
  accessKey: sizedOptional(t.bytes(ACCESS_KEY_BYTES)),
  /**
   * Two devices have several encrypted sessions if, for example, both began one at once. This hash
   * proves that the same device is at the other end of two sessions (crypto/device-proof.ts).
   */
  deviceProof: sizedOptional(t.bytes(DEVICE_PROOF_BYTES)),
  /** Missing if the envelope is an empty reply, which only gives the session new keys. */
  part: t.optional(PART),
})
export type Content = t.Infer<typeof CONTENT>

/** The data of mail to our own devices, which tells them what we have sent to somebody else. */
export const OWN_COPY = t.record({
  to: peerIdCodec,
  /** Like `sizedOptional`, but with a longer length prefix. */
  userId: t.sized(t.optional(t.text)),
  original: t.rest,
})

export const encodeContent = (content: Content) => t.encode(CONTENT, content)
export const tryDecodeContent = (bytes: Uint8Array) => t.tryDecode(CONTENT, bytes)
