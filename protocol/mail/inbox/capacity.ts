// Measures how full the inbox is, and chooses what to evict when it overflows.
//
// Unclaimed messages wait for a listener, but anybody can send them, so they must not keep other
// mail out of the inbox for good. When they pile up, a grace period starts. If the inbox is full
// after that period, it calls `chooseEvictions` and refuses the messages that are returned.

import { MINUTE_MS, NEVER } from '../../core/base/units.ts'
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

/** Evictions reduce the unclaimed messages to this fraction of the inbox's capacity. */
const UNCLAIMED_SHARE_MAX = 0.9

/**
 * The grace period before any unclaimed message is refused. It starts when such messages fill
 * `share` of the inbox, and lasts `waitMs`, so that an application can add its listeners late. It
 * restarts when one of the messages is handled, but not when more arrive, so a flood cannot extend
 * it.
 */
const UNCLAIMED_GRACE = { share: 0.5, waitMs: MINUTE_MS }

type Grace =
  | { readonly kind: 'notStarted' }
  | { readonly kind: 'running'; readonly endsAtMs: number }
  | { readonly kind: 'over' }

export class UnclaimedMessages {
  readonly #messages = new Set<InboxMessage>()
  /** Already chosen for eviction. These stay in `#messages` until `finish` is called for them. */
  readonly #evicted = new WeakSet<InboxMessage>()
  #grace: Grace = { kind: 'notStarted' }

  get all(): ReadonlySet<InboxMessage> {
    return this.#messages
  }

  get wakeAtMs(): number {
    return this.#grace.kind === 'running' ? this.#grace.endsAtMs : NEVER
  }

  get isGraceOver(): boolean {
    return this.#grace.kind === 'over'
  }

  add(message: InboxMessage): void {
    this.#messages.add(message)
  }

  finish(message: InboxMessage, status: 'handled' | 'refused'): void {
    const wasUnclaimed = this.#messages.delete(message)

    // The application has added a listener late, so we give it time to add more.
    if (wasUnclaimed && status === 'handled') {
      this.#grace = { kind: 'notStarted' }
    }
  }

  updateGrace(nowMs: number): void {
    const isPiledUp = inboxShare([...this.#messages]) >= UNCLAIMED_GRACE.share

    if (!isPiledUp) {
      this.#grace = { kind: 'notStarted' }
    } else if (this.#grace.kind === 'notStarted') {
      this.#grace = { kind: 'running', endsAtMs: nowMs + UNCLAIMED_GRACE.waitMs }
    } else if (this.#grace.kind === 'running' && this.#grace.endsAtMs <= nowMs) {
      this.#grace = { kind: 'over' }
    }
  }

  /** Returns the messages to refuse, so that the rest fit their share. None is returned twice. */
  chooseEvictions(): InboxMessage[] {
    const remaining = new Set([...this.#messages].filter((message) => !this.#evicted.has(message)))
    const chosen: InboxMessage[] = []

    while (inboxShare([...remaining]) > UNCLAIMED_SHARE_MAX) {
      // The sender whose messages fill the most of the inbox loses its oldest one.
      const message = oldestOfHeaviestSender(remaining, inboxShare)
      remaining.delete(message)
      this.#evicted.add(message)
      chosen.push(message)
    }

    return chosen
  }
}
