// A client tries to enrol in the user directories of all of its edges at once (enrolment.ts). This
// file combines those attempts into the one outcome that the client's start waits for.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { mustFailConnect } from './enrolment-errors.ts'

export type FirstOutcome =
  | { readonly kind: 'accepted' }
  /** `firstError` is the failure at the preferred edge. */
  | { readonly kind: 'allFailed'; readonly firstError: unknown }

/**
 * Waits until one edge has accepted us, so that an application can start while another is down.
 * Rejects at once if an edge first gives a refusal that must fail the start.
 */
export function waitForAcceptance(attempts: readonly Promise<void>[]): Promise<FirstOutcome> {
  const outcome = Promise.withResolvers<FirstOutcome>()

  const onAccepted = () => outcome.resolve({ kind: 'accepted' })
  const onFailed = (error: WaypostError) => {
    if (mustFailConnect(error)) {
      outcome.reject(error)
    }

    return error
  }

  // Once all attempts have ended, the outcome is still open only if none was accepted. In that case
  // every result is an error. Otherwise, this second `resolve` does nothing.
  const results = Promise.all(attempts.map((attempt) => attempt.then(onAccepted, onFailed)))
  void results.then(([firstError]) => outcome.resolve({ kind: 'allFailed', firstError }))

  return outcome.promise
}
