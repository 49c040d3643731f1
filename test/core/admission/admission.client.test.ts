// Tests admission to the rooms of a real edge. One pass is valid for all rooms, and any room can
// renew it. The edge may require a proof of work before it issues a pass.

import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { Edge } from '../../../client/core/edge/edge.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const [first, second, third] = ['A', 'B', 'C'].map((letter) => letter.repeat(44)) as [
  string,
  string,
  string,
]

/**
 * Returns the number of passes that the edge issued since it started. Renewals by rooms do not
 * count.
 */
async function passesGiven({ url }: LocalEdge): Promise<number> {
  const page = await (await fetch(`${url}/metrics`)).text()
  return Number(/^waypost_passes_issued_total\S* (\d+)$/m.exec(page)?.[1] ?? 0)
}

afterEach(() => {
  vi.restoreAllMocks()
})

describe('a pass', () => {
  let edge: LocalEdge
  beforeAll(async () => {
    edge = await LocalEdge.start({ vars: { NETWORK_VIEW: 'open' } })
  })
  afterAll(() => edge?.stop())

  it('arrives with the first join, without an HTTP request, and is valid for all rooms', async () => {
    const before = await passesGiven(edge)
    const requests = vi.spyOn(globalThis, 'fetch')
    const waypost = await openClient(edge.url, { relayOnly: true })
    await waypost.room(newRoom()).ready
    expect(requests).not.toHaveBeenCalled()
    await Promise.all([waypost.room(newRoom()).ready, waypost.room(newRoom()).ready])
    expect((await passesGiven(edge)) - before).toBe(1)
  })

  it('is renewed by the room before it expires', async () => {
    const before = await passesGiven(edge)
    const { setPass } = Edge.prototype
    const passes: string[] = []

    // Makes the first pass due for renewal immediately.
    vi.spyOn(Edge.prototype, 'setPass').mockImplementation(function (this: Edge, pass) {
      setPass.call(this, pass)
      if (passes.push(pass) === 1) {
        this.renewAtMs = 0
      }
    })

    const waypost = await openClient(edge.url)
    const room = await waypost.room(newRoom()).ready
    await expect.poll(() => passes.length).toBe(2)
    await waypost.room(newRoom()).ready
    expect([room.state, (await passesGiven(edge)) - before]).toEqual(['online', 1])
  })
})

describe('proof of work for a pass', () => {
  let edge: LocalEdge
  beforeAll(async () => {
    edge = await LocalEdge.start({ vars: { FREE_PASSES_PER_HOUR: 0, PROOF_OF_WORK_BITS: 19 } })
  })
  afterAll(() => edge?.stop())

  it('is interrupted, and `ready` rejects, if the call is aborted or times out or the client closes', async () => {
    const waypost = await openClient(edge.url)
    const abort = new AbortController()
    const aborted = codeOf(waypost.room(newRoom(), { signal: abort.signal }).ready)
    setImmediate(() => abort.abort())
    expect(await aborted).toBe('aborted')
    expect(await codeOf(waypost.room(newRoom(), { timeoutMs: 200 }).ready)).toBe('edge-unreachable')
    expect(reportOf(waypost).rooms).toEqual([])
    const closed = codeOf(waypost.room(newRoom()).ready)
    await waypost.close()
    expect(await closed).toBe('closed')
  })

  it('stops when the client closes', async () => {
    const workedMs = async (ms: number) => {
      const before = process.cpuUsage()
      await new Promise((resolve) => setTimeout(resolve, ms))
      return process.cpuUsage(before).user / 1_000
    }

    const waypost = await openClient(edge.url)
    const joining = codeOf(waypost.room(newRoom()).ready)
    await expect.poll(() => workedMs(400), { timeout: 40_000 }).toBeGreaterThan(100)
    await waypost.close()
    expect(await joining).toBe('closed')
    await expect.poll(() => workedMs(400)).toBeLessThan(50)
  })
})

describe('rotation of PASS_SECRET', () => {
  let edge: LocalEdge
  const vars = { NETWORK_VIEW: 'open' }
  beforeAll(async () => {
    edge = await LocalEdge.start({ vars: { ...vars, PASS_SECRET: first } })
  })
  afterAll(() => edge?.stop())

  it('lets clients rejoin, and costs at most one new pass per room if the previous secret is removed', async () => {
    await edge.restart({ ...vars, PASS_SECRET: first })
    const [alice, bob] = [await openClient(edge.url), await openClient(edge.url)]
    const name = newRoom()
    const rooms = [await alice.room(name).ready, await bob.room(name).ready]
    const together = () => rooms.map(({ state, peers }) => [state, peers.length])
    const areBack = () =>
      expect
        .poll(together, { timeout: 30_000 })
        .toEqual(Array.from({ length: 2 }, () => ['online', 1]))
    await areBack()
    expect(await passesGiven(edge)).toBe(2)

    await edge.restart({ ...vars, PASS_SECRET: second, PASS_SECRET_PREVIOUS: first })
    await alice.room(newRoom()).ready // The client still uses its existing pass.
    await areBack()
    expect(await passesGiven(edge)).toBe(0)

    await edge.restart({ ...vars, PASS_SECRET: third })
    await areBack()
    expect(await passesGiven(edge)).toBeLessThanOrEqual(3)
    expect((await alice.channel('chat').send('still here', { to: bob.id })).via).toBe('relay')
  })
})
