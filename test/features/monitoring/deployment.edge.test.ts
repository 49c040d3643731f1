// Tests the history of the deployment-wide metrics, and the route that serves it.

import { evictDurableObject, runInDurableObject } from 'cloudflare:test'
import { afterEach, expect, it, vi } from 'vitest'
import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import { openRoomSocket } from '../../core/admission/gate-requests.edge.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { ADMIN, administered } from '../../support/edge/admin.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { metricsObject, reportRoom, service } from './network.edge.ts'
import { summaryOf } from './summaries.ts'

afterEach(() => void vi.useRealTimers())

it('GET /network/metrics: requires the admin token, and matches its OpenAPI description', () =>
  administered(async () => {
    expect((await fetchEdge('/network/metrics')).status).toBe(401)
    expect((await fetchEdge('/network/metrics?range=week', { headers: ADMIN })).status).toBe(400)
    await (await openRoomSocket('lobby', {})).welcomed()
    const { body } = await fetchEdge('/network/metrics?range=day', { headers: ADMIN })
    expect(body.refusals).toContainEqual({ name: 'admin-missing', count: 1 })
    expect(body.regions).toMatchObject([{ region: 'unknown', requests: 3, errors: 0 }])
  }))

it('history: retains per-minute data for a day, hourly data for 90 days and daily data for longer, across restarts', async () => {
  vi.useFakeTimers({ toFake: ['Date'] })
  const startMs = Date.UTC(2040, 0, 1)

  for (let day = 0; day < 100; day++) {
    for (const atMs of [0, 60_000, 5 * HOUR_MS]) {
      vi.setSystemTime(startMs + day * DAY_MS + atMs)
      await service.reportIsolate({ 'requests weur': day + 1 }, [], 'local')
    }
  }

  await evictDurableObject(metricsObject())
  const requests = async (range: 'hour' | 'day' | 'month' | 'year', untilMs?: number) =>
    (await service.deployment(range, untilMs)).points.map((point) => point.requests).filter(Boolean)
  expect(await requests('hour')).toEqual([100])
  expect(await requests('hour', startMs + 99 * DAY_MS + 60_000)).toEqual([100, 100])
  expect(await requests('hour', startMs + 97 * DAY_MS + 60_000)).toEqual([])
  expect(await requests('day')).toEqual([200, 100])
  expect(await requests('day', startMs + 21 * DAY_MS - 1)).toEqual([42, 21])
  expect(await requests('day', startMs + 5 * DAY_MS)).toEqual([])
  expect(await requests('month')).toHaveLength(30)
  expect(await requests('year')).toEqual(Array.from({ length: 100 }, (_, day) => 3 * (day + 1)))
})

it('history: repeats a roll-up that failed halfway, and counts its minutes exactly once', async () => {
  const sql = (query: string) =>
    runInDurableObject(metricsObject(), (_, { storage }) => storage.sql.exec(query).toArray())
  const startMs = Date.UTC(2041, 0, 1)
  vi.useFakeTimers({ toFake: ['Date'], now: startMs })
  await service.reportIsolate({ 'requests weur': 7 }, [], 'local')
  await sql(
    `CREATE TRIGGER fault BEFORE INSERT ON history WHEN NEW.step_ms = ${DAY_MS} BEGIN SELECT RAISE(ABORT, 'planted'); END`,
  )
  vi.setSystemTime(startMs + HOUR_MS)
  await expect(async () => await service.reportIsolate({}, [], 'local')).rejects.toThrow('planted')
  await sql('DROP TRIGGER fault')
  await service.reportIsolate({}, [], 'local')

  // The minute, its hour and its day all start at this time.
  expect(await sql(`SELECT counts FROM history WHERE at_ms = ${startMs}`)).toEqual(
    Array(3).fill({ counts: '{"requests weur":7}' }),
  )
})

it('history: ends with the current number of peers in all networks, instead of a part of their reports', async () => {
  const nowMs = Date.UTC(2042, 0, 1, 0, 0, 2)
  vi.useFakeTimers({ toFake: ['Date'], now: nowMs })
  await reportRoom('one', summaryOf({ members: [1, 2], counts: { 'watchedMs weur': 18_000 } }))
  await reportRoom('one', summaryOf({ room: 'annex', members: [2, 3] }))
  await reportRoom('other', summaryOf({ members: [4] }))
  expect((await service.status('one')).health.peers).toBe(3)

  for (const range of ['hour', 'year'] as const) {
    expect((await service.deployment(range)).points.at(-1)?.clients).toBe(4)
  }

  expect((await service.deployment('hour', nowMs - HOUR_MS)).points.at(-1)?.clients).toBe(0)
})

it('drops reports beyond an allowance without a timer, says so, and keeps removals and errors', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: Date.UTC(2043, 0, 1) })
  const payer = 7
  const report = (name: string, gauges?: { size: number }) =>
    service.report({ kind: 'mailbox', network: 'spent', name }, { gauges }, payer)
  const health = async () => (await service.status('spent')).health

  // The service reads the size of an allowance when it starts, and other tests need a larger one.
  await health()
  await evictDurableObject(metricsObject())
  await deployedWith({ ALLOWANCE_SCALE: 1 }, () => report('early', { size: 1 }))
  expect(await health()).toMatchObject({ incomplete: false })

  // Every report is now sampled, and so counts as at least seventeen rows.
  using _random = vi.spyOn(Math, 'random').mockReturnValue(0)
  for (let sent = 0; sent < 60; sent++) {
    await report('early', { size: 1 })
  }

  await report('late', { size: 1 })
  expect(await health()).toMatchObject({ incomplete: true, mail: { mailboxes: 1 } })

  await report('early')
  await service.reportIsolate({ 'requests weur': 1, 'errors weur': 1 }, [], payer)
  expect((await health()).mail.mailboxes).toBe(0)
  expect((await service.deployment('hour')).regions).toMatchObject([{ errors: 1 }])

  // A pending timer would hold up the eviction.
  await evictDurableObject(metricsObject())
  expect((await health()).incomplete).toBe(true)
})
