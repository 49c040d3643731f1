// Tests the allowances and the `quota` error. The tests use the production-like mode, which
// counts rows as Cloudflare does.

import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { withRetries } from '../../../cli/admin-api.ts'
import { doctor } from '../../../cli/features/doctor/index.ts'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { body, saved, shows, text } from '../../features/documents/helpers.ts'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import { newOwner } from '../../mail/support/participants.ts'
import { codeOf, openClient, openRoom } from '../../support/clients/clients.ts'
import { CLOSED, withAccess } from '../../support/clients/tokens.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { shiftClock } from '../../support/time/frozen-clock.ts'
import { waitOutMidnight } from '../../support/time/midnight.ts'
import {
  ATTACKS,
  type Attack,
  NUISANCES,
  openMailbox,
  openSocket,
  putEnvelope,
  request,
} from './allowance-attacks.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-allowances-'))
afterAll(() => rmSync(directory, { recursive: true }))

// The cost estimates share one edge and one total, so their suite waits only once.
beforeEach(({ task }) => (task.suite === undefined ? waitOutMidnight() : undefined))

const DAY_MS = 86_400_000
const ALL = { FEATURES: '*', AGREEMENT_ROOMS: '*' }
const FAST = { latencyMs: 0 }

async function healthOf(edge: TestEdge) {
  return (await (await fetch(`${edge.url}/health`)).json()) as {
    status: string
    reason?: string
  }
}

/** Joins repeatedly, because on a slow machine a call can time out before the edge has answered. */
function joinErrorOf(waypost: ReadyWaypost, timeoutMs: number) {
  return expect.poll(() =>
    waypost.room('lobby', { timeoutMs }).ready.catch((error: unknown) => error),
  )
}

/** Repeats the attacks in turn, until the edge has refused all of them. */
async function exhaust(url: string, attacks: readonly Attack[]): Promise<void> {
  const left = new Set(attacks)
  for (let round = 0; round < 2_000 && left.size > 0; round++) {
    await Promise.all([...left].map(async (attack) => (await attack(url)) || left.delete(attack)))
  }

  expect(left.size).toBe(0)
}

describe('cost estimates for each kind of write', () => {
  let edge: TestEdge
  beforeAll(async () => {
    await waitOutMidnight()
    edge = await startCloudEdge({ vars: ALL, cloud: { ...FAST, requestsPerIsolate: 1 } })
  })
  afterAll(() => edge.close())

  for (const [name, attack] of Object.entries(ATTACKS)) {
    it(`cover at least what is actually written: ${name}`, () => expectPaid(attack))
  }

  // Metrics are reported late, so their rows can be written during any later attack. They are
  // therefore checked in the total.
  it('cover, in total, the rows that the metrics add as well', async () => {
    const { rowsWritten, chargedRows } = await used()
    expect(rowsWritten).toBeLessThanOrEqual(chargedRows)
  })

  async function used() {
    const meters = await edge.meters()
    const metricsRows = Object.entries(meters.by.rowsWritten)
      .filter(([method]) => method.startsWith('ServiceObject#metrics.'))
      .reduce((sum, [, rows]) => sum + rows, 0)

    return { ...meters, metricsRows }
  }

  async function expectPaid(attack: Attack): Promise<void> {
    // Shards and services create their tables once in the life of a deployment.
    await ATTACKS['lists of provider records'](edge.url)
    await attack(edge.url)
    const before = await used()
    const url = edge.url

    for (let round = 0; round < 2; round++) {
      expect(await attack(url)).toBe(true)
    }

    const after = await used()
    const growth = (
      meter: 'chargedRows' | 'rowsWritten' | 'metricsRows' | 'chargedBytes' | 'storedBytes',
    ) => after[meter] - before[meter]
    expect(growth('rowsWritten') - growth('metricsRows')).toBeLessThanOrEqual(growth('chargedRows'))
    expect(growth('storedBytes')).toBeLessThanOrEqual(1.5 * growth('chargedBytes') + 65_536)
  }
})

/**
 * Allowances are reset at midnight UTC. If that is near, this moves the clocks of the edge and of
 * this process past it.
 */
async function avoidMidnight(edge: TestEdge): Promise<void> {
  const untilMidnightMs = DAY_MS - (Date.now() % DAY_MS)
  if (untilMidnightMs > 70 * 60_000) {
    return
  }

  await edge.advance(untilMidnightMs)
  shiftClock(untilMidnightMs)
}

/**
 * Performs each nuisance action `times` times per minute, for the given number of minutes. Returns
 * the number of rows written.
 */
async function pester(
  edge: TestEdge,
  url: string,
  minutes: number,
  times: number,
): Promise<number> {
  const before = (await edge.meters()).rowsWritten
  for (let minute = 0; minute < minutes; minute++) {
    for (let time = 0; time < times; time++) {
      await Promise.all(Object.values(NUISANCES).map((each) => each(url)))
    }

    await edge.advance(60_000)
  }

  return (await edge.meters()).rowsWritten - before
}

it('limits the writes from one IP address to 10,000 rows and 100 MB per day, including the later deletions', {
  timeout: 360_000,
}, async () => {
  await using edge = await startCloudEdge({ vars: ALL, cloud: { ...FAST, evictionsPerSecond: 5 } })
  await avoidMidnight(edge)
  const url = edge.urlFrom('2001:db8::1')
  const { agreements, 'shared documents': documents, ...withoutClients } = ATTACKS
  await pester(edge, url, 8, 20)
  await exhaust(url, [agreements, documents, ...Object.values(withoutClients)])
  await exhaust(edge.urlFrom('2001:db8::2'), [ATTACKS['lists of provider records']])

  // What is left of the allowance is too little for those attacks, but pays for a few more leaves.
  await pester(edge, url, 5, 10)

  // Simulate half an hour, and extrapolate to the rest of the day.
  const restOfDay = 47 * (await pester(edge, url, 30, 1))
  const { storedBytes } = await edge.meters()
  expect(await ATTACKS['large envelopes'](edge.url), 'another address').toBe(true)
  await edge.advance(DAY_MS)
  const { rowsWritten } = await edge.meters()
  console.log(
    `one address wrote ${rowsWritten} rows, would add ${restOfDay}, and stored ${storedBytes} bytes`,
  )
  expect(storedBytes).toBeLessThanOrEqual(100_000_000)
  expect(rowsWritten + restOfDay).toBeLessThanOrEqual(10_000)
})

it('drops the reports of a client that keeps joining rooms, and still counts the other peers after hibernation', async () => {
  await using edge = await startCloudEdge({ vars: { ALLOWANCE_SCALE: '0.001' }, cloud: FAST })
  await avoidMidnight(edge)
  const url = edge.urlFrom('203.0.113.7')
  const peers = async () => {
    await edge.advance(60_000)
    await edge.evict()
    await edge.replaceIsolates()

    return (await (await fetch(`${edge.url}/network/health`)).json()).peers
  }

  const early = await openSocket(url, '/v1/rooms/early')
  await pester(edge, url, 1, 20)

  // Within three minutes, the edge may record the drops, save alerts, and write one hourly rollup.
  expect(await pester(edge, url, 3, 5)).toBeLessThanOrEqual(8)
  const late = [
    await openSocket(url, '/v1/rooms/late'),
    await openSocket(edge.url, '/v1/rooms/honest'),
  ]
  const count = await peers()
  expect([early, ...late].filter(({ readyState }) => readyState !== WebSocket.OPEN)).toEqual([])
  expect(count).toBe(2)

  for (const socket of [early, ...late]) {
    socket.close()
    await once(socket, 'close')
  }

  expect(await peers()).toBe(0)
})

it('refuses writes from an IP address that has exhausted its allowance, but still allows rooms, reads and acknowledgements', async () => {
  await using edge = await startCloudEdge({
    vars: { ...ALL, ALLOWANCE_SCALE: '0.05' },
    cloud: FAST,
  })
  const url = edge.urlFrom('203.0.113.7')
  const owner = await newOwner()
  await openMailbox(url, owner)
  await putEnvelope(url, owner)
  const [ada, bob] = [
    await openMailPeer(url, { identity: 'ada', directory }),
    await openMailPeer(edge.url, { identity: 'bob', directory }),
  ]
  await Promise.all([hasMailbox(ada), hasMailbox(bob)])
  const document = await openPrivateDocument(ada.waypost, 'notes').ready
  body(document).insert(0, 'stored')
  const link = await document.members.invite('read')
  await saved(document)
  const reader = await openPrivateDocument(bob.waypost, link).ready
  await shows(reader, 'stored')

  await exhaust(url, [ATTACKS['single provider records']])
  while (await putEnvelope(url, owner)) {}
  await edge.evict()
  await edge.replaceIsolates()
  expect(await codeOf((await openDht(ada.waypost).ready).put(new Uint8Array(10)))).toBe('quota')
  expect(await codeOf(ada.mail.send('hello', { to: bob.id }))).toBe('quota')
  await exhaust(url, [ATTACKS['shared documents'], ATTACKS['private mailboxes']])

  body(document).insert(0, 'x'.repeat(3_100_000))
  await expect.poll(() => document.error?.code).toBe('quota')
  expect(text(reader)).toBe('stored')

  await openRoom(url, [{}, {}])
  await bob.mail.send('still arrives', { to: ada.id })
  await expect.poll(ada.messages).toEqual(['still arrives'])
  const messages = `${url}/v1/mailboxes/${owner.text}/messages`
  const [{ id }] = (await request(messages, owner, 'GET')).body.messages
  expect((await request(`${messages}/${id}`, owner, 'DELETE')).body).toEqual({ deleted: 1 })
  expect((await healthOf(edge)).status).toBe('ok')
})

it('gives each user of a closed edge one allowance, regardless of the addresses that they use', async () => {
  await using edge = await startCloudEdge({
    vars: { ...CLOSED, ALLOWANCE_SCALE: '0.000375' },
    cloud: FAST,
  })
  const put = async (userId: string, address: string) => {
    const waypost = await openClient(edge.urlFrom(address), withAccess({ userId }))
    return codeOf((await openDht(waypost).ready).put(crypto.getRandomValues(new Uint8Array(10))))
  }
  expect(await put('ada', '203.0.113.1')).toBe('none')
  expect(await put('ada', '203.0.113.2')).toBe('quota')
  expect(await put('bob', '203.0.113.1')).toBe('none')
})

it("lets a light user join and write after one home's IPv6 range has written all that it can", async () => {
  await using edge = await startCloudEdge({ vars: { ALLOWANCE_SCALE: '0.01' }, cloud: FAST })
  for (let subnet = 0; subnet < 20; subnet++) {
    const url = edge.urlFrom(`2001:db8:1:${subnet.toString(16)}::1`)
    await exhaust(url, [ATTACKS['single provider records']])
  }

  const url = edge.urlFrom('2001:db8:1:400::1')
  await openRoom(url, [{}, {}])
  expect(await ATTACKS['single provider records'](url)).toBe(true)
  expect((await healthOf(edge)).status).toBe('ok')
})

it("reports Cloudflare's own limits as the cause of a failure", async () => {
  await using edge = await startCloudEdge({ cloud: FAST })
  const waypost = await openClient(edge.url)
  await edge.setLimits({ rowsWritten: 0 })
  expect(await codeOf((await openDht(waypost).ready).put(new Uint8Array(10)))).toBe('quota')
  expect(await healthOf(edge)).toMatchObject({
    status: 'quota',
    reason: expect.stringContaining('rows written'),
  })
  expect(await (await fetch(`${edge.url}/network/health`)).json()).toMatchObject({
    status: 'unhealthy',
    reasons: [expect.stringContaining('rows written')],
  })
  await edge.setLimits({ objectRequests: 0 })
  await edge.replaceIsolates()
  await expect(doctor(edge.url)).rejects.toThrow(/out of quota.*requests/)
  const visitor = await openClient(edge.url)
  await joinErrorOf(visitor, 1_500).toMatchObject({
    code: 'quota',
    message: expect.stringContaining('Free plan'),
  })
})

it("reports the Free plan's limit on Worker requests as the cause of a failure", async () => {
  await using edge = await startCloudEdge({ cloud: FAST })
  await edge.setLimits({ workerRequests: 0 })
  await expect(doctor(edge.url)).rejects.toThrow(/out of quota.*Worker requests/)
  const waypost = await openClient(edge.url)
  await joinErrorOf(waypost, 3_000).toMatchObject({ code: 'quota' })
  await edge.setLimits({ workerRequests: 1_000 })
  await waypost.room('lobby', { timeoutMs: 30_000 }).ready
})

it('lets an administrator read but not write while the Cloudflare limit on row writes is exhausted', async () => {
  await using edge = await startCloudEdge({ cloud: FAST })
  const headers = { Authorization: `Bearer ${ADMIN_TOKEN}` }
  const admin = (method: string, path: string) =>
    withRetries(new URL(edge.url), () => fetch(edge.url + path, { method, headers }))
  await edge.setLimits({ rowsWritten: 0 })
  expect(await admin('GET', '/v1/backup/objects')).toEqual({ objects: [] })
  await expect(admin('DELETE', '/v1/backup/storage?binding=SHARDS&name=a')).rejects.toThrow(
    'out of quota',
  )
})

it('does not query every shard again for each anonymous peer search', async () => {
  await using edge = await startCloudEdge({
    cloud: { ...FAST, isolates: 1, requestsPerIsolate: 1_000 },
  })
  const { id } = await openClient(edge.url)
  const search = async () =>
    expect((await fetch(`${edge.url}/v1/dht/peers/${id}`)).status).toBe(200)
  await Promise.all(Array.from({ length: 40 }, search))
  expect((await edge.meters()).objectRequests).toBeLessThanOrEqual(20)
})

it('answers 40 anonymous health requests with at most 8 object requests', async () => {
  await using edge = await startCloudEdge()
  await Promise.all(
    Array.from({ length: 40 }, async () => expect((await healthOf(edge)).status).toBe('ok')),
  )
  expect((await edge.meters()).objectRequests).toBeLessThanOrEqual(8)
})
