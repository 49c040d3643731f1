// Signing out tells the edge a few things. Those steps are optional, because a client that has no
// login to end must be able to sign out while it is offline.

import { withDeadline } from '../../../protocol/core/base/promises.ts'

export const OPTIONAL_STEP_TIMEOUT_MS = 3_000

/** Resolves when the step has succeeded, has failed, or has taken too long. */
export async function waitBestEffort(
  step: Promise<unknown> | undefined,
  timeoutMs = OPTIONAL_STEP_TIMEOUT_MS,
): Promise<void> {
  const stopWaiting = () => {}
  await withDeadline(Promise.allSettled([step]), timeoutMs, stopWaiting)
}
