// Measures how full the inbox is, and chooses what to evict when it overflows.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_INBOX_BYTES_MAX } from '../limits.ts'
import type { InboxMessage } from './types.ts'

/** With this many unhandled messages, the host stops reading, and mail waits in the mailbox. */
const INBOX_MESSAGES_MAX = 1_000

/** Returns the fraction of the inbox that these messages take, by number or by size. */
export function inboxShare(messages: readonly InboxMessage[]): number {
  const bytes = messages.reduce((sum, { data }) => sum + data.length, 0)
  return Math.max(messages.length / INBOX_MESSAGES_MAX, bytes / MAIL_INBOX_BYTES_MAX)
}

/** Chooses what to evict, so that whoever has filled a shared space makes room in it. */
export function oldestOfHeaviestSender<Item extends { readonly from: PeerId }>(
  items: Iterable<Item>,
  weigh: (group: readonly Item[]) => number,
): Item {
  const groups = [...Map.groupBy(items, ({ from }) => from).values()]
  const [heaviest] = groups.sort((one, other) => weigh(other) - weigh(one))

  return heaviest?.[0] as Item
}
