// The state that an outbox (outbox.ts) passes to its successor when we leave a room and join it
// again. Each priority is a *sequence* of numbered messages, which go to the members as *copies*
// over their links, or through the room's log. A message is *retained* while a member may lack it.

import { PRIORITIES } from '../../base/priority-queue.ts'
import { NO_BYTES } from '../../base/units.ts'
import type { OutboxMember } from './outbox-members.ts'
import type { OutgoingSequence, RetainedMessage, UnconfirmedCopy } from './outbox-state.ts'

/**
 * A message's send id identifies the `send` call that waits for it. No call waits for a message
 * from an earlier join, so it gets this send id instead. Real ones count up from 1.
 */
export const EARLIER_JOIN_SEND_ID = 0

/**
 * The state with which an outbox starts. Members may not notice at once that we left and joined
 * again, so our numbers continue, and the messages that they lack still go to the log.
 */
export interface Handover {
  readonly sequences: readonly OutgoingSequence[]
  /**
   * For each member, the number of the first message in each sequence that is meant for it. The key
   * is its `membershipId`, which is new each time it joins.
   */
  readonly firstNumbers: ReadonlyMap<string, readonly number[]>
}

/**
 * Returns the state for a room of which we remember nothing. Its members may still remember an
 * earlier visit of ours, so the caller passes the highest number that we can have used then.
 */
export function newHandover(lastNumber: number): Handover {
  return {
    sequences: PRIORITIES.map(() => ({
      lastNumber,
      loggedNumber: 0, // Our first frame in the log has no predecessor.
      dueNumber: 0, // No message is waiting to go to the log.
      retained: new Map(),
    })),
    firstNumbers: new Map(),
  }
}

/**
 * Returns a sequence's state for the next outbox. That outbox will not learn whether what we have
 * sent over links has arrived, so we assume that it has not.
 */
export function copyForHandover({
  lastNumber,
  loggedNumber,
  retained,
}: OutgoingSequence): OutgoingSequence {
  const handedOver = new Map<number, RetainedMessage>()

  for (const [number, message] of retained) {
    const unconfirmed = new Map<OutboxMember, UnconfirmedCopy>()
    for (const member of message.unconfirmed.keys()) {
      unconfirmed.set(member, 'failed')
    }

    // The log never gets the content of a `copiesOnly` message, so that need not stay in memory.
    const data = message.route === 'copiesOnly' ? NO_BYTES : message.data
    handedOver.set(number, {
      ...message,
      sendId: EARLIER_JOIN_SEND_ID,
      data,
      attemptId: undefined,
      unconfirmed,
    })
  }

  // The retained messages up to `dueNumber` must go to the log, which now means all of them.
  return { lastNumber, loggedNumber, dueNumber: lastNumber, retained: handedOver }
}
