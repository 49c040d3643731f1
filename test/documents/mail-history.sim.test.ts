// Tests `openMailHistory` with whole clients, in virtual time.

import { beforeEach, expect, it } from 'vitest'
import type { MailHistory } from '../../client/documents/index.ts'
import { errorCode, MINUTE, startTeam, type Team } from '../sim/clients/team.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function open(userId: string, device = 'laptop') {
  const tab = await team.device(userId, device).open()
  const history = await tab.run((waypost) => team.sdk.openMailHistory<string>(waypost, 'dm'))
  const send = (text: string, userId: string) =>
    tab.run(() => history.send(text, { to: { userId } }))

  return { tab, history, send }
}

const linesOf = ({ messages }: MailHistory<string>) =>
  messages.map(({ isOwn, userId, content, state }) => {
    return `${isOwn ? 'to' : 'from'} ${userId}: ${content} (${state})`
  })

it('lists both sides once on each device, even on one that logs in later', async () => {
  const [laptop, phone, bob] = [await open('ada'), await open('ada', 'phone'), await open('bob')]
  await team.advance(MINUTE)

  await bob.send('Lunch?', 'ada')
  await team.advance(MINUTE)
  expect(linesOf(phone.history)).toEqual(['from bob: Lunch? (unread)'])

  await laptop.tab.run(() => laptop.history.markRead('bob'))
  await laptop.send('Yes', 'bob')
  await team.advance(MINUTE)
  const tablet = await open('ada', 'tablet')
  await team.advance(MINUTE)

  for (const { history } of [laptop, phone, tablet]) {
    expect(linesOf(history)).toEqual(['from bob: Lunch? (read)', 'to bob: Yes (delivered)'])
  }

  expect(await tablet.tab.run((waypost) => team.sdk.listDocuments(waypost))).toEqual([])
})

it('does not bring a deleted message back when another device receives it late', async () => {
  const [laptop, phone, bob] = [await open('ada'), await open('ada', 'phone'), await open('bob')]
  await team.advance(MINUTE)
  await phone.tab.run(() => phone.history.close())

  await bob.send('Forget this', 'ada')
  await team.until(() => laptop.history.messages.length === 1)
  await laptop.tab.run(() => laptop.history.delete(laptop.history.messages[0]?.id ?? ''))
  const reopened = await phone.tab.run((waypost) => team.sdk.openMailHistory(waypost, 'dm'))
  await team.advance(MINUTE)

  expect([laptop.history.messages, reopened.messages]).toEqual([[], []])
})

it('rejects a message that cannot be sent, and lists it as failed', async () => {
  const ada = await open('ada')

  expect(await errorCode(ada.send('Hello?', 'nobody'))).toBe('user-unknown')
  expect(linesOf(ada.history)).toEqual(['to nobody: Hello? (failed)'])
})
