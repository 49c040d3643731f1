// Tests uses of mail that the guides describe, with whole clients in virtual time.

import { beforeEach, expect, it } from 'vitest'
import { MINUTE, startTeam, type Team } from '../../sim/clients/team.ts'

const [ADA, BOB] = [{ userId: 'ada' }, { userId: 'bob' }]

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function open(userId: string, device = 'laptop') {
  const tab = await team.device(userId, device).open()
  const received: unknown[] = []
  const channel = await tab.run((waypost) => waypost.channel('notes'))
  await tab.run(() => channel.on('message', (message) => void received.push(message)))

  return { tab, channel, received }
}

it('reaches a device that logged in after a message was sent, once the sender is back', async () => {
  const [ada, laptop] = [await open('ada'), await open('bob')]
  await team.advance(MINUTE)
  await laptop.tab.run((waypost) => waypost.close())
  await ada.tab.run(() => ada.channel.send('Lunch?', { to: BOB }))
  await ada.tab.run((waypost) => waypost.close())

  // The message was encrypted for the laptop, so the new phone cannot read it.
  const phone = await open('bob', 'phone')
  await team.advance(MINUTE)
  expect(phone.received).toEqual([])

  await open('ada')
  await team.advance(5 * MINUTE)
  expect(phone.received).toEqual(['Lunch?'])
})

it('skips the sender in a list of recipients, and fails if nobody else is left', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  const sendToList = (...to: (string | { userId: string })[]) =>
    ada.tab.run(() => ada.channel.send('Lunch?', { to }))

  const receipts = await sendToList(ADA, ada.tab.waypost.id, BOB)
  expect(receipts.map(({ to }) => to)).toEqual([BOB])

  await expect(sendToList(ADA)).rejects.toMatchObject({ code: 'not-allowed' })
  await team.advance(MINUTE)
  expect(bob.received).toEqual(['Lunch?'])
})

it('carries the reference to a file that was attached to a document offline', async () => {
  const [ada, bob] = [await open('ada'), await open('bob')]
  const sentFiles = await ada.tab.run(
    (waypost) => team.sdk.openPrivateDocument(waypost, 'sent-files', { listed: false }).ready,
  )

  ada.tab.device.goOffline()
  const photo = await ada.tab.run(() => sentFiles.attach(new File(['a photo'], 'photo.jpg')))
  ada.tab.device.goOnline()
  await ada.tab.run(() => ada.channel.send(photo, { to: BOB }))
  await team.advance(2 * MINUTE)

  const text = await bob.tab.run(async (waypost) => {
    const download = await team.sdk.attachments.download(waypost, bob.received[0] as typeof photo)
    return download.text()
  })
  expect(text).toBe('a photo')
})
