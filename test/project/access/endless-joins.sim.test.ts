// Tests that joining ever new rooms costs a user no allowance, but cannot make the directory write
// without end.

import { describe, expect, it } from 'vitest'
import type { Backend } from '../../../client/features/server/index.ts'
import { FULL_BUCKET, overdraw } from '../../../protocol/core/base/token-bucket.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import {
  ENTRY_CACHE_MS,
  NEW_OBJECTS_RATE,
  OBJECT_REFILLS_RATE,
  OBJECTS_PER_LOGIN_MAX,
} from '../../../protocol/features/users/limits.ts'
import { FakeRequest } from '../../sim/clients/platform/http.ts'
import { SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { BACKEND_SECRET, TOKEN_SECRET } from '../../support/clients/tokens.ts'

const LIST_KEY = 'sockets/"eve"'
const REFUSAL = expect.stringContaining('thousands of rooms')

/** Eve has no allowance at all. */
async function fillList() {
  const team = await startTeam({ vars: { ALLOWANCE_SCALE: '0.00001', REPORT_EVERY_MS: 0 } })
  const eve = await team.device('eve').open({ identity: undefined, features: [] })
  let roomCount = 0

  /** Resolves to the errors with which the rooms have ended up. */
  const joinNewRooms = async (count: number) => {
    const errors = new Set<string | undefined>()
    for (let index = 0; index < count; index++) {
      const room = await eve.run((waypost) => waypost.room(`room ${roomCount++}`))
      room.on('state', (_, error) => errors.add(error?.message))
      await team.advance(SECOND)
      await eve.run(() => room.close())
    }

    return [...errors].filter((message) => message !== undefined)
  }

  await joinNewRooms(OBJECTS_PER_LOGIN_MAX)
  const objects = [...team.edge.objects.values()]
  const shard = objects.find(({ storage }) => storage.kv.get(LIST_KEY))!.storage.kv

  /** Skips the joins that would leave Eve this many for the day. */
  const leaveOnly = (count: number) => {
    const bucket = overdraw(
      FULL_BUCKET,
      NEW_OBJECTS_RATE,
      NEW_OBJECTS_RATE.burst - count,
      team.world.nowMs,
    )
    shard.put(LIST_KEY, { ...(shard.get(LIST_KEY) as object), bucket })
  }

  const server = await team.device('server').open({ identity: undefined, features: [] })
  const callBackend = (call: (backend: Backend) => Promise<unknown>) =>
    server.run(() =>
      call(team.sdk.createBackend({ TOKEN_SECRET, BACKEND_SECRET }, { edge: 'https://edge.test' })),
    )

  return { team, joinNewRooms, leaveOnly, callBackend }
}

type Scene = Awaited<ReturnType<typeof fillList>>

it('admits a user to further rooms', async () => {
  const { joinNewRooms } = await fillList()

  expect(await joinNewRooms(40)).toEqual([])
})

it("refuses further rooms, and says why, once the day's are used up", async () => {
  const { team, joinNewRooms, leaveOnly } = await fillList()
  leaveOnly(20)

  expect(await joinNewRooms(20)).toEqual([])
  expect(await joinNewRooms(20)).toEqual([REFUSAL])

  await team.advance(DAY_MS)
  expect(await joinNewRooms(20)).toEqual([])
})

it("goes on refusing after a revocation has emptied the user's list", async () => {
  const { callBackend, joinNewRooms, leaveOnly } = await fillList()
  leaveOnly(0)

  await callBackend((backend) => backend.revoke('eve'))

  expect(await joinNewRooms(20)).toEqual([REFUSAL])
})

describe('after a thief has used up the rate', () => {
  /** Resolves to true if a new device gets into a few rooms after `endLogins`. */
  async function admitsAfter(scene: Scene, endLogins: (backend: Backend) => Promise<unknown>) {
    const { team, callBackend, leaveOnly } = scene
    leaveOnly(0)
    await callBackend(endLogins)
    await team.advance(ENTRY_CACHE_MS)

    const access = { loggedInAt: new Date(team.world.nowMs) }
    const owner = await team.device('eve').open({ identity: undefined, features: [], access })
    const rooms = await owner.run((waypost) => [...'abcdef'].map((name) => waypost.room(name)))
    for (const room of rooms) {
      room.on('state', () => {})
    }
    await team.advance(2 * SECOND)

    const isAdmitted = rooms.every(({ state }) => state === 'online')
    await owner.close()
    return isAdmitted
  }

  const askAsUser = (team: Team) => (backend: Backend) => {
    const body = JSON.stringify({ action: 'sign-out-everywhere' })
    const headers = { 'Content-Type': 'application/json' }
    const request = new FakeRequest('https://app.test/', { method: 'POST', headers, body })

    const access = { userId: 'eve', loggedInAt: new Date(team.world.nowMs) }
    return backend.authorize(request as unknown as Request, access)
  }

  it('the user gets in by ending all logins, but only a few times a day', async () => {
    const scene = await fillList()

    const outcomes: boolean[] = []
    while (outcomes.length <= OBJECT_REFILLS_RATE.burst) {
      outcomes.push(await admitsAfter(scene, askAsUser(scene.team)))
    }

    expect(outcomes.indexOf(false)).toBe(OBJECT_REFILLS_RATE.burst)
  })

  it("the application's server can always let the user in", async () => {
    const scene = await fillList()

    for (let count = 0; count <= OBJECT_REFILLS_RATE.burst; count++) {
      expect(await admitsAfter(scene, (backend) => backend.signOutEverywhere('eve'))).toBe(true)
    }
  })
})
