// Ends all of a user's logins from the application's server.

import { NEEDS_LOGIN_TIME } from '../../protocol/core/access/login.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { SECOND_MS } from '../../protocol/core/base/units.ts'
import type { Transport } from './transport.ts'

/** A timer can fire slightly before `Date.now()` has reached its time. */
const TIMER_MARGIN_MS = 5

/** Resolves to the times up to which the edge should end a user's logins and tokens. */
export async function waitForLoginCutoff(): Promise<{ loginsUntilMs: number; nowMs: number }> {
  // Many applications date their logins in whole seconds. To tell the old logins from a new one, we
  // therefore end those before the next whole second, and wait until that has begun.
  //
  // We wait before revoking rather than after it. The calling page reconnects when its sockets are
  // revoked, and should have its new cookie before it asks the handler again.
  const nextSecondMs = (Math.floor(Date.now() / SECOND_MS) + 1) * SECOND_MS
  await sleep(nextSecondMs + TIMER_MARGIN_MS - Date.now())

  return { loginsUntilMs: nextSecondMs - 1, nowMs: Date.now() }
}

export async function signOutEverywhere(
  transport: Transport,
  userId: string,
  { isByServer }: { readonly isByServer: boolean },
): Promise<void> {
  const body = { userId, ...(await waitForLoginCutoff()), isByServer }
  const { hasEnded } = await transport.callRoute<{ hasEnded: boolean }>('sign-out-everywhere', body)

  if (!hasEnded) {
    const problem = `the tokens of '${userId}' were revoked, but the logins cannot be ended`
    throw new WaypostError('unsupported', problem, { hint: NEEDS_LOGIN_TIME })
  }
}
