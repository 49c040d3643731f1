// Tests when `backend.signOutEverywhere()` calls the edge. login.client.test.ts covers its effects.

import { expect, it, onTestFinished, vi } from 'vitest'
import { loginCalls } from '../../../../client/features/server/logins.ts'
import { Transport } from '../../../../client/features/server/transport.ts'
import { REVOCATION_TIMEOUT_MS } from '../../../../protocol/core/access/revocation.ts'
import { SECOND_MS } from '../../../../protocol/core/base/units.ts'

const THIS_SECOND_MS = Date.UTC(2027, 0, 1)
const NEXT_SECOND_MS = THIS_SECOND_MS + SECOND_MS

// A page whose sockets are revoked asks the login handler at once. If the call waited after the
// revocation, the page would ask before the application has given it a new cookie.
it.each([0, 400, 999])(
  'waits for the next second before it revokes, and not afterwards (called at %i ms)',
  async (offsetMs) => {
    vi.useFakeTimers({ now: THIS_SECOND_MS + offsetMs })
    onTestFinished(() => void vi.useRealTimers())

    const transport = new Transport({}, {})
    let revokedAtMs = 0
    const call = vi.spyOn(transport, 'callRoute').mockImplementation(async () => {
      revokedAtMs = Date.now()
      return { hasEnded: true }
    })

    const signingOut = loginCalls(transport, {}).signOutEverywhere('ada')
    const [resolvedAtMs] = await Promise.all([
      signingOut.then(() => Date.now()),
      vi.runAllTimersAsync(),
    ])

    expect(revokedAtMs).toBeGreaterThanOrEqual(NEXT_SECOND_MS)
    expect(resolvedAtMs).toBe(revokedAtMs)
    expect(call).toHaveBeenCalledExactlyOnceWith(
      'sign-out-everywhere',
      {
        userId: 'ada',
        loginsUntilMs: NEXT_SECOND_MS - 1,
        isByServer: true,
        nowMs: revokedAtMs,
      },
      REVOCATION_TIMEOUT_MS,
    )
  },
)
