// Tests mail for an identity on several devices, through a real edge. Each device is represented by
// a directory.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { identitiesIn } from '../../../client/core/identity/identities.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { MAILBOX_FREE_DRAWS } from '../../../protocol/mail/mailbox/limits.ts'
import { codeOf, newRoom } from '../../support/clients/clients.ts'
import { passFor } from '../../support/clients/passes.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { hasMailbox, type MailPeer, openMailPeer } from '../support/clients.ts'

const PASSPHRASE = 'five random words or more'
const ENVELOPES_MAX = 100
const root = mkdtempSync(join(tmpdir(), 'waypost-devices-'))
let edge: LocalEdge
let folder = ''
let backup: string | undefined

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TEST_MAILBOX_MESSAGES_MAX: `${ENVELOPES_MAX}` } })
})
afterAll(async () => {
  await edge?.stop()
  rmSync(root, { recursive: true, force: true })
})
beforeEach(() => {
  folder = mkdtempSync(join(root, 'test-'))
  backup = undefined
})

const openTab = (device: string) =>
  openMailPeer(edge.url, { identity: 'me', directory: join(folder, device) })

async function open(device: string): Promise<MailPeer> {
  const peer = await openTab(device)
  await hasMailbox(peer)
  return peer
}

/** Opens the identity of 'phone' on another device. */
async function addDevice(device: string): Promise<MailPeer> {
  backup ??= await identitiesIn(join(folder, 'phone')).export('me', PASSPHRASE)
  await identitiesIn(join(folder, device)).import('me', backup, PASSPHRASE)
  return open(device)
}

async function link(one: MailPeer, other: MailPeer) {
  const name = newRoom()
  const [room] = await Promise.all([one.waypost.room(name).ready, other.waypost.room(name).ready])
  await expect.poll(() => room.peers.length).toBe(1)

  return room
}

/** A new device also gets earlier mail, unless its sender already has a receipt for it. */
async function sendUntilRead(sender: MailPeer, message: string, to: string): Promise<void> {
  const { id } = await sender.mail.send(message, { to })
  await expect.poll(() => sender.receipts).toContainEqual({ id, to, state: 'handled' })
}

it('a device that joins a conversation gets later mail, and both devices can answer', async () => {
  const [alice, phone] = [await open('alice'), await open('phone')]
  const to = phone.id
  await sendUntilRead(alice, 'before', to)
  await phone.mail.send('phone 1', { to: alice.id })
  await expect.poll(alice.messages).toEqual(['phone 1'])
  await (await addDevice('desk')).waypost.close()
  const inParts = 'x'.repeat(300_000)
  await alice.mail.send(inParts, { to })
  await expect.poll(() => phone.received.length).toBe(2)
  const desk = await open('desk')
  const { id } = await desk.mail.send('desk', { to: alice.id })
  await phone.mail.send('phone 2', { to: alice.id })
  await expect.poll(alice.messages).toEqual(['phone 1', 'desk', 'phone 2'])
  await alice.mail.send('after', { to })
  await expect.poll(phone.messages).toEqual(['before', inParts, 'after'])
  await expect.poll(desk.messages).toEqual([inParts, 'after'])
  await expect.poll(() => desk.receipts).toContainEqual({ id, to: alice.id, state: 'handled' })

  for (const { waypost } of [alice, phone, desk]) {
    expect(reportOf(waypost).drops).toEqual({})
  }
})

it('the full mailbox of an abandoned device does not block mail to the other devices of the same identity', async () => {
  const [alice, phone] = [await open('alice'), await open('phone')]
  await phone.waypost.close()
  const send = (text: string) => alice.mail.send(text, { to: phone.id, priority: 'low' })
  const fill = async () => {
    for (let i = 0; i <= ENVELOPES_MAX; i++) {
      await send('filling')
    }
  }

  expect(await codeOf(fill())).toBe('mailbox-full')
  const desk = await addDevice('desk')
  await send('hello')
  await expect.poll(() => desk.messages().at(-1)).toBe('hello')
})

it('no listener runs after close(), and the remaining messages arrive after reopening', async () => {
  const [alice, phone] = [await open('alice'), await open('phone')]
  phone.stopListening()
  await Promise.all(['a', 'b', 'c'].map((text) => alice.mail.send(text, { to: phone.id })))
  await expect.poll(() => phone.status()?.inbox).toBe(3)

  const closed = Promise.withResolvers<void>()
  phone.listen()
  phone.mail.on('message', () => closed.resolve(phone.waypost.close()))

  await closed.promise
  expect(phone.messages()).toEqual(['a'])
  const again = await open('phone')
  await expect.poll(() => again.messages().slice(-2)).toEqual(['b', 'c'])
})

it('a fifth device replaces the first, which gets mail again after it reconnects', {
  timeout: 60_000,
}, async () => {
  const [alice, phone] = [await open('alice'), await open('phone')]
  await sendUntilRead(alice, 'before', phone.id)
  await expect.poll(() => phone.status()?.inbox).toBe(0)
  await phone.waypost.close()

  for (const name of ['second', 'third', 'fourth']) {
    await (await addDevice(name)).waypost.close()
  }

  const fifth = await addDevice('fifth')
  const again = await open('phone')
  await alice.mail.send('hello', { to: phone.id })

  for (const device of [again, fifth]) {
    await expect.poll(device.messages).toEqual(['hello'])
  }
})

it('a message is removed from the inbox once it is handled by a tab that does not hold the mailbox socket', async () => {
  const [alice, first, second] = [await open('alice'), await open('phone'), await openTab('phone')]
  await expect.poll(() => second.status()?.state).toBe('waiting')
  first.stopListening()
  await alice.mail.send('hello', { to: first.id })
  await expect.poll(second.messages).toEqual(['hello'])
  await expect.poll(() => first.status()?.inbox).toBe(0)
})

it('a message to a connected peer reaches all tabs, unless it is addressed to a specific tab', async () => {
  const [alice, first, second] = [await open('alice'), await open('phone'), await openTab('phone')]
  const room = await link(alice, second)
  await alice.mail.send('to the tab', { to: room.peers[0] ?? '' })
  expect((await alice.mail.send('to the id', { to: first.id })).via).toBe('mailbox')
  await expect.poll(second.messages).toEqual(['to the tab', 'to the id'])
  await expect.poll(first.messages).toEqual(['to the id'])
})

it('mail from a peer that one tab blocked reaches no tab and gets no receipt', async () => {
  const [alice, first, second] = [await open('alice'), await open('phone'), await openTab('phone')]
  await expect.poll(() => second.status()?.state).toBe('waiting')
  await second.waypost.block(alice.id)
  await alice.mail.send('blocked', { to: first.id })
  await expect.poll(() => reportOf(first.waypost).drops).toEqual({ stranger: 1 })
  await second.waypost.block(alice.id, false)
  const { id } = await alice.mail.send('unblocked', { to: first.id })

  for (const tab of [first, second]) {
    await expect.poll(tab.messages).toEqual(['unblocked'])
  }

  await expect.poll(() => alice.receipts.at(-1)?.id).toBe(id)
  expect(alice.receipts.filter((receipt) => receipt.id !== id)).toEqual([])
})

async function openIn(network: string, identity: string): Promise<MailPeer> {
  const peer = await openMailPeer(edge.url, { network, identity, directory: folder })
  await hasMailbox(peer)
  return peer
}

it('an identity has a separate inbox and outbox in each network', async () => {
  const [alice, bob] = [await openIn('work', 'alice'), await openIn('work', 'bob')]
  bob.stopListening()
  await alice.mail.send('unread', { to: bob.id })
  await expect.poll(() => bob.status()?.inbox).toBe(1)
  const offline = vi.spyOn(globalThis, 'fetch').mockRejectedValue(new TypeError('offline'))
  onTestFinished(() => offline.mockRestore())
  const unsent = codeOf(alice.mail.send('unsent', { to: bob.id }))
  await expect
    .poll(() => offline.mock.calls.some(([url]) => String(url).includes(bob.id)))
    .toBe(true)
  await Promise.all([alice.waypost.close(), bob.waypost.close()])
  expect(await unsent).toBe('closed')
  offline.mockRestore()

  const [playingBob, playingAlice] = [await openIn('game', 'bob'), await openIn('game', 'alice')]
  await playingAlice.mail.send('move', { to: bob.id })
  await expect.poll(playingBob.messages).toEqual(['move'])
  const workingBob = await openIn('work', 'bob')
  await openIn('work', 'alice')
  await expect.poll(workingBob.messages).toEqual(['unread', 'unsent'])
  expect(playingBob.messages()).toEqual(['move'])
})

it('the sender pays for a one-time prekey with a proof of work after an attacker has used up the free ones', async () => {
  const [alice, bob] = [await open('alice'), await open('bob')]
  for (let n = 0; n < MAILBOX_FREE_DRAWS; n++) {
    await (await fetch(`${edge.url}/v1/mailboxes/${bob.id}/prekeys`)).text()
  }

  const proofsNeeded: boolean[] = []
  const realFetch = fetch
  const observer = vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
    const response = await realFetch(url, init)
    if (String(url).includes(`${bob.id}/prekeys`)) {
      proofsNeeded.push(
        ((await response.clone().json()) as { proofOfWorkNeeded: boolean }).proofOfWorkNeeded,
      )
    }

    return response
  })

  onTestFinished(() => observer.mockRestore())
  await alice.mail.send('hello', { to: bob.id })
  await expect.poll(bob.messages).toEqual(['hello'])
  expect(proofsNeeded).toEqual([true, false])
})

it('a reconnecting owner restores its access rules after an attacker has changed them with a stolen pass', async () => {
  const [alice, bob] = [await open('alice'), await open('bob')]
  await bob.waypost.close()
  await fetch(`${edge.url}/v1/mailboxes/${bob.id}/access`, {
    method: 'PUT',
    headers: {
      Authorization: `Bearer ${await passFor(parsePeerId(bob.id))}`,
      'Content-Type': 'application/json',
    },
    body: JSON.stringify({ keys: [], strangers: false }),
  })

  expect(await codeOf(alice.mail.send('refused', { to: bob.id }))).toBe('not-allowed')
  const again = await open('bob')
  await alice.mail.send('hello', { to: bob.id })
  await expect.poll(again.messages).toEqual(['hello'])
})
