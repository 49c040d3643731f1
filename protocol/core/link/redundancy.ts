// Decides what a link sends over both the direct path and the relay, so that a lost packet on one
// of them does not delay a critical message.
//
// A *lane* is an ordered queue of a link's reliable messages, which it sends in *fragments*.

import type { LinkDataFrame } from '../wire/frames.ts'
import { FRAGMENT_BYTES_MAX } from './limits.ts'
import type { SendingLane } from './sender.ts'

/**
 * True if the lane's newest fragment belongs to a critical message of the application, and the
 * bytes to copy are no more than one full fragment. We must copy everything that is unacknowledged,
 * because the receiver delivers messages in order.
 */
export function isWorthDuplicating({ inFlight, lane, bytesInFlight }: SendingLane): boolean {
  const message = inFlight.at(inFlight.length - 1)?.message
  const isApplicationLane = lane === 'messages'
  if (!isApplicationLane || message?.priority !== 'critical') {
    return false
  }

  const unsentBytes = message.data.length - message.sentBytes
  return bytesInFlight + unsentBytes <= FRAGMENT_BYTES_MAX
}

/**
 * Returns copies of the unacknowledged fragments, oldest first. It leaves out the newest one that
 * has already been sent twice and all before it, so that successive critical messages do not copy
 * the same fragments again.
 */
export function duplicateInFlight(sending: SendingLane): LinkDataFrame[] {
  const newestFirst: LinkDataFrame[] = []

  for (let index = sending.inFlight.length - 1; index >= 0; index--) {
    const fragment = sending.inFlight.at(index)
    if (fragment === undefined || fragment.wasResent) {
      break
    }

    newestFirst.push(sending.duplicate(fragment))
  }

  return newestFirst.reverse()
}
