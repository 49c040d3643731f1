// Tests that a peer is blacklisted if it ignores the Worker's rate limits.

import { afterEach, expect, it, vi } from 'vitest'
import { REQUEST_REFUSALS_BURST } from '../../../../protocol/core/edge/rate-limit/limits.ts'
import { requestRoute } from '../../../core/admission/gate-requests.edge.ts'
import { deployedWith } from '../../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../../support/clients/passes.ts'
import { CLOSED } from '../../../support/clients/tokens.ts'
import { newPeer } from '../../../support/edge/socket.ts'
import { findListing } from './listings.edge.ts'

// Only the per-peer limit is enabled, because exceeding the per-address limit does not count as an
// offence.
const limits = {
  TEST_RATE_PEER_PER_SECOND: 1,
  RATE_ADDRESS_PER_SECOND: 0,
  TEST_RATE_NETWORK_PER_SECOND: 0,
  OVERLOAD_REQUESTS_PER_SECOND: 0,
  TEST_RATE_LIMIT_LOCAL: 'true',
  RATE_LIMITER: undefined,
}

afterEach(() => vi.restoreAllMocks())

it('the blacklist bans a peer for flooding after hundreds of refused requests', () => {
  return deployedWith(limits, async () => {
    vi.spyOn(Date, 'now').mockReturnValue(Date.now())
    const peer = newPeer()
    const headers = { Authorization: `Bearer ${await passFor(peer)}` }
    const asks = async (times: number) => {
      for (let n = 0; n < times; n++) {
        await requestRoute('/v1/turn', { headers })
      }
    }

    const listing = () => findListing(peer)
    await asks(7 + REQUEST_REFUSALS_BURST)
    expect(await listing()).toBe(undefined)
    await asks(1)
    await expect.poll(listing).toMatchObject({ reason: 'flooding' })
  })
})

it('on a closed edge, the blacklist stores nothing about a flooding caller that has no token', () =>
  deployedWith({ ...limits, ...CLOSED }, async () => {
    vi.spyOn(Date, 'now').mockReturnValue(Date.now())
    const peer = newPeer()
    const headers = { Authorization: `Bearer ${await passFor(peer)}` }

    for (let n = 0; n < 20 + REQUEST_REFUSALS_BURST; n++) {
      expect((await requestRoute('/v1/turn', { headers })).code).toBe('not-allowed')
    }

    expect(await findListing(peer)).toBe(undefined)
  }))
