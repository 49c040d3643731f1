// Tests that clients report their links, and that the edge shows them in the network's topology and
// health.

import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { startReports } from '../../../../client/features/monitoring/index.ts'
import { getClient } from '../../../../client/runtime/client.ts'
import { codeOf, openClient, openRoom } from '../../../support/clients/clients.ts'
import { peeringOf } from '../../../support/clients/peering.ts'
import { reportOf } from '../../../support/clients/report.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

const EVERY_MS = 1_000

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { REPORT_EVERY_MS: EVERY_MS, NETWORK_VIEW: 'open' } })
})
afterAll(() => edge.stop())

interface Shown {
  readonly status: string
  readonly peers: readonly { id: string; rooms: number[]; native?: boolean }[]
  readonly rooms: readonly { name: string; members: number }[]
  readonly links: readonly {
    a: number
    b: number
    path: string
    rttMs: number
    oneSided?: boolean
  }[]
}

async function ask(path: string): Promise<Shown> {
  const response = await fetch(`${edge.url}/network/${path}`)
  return (await response.json()) as Shown
}

const eventually = (look: () => Promise<void>) =>
  vi.waitFor(look, { timeout: 30_000, interval: 300 })

describe('clients that send reports', () => {
  it('appear in the topology with their rooms, and have one link even if they share two rooms', async () => {
    const network = 'reported'
    const one = await openClient(edge.url, { network })
    const other = await openClient(edge.url, { network })

    // Join the rooms one at a time. Peers that meet in both rooms at once start two handshakes, and
    // the frames of the redundant handshake are counted as drops.
    for (const name of ['lobby', 'annex']) {
      const [room] = [await one.room(name).ready, await other.room(name).ready]
      await expect.poll(() => room.peers.length).toBe(1)
      await one.channel('chat').send('hello', { to: other.id })
    }

    await eventually(async () => {
      const shown = await ask(`topology?network=${network}`)
      expect(shown.peers.map(({ id }) => id).sort()).toEqual([one.id, other.id].sort())
      expect(shown.peers.map(({ rooms }) => rooms.length)).toEqual([2, 2])
      expect(shown.rooms.map(({ name, members }) => [name, members]).sort()).toEqual([
        ['annex', 2],
        ['lobby', 2],
      ])
      expect(shown.links).toMatchObject([{ a: 0, b: 1, path: 'relay', rttMs: expect.any(Number) }])
    })

    await eventually(async () => {
      expect(await ask(`health?network=${network}`)).toMatchObject({
        status: 'healthy',
        peers: 2,
        rooms: 2,
        links: { direct: 0, relay: 1, oneSided: 0 },
      })
    })

    expect(reportOf(one).drops).toEqual({})
  })

  it('disappear from the topology when they leave', async () => {
    const network = 'left'
    const one = await openClient(edge.url, { network })
    const other = await openClient(edge.url, { network })
    for (const each of [one, other]) {
      await each.room('lobby').ready
    }

    await eventually(async () =>
      expect((await ask(`topology?network=${network}`)).peers).toHaveLength(2),
    )
    await Promise.all([one.close(), other.close()])
    await eventually(async () =>
      expect((await ask(`topology?network=${network}`)).peers).toEqual([]),
    )

    // The status of an empty network is `healthy`, not `unknown`.
    expect((await ask(`health?network=${network}`)).status).toBe('healthy')
  })
})

it('counts only the application’s messages as failed once their recipient has left', async () => {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const { links } = peeringOf(clients[0]!)
  const link = [...links.all.values()][0]!
  await clients[1]!.close()
  await expect.poll(() => rooms[0]!.peers).toEqual([])

  const before = links.counts.failed
  const lanes = ['service', 'messages'] as const
  const codes = Promise.all(lanes.map((lane) => codeOf(link.send(lane, new Uint8Array(1)))))
  links.end(link)

  expect(await codes).toEqual(['peer-unreachable', 'peer-unreachable'])
  expect(links.counts.failed - before).toBe(1)
})

it('a client asks for the reporting period again if the edge has not answered', async () => {
  const waypost = await openClient(edge.url)
  const fetchInfo = vi.spyOn(getClient(waypost).parts.edges.current, 'fetchInfo')
  fetchInfo.mockRejectedValue(new Error('no answer'))
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())

  startReports(waypost)
  await vi.advanceTimersByTimeAsync(30_000)
  expect(fetchInfo).toHaveBeenCalled()

  fetchInfo.mockClear()
  await vi.advanceTimersByTimeAsync(60_000)
  expect(fetchInfo).toHaveBeenCalled()
})
