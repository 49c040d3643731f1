// Tests what a quiet room costs, and that it still notices whoever must leave. Monitoring is off.

import { describe, expect, it } from 'vitest'
import { fillRoom } from '../contract/members.ts'
import { MINUTE, SECOND, startTeam, type Team } from '../sim/clients/team.ts'
import { DIRECT, DIRECT_GUEST, OPEN_EDGE, startQuietPair } from './quiet-pair.ts'

async function countMessages(team: Team, ms: number): Promise<number> {
  const before = team.edge.total('socketMessages')
  await team.advance(ms)
  return team.edge.total('socketMessages') - before
}

describe('a quiet pair', () => {
  it.each([
    ['an open edge', OPEN_EDGE, DIRECT_GUEST],
    ['a closed edge', {}, DIRECT],
  ])('with a direct link sends %s no messages', async (_, vars, options) => {
    const { team, ada } = await startQuietPair(vars, options)

    expect(await countMessages(team, 24 * MINUTE)).toBe(0)
    expect(ada.room.peers).toMatchObject([{ state: 'connected', via: 'direct' }])
  })

  it('without one sweeps at most three times a minute', async () => {
    const { team } = await startQuietPair({}, {})
    expect(await countMessages(team, 10 * MINUTE)).toBeLessThanOrEqual(30)
  })

  it('asks for the time about once a minute while the application reads the clock', async () => {
    const { team, ada } = await startQuietPair({}, DIRECT)
    for (let ms = 0; ms < 10 * MINUTE; ms += SECOND) {
      ada.tab.start(() => ada.room.now(), ms)
    }

    expect(await countMessages(team, 10 * MINUTE)).toBeOneOf([8, 9, 10, 11])
  })
})

describe('a sleeping room', () => {
  it('loses a frozen member within 45 seconds', async () => {
    const { team, ada, bob } = await startQuietPair({}, DIRECT)

    bob.tab.page.suspend()
    await team.until(() => ada.room.peers.length === 0, 45 * SECOND)
  })

  it('loses a member that stops renewing its lease, although its direct link works', async () => {
    const { team, ada, bob } = await startQuietPair({}, DIRECT)

    // Nine minutes of the lease remain. A ping interval and the grace period follow.
    bob.tab.page.refusedUntilMs = Number.POSITIVE_INFINITY
    await team.until(() => ada.room.peers.length === 0, 9 * MINUTE + 41 * SECOND)
  })

  it('notices a member that has silently lost only the edge, although its link works', async () => {
    const { team, ada, bob } = await startQuietPair(OPEN_EDGE, DIRECT_GUEST)

    bob.tab.page.refusedUntilMs = Number.POSITIVE_INFINITY
    bob.tab.page.breakConnections({ page: true, edge: false })
    await team.until(() => ada.room.peers.length === 0, 45 * SECOND)
  })
})

it('ten members need few messages to link with each other', async () => {
  const team = await startTeam()
  const { ada } = await fillRoom(team, 10, DIRECT)

  expect(ada.room.peers.map(({ via }) => via)).toEqual(Array(9).fill('direct'))
  expect(team.edge.total('socketMessages')).toBeLessThan(445)
})
