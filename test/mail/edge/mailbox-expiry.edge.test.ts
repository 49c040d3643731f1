// Tests that abandoned mailboxes are deleted along with their metrics, and that mailboxes in use
// are not.

import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from 'cloudflare:test'
import { expect, it } from 'vitest'
import { MAILBOX_ABANDONED_MS } from '../../../protocol/mail/mailbox/limits.ts'
import { mailboxObjectName } from '../../../protocol/mail/mailbox/object-name.ts'
import { contactPut, type MailOwner, newOwner } from '../support/participants.ts'
import { allows, asOwner, put } from './http.edge.ts'
import { letEnd, mailboxObject, metricsObject, onDisk } from './mailbox-objects.edge.ts'
import { MailSocket } from './socket.edge.ts'

/**
 * Makes the mailbox look abandoned. A test cannot move an object's clock, so this changes the
 * stored time.
 */
const age = (stub: DurableObjectStub) =>
  runInDurableObject(stub, (_, { storage }) => storage.kv.put('abandonedAtMs', 1))

async function abandon({ id }: MailOwner, slot = 0): Promise<void> {
  const stub = mailboxObject(id, 'default', slot)
  await age(stub)
  expect(await runDurableObjectAlarm(stub)).toBe(true)
}

const entries = ({ id }: MailOwner) =>
  runInDurableObject(metricsObject(), (_, { storage }) => {
    return storage.sql
      .exec('SELECT 1 FROM sources WHERE name = ?', mailboxObjectName('default', id))
      .toArray().length
  })

async function opened(): Promise<MailOwner> {
  const owner = await newOwner()
  await allows(owner)
  await expect.poll(() => entries(owner)).toBe(1)

  return owner
}

it('an abandoned mailbox is deleted with its metrics, and its owner can open it again', async () => {
  const owner = await opened()
  await abandon(owner)
  expect(await onDisk(owner.id)).toMatchObject({ tables: [], alarmMs: null })
  expect((await put(owner, await contactPut(owner))).status).toBe(404)
  expect(await entries(owner)).toBe(0)
  await allows(owner)
  await put(owner, await contactPut(owner))
  expect((await asOwner(owner, '/messages')).body.messages).toHaveLength(1)
  await expect.poll(() => entries(owner)).toBe(1)
})

it('an abandoned mailbox is not deleted until its last envelope has expired', async () => {
  const owner = await opened()
  await put(owner, await contactPut(owner))
  await abandon(owner)
  expect((await onDisk(owner.id)).envelopes).toBe(1)
  await letEnd(owner.id, owner.network)
  await evictDurableObject(mailboxObject(owner.id))
  await runDurableObjectAlarm(mailboxObject(owner.id))
  expect([(await onDisk(owner.id)).tables, await entries(owner)]).toEqual([[], 0])
})

it('mailbox expiry is postponed if the owner is connected or has read over HTTP', async () => {
  const [connected, reading] = [await opened(), await opened()]
  await (await MailSocket.owner(connected)).next('ready')
  await abandon(connected)
  await age(mailboxObject(reading.id))
  await asOwner(reading, '/messages')
  await runDurableObjectAlarm(mailboxObject(reading.id))

  for (const { id } of [connected, reading]) {
    expect((await onDisk(id)).alarmMs).toBeGreaterThan(Date.now() + MAILBOX_ABANDONED_MS)
  }
})

it('an abandoned mailbox retains the device list while another device of the same identity has a mailbox', async () => {
  const owner = await opened()
  const init = {
    method: 'PUT',
    body: '{"keys":[],"strangers":true}',
    headers: { 'Content-Type': 'application/json' },
  }

  for (const { text } of [await newOwner(), await newOwner()]) {
    await asOwner(owner, `/access?device=${text}`, init)
  }

  await abandon(owner)
  expect((await asOwner(owner, '/devices')).body.devices).toHaveLength(2)
  await abandon(owner, 1)
  expect(await entries(owner)).toBe(1)
  await abandon(owner)
  expect((await asOwner(owner, '/devices')).body.devices).toEqual([])
})
