// Tests how mail depends on the tokens of a closed edge.

import { beforeEach, expect, it } from 'vitest'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { FakeRequest, FakeResponse } from '../../sim/clients/platform/http.ts'
import {
  errorCode,
  HOUR,
  MINUTE,
  startTeam,
  type TabOptions,
  type Team,
} from '../../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const open = (userId: string, options?: TabOptions) =>
  openCorrespondent(team.device(userId), options)
const expiresIn = (ms: number) => ({ expiresAt: new Date(team.world.nowMs + ms) })

it('accepts mail only from users whose token grants the mail right', async () => {
  const ada = await open('ada')
  const bob = await open('bob', { access: { rights: ['mail'] } })
  const eve = await open('eve', { access: { rights: ['join'] } })
  expect(await errorCode(eve.send('spam', { to: bob.id }))).toBe('not-allowed')

  const anonymous = new FakeRequest(`https://edge.test/v1/mailboxes/${bob.id}/prekeys`)
  expect(await eve.tab.run(() => team.edge.answer(anonymous))).toMatchObject({ status: 401 })

  await ada.send('hello', { to: bob.id })
  await team.advance(MINUTE)
  expect(bob.messages).toEqual(['hello'])
})

it('still delivers a message when two tokens in a row expire in flight', async () => {
  const bob = await open('bob')
  const ada = await open('ada')

  let refusals = 0
  ada.tab.page.intercept = async (request, forward) => {
    if (request.url.includes(`mailboxes/${bob.id}`) && refusals < 2) {
      refusals++
      const [pass] = request.headers.get('Authorization')?.split(/\.(?=[^.]*$)/) ?? []
      const expired = await team.token({ userId: 'ada', ...expiresIn(-HOUR) })
      request.headers.set('Authorization', `${pass}.${Buffer.from(expired).toString('base64url')}`)
    }

    return forward()
  }

  expect(await ada.send('hello', { to: bob.id })).toMatchObject({ via: 'mailbox' })
  expect(refusals).toBe(2)
})

it('reports queued mail as failed when the application refuses the user permanently', async () => {
  let status = 502
  const token = async () => new FakeResponse('an error page', { status }) as unknown as Response
  const bob = await open('bob')
  const ada = await open('ada', { token })
  const { messageId } = await ada.send('hello', { to: bob.id }).catch((error) => error)

  status = 403
  await team.until(() => ada.receipts.length > 0)
  const error = { code: 'not-allowed', message: expect.any(String) }
  expect(ada.receipts).toEqual([{ id: messageId, to: bob.id, state: 'failed', error }])
})

it('keeps a mailbox socket open while its token is valid, and closes it after the token expires', async () => {
  const valid = await open('ada')
  const expiring = await open('bob', { access: expiresIn(2 * MINUTE) })
  const [socket] = valid.tab.page.connections
  expect(await expiring.status()).toMatchObject({ state: 'open' })

  await team.advance(5 * MINUTE)
  expect(await expiring.status()).toMatchObject({ state: 'failed' })
  expect(await valid.status()).toMatchObject({ state: 'open' })
  expect(socket && valid.tab.page.connections.has(socket)).toBe(true)
})
