// Checks that allowances charge neither more nor less than what is actually stored. Most tests
// repeat an attack from the security review.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { CID } from 'multiformats/cid'
import { sha256 } from 'multiformats/hashes/sha2'
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { untilTomorrowMs } from '../../../protocol/core/edge/allowance/account.ts'
import { ADVANCE_MAX } from '../../../protocol/core/edge/allowance/limits.ts'
import { signProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { encodePutBatch, type PutRequest } from '../../../protocol/mail/put-request.ts'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import { contactPut, newOwner, publicationOf } from '../../mail/support/participants.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { waitOutMidnight } from '../../support/time/midnight.ts'
import { ATTACKS, openMailbox, putEnvelope, request } from './allowance-attacks.ts'

const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))

let edge: TestEdge
beforeAll(async () => {
  edge = await startCloudEdge({ cloud: { latencyMs: 0, isolates: 1, requestsPerIsolate: 1_000 } })
})
afterAll(() => edge.close())
beforeEach(waitOutMidnight)

const chargedRows = async () => (await edge.meters()).chargedRows

it('charges nothing for republishing the same prekeys', async () => {
  const [url, owner] = [edge.url, await newOwner()]
  const publish = async (publication: Uint8Array) =>
    expect(
      (await request(`${url}/v1/mailboxes/${owner.text}/prekeys`, owner, 'PUT', publication))
        .status,
    ).toBe(200)

  const [first, second] = [await publicationOf(owner, 64), await publicationOf(owner, 64)]
  for (const publication of [first, second]) {
    await publish(publication)
  }

  const before = await chargedRows()
  for (let round = 0; round < 10; round++) {
    await publish(second)
  }

  expect(await chargedRows()).toBe(before)
})

it('charges about what is written for online mail and its receipts', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'waypost-charges-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))

  const ada = await openMailPeer(edge.url, { identity: 'ada', directory })
  const bob = await openMailPeer(edge.url, { identity: 'bob', directory })
  await Promise.all([hasMailbox(ada), hasMailbox(bob)])

  let handledCount = 0
  ada.mail.on('receipt', ({ state }) => {
    handledCount += state === 'handled' ? 1 : 0
  })

  await edge.resetMeters()
  for (let count = 1; count <= 20; count++) {
    await ada.mail.send('See you at ten.', { to: bob.id })
    await expect.poll(() => handledCount).toBe(count)
  }

  // The charge includes what is left of the last advances.
  const meters = await edge.meters()
  expect(meters.chargedRows).toBeLessThan(1.6 * meters.rowsWritten)
})

it.for([1, 1_000])(
  'stops many small writes at the allowance, if an isolate serves %i requests',
  async (requestsPerIsolate) => {
    await using edge = await startCloudEdge({
      vars: { ALLOWANCE_SCALE: '0.02' },
      cloud: { latencyMs: 0, isolates: 1, requestsPerIsolate },
    })
    const [url, write] = [edge.url, ATTACKS['single provider records']]

    let writeCount = 0
    while (writeCount < 100 && (await write(url))) {
      writeCount++
      await edge.evict()
    }

    // The address has 120 rows. A write costs seven, and one more if it needs a draw of its own.
    expect(writeCount).toBeGreaterThanOrEqual(15)
    expect(writeCount).toBeLessThanOrEqual(17)
    expect(await write(edge.url), 'another address').toBe(true)
  },
)

it('charges for each envelope of a batch, and confirms those that were stored before the allowance ran out', async () => {
  await using edge = await startCloudEdge({
    vars: { ALLOWANCE_SCALE: '0.01' },
    cloud: { latencyMs: 0, isolates: 1 },
  })
  const owner = await newOwner()
  await openMailbox(edge.url, owner)
  const path = `/v1/mailboxes/${owner.text}/messages`
  let acceptedAlone = 0

  while (await putEnvelope(edge.urlFrom('203.0.113.1'), owner)) {
    acceptedAlone++
  }

  expect(acceptedAlone).toBeGreaterThan(1)

  const post = (puts: readonly PutRequest[]) =>
    request(edge.urlFrom('203.0.113.2') + path, owner, 'POST', encodePutBatch(puts))
  const puts = await Promise.all(Array.from({ length: 20 }, () => contactPut(owner)))
  const { stored } = (await post(puts)).body

  // The ledger grants each address 60 rows, and an envelope costs 6.
  expect(stored.length).toBeGreaterThanOrEqual(acceptedAlone)
  expect(stored.length).toBeLessThanOrEqual(10)
  expect((await post(puts.slice(stored.length))).body.error.code).toBe('quota')
  expect((await request(edge.url + path, owner, 'GET')).body.messages).toHaveLength(
    acceptedAlone + stored.length,
  )
})

it('charges for a replayed list of provider records, because it wakes many shards', async () => {
  const [url, peer] = [edge.url, await newOwner()]
  const keys = Array.from({ length: 64 }, () => random(32))
  const list = await signProviderList(peer, keys, {
    ttlSeconds: 3_600,
    region: 'weur',
    createdMs: Date.now(),
  })

  const before = await chargedRows()
  await edge.resetMeters()

  for (let round = 0; round < 30; round++) {
    await request(`${url}/v1/dht/providers`, peer, 'POST', list)
  }

  const { objectRequests } = await edge.meters()
  expect((await chargedRows()) - before).toBeGreaterThan(5 * objectRequests)
})

it('does not write a row per refused message once the metrics allowance of an IP address is used up', async () => {
  await using scarce = await startCloudEdge({
    vars: { ALLOWANCE_SCALE: '0.01' },
    cloud: { latencyMs: 0 },
  })

  // The test advances the clock by three minutes, and midnight would renew the allowance.
  const untilMidnightMs = untilTomorrowMs(Date.now())
  if (untilMidnightMs < 360_000) {
    await scarce.advance(untilMidnightMs)
  }

  const [url, owner] = [scarce.url, await newOwner()]
  await openMailbox(url, owner)
  const stranger = { ...owner, accessKey: random(32) }
  const refuse = async (times: number) => {
    for (let time = 0; time < times; time++) {
      await expect(putEnvelope(url, stranger)).rejects.toThrow()
      await scarce.advance(1_000)
    }
  }

  // Usage of the allowance is estimated by sampling one in every sixteen metrics reports.
  await refuse(160)
  await scarce.resetMeters()
  await refuse(30)
  expect((await scarce.meters()).rowsWritten).toBeLessThan(8)
})

it('charges a DHT write five rows, which cover all that it causes except the hourly sweeps', async () => {
  await using quiet = await startCloudEdge({
    cloud: { latencyMs: 0, isolates: 1, requestsPerIsolate: 1_000 },
  })
  const [url, peer, count] = [quiet.url, await newOwner(), 64]
  const put = async (ttlS: number) => {
    const value = random(16)
    const key = CID.createV1(0x55, await sha256.digest(value))
    expect(
      (await request(`${url}/v1/dht/records/${key}?ttl=${ttlS}`, peer, 'PUT', value)).status,
    ).toBeLessThan(300)
  }

  // Warm up, so that the shards create their tables.
  const keys = Array.from({ length: 128 }, () => random(32))
  const list = await signProviderList(peer, keys, {
    ttlSeconds: 86_400,
    region: 'weur',
    createdMs: Date.now(),
  })

  await request(`${url}/v1/dht/providers`, peer, 'POST', list)
  await quiet.advance(60_000)

  await quiet.resetMeters()

  for (let round = 0; round < count; round++) {
    await put(60)
    await quiet.advance(5_000)
  }

  await quiet.advance(7_200_000)
  const { by, chargedRows: charged } = await quiet.meters()
  const written = by.rowsWritten

  // Other metrics rows, such as the history, are bounded separately.
  const own = Object.entries(written).filter(([label]) => !label.includes('#metrics.'))
  const rows = own.reduce((sum, [, each]) => sum + each, 0)

  // Each of the sixteen shards has swept once. The fifth row of a sweep is its report.
  const sweepRows = 16 * 4
  expect(rows, JSON.stringify(written)).toBeLessThanOrEqual(5 * count + sweepRows)

  // The ledger also counts what the isolate holds in advance, before and after.
  expect(Math.abs(charged - 5 * count)).toBeLessThanOrEqual(ADVANCE_MAX.rows)
})
