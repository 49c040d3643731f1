// Tests the `schema` option of `openMailHistory` with whole clients, in virtual time.

import { beforeEach, expect, it } from 'vitest'
import type { Schema } from '../../../client/host/index.ts'
import { MINUTE, startTeam, type Team } from '../../sim/clients/team.ts'

const checkText = (value: unknown) =>
  typeof value === 'string' ? { value } : { issues: [{ message: 'expected a string' }] }

const TEXT: Schema<unknown> = { '~standard': { validate: checkText } }
const ASYNC_TEXT: Schema<unknown> = { '~standard': { validate: async (value) => checkText(value) } }

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function open(userId: string, schema?: Schema<unknown>, device = 'laptop') {
  const tab = await team.device(userId, device).open()
  const history = await tab.run((waypost) =>
    team.sdk.openMailHistory(waypost, 'dm', schema && { schema }),
  )
  const send = (content: unknown, userId: string) =>
    tab.run(() => history.send(content, { to: { userId } }))

  return { tab, history, send, contents: () => history.messages.map(({ content }) => content) }
}

it.each([
  ['synchronous', TEXT],
  ['asynchronous', ASYNC_TEXT],
])('hides stored messages that do not match a %s schema, but keeps them', async (_, schema) => {
  const [ada, dee] = [await open('ada'), await open('dee')]
  await dee.send(null, 'ada')
  await team.advance(MINUTE)
  await dee.send('Hi', 'ada')
  await team.advance(MINUTE)

  const phone = await open('ada', schema, 'phone')
  await phone.tab.run(() => phone.history.on('change', phone.contents))
  await team.advance(MINUTE)

  expect(phone.contents()).toEqual(['Hi'])
  expect(phone.history.unread.get('dee')).toBe(1)
  expect(ada.contents()).toEqual([null, 'Hi'])
})

it.each([
  ['synchronous', TEXT],
  ['asynchronous', ASYNC_TEXT],
])('lets the application delete the messages that a %s schema rejects', async (_, schema) => {
  const [ada, dee] = [await open('ada'), await open('dee')]
  await dee.send(42, 'ada')
  await dee.send('Hi', 'ada')
  await team.advance(MINUTE)

  const { tab, history } = await open('ada', schema, 'phone')
  await tab.run(() => history.on('change', () => history.invalid))
  await team.advance(MINUTE)
  await tab.run(() => history.invalid)
  expect(history.invalid).toMatchObject([{ userId: 'dee', content: 42 }])

  await tab.run(() => history.delete(history.invalid[0]?.id as string))
  await team.advance(MINUTE)
  expect([history.invalid, ada.contents()]).toEqual([[], ['Hi']])
})

it('refuses to send a message that its own schema would hide', async () => {
  const [ada, dee] = [await open('ada'), await open('dee', TEXT)]

  await expect(dee.send(null, 'ada')).rejects.toThrow('does not match')
  await expect(dee.send([new Blob(['photo'])], 'ada')).rejects.toThrow('does not match')
  await team.advance(MINUTE)
  expect(ada.contents()).toEqual([])
})

it('names the first field that does not match, and has all issues as the cause', async () => {
  const issues = [{ message: 'too long', path: ['cards', { key: 0 }, 'text'] }, { message: 'odd' }]
  const dee = await open('dee', { '~standard': { validate: () => ({ issues }) } })

  await expect(dee.send({}, 'ada')).rejects.toMatchObject({
    message: 'history.send: the content does not match the schema (cards.0.text: too long)',
    cause: issues,
  })
})

it('sends nothing if the history closes while an asynchronous schema is running', async () => {
  const [ada, dee] = [await open('ada'), await open('dee', ASYNC_TEXT)]

  const sending = dee.tab.run(() =>
    Promise.all([dee.history.send('Hi', { to: { userId: 'ada' } }), dee.history.close()]),
  )
  await expect(sending).rejects.toMatchObject({ code: 'closed' })
  await team.advance(MINUTE)
  expect(ada.contents()).toEqual([])
})

it("says why a message has failed that the recipient's schema has refused", async () => {
  const [, dee] = [await open('ada', TEXT), await open('dee')]

  await dee.send(null, 'ada')
  await team.advance(MINUTE)
  expect(dee.history.messages).toMatchObject([{ state: 'failed', error: { code: 'declined' } }])
})

it.each([false, true])('transforms each message once (compress: %s)', async (compress) => {
  const toLength = (value: unknown) =>
    typeof value === 'string' ? { value: value.length } : checkText(value)
  const length: Schema<unknown> = { '~standard': { validate: toLength } }
  const ada = await open('ada', length)
  const dee = await team.device('dee').open()

  await dee.run((waypost) =>
    waypost.channel('dm', { compress }).send('a'.repeat(5_000), { to: { userId: 'ada' } }),
  )
  await team.advance(MINUTE)

  expect(ada.contents()).toEqual([5_000])
})
