// Tests the history of the deployment-wide metrics, and the route that serves it.

import { evictDurableObject } from 'cloudflare:test'
import { afterEach, expect, it, vi } from 'vitest'
import { DAY_MS, HOUR_MS } from '../../protocol/core/base/units.ts'
import { enters } from '../core/admission/gate-requests.edge.ts'
import { ADMIN, administered } from '../support/edge/admin.ts'
import { fetchEdge } from '../support/edge/request.ts'
import { metricsObject, service } from './network.edge.ts'

afterEach(() => void vi.useRealTimers())

it('GET /network/metrics: requires the admin token, and matches its OpenAPI description', () =>
  administered(async () => {
    expect((await fetchEdge('/network/metrics')).status).toBe(401)
    expect((await fetchEdge('/network/metrics?range=week', { headers: ADMIN })).status).toBe(400)
    await (await enters('lobby', {})).welcomed()
    const { body } = await fetchEdge('/network/metrics?range=day', { headers: ADMIN })
    expect(body.refusals).toContainEqual({ name: 'admin-missing', count: 1 })
    expect(body.regions).toMatchObject([{ region: 'unknown', requests: 3, errors: 0 }])
  }))

it('history: retains per-minute data for a day, hourly data for 90 days and daily data for longer, across restarts', async () => {
  vi.useFakeTimers({ toFake: ['Date'] })
  const startMs = Date.UTC(2040, 0, 1)
  for (let day = 0; day < 100; day++)
    for (const atMs of [0, 60_000, 5 * HOUR_MS]) {
      vi.setSystemTime(startMs + day * DAY_MS + atMs)
      await service.reportIsolate({ 'requests weur': day + 1 }, [])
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
