// Tests that a steady sender returns to its link after an outage, although some of its mail is
// always unread.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { Via } from '../../client/index.ts'
import { newRoom } from '../support/clients.ts'
import { FlakyProxy } from '../support/flaky-proxy.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { hasMailbox, openMailPeer } from './clients.ts'
import { anIdentity } from './hostile-setup.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(() => edge?.stop())

it.for([
  // A mailbox accepts one message in two seconds from a stranger, after a burst of 25.
  { limit: "the mailbox's rate limit for strangers", isContact: false, delayMs: 0 },
  // The receiver's network is four times slower than the sender's, so the mailbox has stored
  // further messages before each receipt arrives.
  { limit: 'a slow network', isContact: true, delayMs: 100 },
])(
  'a steady sender returns to the link, in order, when its mail is held up by $limit',
  { timeout: 120_000 },
  async ({ isContact, delayMs }) => {
    const [alicesProxy, bobsProxy] = [
      await FlakyProxy.before(edge.port),
      await FlakyProxy.before(edge.port),
    ]
    onTestFinished(async () => void (await Promise.all([alicesProxy.close(), bobsProxy.close()])))
    const [alice, bob] = await Promise.all([
      openMailPeer(alicesProxy.url, anIdentity()),
      openMailPeer(bobsProxy.url, anIdentity()),
    ])
    await Promise.all([hasMailbox(alice), hasMailbox(bob)])
    if (isContact) await bob.mail.send('hello', { to: alice.id })
    const name = newRoom()
    const [room, bobsRoom] = await Promise.all([alice.waypost.join(name), bob.waypost.join(name)])
    await expect.poll(() => room.peers.length).toBe(1)
    await alice.mail.send(0, { to: bob.id })

    await bobsRoom.close()
    await expect.poll(() => room.peers.length).toBe(0)
    alicesProxy.slowDown({ delayMs })
    bobsProxy.slowDown({ delayMs: delayMs * 4 })
    const outcomes: Promise<Via | 'failed'>[] = []
    const mailed: string[] = []
    let latest: Via | 'failed' | undefined
    const timer = setInterval(() => {
      const sending = alice.mail.send(outcomes.length + 1, { to: bob.id })
      outcomes.push(
        sending
          .then(
            ({ id, via }) => {
              if (via === 'mailbox') mailed.push(id)
              return via
            },
            () => 'failed' as const,
          )
          .then((outcome) => (latest = outcome)),
      )
    }, 100)
    onTestFinished(() => clearInterval(timer))
    // A contact's batches keep up with the sender, so its backlog is in the mailbox instead of the
    // outbox.
    const backlog = () => (isContact ? mailed.length : alice.status()?.outbox)
    await expect.poll(backlog, { timeout: 30_000 }).toBeGreaterThan(30)

    await bob.waypost.join(name)
    await expect.poll(() => latest, { timeout: 40_000 }).toBe('relay')
    clearInterval(timer)
    expect(await Promise.all(outcomes)).not.toContain('failed')
    expect((await alice.mail.send(outcomes.length + 1, { to: bob.id })).via).toBe('relay')
    await expect
      .poll(bob.messages)
      .toEqual(Array.from({ length: outcomes.length + 2 }, (_, i) => i))
    // A message that resolved with `via: 'mailbox'` is reported as read once, even if its link copy
    // arrived first.
    const readsOf = (id: string) =>
      alice.receipts.filter((one) => one.id === id && one.state === 'read').length
    await expect.poll(() => mailed.map(readsOf)).toEqual(mailed.map(() => 1))
  },
)
