// Who can read a room's broadcasts, with whole clients. Eve's client is modified to go on
// listening, and the edge passes her everything that Bob gets.

import { beforeEach, describe, expect, it } from 'vitest'
import { CARD_LIFETIME_MS } from '../../protocol/core/link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../protocol/core/webrtc/negotiation/limits.ts'
import { FORMER_HOLDER_MS } from '../../protocol/rooms/delivery/keys.ts'
import { fillRoom, join, type Member, numbers, ROOM_SIZES, watch } from '../contract/members.ts'
import { FakeRequest } from '../sim/clients/platform/http.ts'
import { HOUR, MINUTE, SECOND, startTeam, type Team } from '../sim/clients/team.ts'
import { clientOf, EdgeInClient, peeringOf } from './edge-in-client.ts'

const ADMIN_TOKEN = 'a token for the administrator of the simulated edge'
const [SMALL, LARGE] = ROOM_SIZES as [number, number]

let team: Team
beforeEach(async () => {
  // A ban finds the members of these rooms through the metrics.
  team = await startTeam({ vars: { ADMIN_TOKEN, REPORT_EVERY_MS: 300_000 } })
})

const say = (member: Member, text: string) => member.tab.run(() => member.chat.send(text))

/** From now on, Eve hears nothing of her own removal, but of Bob's newcomers and his log. */
function eavesdrop(eve: Member, bob: Member): EdgeInClient {
  const atEve = new EdgeInClient(eve)
  atEve.rewrite = () => []
  eve.tab.page.downStalledUntilMs = team.world.nowMs + HOUR

  new EdgeInClient(bob).rewrite = (event) => {
    if (event.kind === 'arrived' || (event.kind === 'received' && event.frameKind === 'logged')) {
      atEve.inject(event)
    }

    return [event]
  }

  return atEve
}

function ban({ id }: Member): void {
  const request = new FakeRequest('https://edge.test/network/blacklist', {
    method: 'POST',
    headers: { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({
      network: 'default',
      id,
      reason: 'admin',
      untilMs: team.world.nowMs + HOUR,
    }),
  })

  team.edge.realm.after(0, () => void team.edge.answer(request))
}

describe.each(ROOM_SIZES)('in a room of %i', (size) => {
  it('a banned member reads nothing from the moment that the sender knows', async () => {
    const { ada, bob, cy: eve } = await fillRoom(team, size)
    await say(ada, 'first')
    await team.advance(5 * SECOND)
    eavesdrop(eve, bob)
    await say(ada, 'before')

    ban(eve)
    await team.until(() => ada.events.includes('leave cy'))
    await say(ada, 'after')
    await say(await join(team, 'dan'), 'from a newcomer')
    await team.advance(MINUTE)

    expect(bob.received).toEqual(['first', 'before', 'after', 'from a newcomer'])
    expect(eve.received).toEqual(['first', 'before'])
  })
})

describe('a member that has left', () => {
  async function leave(size: number) {
    const { ada, bob, cy: eve } = await fillRoom(team, size)
    await say(ada, 'before')
    await team.advance(5 * SECOND)

    const { connection } = eavesdrop(eve, bob)
    eve.tab.start(() => connection.dispatch({ kind: 'leave' }))
    await team.until(() => ada.events.includes('leave cy'))

    return { ada, bob, eve }
  }

  it('reads nothing more in a small room', async () => {
    const { ada, bob, eve } = await leave(SMALL)
    await say(ada, 'after')
    await team.advance(MINUTE)

    expect([bob.received, eve.received]).toEqual([['before', 'after'], ['before']])
  })

  it('reads a large room for 30 seconds, and no longer from one who joins meanwhile', async () => {
    const { ada, bob, eve } = await leave(LARGE)
    const endsAtMs = team.world.nowMs + FORMER_HOLDER_MS

    await team.advance(10 * SECOND)
    const dan = await join(team, 'dan')
    await say(dan, 'early')

    await team.advance(endsAtMs + SECOND - team.world.nowMs)
    await say(dan, 'late')
    await say(ada, 'later')
    await team.advance(MINUTE)

    expect(bob.received).toEqual(['before', 'early', 'late', 'later'])
    expect(eve.received).toEqual(['before', 'early'])
  })
})

it('a newcomer in a small room cannot read a recording of what was sent before', async () => {
  const { ada, bob } = await fillRoom(team, SMALL)
  const atBob = new EdgeInClient(bob)
  await say(ada, 'before')
  await team.advance(SECOND)
  const recording = atBob.recording.filter(
    (event) => 'frameKind' in event && event.frameKind === 'logged',
  )

  // An honest client would skip frames from before its join without trying them.
  const eve = await join(team, 'eve')
  const atEve = new EdgeInClient(eve)
  atEve.connection.machine.firstSinceMs = 1
  atEve.inject(...recording)
  await team.advance(MINUTE)

  expect([eve.received, clientOf(eve).drops.of('no-key')]).toEqual([[], 1])
})

it('a member whose return makes the room large does not wait for keys that it may not have', async () => {
  const { cy, members } = await fillRoom(team, SMALL_ROOM_PEERS_MAX + 1)
  const others = members.filter((member) => member !== cy)
  const sayAll = (text: string) => {
    for (const { tab, chat } of others) {
      tab.start(() => chat.send(text))
    }
  }

  cy.device.goOffline()
  await team.advance(50 * SECOND)

  // The others have not heard of the return yet, and use keys of which Cy is no reader.
  for (const { tab } of others) {
    tab.page.downStalledUntilMs = team.world.nowMs + 3 * SECOND
  }

  cy.device.goOnline()
  await team.advance(2 * SECOND)
  sayAll('unreadable')
  await team.advance(2 * SECOND)
  sayAll('welcome back')
  await team.advance(2 * SECOND)

  expect(cy.received).toEqual(others.map(() => 'welcome back'))
})

it('clients replace their cards after a day, without a leave or a lost message', async () => {
  const ada = await join(team, 'ada')
  const bob = await join(team, 'bob')

  // Sleeping through most of the day saves simulating its pings.
  await team.advance(SECOND)
  ada.device.sleep(CARD_LIFETIME_MS - 5 * MINUTE)
  bob.device.sleep(CARD_LIFETIME_MS - 5 * MINUTE)
  await team.advance(CARD_LIFETIME_MS - 10 * SECOND)
  ada.events.length = 0
  bob.events.length = 0

  const cardNumbers = () => [ada, bob].map((member) => peeringOf(member).links.ownKeys.cardNumber)
  expect(cardNumbers()).toEqual([1, 1])
  const atBob = new EdgeInClient(bob)

  for (const number of numbers(200)) {
    watch(ada.tab, () => ada.chat.send(number, number % 2 === 0 ? { to: bob.id } : {}))
    watch(bob.tab, () => bob.chat.send(number, { to: ada.id }))
    await team.advance(100)
  }

  await team.advance(SECOND)
  expect(cardNumbers()).toEqual([2, 2])
  expect([ada.received, bob.received]).toEqual([numbers(200), numbers(200)])
  expect([ada.events, bob.events]).toEqual([[], []])

  // Bob has forgotten the key of Ada's first frames.
  atBob.inject(...atBob.recording.slice(0, 10))
  await team.advance(SECOND)
  expect(clientOf(bob).drops.of('stale')).toBeGreaterThan(0)
})

it.each([
  ['an ephemeral', { identity: undefined }, { roundTrips: 0, billed: 7 }],
  ['a persistent', {}, { roundTrips: 1, billed: 8 }],
])('a large room offers its keys to a newcomer with %s identity', async (_, options, expected) => {
  const oneWayMs = 200
  const { members } = await fillRoom(team, LARGE)
  const tab = await team.device('dan').open({ features: [], ...options })

  // Only the newcomer is far from the edge, so its time counts its round trips.
  for (const member of members) {
    member.tab.page.baseLatencyMs = 1
  }
  tab.page.baseLatencyMs = oneWayMs

  const countBilled = () => team.edge.total('socketMessages')
  const atJoin = { nowMs: 0, billed: 0 }
  tab.page.intercept = (request, forward) => {
    if (request.url.includes('/rooms/lobby')) {
      Object.assign(atJoin, { nowMs: team.world.nowMs, billed: countBilled() })
    }

    return forward()
  }

  const readyAtMs = await tab.run(async (waypost) => {
    const { peers } = await waypost.room('lobby', { presence: { mood: 'new' } }).ready
    expect(peers.map(({ presence }) => presence.mood)).toEqual(members.map(() => 'calm'))
    return team.world.nowMs
  })
  await team.advance(2 * SECOND)

  const welcomedAtMs = atJoin.nowMs + oneWayMs
  const roundTrips = Math.round((readyAtMs - welcomedAtMs) / (2 * oneWayMs))
  expect({ roundTrips, billed: countBilled() - atJoin.billed }).toEqual(expected)
  expect(members[0]?.peer('dan')?.presence).toEqual({ mood: 'new' })
})
