// Tests that the reports of room members pass through the room and the metrics service, and appear
// in the /network/ routes.

import { evictDurableObject } from 'cloudflare:test'
import { exports } from 'cloudflare:workers'
import { describe, expect, it, vi } from 'vitest'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { encodeFeatureMessage } from '../../../protocol/core/wire/feature-message.ts'
import { roomObject } from '../../rooms/signaling-room/rooms.edge.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { startRowMeter } from '../../support/edge/row-meter.ts'
import { createJoinFrame, newPeer, RoomSocket } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  asAdmin,
  EVERY_MS,
  health,
  linkTo,
  metricsObject,
  report,
  reportFrame,
  reportRoom,
  service,
  topology,
  withMonitoring,
} from './network.edge.ts'
import { summaryOf } from './summaries.ts'

const eventually = (look: () => Promise<void>) =>
  vi.waitFor(look, { timeout: 30_000, interval: 250 })

/**
 * Joins two members to a room. The returned `say` function makes both members report their direct
 * link.
 */
async function pair(network: string, room = 'lobby') {
  const [one, other] = [newPeer(), newPeer()]
  const a = await RoomSocket.join(room, one, { network })
  const { address: first } = await a.welcomed()
  const b = await RoomSocket.join(room, other, { network })
  const { address: second } = await b.welcomed()
  const say = () => {
    report(a, { delivered: 30, links: [linkTo(second, true, 40)] })
    report(b, { delivered: 30, links: [linkTo(first, true, 50)] })
  }

  return { a, b, one, other, say, first, second }
}

describe('a network with reports', () => {
  it('shows peers, links, traffic and health', async () => {
    await withMonitoring(async () => {
      const network = 'watched'
      const { say, one, other, a, second } = await pair(network)
      await eventually(async () => {
        say()
        a.send({ kind: 'relay', address: second, payload: new Uint8Array(100) })
        expect(await health(network)).toMatchObject({
          status: 'healthy',
          partial: false,
          peers: 2,
          rooms: 1,
          links: { direct: 1, relay: 0, oneSided: 0 },
          traffic: { successRate: 1 },
          regions: { unknown: 2 },
          mail: { mailboxes: 0, messages: 0, bytes: 0 },
        })
      })

      expect((await health(network)).traffic).toMatchObject({ messages: expect.any(Number) })
      const shown = await topology(network, '', asAdmin)
      expect(shown.peers.map(({ id }) => id).sort()).toEqual(
        [peerIdText(one), peerIdText(other)].sort(),
      )
      expect(shown.rooms).toMatchObject([{ id: 0, name: 'lobby', members: 2 }])
      expect(shown.links).toEqual([{ a: 0, b: 1, path: 'direct', rttMs: 40 }])
      const peer = await fetchEdge(`/network/peer/${peerIdText(one)}?network=${network}`, asAdmin)
      expect(peer.body).toMatchObject({
        id: peerIdText(one),
        rooms: [{ name: 'lobby' }],
        links: [{ peer: peerIdText(other), path: 'direct', rttMs: 40, oneSided: false }],
        blacklisted: null,
      })

      expect(
        (await fetchEdge(`/network/peer/${peerIdText(newPeer())}?network=${network}`, asAdmin))
          .status,
      ).toBe(404)
    })
  })

  it('reports an unknown status and stores nothing if reports are disabled', async () => {
    await withMonitoring(
      async () => {
        const network = 'off'
        const { say, a } = await pair(network)
        say()
        await a.settled()
        expect(await health(network)).toMatchObject({
          status: 'unknown',
          peers: 0,
          rooms: 0,
          history: [],
        })

        expect((await fetchEdge(`/v1/bootstrap?network=${network}`)).body.reportEveryMs).toBe(0)
      },
      { REPORT_EVERY_MS: 0 },
    )
  })

  it('lists a room from when its first member joins until its last member leaves', async () => {
    await withMonitoring(async () => {
      const network = 'short'
      const member = await RoomSocket.join('lobby', newPeer(), { network })
      await member.welcomed()
      await eventually(async () => {
        report(member)
        expect((await topology(network, '', asAdmin)).peers).toHaveLength(1)
      })
      member.close()
      await member.closing()
      await eventually(async () =>
        expect(await topology(network, '', asAdmin)).toMatchObject({ peers: [], rooms: [] }),
      )
    })
  })

  it('shows the region of each peer, even after the room has been evicted', async () => {
    await withMonitoring(async () => {
      const network = 'placed'
      const peer = newPeer()
      const join = createJoinFrame(peer)
      const headers = {
        Upgrade: 'websocket',
        'Sec-WebSocket-Protocol': (await createSubprotocols(join, { network })).join(', '),
      }
      const cf = { continent: 'EU', longitude: '4.9' }
      const url = `https://edge.example/v1/rooms/lobby?network=${network}`
      const member = RoomSocket.of(await exports.default.fetch(url, { headers, cf } as never), join)
      await member.welcomed()
      await evictDurableObject(roomObject('lobby', network))
      await eventually(async () => {
        report(member)
        expect(await topology(network, '', asAdmin)).toMatchObject({
          peers: [{ id: peerIdText(peer), region: 'weur', native: true }],
          rooms: [{ region: 'weur' }],
        })
      })

      expect(await health(network)).toMatchObject({ regions: { weur: 1 } })
    })
  })
})

describe('hibernation, with the default reporting interval', () => {
  const status = async (network: string) => (await service.status(network)).health
  function advance(ms: number): void {
    freezeClock(Date.now() + ms)
  }

  it('tracks joins and leaves without any client reports, while all objects hibernate', async () => {
    const network = 'followed'
    const { a, b } = await pair(network)
    for (const [peers, leaver] of [
      [2, a],
      [1, b],
      [0, undefined],
    ] as const) {
      await expect.poll(async () => (await status(network)).peers).toBe(peers)
      await evictDurableObject(metricsObject())
      expect(await status(network)).toMatchObject({ peers, status: 'healthy' })
      expect((await status(network)).history).not.toEqual([])

      if (leaver !== undefined) {
        await evictDurableObject(roomObject('lobby', network))
      }

      leaver?.close()
    }
  })

  it('ends the history with the current peers and links', async () => {
    const network = 'charted'
    const { say } = await pair(network)
    say()
    await expect.poll(() => status(network)).toMatchObject({ peers: 2, links: { direct: 1 } })
    const { history, links } = await status(network)
    expect(history.at(-1)).toMatchObject({
      peers: 2,
      rooms: 1,
      direct: 1,
      medianRttMs: links.medianRttMs,
    })
  })

  it('preserves unreported links and counts across hibernation', async () => {
    const network = 'slept'
    const { a, b, first, second } = await pair(network)
    const sleep = () => evictDurableObject(roomObject('lobby', network))
    report(a, { delivered: 30, links: [linkTo(second, true, 40)] })

    for (let sent = 0; sent < 3; sent++) {
      a.send({ kind: 'relay', address: second, payload: new Uint8Array(9) })
    }

    // `settled()` sends one more message, which brings the total to four.
    await a.settled()
    await sleep()
    report(b, { failed: 10, links: [linkTo(first, true, 50)] })
    await expect.poll(() => status(network)).toMatchObject({ links: { direct: 1, oneSided: 0 } })

    // The room stores its counts with the first member's socket, so they must survive when that
    // member leaves.
    for (const member of [a, b]) {
      await sleep()
      member.close()
      await member.closing()
    }

    await expect
      .poll(() => status(network))
      .toMatchObject({ traffic: { messages: 4, successRate: 0.75 } })
  })

  it('continues to list a room that reports, and removes a silent room 35 minutes after its last report', async () => {
    const network = 'crashed'
    const quiet = await RoomSocket.join('quiet', newPeer(), { network })
    await quiet.welcomed()
    await pair(network, 'stopped')
    await expect.poll(async () => (await status(network)).peers).toBe(3)
    advance(34 * 60_000)
    report(quiet)
    await expect
      .poll(async () => (await service.topology(network, 9)).peers.some(({ native }) => native))
      .toBe(true)
    expect((await status(network)).peers).toBe(3)
    advance(61_000)
    expect(await status(network)).toMatchObject({ peers: 1, rooms: 1 })
  })

  it('coalesces a burst of joins into a few reports', async () => {
    const network = 'burst'
    await reportRoom('another', summaryOf({ members: [1] }))
    const rows = await startRowMeter(metricsObject())
    const members = await Promise.all(
      Array.from({ length: 30 }, () => RoomSocket.join('lobby', newPeer(), { network })),
    )
    for (const member of members) {
      await member.welcomed()
    }

    advance(30_000)
    report(members[0] as RoomSocket)
    await expect.poll(async () => (await status(network)).peers).toBe(30)
    expect((await rows()).statements).toBeLessThan(12)
  })
})

describe('a room with a hostile member', () => {
  it('drops and counts reports that are malformed or too frequent', async () => {
    await withMonitoring(async () => {
      const network = 'hurry'
      const { a } = await pair(network)
      a.sendBytes(encodeFeatureMessage({ feature: 'network', bytes: Uint8Array.of(9, 9) }))

      const clock = freezeClock()
      for (let times = 0; times < 15; times++) {
        report(a)
      }

      await a.settled()
      clock.release()

      await eventually(async () => {
        report(a)
        const { refusals } = (await health(network)) as { refusals: Record<string, number> }
        expect(refusals.malformed).toBe(1)
        expect(refusals['rate-limited']).toBeGreaterThanOrEqual(9)
      })

      expect(a.closed).toBe(undefined)
    })
  })

  it('shows a link that only one end reports as one-sided, and ignores invented links', async () => {
    await withMonitoring(async () => {
      const network = 'liar'
      const { a, b, second } = await pair(network)
      const liar = await RoomSocket.join('lobby', newPeer(), { network })
      const { address } = await liar.welcomed()
      await eventually(async () => {
        report(liar, {
          links: [linkTo(second, true, 1), linkTo(address, true, 1), linkTo(12_345, true, 1)],
        })
        report(b)
        report(a)
        const { links } = await topology(network, '', asAdmin)
        expect(links).toMatchObject([{ path: 'direct', oneSided: true }])
      })

      expect(await health(network)).toMatchObject({ links: { direct: 0, relay: 0, oneSided: 1 } })
    })
  })

  it('disconnects a member that floods the room with reports', async () => {
    freezeClock()
    await withMonitoring(
      async () => {
        const network = 'flood'
        const { a } = await pair(network)
        const bytes = reportFrame({ native: true, delivered: 1, failed: 1, links: [] })

        for (let times = 0; times < 3_000; times++) {
          a.sendBytes(bytes.slice())
        }

        expect((await a.closing()).reason).toBe('flooding')
      },
      { ROOM_TOKENS_PER_SECOND: 20 },
    )
  })
})

it('GET /v1/bootstrap: returns the reporting interval', async () => {
  await withMonitoring(async () => {
    expect((await fetchEdge('/v1/bootstrap')).body.reportEveryMs).toBe(EVERY_MS)
  })
})
