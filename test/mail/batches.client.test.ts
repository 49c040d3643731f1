// Tests that a client sends a burst of mail in few requests, and that each message still has its
// own outcome and arrives once, in order.

import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import { MailboxApi } from '../../client/mail/mailbox-api.ts'
import { codeOf } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { hasMailbox, openMailPeer } from './clients.ts'
import { anIdentity } from './hostile-setup.ts'

/** Messages of normal priority can fill three quarters of a mailbox. */
const CAPACITY = 120

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { MAILBOX_MESSAGES_MAX: `${CAPACITY / 0.75}` } })
}, 90_000)
afterAll(() => edge?.stop())
afterEach(() => vi.restoreAllMocks())

const numbers = (length: number) => Array.from({ length }, (_, i) => i)
const realPut = MailboxApi.prototype.put

/** Returns a sender that has the access key of an offline peer. */
async function contactOfOfflinePeer() {
  const identity = anIdentity()
  const [alice, bob] = await Promise.all([
    openMailPeer(edge.url, anIdentity()),
    openMailPeer(edge.url, identity),
  ])
  await Promise.all([hasMailbox(alice), hasMailbox(bob)])
  await bob.mail.send('hello', { to: alice.id })
  await expect.poll(alice.messages).toEqual(['hello'])
  await bob.waypost.close()
  const put = vi.spyOn(MailboxApi.prototype, 'put')
  return {
    put,
    sendAll: (messages: readonly unknown[]) =>
      Promise.all(messages.map((each) => codeOf(alice.mail.send(each, { to: bob.id })))),
    batchSizes: () =>
      put.mock.calls
        .map(([, batch]) => batch)
        .filter(([first]) => first?.priority === 'normal')
        .map(({ length }) => length),
    reopenPeer: () => openMailPeer(edge.url, identity),
  }
}

it('sends a burst in batches, and fails only the messages that do not fit into the mailbox', async () => {
  const { sendAll, batchSizes, reopenPeer } = await contactOfOfflinePeer()
  const outcomes = await sendAll(numbers(CAPACITY + 4))
  // A receipt for the greeting may have taken one place.
  const stored = outcomes.indexOf('mailbox-full')
  expect([CAPACITY - 1, CAPACITY]).toContain(stored)
  expect(outcomes).toEqual(outcomes.map((_, i) => (i < stored ? 'none' : 'mailbox-full')))
  // After a refusal, the remaining messages are not uploaded again with each one that fails.
  const refused = outcomes.length - stored
  expect(batchSizes()).toEqual([1, 50, 50, 23, refused, ...Array(refused - 1).fill(1)])
  await expect.poll((await reopenPeer()).messages).toEqual(numbers(stored))
})

it('delivers each message once and in order if the response to a batch is lost, or if large messages split it', async () => {
  const { put, sendAll, reopenPeer } = await contactOfOfflinePeer()
  let wasLost = false
  put.mockImplementation(async function (this: MailboxApi, mailbox, batch) {
    const answer = await realPut.call(this, mailbox, batch)
    if (wasLost || batch.length === 1) return answer
    wasLost = true
    return { kind: 'refused', reason: 'unreachable', retryAfterMs: 0 }
  })
  const messages = [
    0,
    1,
    2,
    3,
    'x'.repeat(300_000),
    4,
    ...numbers(5).map((i) => `${i}`.repeat(50_000)),
    5,
  ]
  expect(await sendAll(messages)).toEqual(messages.map(() => 'none'))
  expect(wasLost).toBe(true)
  await expect.poll((await reopenPeer()).messages).toEqual(messages)
})
