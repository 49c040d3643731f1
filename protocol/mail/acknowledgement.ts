// The cumulative acknowledgement with which a device tells a sender what became of its messages.
//
// Each acknowledgement gives the status of all messages of a sequence, so a later one makes up for
// any that were lost. Consecutive messages with the same status form one range, which keeps it
// small: ten thousand messages that have all been handled take nine bytes.

import * as t from '../core/base/codec.ts'

/**
 * Maximum number of ranges in a sequence. Beyond it, the oldest messages count as `skipped`, so
 * they expire unless an earlier acknowledgement has confirmed them.
 */
export const RANGES_MAX = 1_024

/** Acknowledgements always have this priority, so that they cause no push notification. */
export const ACK_PRIORITY = 'low'

export const sequenceIdCodec = t.base64url(16)
export const messageNumberCodec = t.checked(t.u64, Number.isSafeInteger)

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
