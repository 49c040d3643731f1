// Encodes and decodes the plaintext of an envelope. README.md describes the layout.

import { Writer } from '../core/base/bytes.ts'
import * as t from '../core/base/codec.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { ACCESS_KEY_BYTES } from './limits.ts'

export const MESSAGE_ID_BYTES = 16

export type ReceiptState = 'delivered' | 'read' | 'failed'

export interface MailMessage {
  readonly id: Uint8Array
  /** When the message was sent, by the sender's clock. */
  readonly sentAtMs: number
  /** The message as encoded by its channel. The mail layer does not interpret it. */
  readonly data: Uint8Array
}

export interface MailPart extends Omit<MailMessage, 'data'> {
  readonly index: number
  readonly count: number
  readonly bytes: Uint8Array
}

export interface MailReceipt {
  readonly id: Uint8Array
  readonly state: ReceiptState
}

export interface Content {
  readonly message?: MailMessage | undefined
  readonly part?: MailPart | undefined
  readonly receipts?: readonly MailReceipt[] | undefined
  /** The sender's access key, with which the recipient can reply without a proof of work. */
  readonly accessKey?: Uint8Array | undefined
  /**
   * The device whose mailbox accepts `accessKey`. This field is only sent over links, because an
   * envelope already identifies the sending device.
   */
  readonly device?: PeerId | undefined
  /**
   * Shows that the sending device also knows another session with the recipient (see
   * `deviceProof`).
   */
  readonly proof?: Uint8Array | undefined
}

const SECTION = { message: 1, part: 2, receipts: 3, accessKey: 4, device: 5, proof: 6 } as const
const STATES = { delivered: 1, read: 2, failed: 3 } as const
const SECTION_BYTES = 5
/**
 * Bytes that a part adds to its data: the section header, the id, the time, the index and the
 * count.
 */
export const PART_OVERHEAD_BYTES = SECTION_BYTES + MESSAGE_ID_BYTES + 8 + 4
export const ACCESS_KEY_SECTION_BYTES = SECTION_BYTES + ACCESS_KEY_BYTES
export const PROOF_SECTION_BYTES = SECTION_BYTES + 32
export const RECEIPTS_OVERHEAD_BYTES = SECTION_BYTES
export const RECEIPT_BYTES = 1 + MESSAGE_ID_BYTES

const messageId = t.bytes(MESSAGE_ID_BYTES)
const MESSAGE = t.record({ id: messageId, sentAtMs: t.u64, data: t.rest })
const PART = t.checked(
  t.record({ id: messageId, sentAtMs: t.u64, index: t.u16, count: t.u16, bytes: t.rest }),
  ({ index, count }) => index < count,
)
const RECEIPTS = t.list(t.record({ state: t.code(STATES), id: messageId }))
const ACCESS_KEY = t.bytes(ACCESS_KEY_BYTES)
const SECTIONS = t.list(t.record({ type: t.u8, body: t.sized(t.rest, t.u32) }))

export function encodeContent(content: Content): Uint8Array<ArrayBuffer> {
  const { message, part, receipts, accessKey, device, proof } = content
  const to = new Writer(256)
  if (message) t.sized(MESSAGE, t.u32).write(message, to.u8(SECTION.message))
  if (part) t.sized(PART, t.u32).write(part, to.u8(SECTION.part))
  if (receipts?.length) t.sized(RECEIPTS, t.u32).write(receipts, to.u8(SECTION.receipts))
  if (accessKey) t.sized(ACCESS_KEY, t.u32).write(accessKey, to.u8(SECTION.accessKey))
  if (device) t.sized(peerIdCodec, t.u32).write(device, to.u8(SECTION.device))
  if (proof) t.sized(t.rest, t.u32).write(proof, to.u8(SECTION.proof))
  return to.done()
}

/** Skips sections of unknown types. Returns undefined if the content is malformed. */
export function tryDecodeContent(bytes: Uint8Array): Content | undefined {
  return t.unlessMalformed(() => {
    const content: { -readonly [Field in keyof Content]: Content[Field] } = {}
    const receipts: MailReceipt[] = []
    for (const { type, body } of t.decode(SECTIONS, bytes)) {
      const isData = type === SECTION.message || type === SECTION.part
      if (isData && (content.message || content.part)) t.badValue()
      if (type === SECTION.message) content.message = t.decode(MESSAGE, body)
      else if (type === SECTION.part) content.part = t.decode(PART, body)
      else if (type === SECTION.receipts)
        for (const receipt of t.decode(RECEIPTS, body)) receipts.push(receipt)
      else if (type === SECTION.accessKey) content.accessKey = t.decode(ACCESS_KEY, body)
      else if (type === SECTION.device) content.device = t.decode(peerIdCodec, body)
      else if (type === SECTION.proof) content.proof = body
    }
    return receipts.length > 0 ? { ...content, receipts } : content
  })
}
