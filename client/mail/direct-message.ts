// Does mail's part for a *direct* message, one that a peer has sent straight to this tab over a
// live connection. The core delivers it, and it never enters the inbox.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { readFlags } from '../../protocol/core/channels/messages.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { Handling, LinkedMessage } from '../core/internals.ts'
import { observeOutcome } from './message-outcome.ts'
import type { TabContext } from './tab-context.ts'

/**
 * Shares the message with our other tabs, if the sender meant it for all of them. Resolves to the
 * callbacks for delivering it here, which send a `handled` receipt if the sender wants one.
 */
export async function prepareDirectMessage(
  { tabs, userLookups, links }: TabContext,
  message: LinkedMessage,
): Promise<Handling> {
  const { from, endpoint, data, via, handling } = message
  const peer = from.id as PeerId
  const id = toBase64url(message.id)
  const flags = readFlags(message.id) // The sender encodes its options in the id.

  // The room has told us the sender's user id, but only a directory lookup stores it on this
  // device. We look it up now, so that we can reply to that user later while offline.
  if (from.userId !== undefined) {
    void userLookups.tryFindUserId(peer)
  }

  if (flags.isForAllEndpoints) {
    // The sender's previous message may have arrived in another tab. To keep the order, we first
    // receive whatever the other tabs have posted.
    await tabs.drain()
    tabs.post({
      kind: 'deliver',
      mail: { from: peer, userId: from.userId, id, data, via, isStored: false },
    })
  }

  return observeOutcome(handling, (outcome) => {
    if (outcome === 'handled' && flags.wantsReceipt) {
      links.send(endpoint, { kind: 'handled', id })
    }
  })
}
