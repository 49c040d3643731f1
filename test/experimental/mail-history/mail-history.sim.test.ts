// Tests `openMailHistory` with whole clients, in virtual time.

import { beforeEach, expect, it } from 'vitest'
import type { Attachment } from '../../../client/attachments.ts'
import type { Access } from '../../../client/core/login/create-token.ts'
import type { MailHistory } from '../../../client/experimental/mail-history/index.ts'
import { errorCode, HOUR, MINUTE, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'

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

it.each(['the sender', 'the older device'])(
  'gets a message to a device that logged in after it was sent, once %s is back',
  async (returning) => {
    const [ada, laptop] = [await open('ada'), await open('bob')]
    await team.advance(MINUTE)
    await laptop.tab.run((waypost) => waypost.close())

    await ada.send('Lunch?', 'bob')
    await team.until(() => ada.history.messages[0]?.state === 'sent')
    await ada.tab.run((waypost) => waypost.close())

    // The message was encrypted for the laptop, so the new phone cannot read it.
    const phone = await open('bob', 'phone')
    await team.advance(MINUTE)
    expect(phone.history.messages).toEqual([])

    await open(returning === 'the sender' ? 'ada' : 'bob')
    await team.advance(5 * MINUTE)
    expect(linesOf(phone.history)).toEqual(['from ada: Lunch? (unread)'])
  },
)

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
  expect(ada.history.messages[0]?.error?.code).toBe('not-found')
})

it('lets a message expire after its `ttlMs`, and lists none whose `ttlMs` is invalid', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  await team.advance(MINUTE)
  await bob.tab.run((waypost) => waypost.close())
  const send = (ttlMs: number) =>
    ada.tab.run(() => ada.history.send('Play?', { to: { userId: 'bob' }, ttlMs }))

  await send(MINUTE)
  await team.advance(5 * MINUTE)
  const returned = await open('bob')
  await team.advance(MINUTE)
  expect(returned.history.messages).toEqual([])

  await expect(send(0)).rejects.toThrow('ttlMs must be more than 0')
  expect(linesOf(ada.history)).toEqual(['to bob: Play? (expired)'])
})

it('invites a player to a private match, as the guide to games describes', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  const [name, password] = [`match/${crypto.randomUUID()}`, crypto.randomUUID()]
  const match = await ada.tab.run((waypost) => waypost.room(name, { password }).ready)

  await ada.send(JSON.stringify({ name, password }), 'bob')
  await team.until(() => bob.history.messages.length > 0)
  const invite = JSON.parse(bob.history.messages[0]?.content ?? '')
  await bob.tab.run((waypost) => waypost.room(invite.name, { password: invite.password }).ready)

  await team.until(() => match.peers[0]?.userId === 'bob')
})

it('lists one conversation, and counts the unread messages of each user', async () => {
  const [ada, bob, cy] = [await open('ada'), await open('bob'), await open('cy')]
  await bob.send('Lunch?', 'ada')
  await bob.send('Now?', 'ada')
  await cy.send('Hello', 'ada')
  await team.advance(MINUTE)
  expect(Object.fromEntries(ada.history.unread)).toEqual({ bob: 2, cy: 1 })

  await ada.send('Hi', 'cy')
  await ada.tab.run(() => ada.history.markRead('bob'))
  expect(Object.fromEntries(ada.history.unread)).toEqual({ cy: 1 })
  expect(ada.history.conversation('cy').map(({ content }) => content)).toEqual(['Hello', 'Hi'])
})

it('keeps every value that a channel can carry, also for a later device', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  const content = {
    at: new Date(1_000),
    votes: new Map([['yes', new Set([1, 2])]]),
    large: 2n ** 70n,
    samples: Float32Array.of(0.5),
  }

  await ada.send(content as never, 'bob')
  await team.advance(MINUTE)
  const later = [await open('ada', 'phone'), await open('bob', 'phone')]
  await team.advance(MINUTE)

  for (const { history } of [ada, bob, ...later]) {
    expect(history.messages.map((message) => message.content)).toEqual([content])
  }
})

it('sends a file that was attached to a document offline, as the guide describes', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  const file = new File(['a photo'], 'photo.jpg')
  const sentFiles = await ada.tab.run(
    (waypost) => team.sdk.openPrivateDocument(waypost, 'sent-files', { listed: false }).ready,
  )
  await expect(ada.send({ file } as never, 'bob')).rejects.toThrow('File')

  ada.tab.device.goOffline()
  await ada.send((await ada.tab.run(() => sentFiles.attach(file))) as never, 'bob')
  ada.tab.device.goOnline()
  await team.advance(2 * MINUTE)

  const [photo, ...others] = bob.history.messages.map(({ content }): unknown => content)
  const received = await bob.tab.run(async (waypost) => {
    const download = await team.sdk.attachments.download(waypost, photo as Attachment)
    return download.text()
  })
  expect([received, others]).toEqual(['a photo', []])
})

it('sends to each other user in a list, and names those who have failed', async () => {
  const [ada, bob, cy] = [await open('ada'), await open('bob'), await open('cy')]
  const to = ['ada', 'bob', 'nobody', 'cy', 'bob'].map((userId) => ({ userId }))

  await expect(ada.tab.run(() => ada.history.send('Lunch?', { to }))).rejects.toMatchObject({
    failures: [{ to: { userId: 'nobody' } }],
  })
  await team.advance(MINUTE)

  expect(linesOf(ada.history).sort()).toEqual([
    'to bob: Lunch? (delivered)',
    'to cy: Lunch? (delivered)',
    'to nobody: Lunch? (failed)',
  ])
  for (const { history } of [bob, cy]) {
    expect(linesOf(history)).toEqual(['from ada: Lunch? (unread)'])
  }
})

it('lists what is sent on its channel, for as long as it is open', async () => {
  const [ada, phone, bob] = [await open('ada'), await open('ada', 'phone'), await open('bob')]
  const send = (channel: string, message: unknown, options: object) =>
    ada.tab.run((waypost) => waypost.channel(channel).send(message, options as { to: string }))
  const to = { userId: 'bob' }

  await send('dm', 'To a user', { to, copyToSelf: true })
  await send('dm', 'To a peer', { to: bob.tab.waypost.id })
  await send('other', 'Elsewhere', { to })
  await expect(send('dm', 'Hello?', { to: [{ userId: 'nobody' }] })).rejects.toThrow('never')
  await expect(send('dm', () => {}, { to })).rejects.toThrow()
  await expect(send('dm', 'To a number', { to: 7 })).rejects.toThrow('must be a peer')
  await team.advance(MINUTE)

  await ada.tab.run(() => ada.history.close())
  await send('dm', 'Too late', { to })
  await team.advance(MINUTE)

  expect(linesOf(phone.history).sort()).toEqual([
    'to bob: To a peer (delivered)',
    'to bob: To a user (delivered)',
    'to nobody: Hello? (failed)',
  ])
})

it('skips the sender in a list on the channel too, and fails if nobody else is left', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  const sendToList = (...to: (string | { userId: string })[]) =>
    ada.tab.run((waypost) => waypost.channel('dm').send('Lunch?', { to }))

  const receipts = await sendToList({ userId: 'ada' }, ada.tab.waypost.id, { userId: 'bob' })
  expect(receipts.map(({ to }) => to)).toEqual([{ userId: 'bob' }])

  const refusal = { code: 'not-allowed' }
  await expect(sendToList({ userId: 'ada' })).rejects.toMatchObject(refusal)
  const alone = ada.tab.run(() => ada.history.send('Alone?', { to: [{ userId: 'ada' }] }))
  await expect(alone).rejects.toMatchObject(refusal)
  await team.advance(MINUTE)

  expect(linesOf(bob.history)).toEqual(['from ada: Lunch? (unread)'])
})

it('refuses a message to the user themselves, and does not list it', async () => {
  const { tab, history } = await open('ada')
  const self = { userId: 'ada' }
  const refusal = { code: 'not-allowed', hint: expect.stringContaining('another user') }

  for (const to of [self, [self, self]]) {
    await expect(tab.run(() => history.send('Note', { to }))).rejects.toMatchObject(refusal)
  }

  await team.advance(MINUTE)
  expect(history.messages).toEqual([])
})

/** Returns Ada, who knows Bob's keys. Bob's only tab is closed. */
async function openWithAbsentRecipient() {
  const [ada, bob] = [await open('ada'), await open('bob')]
  await ada.send('Hello', 'bob')
  await team.advance(MINUTE)
  await bob.tab.close()
  await team.advance(MINUTE)

  return ada
}

const lastStateOf = ({ messages }: MailHistory<string>) => messages.at(-1)?.state

it('lists a message as sent on all devices once it is in the mailbox', async () => {
  const [ada, phone] = [await openWithAbsentRecipient(), await open('ada', 'phone')]

  ada.tab.device.goOffline()
  await ada.send('Lunch?', 'bob')
  expect(lastStateOf(ada.history)).toBe('pending')

  ada.tab.device.goOnline()
  await team.advance(MINUTE)
  expect([ada.history, phone.history].map(lastStateOf)).toEqual(['sent', 'sent'])

  await open('bob')
  await team.advance(MINUTE)
  expect([ada.history, phone.history].map(lastStateOf)).toEqual(['delivered', 'delivered'])
})

it('learns that a message was sent after a reload, while no history was open', async () => {
  const ada = await openWithAbsentRecipient()
  ada.tab.device.goOffline()
  await ada.send('Lunch?', 'bob')
  await ada.tab.close()

  ada.tab.device.goOnline()
  await ada.tab.device.open()
  await team.advance(MINUTE)
  const { history } = await open('ada')
  await team.advance(SECOND)

  expect(lastStateOf(history)).toBe('sent')
})

it('does not delay signing out right after a message', async () => {
  const ada = await openWithAbsentRecipient()

  await ada.tab.run(async (waypost) => {
    const sending = ada.history.send('Bye', { to: { userId: 'bob' } })
    await Promise.all([sending, waypost.signOut({ timeoutMs: 2 * SECOND })])
  })
})

it('marks nothing as read once it has closed', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  await bob.send('Lunch?', 'ada')
  await team.advance(MINUTE)

  await ada.tab.run((waypost) => waypost.signOut())
  await ada.tab.run(() => ada.history.markRead('bob'))

  expect(lastStateOf(ada.history)).toBe('unread')
})

it('is not counted as an edited document when signing out', async () => {
  const [ada] = [await open('ada'), await open('bob')]
  const notes = await ada.tab.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  await ada.send('Hello', 'bob')
  await team.advance(MINUTE)

  ada.tab.device.goOffline()
  await ada.tab.run(() => notes.doc.getText('text').insert(0, 'Agenda'))
  await ada.send('Lunch?', 'bob')

  // Waiting cannot help while the device is offline, so the refusal comes at once.
  await expect(ada.tab.run((waypost) => waypost.signOut(), SECOND)).rejects.toThrow(
    'not yet sent edits to 1 document, changes to your conversations, and 1 message to bob',
  )
})

it.each(['at once', 'later', 'in another tab', 'after a reload'])(
  'does not send a pending message that is deleted %s',
  async (when) => {
    const ada = await openWithAbsentRecipient()
    const deleteLast = ({ history }: typeof ada) => history.delete(history.messages[1]?.id ?? '')
    ada.tab.device.goOffline()

    await ada.tab.run(() => {
      const sending = ada.history.send('Oops', { to: { userId: 'bob' } })
      if (when === 'at once') {
        deleteLast(ada)
      }

      return sending
    })

    if (when === 'after a reload') {
      await ada.tab.close()
    }

    if (when !== 'at once') {
      const deleter = when === 'later' ? ada : await open('ada')
      await deleter.tab.run(() => deleteLast(deleter))
    }

    const { tab, send } = await open('ada')
    await send('Lunch?', 'bob')
    tab.device.goOnline()
    const bob = await open('bob')
    await team.advance(2 * MINUTE)

    expect(bob.history.messages.map(({ content }) => content)).toEqual(['Hello', 'Lunch?'])
  },
)

/** Returns Ada's history once the edge has refused a change, because she may only join rooms. */
async function suspend() {
  const access: { rights?: Access['rights'] } = {}
  const tab = await team.device('ada').open({ access })
  const history = await tab.run((waypost) => team.sdk.openMailHistory<string>(waypost, 'dm'))
  await team.advance(MINUTE)

  access.rights = ['join']
  await team.advance(2 * HOUR)
  await errorCode(tab.run(() => history.send('Hello?', { to: { userId: 'bob' } })))
  await team.until(() => history.error)

  return { tab, history, access }
}

it('names the right that a suspended user lacks', async () => {
  const { history } = await suspend()

  expect(history.error?.code).toBe('not-allowed')
  expect(history.error?.message).toContain("the right 'send'")
  expect(history.error).toBe(history.error)
})

it('drops its error as soon as it has reconnected with the right to write', async () => {
  const { tab, history, access } = await suspend()

  access.rights = undefined
  tab.device.goOffline()
  await team.until(() => history.state === 'offline')
  tab.device.goOnline()
  await team.until(() => history.state === 'online')
  await team.advance(2 * SECOND)

  expect(history.error).toBeUndefined()
})
