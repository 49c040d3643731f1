// Many people can share one IP address. The default limits must not get in their way, and must
// still bound what an attacker can do from one address.

import { expect, it, vi } from 'vitest'
import { FakeRequest } from '../../sim/clients/platform/http.ts'
import { Device, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'

const SHARED_ADDRESS = '203.0.113.1'
const PASSWORD = '3b241101-e2bb-4255-8caf-4136c566a962'
/** The clients' own backoff takes a few seconds, wherever they are. */
const RETURN_MS_MAX = 8 * SECOND

function openAtSharedAddress(team: Team, userId: string) {
  return new Device(team, userId, userId, SHARED_ADDRESS).open({ features: [team.sdk.openMail] })
}

it('lets a class of 50 return from a deploy at once, without `leave` or `missed`', async () => {
  const team = await startTeam()
  const handles: { readonly state: string }[] = []
  const events: string[] = []
  const areAllOnline = () => handles.every(({ state }) => state === 'online')

  // As in the tutorial, each page has three sockets: for a room, its document and mail.
  for (let index = 0; index < 50; index++) {
    const tab = await openAtSharedAddress(team, `pupil${index}`)
    await tab.run((waypost) => {
      const room = waypost.room(`desk ${Math.floor(index / 2)}`, { password: PASSWORD })
      room.on('leave', () => events.push('leave'))
      room.on('missed', () => events.push('missed'))
      handles.push(room, team.sdk.openDocument(room))
    })
  }

  await team.until(areAllOnline)
  await team.advance(5 * SECOND)

  team.edge.restart(SECOND)
  await team.advance(SECOND)
  expect(areAllOnline()).toBe(false)

  const answer = vi.spyOn(team.edge, 'answer')
  await team.until(areAllOnline, RETURN_MS_MAX)
  await team.advance(30 * SECOND)
  expect(events).toEqual([])

  // No socket needed a second attempt, so the shared address has delayed nobody.
  const upgrades = answer.mock.calls.flat().filter(({ headers }) => headers.has('Upgrade'))
  expect(upgrades.length).toBe(3 * 50)
})

it('bounds a flood of new sockets from one address, and still admits others', async () => {
  const team = await startTeam()
  const { edge } = team

  // The attacker repeats the joins of several peers, so that no peer reaches its own limit.
  const answer = vi.spyOn(edge, 'answer')
  for (let index = 0; index < 4; index++) {
    const tab = await openAtSharedAddress(team, `mallory${index}`)
    await tab.run((waypost) => waypost.room(`own-${index}`).ready)
  }

  const joins = answer.mock.calls.flat().filter(({ url }) => url.includes('/rooms/own-'))
  answer.mockRestore()

  // It tries 1,600 sockets in four seconds, which is too slow for the load shedder to notice.
  for (let round = 0; round < 400; round++) {
    for (const { url, headers } of joins) {
      const request = new FakeRequest(url.replace('own-', `flood-${round}-`), { headers })
      edge.realm.run(() => void edge.answer(request))
    }

    await team.advance(10)
  }

  // Sockets may use 900 requests of an address's burst, and it gains 100 each second.
  const reached = [...edge.objects.keys()].filter((name) => name.includes('flood-'))
  expect(reached.length).toBeGreaterThan(900)
  expect(reached.length).toBeLessThanOrEqual(900 + 4 * 100)

  const ada = await team.device('ada').open()
  await ada.run((waypost) => waypost.room('lobby').ready, SECOND)
})
