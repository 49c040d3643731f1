// Decides which errors mean that a user's pending posts must be given up.

import { WITHHELD } from '../../../core/access/withheld.ts'
import type { WaypostError } from '../../../core/base/errors.ts'

/**
 * True if the user has been removed, or the document is deleted. An ended login, a hook's `false`,
 * a ban and a misconfigured edge are `not-allowed` too. They may pass, so they cost no posts.
 */
export function hasLostAccess(error: WaypostError | undefined): error is WaypostError {
  if (error?.code !== 'not-allowed') {
    return error?.code === 'removed' || error?.code === 'deleted'
  }

  // The application's `token()` answers 403 for a room that it does not grant.
  const isTokenWithheld = (error.cause as { status?: number } | undefined)?.status === 403
  return isTokenWithheld || Object.values(WITHHELD).some((words) => error.message.startsWith(words))
}
