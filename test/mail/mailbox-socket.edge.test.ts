// Mailbox sockets. An owner gets envelopes as they arrive, within its window, and resumes with a cursor. Puts of a
// sender share transactions, and can go to other mailboxes. The object may sleep at any time.

import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from 'cloudflare:test'
import { describe, expect, it, vi } from 'vitest'
import type { RelayMailbox } from '../../durable-objects/mail/relay-mailbox.ts'
import { readPass } from '../../protocol/core/crypto/admission/pass.ts'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { encode } from '../../protocol/core/wire/codec.ts'
import { SUBPROTOCOL } from '../../protocol/core/wire/frame-registry.ts'
import { MAIL_FRAME } from '../../protocol/mail/frame-types.ts'
import type { PutFrame } from '../../protocol/mail/frames.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { ask } from '../support/edge/request.ts'
import { allows, asOwner, publishes, put } from './http.edge.ts'
import { letEnd, mailboxObject, onDisk } from './mailbox-objects.edge.ts'
import {
  accessProof,
  contactPut,
  type EnvelopeTerms,
  idOf,
  KIB,
  type MailOwner,
  newEnvelope,
  newOwner,
  publicationOf,
} from './participants.ts'
import { MailSocket, pathOf } from './socket.edge.ts'

async function openOwner(network?: string): Promise<MailOwner> {
  const owner = await newOwner(network)
  await allows(owner)
  return owner
}

async function putFrame(owner: MailOwner, token: number, terms?: EnvelopeTerms): Promise<PutFrame> {
  return { kind: 'put', token, mailbox: owner.id, ...(await contactPut(owner, terms)) }
}

async function putFrames(owner: MailOwner, count: number, terms?: EnvelopeTerms): Promise<PutFrame[]> {
  return Promise.all(Array.from({ length: count }, (_, token) => putFrame(owner, token, terms)))
}

const probe = (owner: MailOwner) =>
  runInDurableObject(mailboxObject(owner.id, owner.network), (object) => (object as RelayMailbox).probe())

describe('mailbox owner', () => {
  it('mailbox owner: gets the stored envelopes, and new ones at once', async () => {
    const owner = await openOwner()
    await put(owner, await contactPut(owner, { priority: 'low' }))
    const ownerSocket = await MailSocket.owner(owner)
    expect(await ownerSocket.next('ready')).toMatchObject({ version: 1, stored: 1, oneTimeLeft: 0 })
    expect((await ownerSocket.next('envelope')).priority).toBe('low')
    const request = await contactPut(owner, { priority: 'critical', envelope: newEnvelope(64 * KIB) })
    await put(owner, request)
    const item = await ownerSocket.next('envelope')
    expect(item).toMatchObject({ priority: 'critical', id: await idOf(request.envelope) })
    expect(item.envelope).toEqual(request.envelope)
    ownerSocket.send({ kind: 'ack', ids: ownerSocket.of('envelope').map(({ id }) => id) })
    await ownerSocket.settled()
    expect((await onDisk(owner.id)).envelopes).toBe(0)
  })

  it('mailbox owner: opens the mailbox by connecting', async () => {
    const owner = await newOwner()
    const ownerSocket = await MailSocket.owner(owner)
    await ownerSocket.next('ready')
    expect(await probe(owner)).toMatchObject({ opened: true, sockets: 1 })
  })

  it('mailbox owner: gets no more than its window holds until it acknowledges some', async () => {
    const owner = await openOwner()
    const ownerSocket = await MailSocket.owner(owner, { envelopes: 3 })
    const sender = await MailSocket.sender(owner)
    sender.send(...(await putFrames(owner, 7)))
    await sender.all('stored', 7)
    await ownerSocket.settled()
    expect(ownerSocket.of('envelope').length).toBe(3)
    ownerSocket.send({
      kind: 'ack',
      ids: ownerSocket
        .of('envelope')
        .slice(0, 2)
        .map(({ id }) => id),
    })
    await ownerSocket.settled()
    expect(ownerSocket.of('envelope').length).toBe(5)
    const bytes = await MailSocket.owner(owner, { bytes: 9 * KIB })
    await bytes.settled()
    expect(bytes.of('envelope').length).toBe(2)
  })

  it('mailbox owner: with its cursor, gets only envelopes that were not sent before, and without it, gets all', async () => {
    const owner = await openOwner()
    const first = await MailSocket.owner(owner)
    for (const frame of await putFrames(owner, 4)) await put(owner, frame)
    const envelopes = await first.all('envelope', 4)
    const cursor = envelopes[2]!.cursor
    first.close()
    const again = await MailSocket.owner(owner, { cursor })
    expect((await again.next('ready')).stored).toBe(4)
    await again.settled()
    expect(again.of('envelope').map(({ id }) => id)).toEqual([envelopes[3]!.id])
    const afresh = await MailSocket.owner(owner)
    expect((await afresh.all('envelope', 4)).map(({ id }) => id)).toEqual(envelopes.map(({ id }) => id))
    // After the object has restarted, it ignores an old cursor and sends everything.
    afresh.close()
    await evictDurableObject(mailboxObject(owner.id), { webSockets: 'close' })
    const later = await MailSocket.owner(owner, { cursor: envelopes[3]!.cursor })
    expect((await later.all('envelope', 4)).length).toBe(4)
  })

  it('mailbox owner: a second socket takes over, and the first is closed as superseded', async () => {
    const owner = await openOwner()
    const before = await MailSocket.owner(owner)
    await before.next('ready')
    const now = await MailSocket.owner(owner)
    await now.next('ready')
    expect(await before.next('refusal')).toMatchObject({ code: 'superseded' })
    expect(await before.closing()).toMatchObject({ code: 4006, reason: 'superseded' })
    await put(owner, await contactPut(owner))
    await now.next('envelope')
    expect(before.of('envelope')).toEqual([])
  })

  it('mailbox owner: reads and acknowledges the same envelopes over the socket and over HTTP', async () => {
    const owner = await openOwner()
    const ownerSocket = await MailSocket.owner(owner, { envelopes: 1 })
    for (const frame of await putFrames(owner, 2)) await put(owner, frame)
    await ownerSocket.next('envelope')
    const { messages } = (await asOwner(owner, '/messages')).body
    expect(messages.length).toBe(2)
    await asOwner(owner, `/messages/${messages[0]?.id}`, { method: 'DELETE' })
    await ownerSocket.next('envelope') // the window moved on
  })

  it('mailbox owner: gets a new pass over the socket', async () => {
    const owner = await openOwner()
    const ownerSocket = await MailSocket.owner(owner)
    ownerSocket.sendBytes(encode({ kind: 'passWanted' }))
    const { pass } = await ownerSocket.next('pass')
    expect(readPass(pass)?.subject).toEqual(owner.id)
    const headers = { Authorization: `Bearer ${pass}` }
    expect((await ask(pathOf(owner, '/messages'), { headers })).status).toBe(200)
  })

  it('mailbox owner: is notified when few prekeys are left', async () => {
    const owner = await newOwner()
    await publishes(owner, await publicationOf(owner, MAILBOX_PREKEYS_LOW + 2))
    const ownerSocket = await MailSocket.owner(owner)
    expect((await ownerSocket.next('ready')).oneTimeLeft).toBe(MAILBOX_PREKEYS_LOW + 2)
    await ask(pathOf(owner, '/prekeys'))
    await ask(pathOf(owner, '/prekeys'))
    expect(await ownerSocket.next('prekeysLeft')).toEqual({ kind: 'prekeysLeft', left: MAILBOX_PREKEYS_LOW })
    expect(ownerSocket.of('prekeysLeft').length).toBe(1)
  })

  it.each([
    [
      'a pass of another',
      async (owner: MailOwner) => MailSocket.owner({ ...owner, id: (await newOwner()).id }),
      'pass-foreign',
    ],
    [
      'a pass of another network',
      (owner: MailOwner) => MailSocket.owner(owner, {}, { network: 'x' }),
      'pass-foreign',
    ],
    [
      'a pass not for mail',
      (owner: MailOwner) => MailSocket.owner(owner, {}, { capabilities: 1 }),
      'pass-foreign',
    ],
    [
      'a pass that is over',
      (owner: MailOwner) => MailSocket.owner(owner, {}, { expiresAtMs: 1_000 }),
      'pass-expired',
    ],
    ['another version', (owner: MailOwner) => MailSocket.owner(owner, { version: 2 }), 'version-mismatch'],
    [
      'no pass',
      (owner: MailOwner) => MailSocket.offering(pathOf(owner), [SUBPROTOCOL, 'waypost.mail.YAEAAAABAAAAAQ']),
      'pass-malformed',
    ],
    [
      'no hello that is one',
      (owner: MailOwner) => MailSocket.offering(pathOf(owner), [SUBPROTOCOL, 'waypost.mail.AAAA']),
      'bad-request',
    ],
    ['no mailbox', () => MailSocket.offering('/v1/mailboxes/none', [SUBPROTOCOL]), 'bad-request'],
  ])('mailbox: refuses an owner with %s, and stores nothing', async (_, opens, code) => {
    const owner = await newOwner()
    const socket = await opens(owner)
    expect(await socket.next('refusal')).toMatchObject({ code })
    expect((await socket.closing()).reason).toBe(code)
    expect((await onDisk(owner.id)).tables).toEqual([])
  })
})

describe('mailbox sender', () => {
  it('mailbox sender: gets an answer to each put, with the token of the put', async () => {
    const owner = await openOwner()
    const sender = await MailSocket.sender(owner)
    const good = await putFrame(owner, 1, { ttlS: 7_200 })
    const wrong = await accessProof(owner.id, newEnvelope(32), good.envelope)
    sender.send(good, { ...good, token: 2 }, { ...good, token: 3, proof: wrong })
    sender.send({ ...good, token: 4, envelope: newEnvelope(100) })
    const [first, second] = await sender.all('stored', 2)
    expect(first).toMatchObject({ token: 1, known: false })
    expect(first?.ttlS).toBeGreaterThan(7_190)
    expect(second).toMatchObject({ token: 2, known: true })
    const refused = () => sender.of('refused').map(({ token, reason }) => [token, reason])
    await vi.waitFor(() => expect(refused().length).toBe(2), { timeout: 10_000 })
    expect(refused()).toEqual(
      expect.arrayContaining([
        [3, 'bad-access'],
        [4, 'malformed'],
      ]),
    )
    expect((await onDisk(owner.id)).envelopes).toBe(1)
  })

  it('mailbox sender: can connect to a mailbox that does not exist, and does not create it', async () => {
    const [nobody, owner] = [await newOwner(), await openOwner()]
    const sender = await MailSocket.sender(nobody)
    sender.send(await putFrame(nobody, 1), await putFrame(owner, 2))
    expect(await sender.next('refused')).toMatchObject({ token: 1, reason: 'no-such-mailbox' })
    expect(await sender.next('stored')).toMatchObject({ token: 2 })
    expect((await onDisk(nobody.id)).tables).toEqual([])
  })

  it('mailbox sender: puts in one message share transactions and answers', async () => {
    const owner = await openOwner()
    const sender = await MailSocket.sender(owner)
    const frames = await putFrames(owner, 60)
    for (let at = 0; at < 60; at += 12) sender.sendTogether(frames.slice(at, at + 12))
    await sender.all('stored', 60)
    const { transactions } = await probe(owner)
    expect(transactions).toBeGreaterThanOrEqual(1)
    expect(transactions).toBeLessThanOrEqual(10)
    expect(sender.messages).toBeLessThanOrEqual(10)
    expect((await onDisk(owner.id)).envelopes).toBe(60)
  })

  it('mailbox sender: puts in separate messages share transactions too', async () => {
    const owner = await openOwner()
    const sender = await MailSocket.sender(owner)
    sender.send(...(await putFrames(owner, 60)))
    await sender.all('stored', 60)
    expect((await probe(owner)).transactions).toBeLessThanOrEqual(20)
    expect((await onDisk(owner.id)).envelopes).toBe(60)
  })

  it('mailbox sender: a single put is answered at once', async () => {
    const owner = await openOwner()
    const sender = await MailSocket.sender(owner)
    for (const frame of await putFrames(owner, 6)) {
      sender.send(frame)
      await sender.next('stored')
    }
    expect((await probe(owner)).transactions).toBe(6)
  })

  it('mailbox sender: reaches other mailboxes of the network over one socket, many with one call', async () => {
    const [here, there, elsewhere] = [await openOwner(), await openOwner(), await openOwner('elsewhere')]
    const sender = await MailSocket.sender(here)
    sender.sendTogether(await putFrames(there, 12))
    await sender.all('stored', 12)
    expect((await onDisk(there.id)).envelopes).toBe(12)
    expect((await probe(there)).transactions).toBeLessThanOrEqual(2)
    expect((await probe(here)).transactions).toBe(0)
    // A mailbox in another network is not found.
    sender.send(await putFrame(elsewhere, 99))
    expect(await sender.next('refused')).toMatchObject({ token: 99, reason: 'no-such-mailbox' })
  })

  it('mailbox sender: cannot acknowledge envelopes or request a pass', async () => {
    const owner = await openOwner()
    const request = await contactPut(owner)
    await put(owner, request)
    const sender = await MailSocket.sender(owner)
    sender.send({ kind: 'ack', ids: [await idOf(request.envelope)] })
    expect(await sender.next('refusal')).toMatchObject({ code: 'unexpected', refusedType: MAIL_FRAME.ack })
    sender.sendBytes(encode({ kind: 'passWanted' }))
    expect(await sender.next('refusal')).toMatchObject({ code: 'unexpected' })
    expect((await onDisk(owner.id)).envelopes).toBe(1)
  })

  it('mailbox sender: puts above the rate limit are refused, and continuing closes the socket as flooding', async () => {
    const owner = await openOwner()
    const sender = await MailSocket.sender(owner)
    const puts = Array(12).fill(await putFrame(owner, 7))
    try {
      // If a message is refused, each of its frames counts as one of 1,000 allowed refusals.
      while (sender.closed === undefined) {
        for (let i = 0; i < 20; i++) sender.sendTogether(puts)
        await scheduler.wait(1)
      }
    } catch {
      // The socket was closed.
    }
    expect(await sender.closing()).toMatchObject({ reason: 'flooding' })
    const refused = sender.of('refused').filter(({ reason }) => reason === 'rate-limited')
    expect(refused.length).toBeGreaterThan(5)
    for (const { token, retryAfterMs } of refused) expect([token, retryAfterMs > 0]).toEqual([7, true])
  })
})

describe('mailbox that sleeps', () => {
  it('sleeping mailbox: continues between any two frames as if it had not slept', async () => {
    const owner = await openOwner()
    const object = mailboxObject(owner.id)
    const ownerSocket = await MailSocket.owner(owner, { envelopes: 2 })
    const sender = await MailSocket.sender(owner)
    await ownerSocket.next('ready')
    const frames = await putFrames(owner, 6)
    const got: Uint8Array[] = []
    for (const frame of frames) {
      sender.send(frame)
      expect(await sender.next('stored')).toMatchObject({ token: frame.token, known: false })
      await evictDurableObject(object)
      sender.send(frame)
      expect(await sender.next('stored')).toMatchObject({ token: frame.token, known: true })
    }
    for (let i = 0; i < 3; i++) {
      const envelopes = await ownerSocket.all('envelope', 2)
      got.push(...envelopes.map(({ id }) => id))
      await evictDurableObject(object)
      ownerSocket.send({ kind: 'ack', ids: envelopes.map(({ id }) => id) })
      await ownerSocket.settled()
    }
    expect(got).toEqual(await Promise.all(frames.map(({ envelope }) => idOf(envelope))))
    expect((await onDisk(owner.id)).envelopes).toBe(0)
    ownerSocket.sendBytes('ping')
    sender.sendBytes('ping')
    await Promise.all([ownerSocket.settled(), sender.settled()])
    expect([ownerSocket.pongs, sender.pongs]).toEqual([1, 1])
  })

  it('sleeping mailbox: an owner that disconnects and reconnects gets new envelopes', async () => {
    const owner = await openOwner()
    const object = mailboxObject(owner.id)
    let ownerSocket = await MailSocket.owner(owner)
    for (let time = 0; time < 8; time++) {
      await ownerSocket.next('ready')
      await evictDurableObject(object)
      // When a page reloads, the last frame and the close of its old socket may arrive after the new socket opened.
      ownerSocket.send({ kind: 'ack', ids: [] })
      ownerSocket.close()
      ownerSocket = await MailSocket.owner(owner)
      const request = await contactPut(owner)
      await put(owner, request)
      await ownerSocket.settled()
      expect(ownerSocket.of('envelope').map(({ id }) => id)).toContainEqual(await idOf(request.envelope))
    }
  })

  it('sleeping mailbox: wakes up when an envelope expires, and deletes it', async () => {
    const owner = await openOwner()
    const before = Date.now()
    await put(owner, await contactPut(owner, { ttlS: 60 }))
    await put(owner, await contactPut(owner, { ttlS: 9_000 }))
    const { alarmMs } = await onDisk(owner.id)
    expect(alarmMs).toBeGreaterThanOrEqual(before + 60_000)
    expect(alarmMs).toBeLessThanOrEqual(Date.now() + 60_000)
    await letEnd(owner.id, owner.network, ({ seq }) => seq === 1)
    await evictDurableObject(mailboxObject(owner.id))
    expect(await runDurableObjectAlarm(mailboxObject(owner.id))).toBe(true)
    const after = await onDisk(owner.id)
    expect(after.envelopes).toBe(1)
    expect(after.alarmMs).toBeGreaterThan(before + 8_000_000)
  })

  it('mailbox alarm: is set only if it is earlier than the pending one', async () => {
    const owner = await openOwner()
    await put(owner, await contactPut(owner, { ttlS: 600 }))
    const { alarmMs } = await onDisk(owner.id)
    await evictDurableObject(mailboxObject(owner.id))
    await put(owner, await contactPut(owner, { ttlS: 900 }))
    expect((await onDisk(owner.id)).alarmMs).toBe(alarmMs)
    await put(owner, await contactPut(owner, { ttlS: 300 }))
    expect((await onDisk(owner.id)).alarmMs).toBeLessThan(alarmMs ?? 0)
    expect((await onDisk(owner.id)).alarmMs).toBeGreaterThan(Date.now() + 200_000)
  })
  it('mailbox alarm: stays if it is too early, because moving it writes a row', async () => {
    const owner = await openOwner()
    const early = await contactPut(owner, { ttlS: 600 })
    await put(owner, early)
    const { alarmMs } = await onDisk(owner.id)
    await evictDurableObject(mailboxObject(owner.id))
    await put(owner, await contactPut(owner, { ttlS: 6_000 }))
    await evictDurableObject(mailboxObject(owner.id))
    const id = toBase64url(await idOf(early.envelope))
    await asOwner(owner, `/messages/${id}`, { method: 'DELETE' })
    expect(await onDisk(owner.id)).toMatchObject({ envelopes: 1, alarmMs })
  })
})
