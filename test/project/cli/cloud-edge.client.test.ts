// Tests the production-like mode itself, using a small Worker whose costs are known
// (cloud-fixture.edge.ts).

import { expect, it, onTestFinished } from 'vitest'
import { type EdgeOptions, startEdge, type TestEdge } from '../../../cli/test-edge.ts'
import { sourceConfig } from '../../../scripts/source-edge.ts'
import { openClient } from '../../support/clients/clients.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { buildFromSource } from '../../support/servers/local-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'
import { waitOutMidnight } from '../../support/time/midnight.ts'

const FIXTURE = 'test/project/cli/cloud-fixture.edge.ts'
const DAY_MS = 86_400_000

async function startFixture(
  options: EdgeOptions = {},
  assets: { assetsFolder?: string } = {},
): Promise<TestEdge> {
  const durable_objects = { bindings: [{ name: 'NOTES', class_name: 'Notes' }] }
  const build = await buildFromSource(FIXTURE, { ...sourceConfig(), durable_objects }, FIXTURE)
  return startEdge({ cloud: true, build: { ...build, ...assets }, ...options })
}

const get = async (edge: TestEdge, path: string) => (await fetch(`${edge.url}/${path}`)).text()

async function openSocket(edge: TestEdge) {
  const socket = new WebSocket(`${edge.url.replace('http', 'ws')}/socket`, 'a-protocol')
  const next = (type: string) =>
    new Promise<MessageEvent>((resolve) =>
      socket.addEventListener(type, resolve as () => void, { once: true }),
    )
  await next('open')
  const roundTrip = async (text: string) => {
    socket.send(text)
    return (await next('message')).data
  }

  return { socket, roundTrip }
}

it('assigns addresses to clients, and spreads their requests over short-lived isolates', async () => {
  await using edge = await startFixture({ cloud: { isolates: 2, requestsPerIsolate: 3 } })
  expect(await (await fetch(`${edge.urlFrom('203.0.113.7', { country: 'NZ' })}/who`)).text()).toBe(
    '203.0.113.7 NZ',
  )
  expect(await get(edge, 'who')).toBe('198.18.2.1 DE')
  const counts: number[] = []

  for (let request = 0; request < 12; request++) {
    counts.push(Number(await get(edge, 'count')))
  }

  expect(Math.max(...counts)).toBe(3)
  await edge.replaceIsolates()
  expect(await get(edge, 'count')).toBe('1')
})

it('meters calls, messages, pings, rows, stored bytes, alarms and awake time', async () => {
  await using edge = await startFixture({}, { assetsFolder: import.meta.dirname })
  await get(edge, 'write')
  await edge.resetMeters()
  await get(edge, 'write')
  const { socket, roundTrip } = await openSocket(edge)

  // With assets, Miniflare would let a browser compress its pings, which we could not count.
  expect(socket.extensions).toBe('')

  for (const text of ['ping', 'x'.repeat(200), 'ping', 'x'.repeat(70_000), 'ping']) {
    await roundTrip(text)
  }

  await get(edge, 'remind')
  await get(edge, 'linger')
  await edge.advance(DAY_MS)
  const meters = await edge.meters()
  expect(meters).toMatchObject({
    workerRequests: 4,
    calls: 4,
    alarms: 1,
    socketMessages: 2,
    pings: 3,
    objectRequests: 5.25,
  })

  expect(meters.by.rowsWritten).toEqual({ 'Notes.write': 3, 'Notes.remind': 1, 'Notes.alarm': 1 })
  expect(meters.storedBytes).toBeGreaterThan(100_000)
  expect(Math.round(meters.awakeMs / 100_000)).toBe(6)
})

it('reports the chain of object calls that a request waits for, without parallel and background calls', async () => {
  await using edge = await startFixture()
  await get(edge, 'chain')
  const [request] = await edge.requests()
  expect(request?.chain).toEqual(['Notes.hello', 'Notes.forward', 'Notes.hello'])
  expect(request?.calls.length).toBe(5)
})

it('keeps sockets open across evictions and deploys, but resets an object that stays busy after a deploy', async () => {
  await using edge = await startFixture({ vars: { WORD: 'old' } })
  const { socket, roundTrip } = await openSocket(edge)
  expect([await roundTrip('a'), await roundTrip('a')]).toEqual(['old 1', 'old 2'])
  expect(await edge.evict('Notes')).toBe(1)
  expect(await roundTrip('a')).toBe('old 1')
  await edge.deploy({ vars: { WORD: 'new' } })
  expect(await roundTrip('a')).toBe('new 1')
  await edge.advance(11_000)
  expect(await roundTrip('a')).toBe('new 1')

  await get(edge, 'linger')
  await edge.deploy({ vars: { WORD: 'newest' }, deferred: true })
  expect(await roundTrip('a')).toBe('new 2')
  await edge.advance(300_000)
  await expect.poll(() => socket.readyState).toBe(WebSocket.CLOSED)
})

it('keeps what a timer has written just before its object hibernates', async () => {
  await using edge = await startFixture({ cloud: { latencyMs: 0 } })

  // Only about one round in twenty has the timing that puts the write at risk.
  for (let round = 0; round < 20; round++) {
    await get(edge, 'write-later')
    await edge.advance(60_000)
    expect(await get(edge, 'takeWrite')).toBe('true')
  }
})

it("does not skip to the timeout of a running alarm's request", async () => {
  const webhook = await Webhook.start()
  onTestFinished(() => webhook.stop())
  webhook.delayMs = 300
  await using edge = await startFixture()

  await get(edge, `notify?${webhook.url}`)
  await edge.advance(60_000)
  expect(await get(edge, 'takeWrite')).toBe('true')
  expect(webhook.received).toHaveLength(1)
})

it('skips ahead while an alarm is due that workerd has not yet fired', async () => {
  await using edge = await startFixture()

  await get(edge, 'nag')
  await edge.advance(60_000)
  expect(await edge.meters()).toMatchObject({ alarms: 200 })
})

it('evicts objects at random', async () => {
  await using edge = await startFixture({ cloud: { evictionsPerSecond: 10 } })
  const { roundTrip } = await openSocket(edge)
  await expect
    .poll(() =>
      roundTrip('a')
        .then(edge.meters)
        .then(({ wakeUps }) => wakeUps),
    )
    .toBeGreaterThan(3)
})

it("fails with Cloudflare's errors from the moment that a daily limit is reached until the next day", async () => {
  await waitOutMidnight()
  await using edge = await startFixture()
  await edge.setLimits({ rowsWritten: 1, objectRequests: 3, workerRequests: 4 })
  expect(await get(edge, 'write')).toBe('3')
  expect(await get(edge, 'write')).toBe(
    'Error: Exceeded allowed rows written in Durable Objects free tier.',
  )
  expect(await get(edge, 'read')).toBe('3')
  expect(await get(edge, 'read')).toBe(
    'Error: Exceeded allowed volume of requests in Durable Objects free tier.',
  )
  expect(await get(edge, 'read')).toBe('error code: 1027')
  await edge.advance(DAY_MS)
  expect(await get(edge, 'read')).toBe('3')
})

it("answers every upload with Cloudflare's error at the limit for Worker requests", async () => {
  await using edge = await startFixture()
  await edge.setLimits({ workerRequests: 0 })
  const body = new Uint8Array(200_000)

  // An unread body can break its own connection, or that of the next request.
  for (let uploads = 0; uploads < 50; uploads++) {
    const response = await fetch(edge.url, { method: 'POST', body })
    expect(await response.text()).toBe('error code: 1027')
  }
})

it('enforces the fixed limits that only Cloudflare has', async () => {
  await using edge = await startFixture()
  const limits = [
    { route: 'subrequests', allowed: 50, refused: 51, error: 'Too many subrequests' },
    { route: 'blob', allowed: 2_000_000, refused: 2_000_001, error: 'SQLITE_TOOBIG' },
    { route: 'view', allowed: 1_999_000, refused: 2_000_000, error: 'SQLITE_TOOBIG' },
    { route: 'pbkdf2', allowed: 100_000, refused: 100_001, error: 'Pbkdf2 failed' },
  ]

  for (const { route, allowed, refused, error } of limits) {
    expect(await get(edge, `${route}?${refused}`), route).toContain(error)
    expect(await get(edge, `${route}?${allowed}`), route).toBe('done')
  }

  expect(await get(edge, 'address')).toBe('error code: 1003')
})

it('fails objects that call each other in the eighth round, unless they reuse a stub', async () => {
  await using edge = await startFixture({ cloud: { latencyMs: 0 } })
  expect(await get(edge, 'one-stub?100')).toBe('done')
  expect(await edge.deepestCall()).toEqual([
    'GET /one-stub',
    'Notes.converse',
    'Notes.bounce',
    'Notes.bounce',
  ])

  expect(await get(edge, 'new-stubs?7')).toBe('done')
  expect(await get(edge, 'new-stubs?8')).toContain('Subrequest depth limit exceeded')
  expect(await get(edge, 'nested?15')).toBe('done')
  expect(await get(edge, 'nested?16')).toContain('Subrequest depth limit exceeded')
})

it('refuses variables that are too large or too many, and keeps the previous deployment', async () => {
  const large = { WORD: 'x'.repeat(5_121) }
  await expect(startFixture({ vars: large })).rejects.toThrow('WORD has 5121 bytes')

  await using edge = await startFixture({ vars: { WORD: 'old' } })
  const many = Object.fromEntries(Array.from({ length: 64 }, (_, index) => [`VAR_${index}`, index]))
  await expect(edge.deploy({ vars: many })).rejects.toThrow('allows 64 variables')
  await expect(edge.deploy({ vars: large })).rejects.toThrow('WORD has 5121 bytes')

  const { roundTrip } = await openSocket(edge)
  expect(await roundTrip('a')).toBe('old 1')
})

it('forwards tail events, redacted as in production', async () => {
  const events: unknown[] = []
  await using edge = await startFixture({ onTail: (event) => events.push(event) })
  await fetch(`${edge.url}/who`, { headers: { Authorization: 'secret', Other: 'visible' } })
  await expect
    .poll(() => events)
    .toMatchObject([
      { event: { request: { headers: { authorization: 'REDACTED', other: 'visible' } } } },
    ])
})

it('runs the real edge, where room members can still exchange messages after a deploy', async () => {
  await using edge = await startCloudEdge()
  const ada = await (await openClient(edge.url)).room('lobby').ready
  const bob = await (await openClient(edge.url)).room('lobby').ready
  const received: unknown[] = []
  bob.channel('chat').on('message', (text) => received.push(text))
  await expect.poll(() => ada.peers.length).toBe(1)
  await edge.deploy({ deferred: true })
  await ada.channel('chat').send('hello')
  await expect.poll(() => received).toEqual(['hello'])
  expect((await edge.meters()).by.calls['SignalingRoom.fetch']).toBe(2)
})
