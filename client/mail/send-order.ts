// Keeps the messages to each recipient in the order of their `send()` calls.
//
// A recipient is named by either a user id or a peer id, and until the user has been looked up, we
// cannot tell whether two such names mean the same peer. So a message waits for the earlier ones to
// the same name, and for all earlier ones that use the other kind of name.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { OrderedTasks } from './ordered-tasks.ts'

export type RecipientName =
  | { readonly kind: 'user'; readonly id: string }
  | { readonly kind: 'peer'; readonly id: PeerId }

export class SendOrder {
  readonly #queues = { user: new OrderedTasks(), peer: new OrderedTasks() }

  /** Runs the task once all tasks that may be for the same recipient have settled. */
  run({ kind, id }: RecipientName, task: () => Promise<void>): Promise<void> {
    const otherKind = kind === 'user' ? 'peer' : 'user'
    const earlierOfOtherKind = this.#queues[otherKind].settled()

    return this.#queues[kind].run(id, async () => {
      await earlierOfOtherKind
      await task()
    })
  }
}
