// Lets another feature, such as the DAG, make decisions in an agreement. Keys that begin with
// `waypost/` are reserved for features. The application never sees their proposals or decisions,
// and a member abstains on such a key unless a feature has claimed it.

import type { OpenAgreement } from './open-agreement.ts'

export type AgreementAccess = ReturnType<OpenAgreement['access']>

/** Maps each handle that `openAgreement` has returned to its interface for features. */
export const accessByHandle = new WeakMap<object, AgreementAccess>()

/** For features only. `caller` names the public function in the error message. */
export function getAgreementAccess(agreement: object, caller: string): AgreementAccess {
  const access = accessByHandle.get(agreement)
  if (access === undefined) {
    throw new TypeError(
      `${caller}: the first argument must be an agreement, from await openAgreement()`,
    )
  }

  return access
}
