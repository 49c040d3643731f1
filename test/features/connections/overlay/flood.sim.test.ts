// Tests the rate limit on an overlay's neighbours, with whole clients.

import { expect, it } from 'vitest'
import type { joinOverlay } from '../../../../client/features/connections/index.ts'
import { SECOND, startTeam } from '../../../sim/clients/team.ts'

it('drops the messages of a neighbour that floods it', async () => {
  const team = await startTeam({ entries: ['client/features/connections/index.ts'] })
  const sdk = team.sdk as typeof team.sdk & { joinOverlay: typeof joinOverlay }
  let received = 0

  const join = async (userId: string) => {
    const tab = await team
      .device(userId)
      .open({ relayOnly: false, features: [], identity: undefined })

    return tab.run(async (waypost) => {
      const listener = { neighbour() {}, message: () => void received++ }
      const overlay = await sdk.joinOverlay(waypost, 'news', listener)
      overlay.setGroups('waypost/group/news')
      overlay.setSize(2)

      return { tab, overlay }
    })
  }

  await join('ada')
  const { tab, overlay } = await join('bob')
  await team.advance(10 * SECOND)

  const beganAtMs = team.world.nowMs
  const send = () => overlay.send(overlay.neighbours[0]!, Uint8Array.of(1))
  await tab.run(() => Promise.all(Array.from({ length: 2_000 }, send)))

  // The limit allows a burst of 800, and then 400 a second.
  const allowed = 800 + (400 * (team.world.nowMs - beganAtMs)) / SECOND
  expect(allowed).toBeLessThan(2_000)
  expect(received).toBeGreaterThanOrEqual(800)
  expect(received).toBeLessThanOrEqual(allowed)
})
