// Tests the statistics of a network's mailboxes: how many envelopes are waiting, and what happened
// to the others. Mailboxes report these numbers to the metrics service.

import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { flushMetrics } from '../../../workers/features/monitoring/isolate-report.ts'
import { service } from '../../features/monitoring/network.edge.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { startRowMeter } from '../../support/edge/row-meter.ts'
import { seeded } from '../../support/seeded-random.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { contactPut, idOf, type MailOwner, newOwner } from '../support/participants.ts'
import { allows, asOwner, put } from './http.edge.ts'
import { letEnd, mailboxObject, metricsObject } from './mailbox-objects.edge.ts'
import { MailSocket } from './socket.edge.ts'

const stats = async (network: string) =>
  (await fetchEdge(`/network/queue/stats?network=${network}`)).body.mail as unknown as Record<
    string,
    unknown
  >

const mailboxOf = ({ id, network }: MailOwner) => mailboxObject(id, network)

/** Evicts the object from memory, ignoring the error that is thrown if it is not running. */
const evict = (stub: DurableObjectStub) => evictDurableObject(stub).catch(() => {})

const current = async (network: string) => (await service.status(network)).queues.mail

/** Waits until the mailboxes' reports add up to `expected`. */
const reaches = (network: string, expected: object) =>
  expect.poll(() => current(network)).toMatchObject(expected)

async function takes(owner: MailOwner, envelope: Uint8Array): Promise<void> {
  await asOwner(owner, `/messages/${toBase64url(await idOf(envelope))}`, { method: 'DELETE' })
}

describe('GET /network/queue/stats', () => {
  it('returns zeros for an unused network, and stores nothing', async () => {
    const body = await stats('silence')
    expect(body).toMatchObject({
      mailboxes: 0,
      total: { depth: 0, bytes: 0, oldestAgeMs: null, accepted: 0, refused: 0 },
      priorities: { critical: { depth: 0 }, low: { expired: 0 } },
    })

    const tables = await runInDurableObject(metricsObject(), (_, { storage }) =>
      storage.sql.exec("SELECT name FROM sqlite_master WHERE name = 'sources'").toArray(),
    )
    expect(tables).toEqual([])
    expect((await fetchEdge('/network/queue/stats?network=%20')).status).toBe(400)
  })

  it('adds up the accepted, refused, waiting and acknowledged envelopes of all mailboxes', async () => {
    const network = 'counted'
    const owners = await Promise.all([1, 2, 3].map(() => newOwner(network)))
    const [one, two, three] = owners as [MailOwner, MailOwner, MailOwner]

    for (const owner of owners) {
      await allows(owner)
    }

    await put(one, await contactPut(one, { priority: 'critical' }))
    await put(one, await contactPut(one, { priority: 'low' }))
    await put(one, await contactPut(two))
    const kept = await contactPut(two, { priority: 'high' })
    await put(two, kept)
    await put(two, kept)
    await put(three, await contactPut(three))
    const [message] = (await asOwner(three, '/messages')).body.messages
    await asOwner(three, `/messages/${message?.id}`, { method: 'DELETE' })
    await reaches(network, { total: { accepted: 4, acknowledged: 1, known: 1, refused: 1 } })
    const body = await stats(network)
    expect(body).toMatchObject({
      mailboxes: 3,
      total: {
        depth: 3,
        bytes: 3 * 4_096,
        accepted: 4,
        delivered: 1,
        acknowledged: 1,
        known: 1,
        refused: 1,
      },
      priorities: {
        critical: { depth: 1, accepted: 1 },
        high: { depth: 1, accepted: 1 },
        normal: { depth: 0, accepted: 1, delivered: 1, acknowledged: 1, expired: 0 },
        low: { depth: 1, accepted: 1 },
      },
      refused: { 'bad-access': 1, 'over-quota': 0 },
      staleMsMax: 15_000,
    })

    // The messages are seconds old. Mailboxes report only the hour of arrival, which must not make
    // them look older.
    const { oldestAgeMs, oldestAgeMsMax } = body.total as {
      oldestAgeMs: number
      oldestAgeMsMax: number
    }
    expect(oldestAgeMs).toBeLessThan(60_000)
    expect(oldestAgeMsMax).toBeLessThan(2 * 3_600_000)
    expect(await stats('elsewhere')).toMatchObject({ mailboxes: 0 })
  })

  it('includes envelopes that expired while their mailbox was hibernating', async () => {
    const owner = await newOwner('sleepers')
    await allows(owner)
    await put(owner, await contactPut(owner, { priority: 'low' }))
    await letEnd(owner.id, owner.network)
    await evictDurableObject(mailboxOf(owner))
    expect(await runDurableObjectAlarm(mailboxOf(owner))).toBe(true)
    await reaches('sleepers', { total: { expired: 1 } })
    const { total, priorities } = await stats('sleepers')
    expect(total).toMatchObject({ depth: 0, expired: 1, accepted: 1 })
    expect(priorities).toMatchObject({ low: { depth: 0, expired: 1 } })
  })

  it('includes a mailbox once it is open, and never includes one that does not exist', async () => {
    const [owner, nobody] = [await newOwner('opened'), await newOwner('opened')]
    await allows(owner)
    expect((await put(nobody, await contactPut(nobody))).status).toBe(404)
    await reaches('opened', { mailboxes: 1, total: { refused: 0 } })
  })

  it('returns the same numbers no matter when objects are evicted', async () => {
    const random = seeded(1)
    const network = 'sleepless'
    const owners = await Promise.all([1, 2].map(() => newOwner(network)))
    for (const owner of owners) {
      await allows(owner)
    }

    const waiting: { owner: MailOwner; priority: string; envelope: Uint8Array }[] = []
    const counts = Object.fromEntries(
      PRIORITIES.map((each) => [each, { depth: 0, accepted: 0, acknowledged: 0 }]),
    )

    for (let step = 0; step < 40; step++) {
      const owner = owners[Math.floor(random() * owners.length)] as MailOwner
      const priority = PRIORITIES[
        Math.floor(random() * PRIORITIES.length)
      ] as (typeof PRIORITIES)[number]

      if (waiting.length > 0 && random() < 0.5) {
        const at = Math.floor(random() * waiting.length)
        const [item] = waiting.splice(at, 1) as [(typeof waiting)[number]]
        await takes(item.owner, item.envelope)
        const of = counts[item.priority] as { depth: number; acknowledged: number }
        of.depth--
        of.acknowledged++
      } else {
        const { envelope, ...proof } = await contactPut(owner, { priority })
        await put(owner, { envelope, ...proof })
        waiting.push({ owner, priority, envelope })
        const of = counts[priority] as { depth: number; accepted: number }
        of.depth++
        of.accepted++
      }

      if (random() < 0.5) {
        await evict(mailboxOf(owner))
      }

      if (random() < 0.3) {
        await evict(metricsObject())
      }

      if (random() < 0.2) {
        await stats(network)
      }
    }

    await reaches(network, { mailboxes: 2, priorities: counts })
  })
})

describe('cost of mailbox statistics', () => {
  it('the metrics service writes two rows for an envelope that waits, and one for a visit in which none does', async () => {
    freezeClock()
    const owner = await newOwner('priced')
    await allows(owner)
    await reaches('priced', { mailboxes: 1 })

    // The Worker's own report would add a row if it fell due during the measurement.
    await flushMetrics(env as never, 'edge')
    const rows = await startRowMeter(metricsObject())
    const request = await contactPut(owner)
    await put(owner, request)
    await reaches('priced', { total: { depth: 1 } })
    const socket = await MailSocket.owner(owner)
    const acknowledge = async (acknowledged: number) => {
      socket.send({ kind: 'ack', ids: [(await socket.next('envelope')).id] })
      await reaches('priced', { total: { depth: 0, acknowledged } })
    }
    await acknowledge(1)
    expect((await rows()).statements).toBe(2)

    for (let sent = 0; sent < 3; sent++) {
      await put(owner, await contactPut(owner))
      socket.send({ kind: 'ack', ids: [(await socket.next('envelope')).id] })
    }

    socket.close()
    await reaches('priced', { total: { depth: 0, accepted: 4, acknowledged: 4 } })
    expect((await rows()).statements).toBe(1)
  })

  it('the sum over many mailboxes is cached for the time given in staleMsMax, even across hibernation', async () => {
    const network = 'many'
    const open = (name: number) =>
      service.report(
        { kind: 'mailbox', network, name: `${name}` },
        { gauges: { 'depth low': 2 } },
        'local',
      )

    for (let name = 0; name < 150; name++) {
      await open(name)
    }

    expect(await current(network)).toMatchObject({
      mailboxes: 150,
      total: { depth: 300 },
      staleMsMax: 30_000,
    })

    await open(150)
    await evictDurableObject(metricsObject())
    expect((await current(network)).mailboxes).toBe(150)
    freezeClock(Date.now() + 30_000)
    expect((await current(network)).mailboxes).toBe(151)
  })
})
