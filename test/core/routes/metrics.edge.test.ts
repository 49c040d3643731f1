// Tests the content, format and access control of GET /metrics.

import { env, exports } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { Metrics } from '../../support/edge/metrics.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { createJoinFrame, RoomSocket, refusedFor, upgrade } from '../../support/edge/socket.ts'

const TOKEN = 'A'.repeat(43)

const fetchMetrics = async (headers: Record<string, string> = {}) => {
  const answer = await exports.default.fetch('https://edge.example/metrics', { headers })
  const text = await answer.text()
  const code = answer.ok ? undefined : (JSON.parse(text) as { error: { code: string } }).error.code

  return { status: answer.status, code, headers: answer.headers, text }
}

describe('GET /metrics', () => {
  it('needs the ADMIN_TOKEN as a bearer token, unless NETWORK_VIEW is open', async () => {
    expect(await fetchMetrics()).toMatchObject({ status: 501, code: 'admin-off' })
    expect(await fetchMetrics({ Authorization: `Bearer ${TOKEN}` })).toMatchObject({
      code: 'admin-off',
    })
    await deployedWith({ ADMIN_TOKEN: TOKEN }, async () => {
      expect(await fetchMetrics()).toMatchObject({ status: 401, code: 'admin-missing' })
      expect((await fetchMetrics()).headers.get('WWW-Authenticate')).toBe('Bearer')

      for (const wrong of ['B'.repeat(43), TOKEN.slice(1), `${TOKEN}A`, '']) {
        expect((await fetchMetrics({ Authorization: `Bearer ${wrong}` })).code).toMatch(/^admin-/)
      }

      expect(await fetchMetrics({ Authorization: `Basic ${TOKEN}` })).toMatchObject({
        code: 'admin-missing',
      })
      const shown = await fetchMetrics({ Authorization: `Bearer ${TOKEN}` })
      expect(shown.status).toBe(200)
      expect(shown.headers.get('Content-Type')).toBe('text/plain; version=0.0.4; charset=utf-8')
      expect(shown.headers.get('Cache-Control')).toBe('no-store')
      expect(shown.text).not.toContain(TOKEN)
    })

    await deployedWith({ NETWORK_VIEW: 'open' }, async () =>
      expect((await fetchMetrics()).status).toBe(200),
    )
  })

  it('is valid Prometheus text, with each series listed once and labelled with the isolate', async () => {
    await fetchEdge('/health')
    const metrics = await Metrics.read()
    expect(metrics.families.length).toBeGreaterThan(15)
    const series = metrics.text.split('\n').filter((line) => line !== '' && !line.startsWith('#'))
    const names = series.map((line) => line.slice(0, line.lastIndexOf(' ')))
    expect(new Set(names).size).toBe(names.length)

    for (const name of names) {
      expect(name).toMatch(/^waypost_[a-z_]+\{isolate="[0-9a-f]{8}"/)
    }

    for (const { name, help, type } of metrics.families) {
      expect([name, help.length > 5]).toEqual([name, true])
      expect(name.endsWith('_total')).toBe(type === 'COUNTER')
    }
  })

  it('counts requests by route pattern, so that ids do not appear in labels', async () => {
    const before = await Metrics.read()
    const count = (metrics: Metrics, labels: Record<string, string>) =>
      metrics.value('waypost_http_requests_total', labels)
    await fetchEdge('/v1/bootstrap?network=a')
    await fetchEdge('/v1/bootstrap?network=b')
    await fetchEdge('/v1/bootstrap?network=%20')
    await fetchEdge('/v1/bootstrap', { method: 'DELETE' })

    for (let i = 0; i < 20; i++) {
      await fetchEdge(`/nothing/${i}`)
    }

    for (let i = 0; i < 20; i++) {
      await fetchEdge(`/v1/rooms/room-${i}`)
    }

    const after = await Metrics.read()
    const grown = (labels: Record<string, string>) => count(after, labels) - count(before, labels)
    const route = '/v1/bootstrap'
    expect(grown({ route, method: 'GET', status: '200' })).toBe(2)
    expect(grown({ route, method: 'GET', status: '400' })).toBe(1)
    expect(grown({ route, method: 'DELETE', status: '405' })).toBe(1)
    expect(grown({ route: 'none', status: '404' })).toBe(20)
    expect(grown({ route: '/v1/rooms/:room', status: '426' })).toBe(20)
    const routes = new Set(
      after.samples('waypost_http_requests_total').map(({ labels }) => labels?.route),
    )
    expect([...routes].filter((name) => /nothing|room-/.test(name ?? ''))).toEqual([])
    const { buckets, count: observed } = after.histogram(
      'waypost_http_request_duration_seconds',
      `route="${route}"`,
    )
    const all = count(after, { route })
    expect([buckets.length, buckets.at(-1), observed]).toEqual([12, all, all])
    expect(buckets.toSorted((a, b) => a - b)).toEqual(buckets)
    expect(
      after.value('waypost_refusals_total', { code: 'not-found', over: 'http' }),
    ).toBeGreaterThanOrEqual(20)
  })

  it('counts accepted and refused sockets, with the reasons', async () => {
    const before = await Metrics.read()
    await (await RoomSocket.join('counted')).welcomed()
    const join = createJoinFrame()
    const offered = await createSubprotocols(join, { expiresAtMs: 1 })
    await refusedFor(RoomSocket.of(await upgrade('/v1/rooms/counted', offered), join))
    const metrics = await Metrics.read()
    const route = '/v1/rooms/:room'
    expect(metrics.value('waypost_upgrades_total', { route, outcome: 'accepted' })).toBe(1)
    expect(metrics.value('waypost_upgrades_total', { route, outcome: 'refused' })).toBe(1)
    expect(metrics.value('waypost_refusals_total', { code: 'pass-expired', over: 'socket' })).toBe(
      1,
    )
    const calls = { class: 'SignalingRoom', outcome: 'succeeded' }
    const made = (of: Metrics) => of.value('waypost_object_calls_total', calls)
    expect(made(metrics) - made(before)).toBe(1)
  })

  it('shows the health of each object class, and counts only the metrics request itself as in progress', async () => {
    await (await RoomSocket.join('healthy')).welcomed()
    const metrics = await Metrics.read()
    const [{ labels } = {}] = metrics
      .samples('waypost_dependency_health', { class: 'SignalingRoom' })
      .filter(({ value }) => value === '1')
    expect(labels?.health).toMatch(/^(healthy|degraded)$/)
    expect(
      metrics.value('waypost_breaker_state', { class: 'SignalingRoom', state: 'closed' }),
    ).toBe(1)
    expect(metrics.value('waypost_http_requests_in_flight')).toBe(1)
    expect(metrics.value('waypost_proof_of_work_bits')).toBe(16)
  })

  it.each([
    [{ TRACE_SAMPLE: '2' }, 'TRACE_SAMPLE'],
    [{ TRACE_COLLECTOR: 'collector' }, 'TRACE_COLLECTOR'],
    [{ TRACE_HEADERS: '{"A b":"secret"}' }, 'TRACE_HEADERS'],
    [{ TRACE_HEADERS: '["secret"]' }, 'TRACE_HEADERS'],
  ])(
    'with the settings %j, the edge reports a configuration error that names the setting',
    async (vars, name) => {
      await deployedWith(vars, async () => {
        const { status, body } = await fetchEdge('/health')
        expect([status, body.error.code]).toEqual([500, 'misconfigured'])
        expect(body.error.message).toContain(name)
        expect(body.error.message).not.toContain('secret')
      })

      expect(env).not.toHaveProperty(name, 'secret')
    },
  )
})
