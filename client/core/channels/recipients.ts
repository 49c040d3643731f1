// Calls whose `to` is a list of recipients.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { To } from '../api.ts'
import { parseRecipient } from '../base/endpoint.ts'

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
export function distinctRecipients(recipients: readonly To[]): To[] {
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

/** False for the errors which promise that a message was not delivered (docs/guarantees.md). */
export function mayHaveArrived({ code }: WaypostError): boolean {
  return !['declined', 'not-allowed', 'too-large', 'queue-full'].includes(code)
}

/** Chooses one of several sends' errors. A refusal must not hide a copy that may have arrived. */
function decisiveError(errors: readonly WaypostError[]): WaypostError | undefined {
  return errors.find(mayHaveArrived) ?? errors[0]
}

/**
 * Starts `send` for all distinct recipients at once, and waits for every outcome. If any of them
 * has failed, it rejects with an error that lists the failures. An invalid argument is a mistake in
 * the whole call, so if that is the decisive failure, it rejects with that error as it is.
 */
export async function sendToEach<Result>(
  list: readonly To[],
  send: (to: To) => Promise<Result>,
): Promise<Result[]> {
  const recipients = distinctRecipients(list)
  const sendings = recipients.map(send)
  const outcomes = await Promise.allSettled(sendings)

  const failures = outcomes.flatMap((outcome, index) =>
    outcome.status === 'rejected' ? { to: recipients[index], error: outcome.reason } : [],
  )
  if (failures.length === 0) {
    return Promise.all(sendings)
  }

  const cause = decisiveError(failures.map(({ error }) => error))
  if (!(cause instanceof WaypostError)) {
    throw cause
  }

  const problem = `${failures.length} of ${recipients.length} recipients failed: ${cause.message}`
  const error = new WaypostError(cause.code, problem, { cause, hint: cause.hint })
  throw Object.assign(error, { failures })
}

/** Resolves as soon as one of the sends does. If all of them fail, rejects with `decisiveError`. */
export function firstSuccess<Result>(sendings: readonly Promise<Result>[]): Promise<Result> {
  return Promise.any(sendings).catch(({ errors }: AggregateError) =>
    Promise.reject(decisiveError(errors)),
  )
}
