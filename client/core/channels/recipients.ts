// Calls whose `to` is a list of recipients.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { To } from '../api.ts'
import { parseRecipient } from '../base/recipient.ts'

export function isList(to: To | readonly To[] | undefined): to is readonly To[] {
  return Array.isArray(to)
}

/** Returns the names of a recipient's tab, peer and user, as far as it has them, in that order. */
function namesFromNarrowest(to: To): string[] {
  const { connectionId: tabId, id: peerId, userId } = parseRecipient(to)

  // Applications choose their user ids. The prefix keeps them apart from the other two kinds.
  const names = [tabId, peerId, userId && `user ${userId}`]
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
 * Leaves out the sender, unless the list names nobody else. The call would then succeed although
 * the message went nowhere, so we keep the sender, and let the send fail.
 */
function withoutSelfUnlessAlone(recipients: To[], isSelf?: (to: To) => boolean): To[] {
  const others = recipients.filter((to) => !isSelf?.(to))
  return others.length > 0 ? others : recipients
}

/**
 * Starts `send` for all distinct recipients at once, and waits for every outcome. If any of them
 * has failed, it rejects with an error that lists the failures. An invalid argument is a mistake in
 * the whole call, so if that is the first failure, it rejects with that error as it is.
 */
export async function sendToEach<Result>(
  list: readonly To[],
  send: (to: To) => Promise<Result>,
  isSelf?: (to: To) => boolean,
): Promise<Result[]> {
  const recipients = withoutSelfUnlessAlone(distinctRecipients(list), isSelf)
  const sendings = recipients.map(send)
  const outcomes = await Promise.allSettled(sendings)

  const failures = outcomes.flatMap((outcome, index) =>
    outcome.status === 'rejected' ? { to: recipients[index], error: outcome.reason } : [],
  )
  if (failures.length === 0) {
    return Promise.all(sendings)
  }

  const cause = failures[0]?.error
  if (!(cause instanceof WaypostError)) {
    throw cause
  }

  const problem = `${failures.length} of ${recipients.length} recipients failed: ${cause.message}`
  const error = new WaypostError(cause.code, problem, { cause, hint: cause.hint })
  throw Object.assign(error, { failures })
}

/** Resolves as soon as one of the sends does. If all of them fail, rejects like the first. */
export function firstSuccess<Result>(sendings: readonly Promise<Result>[]): Promise<Result> {
  return Promise.any(sendings).catch(({ errors }: AggregateError) => Promise.reject(errors[0]))
}
