// Decides what the room's log may reveal of one of our room-wide messages, and builds the content
// of its frame for log-writer.ts. Every member can read the log, including one that we have blocked
// or that joined after the message was sent.
//
// A message's `route` is `log` if it goes only to the log. It is `copies` if each member was sent a
// *copy* over its link, and `copiesOnly` if the log must also never get the content. The frame for
// a message is one of these:
//
// - a *data frame*, which has the content;
// - a *placeholder*, which only tells members to wait for their copies;
// - a *loss report*, which says that the message can no longer be delivered.
//
// Each frame names the number of the `previous` one, so that members can put them in order.

import { LINK_TTL_MS } from '../../link/limits.ts'
import { ROOM_PLAINTEXT_BYTES_MAX } from '../key/types.ts'
import { EARLIER_JOIN_SEND_ID } from './handover.ts'
import {
  type DataFrame,
  type LossReport,
  type Placeholder,
  RECIPIENT_BYTES_MAX,
  type Recipient,
} from './messages.ts'
import { memberSequence, type OutboxMember } from './outbox-members.ts'
import {
  hasFailedCopy,
  isCopiedToAll,
  membersAwaitingAddressed,
  type RetainedMessage,
} from './outbox-state.ts'

/** Leaves space in a frame for its other fields. */
export const FRAME_DATA_BYTES_MAX = ROOM_PLAINTEXT_BYTES_MAX - 256

/**
 * Whoever is in the room when a frame is sealed can read it, even if they joined after the message
 * was sent. We tolerate that while the sender's call is pending, or the message is younger than
 * this.
 */
const RESEAL_WITHIN_MS = 90_000

/** After this time, even a link would have given up on the message, so we log no content. */
const EXPIRES_AFTER_MS = LINK_TTL_MS

/** Returns false if the log must not get the message's content. */
export function mayLogData(
  { sendId, route, priorityIndex, number }: RetainedMessage,
  ageMs: number,
  members: ReadonlyMap<string, OutboxMember>,
  hasBlockedMember: boolean,
): boolean {
  if (route === 'copiesOnly' || ageMs >= EXPIRES_AFTER_MS) {
    return false
  }

  // A recent message that was meant for the log may be read by anyone in the room. That does not
  // hold if we have left and joined again since, when the room may even have another password.
  const isFromEarlierJoin = sendId === EARLIER_JOIN_SEND_ID
  if (route === 'log' && !isFromEarlierJoin && ageMs < RESEAL_WITHIN_MS) {
    return true
  }

  const joinedLater = (member: OutboxMember) =>
    memberSequence(member, priorityIndex).firstNumber > number
  return !hasBlockedMember && ![...members.values()].some(joinedLater)
}

/**
 * The frame must not overtake an earlier message that we sent to one member alone. It therefore
 * tells such a member to wait for its copy, which follows that message on the link.
 */
export function dataFrame(message: RetainedMessage, previous: number): DataFrame {
  const copiedTo = membersAwaitingAddressed(message).map(recipientName)
  return { previous, copiedTo, data: message.data }
}

/** Returns a placeholder if the copies can still deliver the message, and else a loss report. */
export function frameWithoutData(
  message: RetainedMessage,
  previous: number,
  members: ReadonlyMap<string, OutboxMember>,
): Placeholder | LossReport {
  // These are the members whose links still carry this message or an earlier one.
  const awaitingCopy = [...members.values()].filter((member) => {
    // `pending` has what the link still carries, oldest first. Each entry's `after` is the number
    // of the room-wide message that precedes that entry.
    const [oldest] = memberSequence(member, message.priorityIndex).pending
    return oldest !== undefined && oldest.after < message.number
  })

  // A placeholder is of use only if it can name all of them.
  const canNameAll = awaitingCopy.length * RECIPIENT_BYTES_MAX <= FRAME_DATA_BYTES_MAX
  const canUsePlaceholder = isCopiedToAll(message) && canNameAll && !hasFailedCopy(message)

  return canUsePlaceholder
    ? { previous, copiedTo: awaitingCopy.map(recipientName), data: undefined }
    : lossReport(message)
}

/**
 * A loss report is marked by naming itself as its predecessor. It lists the members that may lack
 * the message, because they would otherwise skip it as newcomers do.
 */
function lossReport({ number, unconfirmed }: RetainedMessage): LossReport {
  const ids = [...unconfirmed.keys()].map(({ id }) => id)
  const copiedTo = ids.slice(0, FRAME_DATA_BYTES_MAX / RECIPIENT_BYTES_MAX)
  return { previous: number, copiedTo, data: undefined }
}

/** An *alias* is a random number that names a member without revealing it to the others. */
function recipientName({ knowsAlias, alias, id }: OutboxMember): Recipient {
  return knowsAlias ? alias : id
}
