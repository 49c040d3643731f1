// Turns a measurement of `npx waypost doctor --deployed` and its goal into a finding.

import { type Finding, outcomes } from '../client/core/doctor/finding.ts'

export const NEEDS_CLOUDFLARE = 'Needs a real deploy.'

export interface Measurement {
  readonly title: string
  readonly goal: string
  readonly measured: string
  readonly isMet: boolean
  /** What to do if the goal is missed. */
  readonly advice: string
  /** Why the goal cannot be judged, if it cannot. */
  readonly skipReason?: string | undefined
}

export function judge({ title, goal, measured, isMet, advice, skipReason }: Measurement): Finding {
  const { ok, bad, skipped } = outcomes(title, title, goal)
  if (skipReason !== undefined) {
    return skipped(skipReason)
  }

  return isMet ? ok(measured) : bad(measured, advice)
}
