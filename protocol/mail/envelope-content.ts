// Defines what an envelope contains once it is decrypted: an acknowledgement, or a part of a
// message. README.md shows the layouts.

import * as t from '../core/base/formats/codec.ts'
import { peerIdCodec } from '../core/identity/peer-id-codec.ts'
import { priorityCodec } from './frames.ts'
import { ACCESS_KEY_BYTES, ACK_KEY_BYTES, MAIL_PARTS_MAX, MAIL_PREDECESSORS_MAX } from './limits.ts'

// ---- acknowledgements ---------------------------------------------------------------------------
//
// Each acknowledgement gives the status of all messages of a sequence, so a later one makes up for
// any that were lost. Consecutive messages with the same status form one range, which keeps it
// small: ten thousand messages that have all been handled take nine bytes.

/**
 * Maximum number of ranges in a sequence. Beyond it, the oldest messages count as `skipped`, so
 * they expire unless an earlier acknowledgement has confirmed them.
 */
export const RANGES_MAX = 1_024

/** Acknowledgements always have this priority, so that they cause no push notification. */
export const ACK_PRIORITY = 'low'

export const sequenceIdCodec = t.base64url(16)
const messageNumberCodec = t.checked(t.u64, Number.isSafeInteger)

const RANGE = t.record({
  /** The range's last message. It begins after the previous range. */
  through: messageNumberCodec,
  /** `skipped` confirms nothing, but says that the device no longer waits for these messages. */
  status: t.oneOf('skipped', 'delivered', 'handled', 'refused'),
})
export type StatusRange = t.Infer<typeof RANGE>
export type MessageStatus = StatusRange['status']
export const STATUS_RANGES = t.list(RANGE, { count: t.u16, max: RANGES_MAX })

export const ACKNOWLEDGEMENT = t.record({
  sequenceId: sequenceIdCodec,
  /** Counts the sequence's changes at the receiver. */
  revision: t.u48,
  /** Asks the sender to repeat everything after the last range. */
  hasGap: t.flag,
  ranges: STATUS_RANGES,
})
export type Acknowledgement = t.Infer<typeof ACKNOWLEDGEMENT>

/** Returns the number of the last message that has a status. Numbers start at 1. */
export function lastNumber(ranges: readonly StatusRange[]): number {
  return ranges.at(-1)?.through ?? 0
}

export function findStatus(
  ranges: readonly StatusRange[],
  number: number,
): MessageStatus | undefined {
  return ranges.find((range) => range.through >= number)?.status
}

/** Records one message's status. Any numbers between the last range and this one are skipped. */
export function withStatus(
  ranges: readonly StatusRange[],
  number: number,
  status: MessageStatus,
): readonly StatusRange[] {
  // Split the range that contains the message. `compact` joins the pieces whose statuses agree.
  return compact([
    ...ranges.filter((range) => range.through < number - 1),
    { through: number - 1, status: findStatus(ranges, number - 1) ?? 'skipped' },
    { through: number, status },
    ...ranges.filter((range) => range.through > number),
  ])
}

/**
 * `oldestNumber` is the first message for which the sender still wants an acknowledgement. Marks
 * all messages before it as skipped, which merges them into one range.
 */
export function forgetBefore(
  ranges: readonly StatusRange[],
  oldestNumber: number,
): readonly StatusRange[] {
  const remaining = ranges.filter((range) => range.through >= oldestNumber)
  return compact([{ through: oldestNumber - 1, status: 'skipped' }, ...remaining])
}

/** Merges neighbouring ranges with the same status, and skips the oldest beyond `RANGES_MAX`. */
function compact(ranges: readonly StatusRange[]): readonly StatusRange[] {
  const merged = ranges.filter((range, index) => range.status !== ranges[index + 1]?.status)
  if (merged.length <= RANGES_MAX) {
    return merged
  }

  // One place is needed for the range that replaces the forgotten ones.
  const keptCount = RANGES_MAX - 1
  const forgotten = merged.slice(0, -keptCount)
  const kept = merged.slice(-keptCount)

  return [{ through: lastNumber(forgotten), status: 'skipped' }, ...kept]
}

// ---- messages -----------------------------------------------------------------------------------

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
   * proves that the same device is at the other end of two sessions (crypto/session-record.ts).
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
