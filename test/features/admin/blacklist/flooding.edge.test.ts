// A client that mails 1,000 users exceeds its rate limit many times, and must not be banned for it.

import { afterEach, expect, it, vi } from 'vitest'
import { codes, newAddress, requestRoute } from '../../../core/admission/gate-requests.edge.ts'
import { deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../../support/clients/passes.ts'
import { newPeer } from '../../../support/edge/socket.ts'
import { freezeClock } from '../../../support/time/frozen-clock.ts'
import { findListing } from './listings.edge.ts'

// No other limit may refuse the requests before the peer's own does.
const limits = {
  TEST_RATE_PEER_PER_SECOND: 1,
  OVERLOAD_REQUESTS_PER_SECOND: 0,
  RATE_LIMITER: undefined,
}

afterEach(() => vi.restoreAllMocks())

it('refuses a peer that exceeds its request rate hundreds of times, but does not ban it', () =>
  deployedWith(limits, async () => {
    freezeClock()
    const peer = newPeer()
    const from = newAddress()
    const headers = { Authorization: `Bearer ${await passFor(peer)}` }

    const answers = await codes(() => requestRoute('/v1/turn', { from, headers }), 550)

    expect(answers.at(-1)).toBe('rate-limited')
    expect(await findListing(peer)).toBe(undefined)
  }))
