// Tests the files of a mail history with whole clients, in virtual time.

import { beforeEach, expect, it } from 'vitest'
import { z } from 'zod'
import { type Attachment, isAttachment } from '../../client/attachments.ts'
import { FakeResponse } from '../sim/clients/http.ts'
import { DAY, errorCode, MINUTE, startTeam, type Tab, type Team } from '../sim/clients/team.ts'
import { createFile } from './simulated-file.ts'

interface Content {
  readonly text: string
  readonly file: Attachment
}

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function open(userId: string, device = 'laptop') {
  const tab = await team.device(userId, device).open()
  const history = await tab.run((waypost) => team.sdk.openMailHistory<Content>(waypost, 'dm'))

  const send = (file: Blob, ...userIds: string[]) => {
    const to = userIds.map((userId) => ({ userId }))
    return tab.run(() => history.send({ text: 'Look', file }, { to }))
  }
  const files = () => history.messages.map(({ content }) => content.file)
  const states = () => history.messages.map(({ state }) => state)
  const download = (file = files()[0]) =>
    tab.run((waypost) => team.sdk.attachments.download(waypost, file as Attachment))
  const deleteFirst = () => tab.run(() => history.delete(history.messages[0]?.id ?? ''))

  return { tab, history, send, files, states, download, deleteFirst }
}

it('lists a file that is written offline, and sends it after a crash, once', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  ada.tab.device.goOffline()
  await ada.send(createFile(600_000), 'bob')

  expect(ada.states()).toEqual(['pending'])
  expect(await ada.download()).toMatchObject({ name: 'photo.png', size: 600_000 })
  const { id } = ada.history.messages[0] ?? {}

  ada.tab.device.crash()
  const tabs = [await open('ada'), await open('ada')]
  await team.advance(MINUTE)
  ada.tab.device.goOnline()
  await team.advance(2 * MINUTE)

  for (const { history } of tabs) {
    expect(history.messages).toMatchObject([{ id, state: 'delivered' }])
  }

  expect(bob.states()).toEqual(['unread'])
  expect(await bob.download()).toMatchObject({ type: 'image/png', size: 600_000 })
})

/** Makes the uploads of this tab fail, while its sockets keep working. */
function failUploads({ page }: Tab): void {
  page.intercept = async (request, forward) =>
    request.url.includes('/attachments/') ? new FakeResponse('', { status: 503 }) : forward()
}

it('shows why the upload of a pending message keeps failing', async () => {
  const [ada] = [await open('ada'), await open('bob')]
  failUploads(ada.tab)
  await ada.send(createFile(), 'bob')
  await team.until(() => ada.history.messages[0]?.error, 5 * MINUTE)
  expect(ada.states()).toEqual(['pending'])

  ada.tab.page.intercept = undefined
  await team.until(() => ada.states()[0] === 'delivered', 5 * MINUTE)
  expect(ada.history.messages[0]?.error).toBeUndefined()
})

it('takes a message over from a tab that was suspended during its upload', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  failUploads(ada.tab)
  await ada.send(createFile(), 'bob')
  await team.advance(5_000)
  ada.tab.page.suspend()

  await open('ada')
  await team.until(() => bob.states().length > 0, 3 * MINUTE)

  ada.tab.page.intercept = undefined
  ada.tab.page.resume()
  await team.advance(MINUTE)
  expect([ada.states(), bob.states()]).toEqual([['delivered'], ['unread']])
})

it('lists a message once if its tab was suspended while mailing it', async () => {
  const [ada, phone, bob] = [await open('ada'), await open('ada', 'phone'), await open('bob')]
  await team.advance(MINUTE)
  await ada.send(createFile(), 'bob')
  for (let ms = 0; ms < 2_000 && ada.history.messages[0]?.progress !== 1; ms++) {
    await team.advance(1)
  }

  await team.advance(5)
  ada.tab.page.suspend()
  expect(ada.history.messages).toMatchObject([{ state: 'pending', progress: 1 }])

  await open('ada')
  await team.advance(3 * MINUTE)
  ada.tab.page.resume()
  await team.advance(3 * MINUTE)

  expect([...ada.states(), ...phone.states()]).toEqual(['delivered', 'delivered'])
  expect(bob.states()).toEqual(['unread'])
})

it.each([
  { ttlMs: MINUTE, state: 'expired' },
  { ttlMs: 6 * MINUTE, state: 'expired' },
  { ttlMs: DAY, state: 'delivered' },
])('counts the wait for the upload towards a `ttlMs` of $ttlMs', async ({ ttlMs, state }) => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  await team.advance(MINUTE)
  await bob.tab.run((waypost) => waypost.close())
  ada.tab.device.goOffline()
  const content = { text: 'Look', file: createFile() }
  await ada.tab.run(() => ada.history.send(content, { to: { userId: 'bob' }, ttlMs }))

  await team.advance(4 * MINUTE)
  ada.tab.device.goOnline()
  await team.advance(4 * MINUTE)
  expect(ada.states()).toEqual([state === 'delivered' ? 'sent' : 'expired'])

  const returned = await open('bob')
  await team.advance(MINUTE)

  expect(ada.states()).toEqual([state])
  expect(returned.states()).toEqual(state === 'delivered' ? ['unread'] : [])
})

it('lists a message once if its sender crashes after it has left', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  await ada.send(createFile(), 'bob')
  await team.until(() => bob.states().length > 0)
  ada.tab.device.crash()

  const reopened = await open('ada')
  await team.advance(2 * MINUTE)

  expect([reopened.states(), bob.states()]).toEqual([['delivered'], ['unread']])
})

it('keeps a file on both sides for as long as each has the message', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  await ada.send(createFile(), 'bob')
  await team.advance(MINUTE)
  await ada.tab.close()
  await bob.tab.close()
  await team.advance(40 * DAY)

  const [adaPhone, bobPhone] = [await open('ada', 'phone'), await open('bob', 'phone')]
  await team.advance(MINUTE)
  const [file] = adaPhone.files()
  expect(await errorCode(adaPhone.download())).toBe('none')

  await adaPhone.deleteFirst()
  await team.advance(MINUTE)
  expect(await errorCode(adaPhone.download(file))).toBe('not-found')
  expect(await errorCode(bobPhone.download())).toBe('none')
})

it('keeps a file until its last message is deleted, and for a recipient who comes later', async () => {
  const [ada, bob] = [await open('ada'), await open('bob'), await open('cy')]
  await team.advance(MINUTE) // Bob needs a mailbox, or the deletion would cancel his message.
  await bob.tab.close()
  await ada.send(createFile(), 'ada', 'bob', 'cy')
  await team.advance(MINUTE)
  expect(ada.states()).toEqual(['sent', 'delivered'])

  const [file] = ada.files()
  for (const expected of ['none', 'not-found']) {
    await ada.deleteFirst()
    await team.advance(MINUTE)
    expect(await errorCode(ada.download(file))).toBe(expected)
  }

  const returned = await open('bob')
  await team.advance(MINUTE)
  expect(await errorCode(returned.download())).toBe('none')
})

it("keeps only some of a stranger's files, until the user replies", async () => {
  const [mallory, bob] = [await open('mallory'), await open('bob')]
  const countKept = () => bob.files().filter((file) => file.document !== undefined).length

  for (let count = 0; count < 22; count++) {
    await mallory.send(createFile(), 'bob')
  }

  await team.advance(5 * MINUTE)
  expect([bob.files().length, countKept()]).toEqual([22, 20])

  await bob.send(createFile(), 'mallory')
  await team.advance(MINUTE)
  expect(countKept()).toBe(23)
})

it("leaves budget for the user's own files, however many a contact sends", async () => {
  const [mallory, bob] = [await open('mallory'), await open('bob')]
  await bob.tab.run(() => bob.history.send({} as Content, { to: { userId: 'mallory' } }))

  // This is as many files as one user can upload in a day.
  const files: Attachment[] = []
  while (files.length < 53) {
    files.push(
      await mallory.tab.run((waypost) => team.sdk.attachments.upload(waypost, createFile())),
    )
  }

  const content = { files } as unknown as Content
  await mallory.tab.run(() => mallory.history.send(content, { to: { userId: 'bob' } }))
  await team.advance(MINUTE)
  await bob.send(createFile(), 'mallory')
  await team.advance(MINUTE)

  expect(bob.states()).toEqual(['delivered', 'unread', 'delivered'])
  expect(bob.files()[2]?.document).toBeDefined()
})

it('refuses a copy that does not fit the budget before it downloads anything', async () => {
  const { tab } = await open('bob')
  const notes = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  const file = await tab.run((waypost) => team.sdk.attachments.upload(waypost, createFile()))

  // The stored file is smaller than this reference says, so a download would fail as `damaged`.
  const tooLarge = { ...file, size: 60_000_000 }
  await expect(tab.run(() => notes.attach(tooLarge))).rejects.toMatchObject({ code: 'quota' })
})

it('does not offer the budget of received files to the application', async () => {
  const { tab } = await open('bob')
  const notes = await tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  const options: object = { optional: true }

  await expect(tab.run(() => notes.attach(createFile(), options))).rejects.toThrow('unknown option')
})

it('does not keep a file that differs from its reference', async () => {
  const [mallory, bob] = [await open('mallory'), await open('bob')]
  const upload = () =>
    mallory.tab.run((waypost) => team.sdk.attachments.upload(waypost, createFile()))
  const [real, other] = [await upload(), await upload()]

  const content = { text: 'Look', file: { ...real, id: other.id } }
  await mallory.tab.run(() => mallory.history.send(content, { to: { userId: 'bob' } }))
  await team.advance(MINUTE)

  expect(bob.history.messages.map((message) => message.content)).toEqual([content])
})

it('lists a message as failed, with the cause, if its file is refused', async () => {
  team = await startTeam({ vars: { ATTACHMENT_BUDGET_SCALE: '0' } })
  const [ada, bob] = [await open('ada'), await open('bob')]
  await ada.send(createFile(), 'bob')
  await team.advance(MINUTE)

  expect(ada.history.messages).toMatchObject([{ state: 'failed', error: { code: 'quota' } }])
  expect(bob.states()).toEqual([])
  await ada.tab.run((waypost) => waypost.signOut())
})

it('counts a waiting file as unsent work, and does not send it once it is deleted', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  ada.tab.device.goOffline()
  await ada.send(createFile(), 'bob')
  await expect(ada.tab.run((waypost) => waypost.signOut())).rejects.toThrow('1 message with files')

  await ada.deleteFirst()
  ada.tab.device.goOnline()
  await team.advance(MINUTE)

  expect(bob.states()).toEqual([])
  await ada.tab.run((waypost) => waypost.signOut())
})

it('reports the progress of an upload while its message is pending', async () => {
  const [ada] = [await open('ada'), await open('bob')]
  const seen = new Set<number | undefined>()
  ada.history.on('change', () => seen.add(ada.history.messages[0]?.progress))

  await ada.send(createFile(2 * 1024 * 1024), 'bob')
  await team.advance(MINUTE)

  expect([...seen].filter((progress) => progress !== undefined)).toEqual([0, 0.25, 0.5, 0.75, 1])
  expect(ada.history.messages).toMatchObject([{ state: 'delivered', progress: undefined }])
})

it('passes a file through a schema with `isAttachment`, which refuses a malformed reference', async () => {
  const schema = z.object({ file: z.custom<Attachment>(isAttachment) })
  const [ada, bob] = [await team.device('ada').open(), await team.device('bob').open()]
  const outbox = await ada.run((waypost) => team.sdk.openMailHistory(waypost, 'dm', { schema }))
  const inbox = await bob.run((waypost) => team.sdk.openMailHistory(waypost, 'dm', { schema }))
  const send = (file: Attachment | File) =>
    ada.run(() => outbox.send({ file }, { to: { userId: 'bob' } }))

  await send(createFile())
  await team.advance(MINUTE)
  const received = inbox.messages[0]?.content.file as Attachment
  expect(received.name).toBe('photo.png')

  await expect(send({ ...received, size: Number.NaN })).rejects.toThrow('does not match')
})
