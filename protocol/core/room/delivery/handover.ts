// The state that an outbox (outbox.ts) passes to its successor when we leave a room and join it
// again. Each priority is a *stream* of numbered messages, which go to the members as *copies* over
// their links, or through the room's log.

import { PRIORITIES } from '../../base/priority-queue.ts'
import { NO_BYTES } from '../../base/units.ts'
import type { OutgoingStream, RetainedMessage } from './outbox-state.ts'

/** Replaces the id of the `send` call, which is no longer waiting. Real ids count up from 1. */
export const EARLIER_JOIN_TOKEN = 0

/**
 * The state with which an outbox starts. Members may not notice at once that we left and joined
 * again, so our numbers continue, and the messages that they lack still go to the log.
 */
export interface Handover {
  readonly streams: readonly OutgoingStream[]
  /** By `membershipId`, the first number in each stream that is meant for that member. */
  readonly firstNumbers: ReadonlyMap<string, readonly number[]>
}

/**
 * Returns the state for a room of which we remember nothing. Its members may still remember an
 * earlier visit of ours, so the caller passes the highest number that we can have used then.
 */
export function newHandover(lastNumber: number): Handover {
  return {
    streams: PRIORITIES.map(() => ({
      lastNumber,
      loggedNumber: 0,
      dueNumber: 0,
      retained: new Map(),
    })),
    firstNumbers: new Map(),
  }
}

/**
 * Copies a stream's state for the next outbox. That outbox will not learn the outcomes of our
 * copies, so we mark them all as failed, and all retained messages as due for the log.
 */
export function copyForHandover({
  lastNumber,
  loggedNumber,
  retained,
}: OutgoingStream): OutgoingStream {
  const handedOver = new Map<number, RetainedMessage>()

  for (const [number, message] of retained) {
    const unconfirmed: RetainedMessage['unconfirmed'] = new Map()
    for (const member of message.unconfirmed.keys()) {
      unconfirmed.set(member, 'failed')
    }

    // Content that the log will never get need not stay in memory.
    const data = message.route === 'copiesOnly' ? NO_BYTES : message.data
    handedOver.set(number, {
      ...message,
      token: EARLIER_JOIN_TOKEN,
      data,
      attemptId: undefined,
      unconfirmed,
    })
  }

  return { lastNumber, loggedNumber, dueNumber: lastNumber, retained: handedOver }
}
