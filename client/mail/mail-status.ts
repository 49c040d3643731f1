// Describes the state of mail in this tab, for the client's status. Only the *leader*, the one tab
// of a device that runs the outbox and the inbox, has messages to count.

import type { Leadership } from './leadership.ts'
import type { MailboxState } from './mailboxes.ts'

/** The state of mail, as `waypost.status().report.mail` shows it. */
export interface MailStatus {
  /** `waiting`: another tab of this identity is the leader, and handles its mail. */
  readonly state: 'opening' | 'waiting' | MailboxState | 'closed'
  /** The number of messages that have not yet reached a device or a mailbox. */
  readonly outbox: number
  /** The number of messages that are in a mailbox, and that no device has acknowledged yet. */
  readonly unconfirmed: number
  /**
   * The number of received messages that are not yet recorded as handled, and would be delivered
   * again after a crash.
   */
  readonly inbox: number
  /**
   * The current failure, if any, such as being unable to write to storage or to publish prekeys.
   * The client keeps retrying.
   */
  readonly error?: string
}

export function describeMail(
  leadership: Leadership,
  { isClosed }: { isClosed: boolean },
): MailStatus {
  const { leader, storageProblem } = leadership
  const status: MailStatus = {
    state: isClosed ? 'closed' : describeOpenState(leadership),
    outbox: leader?.queuedIds.length ?? 0,
    unconfirmed: leader?.unconfirmedCount ?? 0,
    inbox: leader?.inbox.size ?? 0,
  }

  const problem = storageProblem ?? leader?.mailboxes.problem
  return problem === undefined ? status : { ...status, error: String(problem) }
}

function describeOpenState({
  leader,
  isFollower,
  storageProblem,
}: Leadership): 'opening' | 'waiting' | MailboxState {
  if (isFollower) {
    return storageProblem === undefined ? 'waiting' : 'failed'
  }

  return leader?.mailboxes.state ?? 'opening'
}
