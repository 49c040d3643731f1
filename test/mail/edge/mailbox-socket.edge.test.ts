// Tests mailbox sockets. An owner receives envelopes as they arrive, up to its window, and resumes
// from a cursor. The object may hibernate at any time.

import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from 'cloudflare:test'
import { describe, expect, it } from 'vitest'
import type { RelayMailbox } from '../../../durable-objects/mail/relay-mailbox.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { MAILBOX_PREKEYS_LOW } from '../../../protocol/mail/mailbox/limits.ts'
import { passFor, readPass } from '../../support/clients/passes.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import {
  contactPut,
  idOf,
  KIB,
  type MailOwner,
  newEnvelope,
  newOwner,
  publicationOf,
} from '../support/participants.ts'
import { allows, asOwner, publishes, put } from './http.edge.ts'
import { letEnd, mailboxObject, onDisk } from './mailbox-objects.edge.ts'
import { MailSocket, pathOf } from './socket.edge.ts'

async function openOwner(network?: string): Promise<MailOwner> {
  const owner = await newOwner(network)
  await allows(owner)
  return owner
}

const putRequests = (owner: MailOwner, count: number) =>
  Promise.all(Array.from({ length: count }, () => contactPut(owner)))

const probe = (owner: MailOwner) =>
  runInDurableObject(mailboxObject(owner.id, owner.network), (object) =>
    (object as RelayMailbox).probe(),
  )

describe('a mailbox owner', () => {
  it('receives the stored envelopes, and then new ones as soon as they arrive', async () => {
    const owner = await openOwner()
    await put(owner, await contactPut(owner, { priority: 'low' }))
    const ownerSocket = await MailSocket.owner(owner)
    expect(await ownerSocket.next('ready')).toMatchObject({ version: 1, stored: 1, oneTimeLeft: 0 })
    expect((await ownerSocket.next('envelope')).priority).toBe('low')
    const request = await contactPut(owner, {
      priority: 'critical',
      envelope: newEnvelope(64 * KIB),
    })
    await put(owner, request)
    const item = await ownerSocket.next('envelope')
    expect(item).toMatchObject({ priority: 'critical', id: await idOf(request.envelope) })
    expect(item.envelope).toEqual(request.envelope)
    ownerSocket.send({ kind: 'ack', ids: ownerSocket.of('envelope').map(({ id }) => id) })
    await ownerSocket.settled()
    expect((await onDisk(owner.id)).envelopes).toBe(0)
  })

  it('opens the mailbox by connecting', async () => {
    const owner = await newOwner()
    const ownerSocket = await MailSocket.owner(owner)
    await ownerSocket.next('ready')
    expect(await probe(owner)).toMatchObject({ opened: true, sockets: 1 })
  })

  it('receives at most one window of envelopes until it acknowledges some', async () => {
    const owner = await openOwner()
    const ownerSocket = await MailSocket.owner(owner, { envelopes: 3 })

    for (const request of await putRequests(owner, 7)) {
      await put(owner, request)
    }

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

  it('resumes after its cursor, and receives all envelopes if it has no cursor', async () => {
    const owner = await openOwner()
    const first = await MailSocket.owner(owner)

    for (const frame of await putRequests(owner, 4)) {
      await put(owner, frame)
    }

    const envelopes = await first.all('envelope', 4)
    const cursor = envelopes[2]!.cursor
    first.close()
    const again = await MailSocket.owner(owner, { cursor })
    expect((await again.next('ready')).stored).toBe(4)
    await again.settled()
    expect(again.of('envelope').map(({ id }) => id)).toEqual([envelopes[3]!.id])
    const afresh = await MailSocket.owner(owner)
    expect((await afresh.all('envelope', 4)).map(({ id }) => id)).toEqual(
      envelopes.map(({ id }) => id),
    )

    // After the object has restarted, it ignores an old cursor and sends everything.
    afresh.close()
    await evictDurableObject(mailboxObject(owner.id), { webSockets: 'close' })
    const later = await MailSocket.owner(owner, { cursor: envelopes[3]!.cursor })
    expect((await later.all('envelope', 4)).length).toBe(4)
  })

  it('can open a second socket, which makes the mailbox close the first one as superseded', async () => {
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

  it('reads and acknowledges the same envelopes over the socket and over HTTP', async () => {
    const owner = await openOwner()
    const ownerSocket = await MailSocket.owner(owner, { envelopes: 1 })

    for (const frame of await putRequests(owner, 2)) {
      await put(owner, frame)
    }

    await ownerSocket.next('envelope')
    const { messages } = (await asOwner(owner, '/messages')).body
    expect(messages.length).toBe(2)
    await asOwner(owner, `/messages/${messages[0]?.id}`, { method: 'DELETE' })
    await ownerSocket.next('envelope') // the window has advanced
  })

  it('gets a new pass over the socket', async () => {
    const owner = await openOwner()
    const ownerSocket = await MailSocket.owner(owner)
    ownerSocket.sendBytes(encode({ kind: 'passWanted' }))
    const { pass } = await ownerSocket.next('pass')
    expect(readPass(pass)?.subject).toEqual(owner.id)
    const headers = { Authorization: `Bearer ${pass}` }
    expect((await fetchEdge(pathOf(owner, '/messages'), { headers })).status).toBe(200)
  })

  it('is notified when few prekeys are left', async () => {
    const owner = await newOwner()
    await publishes(owner, await publicationOf(owner, MAILBOX_PREKEYS_LOW + 2))
    const ownerSocket = await MailSocket.owner(owner)
    expect((await ownerSocket.next('ready')).oneTimeLeft).toBe(MAILBOX_PREKEYS_LOW + 2)
    await fetchEdge(pathOf(owner, '/prekeys'))
    await fetchEdge(pathOf(owner, '/prekeys'))
    expect(await ownerSocket.next('prekeysLeft')).toEqual({
      kind: 'prekeysLeft',
      left: MAILBOX_PREKEYS_LOW,
    })
    expect(ownerSocket.of('prekeysLeft').length).toBe(1)
  })

  it.each([
    [
      "another peer's pass",
      async (owner: MailOwner) => MailSocket.owner({ ...owner, id: (await newOwner()).id }),
      'pass-foreign',
    ],
    [
      'a pass for another network',
      (owner: MailOwner) => MailSocket.owner(owner, {}, { network: 'x' }),
      'pass-foreign',
    ],

    [
      'an expired pass',
      (owner: MailOwner) => MailSocket.owner(owner, {}, { expiresAtMs: 1_000 }),
      'pass-expired',
    ],
    [
      'another version',
      (owner: MailOwner) => MailSocket.owner(owner, { version: 2 }),
      'version-mismatch',
    ],
    [
      'no pass',
      (owner: MailOwner) =>
        MailSocket.offering(pathOf(owner), [SUBPROTOCOL, 'waypost.mail.YAEAAAABAAAAAQ']),
      'pass-malformed',
    ],
    [
      'a malformed hello',
      async (owner: MailOwner) =>
        MailSocket.offering(pathOf(owner), [
          SUBPROTOCOL,
          'waypost.mail.AAAA',
          `waypost.pass.${await passFor(owner.id)}`,
        ]),
      'bad-request',
    ],
    [
      'no hello',
      (owner: MailOwner) => MailSocket.offering(pathOf(owner), [SUBPROTOCOL]),
      'pass-malformed',
    ],
    ['no mailbox', () => MailSocket.offering('/v1/mailboxes/none', [SUBPROTOCOL]), 'bad-request'],
  ])('with %s is refused, and nothing is stored', async (_, opens, code) => {
    const owner = await newOwner()
    const socket = await opens(owner)
    expect(await socket.next('refusal')).toMatchObject({ code })
    expect((await socket.closing()).reason).toBe(code)
    expect((await onDisk(owner.id)).tables).toEqual([])
  })
})

describe('a hibernating mailbox', () => {
  it('behaves the same when it hibernates between any two frames', async () => {
    const owner = await openOwner()
    const object = mailboxObject(owner.id)
    const ownerSocket = await MailSocket.owner(owner, { envelopes: 2 })
    await ownerSocket.next('ready')
    const frames = await putRequests(owner, 6)
    const got: Uint8Array[] = []

    for (const frame of frames) {
      expect((await put(owner, frame)).status).toBe(201)
      await evictDurableObject(object)
      expect((await put(owner, frame)).status).toBe(200)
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
    await ownerSocket.settled()
    expect(ownerSocket.pongs).toBe(1)
  })

  it('sends new envelopes to an owner that disconnects and reconnects', async () => {
    const owner = await openOwner()
    const object = mailboxObject(owner.id)
    let ownerSocket = await MailSocket.owner(owner)

    for (let time = 0; time < 8; time++) {
      await ownerSocket.next('ready')
      await evictDurableObject(object)

      // When a page reloads, the last frame and the close of its old socket may arrive after the
      // new socket opened.
      ownerSocket.send({ kind: 'ack', ids: [] })
      ownerSocket.close()
      ownerSocket = await MailSocket.owner(owner)
      const request = await contactPut(owner)
      await put(owner, request)
      await ownerSocket.settled()
      expect(ownerSocket.of('envelope').map(({ id }) => id)).toContainEqual(
        await idOf(request.envelope),
      )
    }
  })

  it('wakes up when an envelope expires, and deletes it', async () => {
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

  it('sets its alarm only if the new time is earlier than the pending alarm', async () => {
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

  it('does not postpone an alarm that is earlier than necessary, because that would cost a row write', async () => {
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
