// Tests the /network/ routes: access control, response sizes, caching, and the event stream.

import { env } from 'cloudflare:workers'
import { describe, expect, it, vi } from 'vitest'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { STREAM_LIFETIME_MS } from '../../../protocol/features/monitoring/limits.ts'
import { TOPOLOGY_LINKS_MAX } from '../../../protocol/features/monitoring/topology.ts'
import { askWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { fetchDescribed } from '../../support/edge/openapi-response.ts'
import { fetchEdge, ORIGIN } from '../../support/edge/request.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  ADMIN_TOKEN,
  asAdmin,
  health,
  reportRoom,
  topology,
  withMonitoring,
} from './network.edge.ts'
import { idOf, summaryOf, type TestLink } from './summaries.ts'

const { SERVICE_OBJECTS } = env as unknown as ServiceEnv

/**
 * Returns a function that sends requests to an edge. `before` runs before each call of the metrics
 * service, except for the verdict, whose cache all of these tests share.
 */
function edgeWith(before: () => void) {
  const getByName = (name: string) => ({
    async run(method: string, args: readonly unknown[]) {
      if (name === '#metrics' && method !== 'judge') {
        before()
      }

      return await SERVICE_OBJECTS.getByName(name).run(method, args)
    },
  })

  return (path: string, settings = {}) =>
    askWith({ SERVICE_OBJECTS: { getByName }, ...settings }, `${ORIGIN}${path}`)
}

describe('without the admin token', () => {
  it('shows totals, but no peers, rooms or links', async () => {
    await withMonitoring(async () => {
      const network = 'private'
      await reportRoom(
        network,
        summaryOf({ room: 'our secret room', members: [1, 2], links: [[0, 1]] }),
      )
      const text = JSON.stringify([await topology(network), await health(network)])

      for (const number of [1, 2]) {
        expect(text).not.toContain(peerIdText(idOf(number)))
      }

      expect(text).not.toContain('secret')
      expect(await topology(network)).toMatchObject({
        peers: [],
        rooms: [],
        links: [],
        restricted: true,
      })

      expect(await health(network)).toMatchObject({ peers: 2, rooms: 1 })
      const { peers, rooms, links } = await topology(network, '', asAdmin)
      expect([peers.length, rooms[0]?.name, links.length]).toEqual([2, 'our secret room', 1])
      const path = `/network/peer/${peerIdText(idOf(1))}?network=${network}`
      expect((await fetchEdge(path)).body.error.code).toBe('admin-missing')
      expect((await fetchEdge(path, asAdmin)).status).toBe(200)
      const wrong = { headers: { Authorization: `Bearer ${'B'.repeat(43)}` } }

      for (const each of [
        path,
        `/network/topology?network=${network}`,
        `/network/events?network=${network}`,
      ]) {
        expect((await fetchEdge(each, wrong)).body.error.code).toBe('admin-wrong')
      }
    })
  })

  it('shows ids and room names if the network is open', async () => {
    await withMonitoring(
      async () => {
        await reportRoom('open', summaryOf({ room: 'lobby', members: [1] }))
        expect(await topology('open')).toMatchObject({
          peers: [{ id: peerIdText(idOf(1)) }],
          rooms: [{ name: 'lobby' }],
        })
        expect((await fetchEdge(`/network/peer/${peerIdText(idOf(1))}?network=open`)).status).toBe(
          200,
        )
      },
      { NETWORK_VIEW: 'open' },
    )
  })
})

describe('the topology of a large network', () => {
  it('limits the response size, and responds within 10 s for 1,000 peers', async () => {
    await withMonitoring(async () => {
      const network = 'large'

      // A thousand peers in ten rooms, each linked to the next 12 peers. An additional room
      // contains all of them.
      const members = Array.from({ length: 100 }, (_, at) => at)
      const links = members.flatMap((a): TestLink[] =>
        Array.from({ length: 12 }, (_, next): TestLink => {
          const b = (a + next + 1) % 100
          return a < b ? [a, b] : [b, a]
        }),
      )

      const rooms = Array.from({ length: 10 }, (_, room) =>
        summaryOf({ room: `room ${room}`, members: members.map((at) => room * 100 + at), links }),
      )
      const all = summaryOf({ room: 'all', members: Array.from({ length: 1_000 }, (_, at) => at) })
      await Promise.all([...rooms, all].map((summary) => reportRoom(network, summary)))
      const fromMs = performance.now()
      const response = await fetchDescribed(
        `${ORIGIN}/network/topology?network=${network}&limit=2000`,
        asAdmin,
      )
      const text = await response.text()
      const tookMs = performance.now() - fromMs
      const { peers, links: shown, rooms: named, truncated } = JSON.parse(text)
      expect([peers.length, shown.length, named.length, truncated]).toEqual([
        1_000,
        12_000,
        11,
        false,
      ])

      expect(text.length).toBeLessThan(1_000_000)
      expect(tookMs).toBeLessThan(10_000)
      expect(await health(network)).toMatchObject({
        peers: 1_000,
        rooms: 11,
        links: { direct: 12_000 },
      })

      const less = await topology(network, '&limit=50', asAdmin)
      expect([less.peers.length, less.truncated]).toEqual([50, true])
      expect(less.links.every(({ a, b }) => a < 50 && b < 50)).toBe(true)
      console.info(
        `a picture of 1,000 peers: ${text.length} bytes, ${Math.round(tookMs)} ms; at most ${TOPOLOGY_LINKS_MAX} links`,
      )
    })
  })

  it.each(['0', '2001', '1.5', 'all', ''])('rejects a limit of %s', async (limit) => {
    expect((await fetchEdge(`/network/topology?limit=${limit}`)).status).toBe(400)
  })
})

describe('cached responses', () => {
  it('fails for all concurrent callers if the metrics service fails, and calls the service only once', async () => {
    let asked = 0
    const broken = edgeWith(() => {
      asked++
      throw new Error('down')
    })
    const answers = await Promise.all(
      Array.from({ length: 10 }, () => broken('/network/health?network=broken')),
    )
    expect([new Set(answers.map(({ status }) => status)), asked]).toEqual([new Set([503]), 1])
  })

  it('reloads the network health after 15 s', async () => {
    const clock = freezeClock()
    const peersAfter = async (ms: number) => {
      clock.advance(ms)
      return (await health('aging')).peers
    }
    expect(await peersAfter(0)).toBe(0)
    await reportRoom('aging', summaryOf({ members: [1] }))
    expect([await peersAfter(14_999), await peersAfter(1)]).toEqual([0, 1])
  })
})

class Events {
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>
  readonly #decoder = new TextDecoder()
  #text = ''
  readonly names = new Set<string>()

  constructor(stream: ReadableStream<Uint8Array>) {
    this.#reader = stream.getReader()
  }

  async next(name: string): Promise<{ readonly [field: string]: unknown }> {
    for (;;) {
      const end = this.#text.indexOf('\n\n')
      const block = this.#text.slice(0, Math.max(0, end))

      if (end >= 0) {
        this.#text = this.#text.slice(end + 2)
      }

      for (const [, each = ''] of block.matchAll(/^event: (.*)$/gm)) {
        this.names.add(each)
      }

      if (block.includes(`event: ${name}\n`)) {
        return JSON.parse(/^data: (.*)$/m.exec(block)?.[1] ?? '')
      }

      if (end >= 0) {
        continue
      }

      const { value, done } = await this.#reader.read()
      if (done) {
        throw new Error(`the stream ended before a ${name} event arrived`)
      }

      this.#text += this.#decoder.decode(value, { stream: true })
    }
  }

  cancel(): Promise<void> {
    return this.#reader.cancel()
  }
}

describe('GET /network/events', () => {
  it('sends the network health first, and then reports each change', async () => {
    await withMonitoring(
      async () => {
        const network = 'events'
        await reportRoom(network, summaryOf({ room: 'lobby', members: [1], regions: ['weur'] }))
        const response = await fetchDescribed(
          `${ORIGIN}/network/events?network=${network}`,
          asAdmin,
        )
        expect(response.headers.get('Content-Type')).toMatch(/^text\/event-stream/)
        expect(response.headers.get('Cache-Control')).toBe('no-store')
        const events = new Events(response.body as ReadableStream<Uint8Array>)
        const first = await events.next('health')
        expect(first).toMatchObject({ network, peers: 1 })
        expect(first).not.toHaveProperty('history')
        const more = summaryOf({
          room: 'annex',
          members: [1, 2],
          regions: ['weur', 'apac'],
          counts: { 'refused flooding': 3 },
        })

        await reportRoom(network, more)
        expect(await events.next('peer-joined')).toEqual({
          id: peerIdText(idOf(2)),
          region: 'apac',
        })
        expect(await events.next('refusals')).toEqual({ flooding: 3 })
        await fetchEdge('/network/blacklist', {
          method: 'POST',
          headers: { ...asAdmin.headers, 'Content-Type': 'application/json' },
          body: JSON.stringify({ network, id: peerIdText(idOf(2)), reason: 'admin' }),
        })

        expect(await events.next('blacklisted')).toMatchObject({
          id: peerIdText(idOf(2)),
          source: 'admin',
        })
        await reportRoom(network, summaryOf({ room: 'annex' }))
        expect(await events.next('peer-left')).toMatchObject({ id: peerIdText(idOf(2)) })
        await events.cancel()
      },
      { REPORT_EVERY_MS: 8_000 },
    )
  })

  it('sends only totals without the admin token', async () => {
    await withMonitoring(
      async () => {
        const network = 'quiet-events'
        await reportRoom(network, summaryOf({ room: 'lobby', members: [1] }))
        const response = await fetchDescribed(`${ORIGIN}/network/events?network=${network}`)
        const events = new Events(response.body as ReadableStream<Uint8Array>)
        await events.next('health')
        const annex = summaryOf({ room: 'annex', members: [2], counts: { 'refused flooding': 3 } })
        await reportRoom(network, annex)

        // The `refusals` event is always the last one sent for a change.
        await events.next('refusals')
        expect([...events.names]).toEqual(['health', 'refusals'])
        await events.cancel()
      },
      { REPORT_EVERY_MS: 8_000 },
    )
  })

  it("counts streams towards an IP address's limit on open sockets", async () => {
    const open = (from: string) =>
      askWith({ SOCKETS_PER_ADDRESS_MAX: 2 }, `${ORIGIN}/network/events`, {
        headers: { 'CF-Connecting-IP': from },
      })
    const attack = () => open('203.0.113.1')
    const clock = freezeClock()
    const advance = (ms: number) => clock.advance(ms)

    for (const closed of [await attack(), await attack()]) {
      await closed.body?.cancel()
    }

    const held = [await attack(), await attack()]
    advance(STREAM_LIFETIME_MS - 1)
    expect([...held, await attack()].map(({ status }) => status)).toEqual([200, 200, 429])
    expect((await open('203.0.113.2')).status).toBe(200)
    advance(STREAM_LIFETIME_MS)
    expect((await attack()).status).toBe(200)
  })

  it("frees an IP address's slot as soon as its stream fails", async () => {
    const getByName = (name: string) =>
      name === '#metrics'
        ? { run: () => Promise.reject(new Error('out of order')) }
        : SERVICE_OBJECTS.getByName(name)
    const settings = { SERVICE_OBJECTS: { getByName }, SOCKETS_PER_ADDRESS_MAX: 1 }
    const open = () =>
      askWith(settings, `${ORIGIN}/network/events?network=failing`, {
        headers: { 'CF-Connecting-IP': '203.0.113.3' },
      })

    await expect((await open()).body?.getReader().read()).rejects.toThrow()

    const next = await open()
    expect(next.status).toBe(200)
    await next.body?.cancel()
  })

  it('does not call the metrics service before the client reads, or after it disconnects', async () => {
    let asked = 0
    const counting = edgeWith(() => void asked++)
    const { body } = await counting('/network/events?network=gone')
    await scheduler.wait(50)
    expect(asked).toBe(0)
    const events = new Events(body as ReadableStream<Uint8Array>)
    await events.next('health')
    const once = asked
    expect(once).toBe(1)
    vi.useFakeTimers()

    try {
      const waiting = events.next('health').catch(() => 'over')
      await vi.waitFor(() => expect(vi.getTimerCount()).toBe(1))
      await events.cancel()
      expect(await waiting).toBe('over')
      await vi.advanceTimersByTimeAsync(0)
      expect(vi.getTimerCount()).toBe(0)
      await vi.advanceTimersByTimeAsync(60_000)
    } finally {
      vi.useRealTimers()
    }

    expect(asked).toBe(once)
  })
})

it('rejects anything but the exact admin token', async () => {
  await withMonitoring(async () => {
    const path = `/network/peer/${peerIdText(idOf(1))}`
    for (const token of [ADMIN_TOKEN.slice(1), `${ADMIN_TOKEN}A`, '']) {
      expect(
        (await fetchEdge(path, { headers: { Authorization: `Bearer ${token}` } })).status,
      ).not.toBe(200)
    }
  })
})
