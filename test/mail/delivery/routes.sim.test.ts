// Tests whether a message to a connected peer is mailed or takes the link, with whole clients.

import { expect, it } from 'vitest'
import { MAIL_MESSAGE_BYTES_MAX } from '../../../protocol/mail/limits.ts'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { SECOND, startTeam, type TabOptions } from '../../sim/clients/team.ts'

async function meet(bobsOptions?: TabOptions) {
  const team = await startTeam()
  const ada = await openCorrespondent(team.device('ada'))
  const bob = await team.device('bob').open(bobsOptions)
  const received: unknown[] = []
  await bob.run((waypost) => waypost.channel('mail').on('message', (each) => received.push(each)))

  const room = await ada.tab.run((waypost) => waypost.room('lobby').ready)
  await bob.run((waypost) => waypost.room('lobby').ready)
  await team.until(() => room.peers.length === 1)
  await team.advance(5 * SECOND)

  return { team, ada, bob, room, received }
}

it.for([
  { peer: 'with mail', options: {}, via: 'mailbox' },
  { peer: 'without the feature', options: { features: [] }, via: 'relay' },
  { peer: 'without a persistent identity', options: { identity: undefined }, via: 'relay' },
])('reaches a peer $peer via $via, promptly and in order', async ({ options, via }) => {
  const { team, ada, bob, received } = await meet(options)
  const messages = [1, 2, 3]

  const send = (message: number) => ada.channel.send(message, { to: bob.waypost.id })
  const results = await ada.tab.run(() => Promise.all(messages.map(send)), 1.9 * SECOND)
  await team.advance(SECOND)

  expect(results.map((result) => result.via)).toEqual([via, via, via])
  expect(received).toEqual(messages)
})

it('takes the link to a single tab, and then reports only the delivery', async () => {
  const { team, ada, room, received } = await meet()

  const { via } = await ada.send('hello', { to: room.peers[0]! })
  await team.advance(10 * SECOND)

  expect([via, received]).toEqual(['relay', ['hello']])
  expect(ada.receipts.map(({ state }) => state)).toEqual(['delivered'])
})

it('shows the message of a peer without mail in all tabs', async () => {
  const { team, ada, bob } = await meet({ identity: undefined })
  const otherTab = await openCorrespondent(ada.tab.device)

  await bob.run((waypost) => waypost.channel('mail').send('hello', { to: ada.id }))
  await team.advance(SECOND)

  expect([ada.messages, otherTab.messages]).toEqual([['hello'], ['hello']])
})

it("copies the largest message that can be mailed to the sender's other device", async () => {
  const team = await startTeam()
  const laptop = await openCorrespondent(team.device('ada'))
  const phone = await openCorrespondent(team.device('ada', 'phone'))
  const bob = await openCorrespondent(team.device('bob'))

  // The limit applies to the encoded message, so we search for the longest text that fits.
  const send = (length: number) =>
    laptop.send('x'.repeat(length), { to: bob.id, copyToSelf: true }).then(
      () => 'sent',
      ({ code }) => code,
    )
  let length = MAIL_MESSAGE_BYTES_MAX
  while ((await send(length)) === 'too-large') {
    length -= 1
  }

  await team.advance(30 * SECOND)

  const lengths = [bob, phone].map(({ messages }) => messages.map((text) => String(text).length))
  expect(lengths).toEqual([[length], [length]])
})
