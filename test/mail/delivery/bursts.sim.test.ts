// Tests many or large messages at once: they share requests, each has its own outcome, and they
// arrive once and in order.

import { expect, it } from 'vitest'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import { errorCode, SECOND, startTeam } from '../../sim/clients/team.ts'

const numbers = (length: number) => Array.from({ length }, (_, at) => at)

async function startPair({ isContact = true, vars = {} } = {}) {
  const team = await startTeam({ vars })
  const ada = await openCorrespondent(team.device('ada'))
  const bob = await openCorrespondent(team.device('bob'))

  if (isContact) {
    await bob.send('hello', { to: ada.id })
    await team.advance(10 * SECOND)
  }

  const sendAll = (messages: readonly unknown[]) =>
    ada.tab.run(() =>
      Promise.all(messages.map((each) => errorCode(ada.channel.send(each, { to: bob.id })))),
    )

  return { team, ada, bob, sendAll }
}

it('sends a burst in batches, and fails only the messages that do not fit into the mailbox', async () => {
  // Messages of normal priority can fill three quarters of a mailbox, and one user half of that.
  const capacity = 120
  const { team, bob, sendAll } = await startPair({
    vars: { TEST_MAILBOX_MESSAGES_MAX: (2 * capacity) / 0.75 },
  })
  await bob.tab.close()

  const requestsBefore = team.edge.requests
  const outcomes = await sendAll(numbers(capacity + 4))
  expect(outcomes).toEqual(outcomes.map((_, at) => (at < capacity ? 'none' : 'mailbox-full')))
  expect(team.edge.requests - requestsBefore).toBeLessThanOrEqual(10)

  const back = await openCorrespondent(bob.tab.device)
  expect(back.messages).toEqual(numbers(capacity))
})

it('delivers each message once and in order if the response to a batch is lost, or if large messages split it', async () => {
  const { ada, bob, sendAll } = await startPair()
  await bob.tab.close()

  let puts = 0
  ada.tab.page.intercept = async (request, forward) => {
    const response = await forward()
    const isLost = request.url.includes(bob.id) && request.body !== null && ++puts === 2
    return isLost ? new FakeResponse('Bad gateway', { status: 502 }) : response
  }

  const large = numbers(5).map((digit) => `${digit}`.repeat(50_000))
  const messages = [0, 1, 2, 3, 'x'.repeat(300_000), 4, ...large, 5]
  expect(await sendAll(messages)).toEqual(messages.map(() => 'none'))
  expect(puts).toBeGreaterThan(2)

  const back = await openCorrespondent(bob.tab.device)
  expect(back.messages).toEqual(messages)
})

it('mails a message that fits into a mailbox only after compression, in order with the others', async () => {
  const { team, ada, bob, sendAll } = await startPair({ isContact: false })
  await ada.tab.run((waypost) => waypost.channel('mail', { compress: true }))

  const messages = ['first', 'All work and no play. '.repeat(50_000), 'last']
  expect(await sendAll(messages)).toEqual(['none', 'none', 'none'])
  await team.advance(10 * SECOND)
  expect(bob.messages).toEqual(messages)
})
