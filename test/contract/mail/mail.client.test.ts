// Tests mail between Node clients through a real edge. Each message must reach an offline peer
// once, even if clients close in between.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const KIB = 1024

let edge: LocalEdge
let directory = ''

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'waypost-mail-'))
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const as = (identity: string) => ({ identity, directory })
const open = (name: string) => openMailPeer(edge.url, as(name))

async function awayPeer(name: string): Promise<string> {
  const peer = await open(name)
  await hasMailbox(peer)
  await peer.waypost.close()

  return peer.id
}

describe('mail', () => {
  it('does not store messages with reliable: false', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')
    await alice.mail.send('a position', { to, reliable: false })
    await alice.mail.send('a message', { to })
    const bob = await open('bob')
    await expect.poll(() => bob.messages()).toEqual(['a message'])
  })

  it('is stored for an offline peer, and its sender is notified when it is handled', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')
    const message = { text: 'See you tomorrow', at: new Date(0) }
    const { id, via } = await alice.mail.send(message, { to })
    expect(via).toBe('mailbox')
    const bob = await open('bob')
    await expect.poll(() => bob.received).toEqual([{ message, from: alice.id, id, via }])
    await expect.poll(() => alice.receipts.at(-1)).toEqual({ id, to, state: 'handled' })
  })

  it('lets peers hold a conversation although they are never online at the same time', async () => {
    let to = await awayPeer('bob')
    const heard: unknown[] = []

    for (const [turn, name] of ['alice', 'bob', 'alice', 'bob', 'alice'].entries()) {
      const peer = await open(name)
      await expect.poll(() => peer.received.length).toBe(turn === 0 ? 0 : 1)
      heard.push(...peer.messages())
      await peer.mail.send(`${name} ${turn}`, { to })
      await peer.waypost.close()
      to = peer.id
    }

    expect(heard).toEqual(['alice 0', 'bob 1', 'alice 2', 'bob 3'])
  })

  it('arrives by priority, and in the order sent within each priority', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')
    const low = ['low 1', 'low 2', 'low 3']
    const critical = ['critical 1', 'critical 2', 'critical 3']

    for (const text of low) {
      await alice.mail.send(text, { to, priority: 'low' })
    }

    for (const text of critical) {
      await alice.mail.send(text, { to, priority: 'critical' })
    }

    const bob = await open('bob')
    await expect.poll(() => bob.received.length).toBe(6)
    expect(bob.messages()[0]).toBe('critical 1')
    expect(bob.messages().filter((text) => low.includes(text as string))).toEqual(low)
    expect(bob.messages().filter((text) => critical.includes(text as string))).toEqual(critical)
  })

  it('delivers a message of almost 900 KiB intact, and refuses a larger one', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')
    const large = new Uint8Array(899 * KIB).map((_, i) => i * 31)
    expect((await alice.mail.send(large, { to })).via).toBe('mailbox')
    expect(await codeOf(alice.mail.send(new Uint8Array(900 * KIB), { to }))).toBe('too-large')
    const bob = await open('bob')
    await expect.poll(() => bob.received.length).toBe(1)
    expect(Buffer.compare(bob.messages()[0] as Uint8Array, large)).toBe(0)
  })

  it('makes send() fail if the peer has no mailbox', async () => {
    const [alice, carol] = [await open('alice'), await openClient(edge.url)]
    await carol.close()
    expect(await codeOf(alice.mail.send('hello', { to: carol.id }))).toBe('peer-unreachable')
    expect(alice.status()?.outbox).toBe(0)
  })

  it('makes send() fail with a clear error if the sender has no identity', async () => {
    const to = await awayPeer('bob')
    const carol = await openClient(edge.url)
    await expect(carol.channel('mail').send('hello', { to })).rejects.toMatchObject({
      code: 'peer-unreachable',
      hint: expect.stringContaining('identity'),
    })
    expect(reportOf(carol).mail).toBeUndefined()
  })

  it('is still delivered after send() has timed out, and its receipt matches the messageId of the error', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')
    const error = await alice.mail.send('late', { to, timeoutMs: 1 }).catch((error) => error)
    expect(error.code).toBe('timeout')
    const bob = await open('bob')
    await expect
      .poll(() => alice.receipts.at(-1))
      .toEqual({ id: error.messageId, to, state: 'handled' })
    expect(bob.messages()).toEqual(['late'])
  })

  it('gets a `failed` receipt if it fails after send() has timed out', async () => {
    const [alice, carol] = [await open('alice'), await openClient(edge.url)]
    const error = await alice.mail
      .send('hello', { to: carol.id, timeoutMs: 1 })
      .catch((error) => error)
    const cause = { code: 'peer-unreachable', message: expect.any(String) }
    await expect
      .poll(() => alice.receipts)
      .toEqual([{ id: error.messageId, to: carol.id, state: 'failed', error: cause }])
  })

  it('does not arrive if it was aborted', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')
    const abort = new AbortController()
    const sending = codeOf(alice.mail.send('no', { to, signal: abort.signal }))
    abort.abort()
    expect(await sending).toBe('aborted')
    await alice.mail.send('yes', { to })
    const bob = await open('bob')
    await expect.poll(bob.messages).toEqual(['yes'])
  })

  it('is redelivered after each restart of the client until it has been handled', async () => {
    const to = await awayPeer('bob')
    const alice = await open('alice')
    await alice.mail.send('important', { to })
    const busy = await openClient(edge.url, as('bob'))
    await new Promise<void>((resolve) => {
      busy.channel('mail').on('message', () => {
        resolve()
        return new Promise(() => {}) // The handler never finishes.
      })
    })

    await busy.close()
    const again = await open('bob')
    await expect.poll(again.messages).toEqual(['important'])
    await expect.poll(() => again.status()?.inbox).toBe(0)
    await again.waypost.close()
    const third = await open('bob')
    await alice.mail.send('the next', { to })
    await expect.poll(third.messages).toEqual(['the next'])
  })

  it('uses the mailbox both while the peer is online and after it has left', async () => {
    const [alice, bob] = [await open('alice'), await open('bob')]
    await hasMailbox(bob)
    const name = newRoom()
    const [room] = await Promise.all([alice.waypost.room(name).ready, bob.waypost.room(name).ready])
    await expect.poll(() => room.peers.length).toBe(1)
    const first = await alice.mail.send('online', { to: bob.id })
    expect(first.via).toBe('mailbox')
    await expect.poll(() => bob.received).toEqual([{ message: 'online', from: alice.id, ...first }])
    await expect.poll(() => bob.status()?.inbox).toBe(0)
    await bob.waypost.close()
    const second = await alice.mail.send('by mail', { to: bob.id })
    expect(second.via).toBe('mailbox')
    const again = await open('bob')
    await expect
      .poll(() => again.received)
      .toEqual([{ message: 'by mail', from: alice.id, ...second }])
  })

  it('reaches all tabs of an identity, and can be sent from any of them', async () => {
    const to = await awayPeer('bob')
    const first = await open('alice')
    await hasMailbox(first)
    const second = await open('alice')
    expect((await second.mail.send('from the second tab', { to })).via).toBe('mailbox')
    const bob = await open('bob')
    await expect.poll(bob.messages).toEqual(['from the second tab'])
    await bob.mail.send('to both', { to: first.id })

    for (const tab of [first, second]) {
      await expect.poll(tab.messages).toEqual(['to both'])
    }

    await first.waypost.close()
    await bob.mail.send('to the other', { to: first.id })
    await expect.poll(second.messages).toEqual(['to both', 'to the other'])
    expect((await second.mail.send('still here', { to })).via).toBe('mailbox')
  })

  it('that no tab has handled stays stored when the tab that holds the mailbox socket closes', async () => {
    const [alice, first] = [await open('alice'), await open('bob')]
    await hasMailbox(first)
    const second = await open('bob')
    for (const tab of [first, second]) {
      tab.stopListening()
    }

    await alice.mail.send('for later', { to: first.id })
    await expect.poll(() => first.status()?.inbox).toBe(1)
    await first.waypost.close()
    await hasMailbox(second)
    expect(second.status()?.inbox).toBe(1)
    second.listen()
    await expect.poll(() => second.status()?.inbox).toBe(0)
    expect(second.messages()).toEqual(['for later'])
  })
})
