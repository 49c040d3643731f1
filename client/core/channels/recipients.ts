// Calls whose `to` is a list of recipients.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { To } from '../api.ts'
import { parseRecipient } from '../base/recipient.ts'

export function isList(to: To | readonly To[] | undefined): to is readonly To[] {
  return Array.isArray(to)
}

/** Returns the names of a recipient's tab, peer and user, as far as it has them, in that order. */
function namesFromNarrowest(to: To): string[] {
  const { connectionId, id, userId } = parseRecipient(to)
  const names = [connectionId, id, userId && `user ${userId}`]
  return names.filter((name) => name !== undefined)
}

/**
 * Leaves out each recipient that an earlier one repeats, or that a broader one includes, as a user
 * includes all of their tabs.
 */
export function distinctRecipients(to: To | readonly To[]): To[] {
  const recipients = isList(to) ? to : [to]
  const listedNames = new Set(recipients.map((recipient) => namesFromNarrowest(recipient)[0]))
  const seen = new Set<string | undefined>()

  return recipients.filter((recipient) => {
    const [name, ...broaderNames] = namesFromNarrowest(recipient)
    const isRepeated = seen.has(name)
    seen.add(name)

    const isIncludedInOther = broaderNames.some((broader) => listedNames.has(broader))
    return !isRepeated && !isIncludedInOther
  })
}

/**
 * Starts `send` for all distinct recipients at once, and waits for every outcome. If any of them
 * has failed, it rejects with an error that lists them.
 *
 * It skips the sender, as `isSelf` identifies it, unless the list names nobody else. The call would
 * then succeed although the message went nowhere, so we let `send` refuse it.
 */
export async function sendToEach<Result>(
  list: readonly To[],
  send: (to: To) => Promise<Result>,
  isSelf?: (to: To) => boolean | undefined,
): Promise<Result[]> {
  const listed = distinctRecipients(list)
  const others = listed.filter((to) => !isSelf?.(to))
  const recipients = others.length > 0 ? others : listed

  const sendings = recipients.map(send)
  const outcomes = await Promise.allSettled(sendings)

  const failures = outcomes.flatMap((outcome, index) =>
    outcome.status === 'rejected' ? { to: recipients[index], error: outcome.reason } : [],
  )
  const cause = failures[0]?.error
  if (!(cause instanceof WaypostError)) {
    // Either nothing has failed, and this resolves to the results, or an argument was invalid, and
    // this rejects with that error as it is.
    return Promise.all(sendings)
  }

  const problem = `${failures.length} of ${recipients.length} recipients failed: ${cause.message}`
  const error = new WaypostError(cause.code, problem, { cause, hint: cause.hint })
  throw Object.assign(error, { failures })
}

/** Resolves as soon as one of the sends does. If all of them fail, rejects like the first. */
export function firstSuccess<Result>(sendings: readonly Promise<Result>[]): Promise<Result> {
  return Promise.any(sendings).catch(({ errors }: AggregateError) => Promise.reject(errors[0]))
}
