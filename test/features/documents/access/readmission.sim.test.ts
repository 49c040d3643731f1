// Tests documents that stay open while their user loses and regains the right to write, in virtual
// time.

import { beforeEach, expect, it } from 'vitest'
import type { Access } from '../../../../client/core/login/create-token.ts'
import { HOUR, MINUTE, SECOND, startTeam, type Team } from '../../../sim/clients/team.ts'
import { createFile } from '../simulated-file.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function logIn() {
  let access: Pick<Access, 'rooms' | 'rights'> = {}
  const auth = async () => {
    const token = await team.token({ userId: 'ada', ...access })
    const secret = await team.secret('ada')
    const grant = {
      network: 'default',
      userId: 'ada',
      token,
      secret,
      issuesSecrets: true,
      loggedInAtMs: 1,
      ...access,
    }

    // The body of a real Response would be read outside virtual time.
    return Object.assign(new Response(), { text: async () => JSON.stringify(grant) })
  }

  const tab = await team.device('ada').open({ auth, identity: undefined, token: undefined })

  async function suspend() {
    await team.advance(MINUTE)
    access = { rooms: [], rights: ['join'] }
    await team.advance(HOUR)
  }

  /** The client asks for a new grant, because its latest one does not list the room. */
  async function readmit() {
    access = {}
    await tab.run((waypost) => waypost.room('team').ready)
    await team.advance(2 * SECOND)
  }

  return { tab, suspend, readmit }
}

it('sends refused edits as soon as the user may write again', async () => {
  const { tab, suspend, readmit } = await logIn()
  const board = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'board').ready)
  const untouched = await tab.run(
    (waypost) => team.sdk.openPrivateDocument(waypost, 'untouched').ready,
  )
  await suspend()

  await tab.run(() => board.doc.getMap().set('title', 'Trip'))
  await team.until(() => board.error)

  let stateEventCount = 0
  untouched.on('state', () => (stateEventCount += 1))
  await readmit()

  expect([board.error, board.saved]).toEqual([undefined, 'edge'])
  expect(stateEventCount).toBe(0)
})

it('uploads a refused file as soon as the user may write again', async () => {
  const { tab, suspend, readmit } = await logIn()
  const board = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'board').ready)
  await suspend()

  tab.device.goOffline()
  await tab.run(() => board.attach(createFile()))
  tab.device.goOnline()
  await team.until(() => board.error)
  await team.advance(MINUTE)
  await readmit()

  expect([board.error, board.saved]).toEqual([undefined, 'edge'])
})
