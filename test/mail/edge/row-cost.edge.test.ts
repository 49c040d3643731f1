// Counts the rows that a real object writes when an envelope is stored, delivered and acknowledged.
// Cloudflare bills the rows that each statement writes, plus one row for each alarm that is set.

import { evictDurableObject, runDurableObjectAlarm } from 'cloudflare:test'
import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { startRowMeter } from '../../support/edge/row-meter.ts'
import {
  contactPut,
  idOf,
  type MailOwner,
  newOwner,
  publicationOf,
} from '../support/participants.ts'
import { allows, asOwner, publishes, put } from './http.edge.ts'
import { mailboxObject, onDisk } from './mailbox-objects.edge.ts'
import { MailSocket } from './socket.edge.ts'

/** The rows written for a single message. */
const ENVELOPE_ROWS = { put: 1, delivered: 0, taken: 1 } as const
/** Rows that are written once per mailbox, for its tables and its access rules. */
const OPENING_ROWS = 8
/** Number of one-time prekeys in a publication. They are all stored in the publication's row. */
const PREKEYS = 64
const PUBLISHING_ROWS = 1
/** The maximum size on disk of a mailbox with prekeys and no mail. */
const MAILBOX_BYTES = 120_000
/** The maximum size on disk of a small envelope, including its row. */
const ENVELOPE_BYTES = 4_700

/**
 * Counts the rows that a mailbox writes. queue-stats.edge.test.ts counts the rows for its metrics.
 */
const meter = (owner: MailOwner) => startRowMeter(mailboxObject(owner.id, owner.network))

async function opened(): Promise<MailOwner> {
  const owner = await newOwner()
  await allows(owner)
  return owner
}

/**
 * Makes the mailbox set an early alarm, so that later envelopes do not need to set one. In
 * practice, the first envelope of a month sets this alarm.
 */
async function aged(owner: MailOwner): Promise<void> {
  const request = await contactPut(owner, { ttlS: 600 })
  await put(owner, request)
  await asOwner(owner, `/messages/${toBase64url(await idOf(request.envelope))}`, {
    method: 'DELETE',
  })
}

describe('mailbox rows: envelopes', () => {
  it('storing and acknowledging an envelope each write one row, and delivering it writes none', async () => {
    const owner = await opened()
    const rows = await meter(owner)
    const request = await contactPut(owner)
    await put(owner, request)
    expect(await rows()).toEqual({ statements: ENVELOPE_ROWS.put, alarms: 1 })
    await put(owner, request)
    expect(await rows()).toEqual({ statements: 0, alarms: 0 })
    const ownerSocket = await MailSocket.owner(owner)
    await ownerSocket.next('envelope')
    await asOwner(owner, '/messages')
    expect(await rows()).toEqual({ statements: ENVELOPE_ROWS.delivered, alarms: 0 })
    ownerSocket.send({ kind: 'ack', ids: [await idOf(request.envelope)] })
    await ownerSocket.settled()
    expect(await rows()).toEqual({ statements: ENVELOPE_ROWS.taken, alarms: 0 })
  })

  it('an envelope costs two row writes in total, even if objects hibernate and statistics are read in between', async () => {
    const owner = await opened()
    await aged(owner)
    const mailbox = mailboxObject(owner.id)

    for (const looks of [false, true, true]) {
      let written = 0
      const counting = async (work: () => Promise<unknown>) => {
        const rows = await meter(owner)
        await work()

        if (looks) {
          expect((await fetchEdge('/network/queue/stats')).status).toBe(200)
        }

        const { statements, alarms } = await rows()
        written += statements + alarms
        await evictDurableObject(mailbox)
      }

      const request = await contactPut(owner, { ttlS: 2_592_000 })
      await counting(() => put(owner, request))
      await counting(() => put(owner, request))
      await counting(() => asOwner(owner, '/messages'))
      const id = toBase64url(await idOf(request.envelope))
      await counting(() => asOwner(owner, `/messages/${id}`, { method: 'DELETE' }))
      expect(written).toBe(2)
    }
  })
})

describe('mailbox rows: setup', () => {
  it('opening a mailbox writes the tables, the owner and the access rules once', async () => {
    const owner = await newOwner('opening')
    const rows = await meter(owner)
    await allows(owner)
    expect(await rows()).toEqual({ statements: OPENING_ROWS, alarms: 1 })
    await publishes(owner, await publicationOf(owner, PREKEYS))
    expect(await rows()).toEqual({ statements: PUBLISHING_ROWS, alarms: 0 })
  })

  it('a mailbox and its envelopes use no more than MAILBOX_BYTES and ENVELOPE_BYTES', async () => {
    const owner = await opened()
    await publishes(owner, await publicationOf(owner, PREKEYS))
    const { bytes: without } = await onDisk(owner.id)
    expect(without).toBeLessThanOrEqual(MAILBOX_BYTES)
    expect(without).toBeGreaterThan(MAILBOX_BYTES * 0.95)

    for (let n = 0; n < 100; n++) {
      await put(owner, await contactPut(owner))
    }

    const { bytes, envelopes } = await onDisk(owner.id)
    const each = (bytes - without) / envelopes
    expect(each).toBeLessThanOrEqual(ENVELOPE_BYTES)
    expect(each).toBeGreaterThan(ENVELOPE_BYTES * 0.95)
  })
})

describe('the mailbox alarm', () => {
  it('is set only once if no later envelope expires before the first one', async () => {
    const owner = await opened()
    const rows = await meter(owner)
    const ownerSocket = await MailSocket.owner(owner)

    for (const ttlS of [3_600, 7_200, 86_400, 2_592_000, 2_592_000]) {
      const request = await contactPut(owner, { ttlS })
      await put(owner, request)
      ownerSocket.send({ kind: 'ack', ids: [await idOf(request.envelope)] })
      await ownerSocket.settled()
    }

    expect(await rows()).toEqual({ statements: 10, alarms: 1 })
  })

  it('is set again for each envelope that expires before the pending alarm', async () => {
    const owner = await opened()
    const rows = await meter(owner)

    for (const ttlS of [2_592_000, 86_400 * 2, 3_600]) {
      await put(owner, await contactPut(owner, { ttlS }))
    }

    expect(await rows()).toEqual({ statements: 3, alarms: 3 })
  })

  it("is set to the mailbox's expiry time if no envelopes are left", async () => {
    const owner = await opened()
    const rows = await meter(owner)
    const request = await contactPut(owner)
    await put(owner, request)
    const ownerSocket = await MailSocket.owner(owner)
    await ownerSocket.next('envelope')
    ownerSocket.send({ kind: 'ack', ids: [await idOf(request.envelope)] })
    await ownerSocket.settled()
    await rows()
    expect(await runDurableObjectAlarm(mailboxObject(owner.id, owner.network))).toBe(true)
    expect(await rows()).toEqual({ statements: 0, alarms: 1 })
  })
})
