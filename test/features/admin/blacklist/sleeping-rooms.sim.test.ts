// Tests how soon a ban reaches a room whose members talk directly. Monitoring is off.

import { describe, expect, it } from 'vitest'
import { fillRoom, join, type Member } from '../../../contract/members.ts'
import { ADMIN_TOKEN, DIRECT_GUEST, OPEN_EDGE, startQuietPair } from '../../../rooms/quiet-pair.ts'
import { FakeRequest } from '../../../sim/clients/platform/http.ts'
import { HOUR, MINUTE, SECOND, startTeam, type Team } from '../../../sim/clients/team.ts'

/** Resolves to the status of the response. */
async function ban(team: Team, { id }: Pick<Member, 'id'>): Promise<number> {
  const request = new FakeRequest('https://edge.test/network/blacklist', {
    method: 'POST',
    headers: { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ id, reason: 'admin' }),
  })

  let status = 0
  team.edge.realm.after(0, async () => {
    status = (await team.edge.answer(request)).status
  })

  await team.until(() => status)
  return status
}

/** Makes a method of the matching objects fail, until the returned function is called. */
function breakObjects(team: Team, name: RegExp, brokenMethod: string): () => void {
  let isBroken = true
  for (const [, object] of [...team.edge.objects].filter(([key]) => name.test(key))) {
    const call = object.call.bind(object)
    object.call = (method, ...values) =>
      isBroken && method === brokenMethod
        ? Promise.reject(new Error('overloaded'))
        : call(method, ...values)
  }

  return () => {
    isBroken = false
  }
}

describe('a ban', () => {
  it.each([0, 7])('reaches a room at once after %i hours of sleep', async (hours) => {
    const { team, ada, bob } = await startQuietPair(OPEN_EDGE, DIRECT_GUEST)
    await team.advance(hours * HOUR)

    expect(await ban(team, bob)).toBe(201)
    await team.until(() => ada.room.peers.length === 0 && bob.room.state === 'closed', SECOND)
  })

  it('is as prompt if only the banned peer has used up its allowance of visits', async () => {
    const team = await startTeam({ vars: { ...OPEN_EDGE, ALLOWANCE_SCALE: '0.01' } })
    for (let visit = 0; visit < 2; visit++) {
      await join(team, 'bob', DIRECT_GUEST).then(({ tab }) => tab.close())
    }

    const bob = await join(team, 'bob', DIRECT_GUEST)
    const ada = await join(team, 'ada', DIRECT_GUEST)
    await team.advance(MINUTE)

    await ban(team, bob)
    await team.until(() => ada.room.peers.length === 0, SECOND)
  })

  it('takes at most five minutes if everyone has used up their allowance of visits', async () => {
    const team = await startTeam({ vars: { ...OPEN_EDGE, ALLOWANCE_SCALE: '0.005' } })
    await join(team, 'bob', DIRECT_GUEST).then(({ tab }) => tab.close())
    const { ada, bob } = await fillRoom(team, 3, DIRECT_GUEST)

    await ban(team, bob)
    await team.advance(SECOND)
    expect(ada.room.peers).toHaveLength(2)
    await team.until(() => ada.room.peers.length === 1, 5 * MINUTE)
  })

  it('takes at most five minutes if the visit could not be reported', async () => {
    const { team, ada } = await startQuietPair(OPEN_EDGE, DIRECT_GUEST)
    const repair = breakObjects(team, /#visits/, 'run')
    const cy = await join(team, 'cy', DIRECT_GUEST)
    await team.advance(20 * SECOND)
    repair()

    await ban(team, cy)
    await team.until(() => ada.room.peers.length === 1, 5 * MINUTE)
  })

  it('is reported as incomplete if a room does not answer, and can be repeated', async () => {
    const { team, ada, bob } = await startQuietPair(OPEN_EDGE, DIRECT_GUEST)
    const repair = breakObjects(team, /^ROOMS/, 'refreshBans')
    expect(await ban(team, bob)).toBe(503)

    repair()
    expect(await ban(team, bob)).toBe(201)
    await team.until(() => ada.room.peers.length === 0, SECOND)
  })
})
