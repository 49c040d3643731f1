// Tests the accuracy and cost of the metrics under production conditions, where objects hibernate,
// isolates are short-lived, and settings are the defaults.

import { describe, expect, it, vi } from 'vitest'
import type { TestEdge } from '../../../../cli/test-edge.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { failImportsOf } from '../../../support/failing-import.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../../support/servers/cloud-edge.ts'

const AS_ADMIN = { headers: { Authorization: `Bearer ${ADMIN_TOKEN}` } }
const HOUR_MS = 3_600_000

async function read(edge: TestEdge, path: string, init?: RequestInit) {
  return (await fetch(`${edge.url}/network/${path}`, init)).json()
}

/**
 * Returns every GET route under /network/ from the OpenAPI document, so that new routes are tested
 * automatically.
 */
async function networkPaths(edge: TestEdge): Promise<string[]> {
  const { paths } = await (await fetch(`${edge.url}/openapi.json`)).json()
  await edge.advance(60_000)
  return Object.keys(paths)
    .filter((path) => path.startsWith('/network/') && 'get' in paths[path])
    .map((path) => path.replace('{id}', peerIdText(new Uint8Array(32))))
}

/**
 * Sends 40 anonymous requests, half of them at once, and returns the number of Durable Object
 * requests in the following minute.
 */
async function costOf40(edge: TestEdge, path: string): Promise<number> {
  await edge.resetMeters()
  const request = async () => {
    const reader = (await fetch(edge.url + path)).body?.getReader()
    await reader?.read()
    await reader?.cancel()
  }

  await Promise.all(Array.from({ length: 20 }, request))

  for (let sent = 0; sent < 20; sent++) {
    await request()
  }

  await edge.advance(60_000)
  return (await edge.meters()).objectRequests
}

/**
 * `close()` does not wait for the edge, whose clock must not jump before it has seen the leaves.
 */
async function closeAndWaitForEdge(clients: readonly ReadyWaypost[]): Promise<void> {
  using close = vi.spyOn(WebSocket.prototype, 'close')
  await Promise.all(clients.map((client) => client.close()))

  const countClosedSockets = () => {
    const sockets = new Set(close.mock.contexts as WebSocket[])
    return [...sockets].filter(({ readyState }) => readyState === WebSocket.CLOSED).length
  }

  await expect.poll(countClosedSockets).toBe(clients.length)
}

describe('anonymous requests', () => {
  it('cause at most 12 Durable Object requests per 40 requests to any route under /network/', async () => {
    await using edge = await startCloudEdge()
    const paths = await networkPaths(edge)
    expect(paths).toContain('/network/events')

    for (const path of paths) {
      expect(await costOf40(edge, path), path).toBeLessThanOrEqual(12)
    }
  })

  it('cause no Durable Object requests on an edge that requires tokens, where only an administrator can read the health', async () => {
    await using edge = await startCloudEdge({ vars: { TOKEN_SECRET: 'T'.repeat(43) } })
    for (const path of await networkPaths(edge)) {
      expect(await costOf40(edge, path), path).toBe(0)
    }

    expect(await read(edge, 'health')).toMatchObject({ error: { code: 'admin-missing' } })
    expect(await read(edge, 'health', AS_ADMIN)).toMatchObject({ peers: 0 })
  })
})

it('each join takes at most one report, the peer count survives hibernation, and an idle edge costs nothing', async () => {
  // On a busy machine, round trips are slow. Each client would then tell the room that it is
  // degraded, which costs one more report. This is the code that does so.
  failImportsOf('client/features/monitoring/telemetry.ts')

  await using edge = await startCloudEdge()
  const clients = await Promise.all(Array.from({ length: 10 }, () => openClient(edge.url)))
  for (const client of clients) {
    await client.room('lobby').ready
  }

  await edge.advance(30_000)
  expect((await edge.meters()).by.calls['ServiceObject#metrics.report']).toBeLessThanOrEqual(10)

  await edge.evict()
  await edge.replaceIsolates()
  expect(await read(edge, 'health')).toMatchObject({ peers: 10, rooms: 1, status: 'healthy' })

  await closeAndWaitForEdge(clients)
  await edge.advance(45_000)
  expect(await read(edge, 'health')).toMatchObject({
    peers: 0,
    rooms: 0,
    history: expect.arrayContaining([expect.anything()]),
  })

  // The room's alarm deletes the records of its last members within four minutes.
  await edge.advance(240_000)

  await edge.resetMeters()
  await edge.advance(24 * HOUR_MS)
  expect(await edge.meters()).toMatchObject({ objectRequests: 0, rowsWritten: 0, awakeMs: 0 })
})

it('a Worker isolate reports its metrics even after a single request, and batches many requests into one report', async () => {
  await using edge = await startCloudEdge({ cloud: { isolates: 1, requestsPerIsolate: 100 } })
  const reported = async (requests: number) => {
    await edge.resetMeters()

    for (let sent = 0; sent < requests; sent++) {
      await (await fetch(`${edge.url}/nothing-here`)).text()
    }

    await edge.advance(30_000)
    const { objectRequests } = await edge.meters()
    await edge.replaceIsolates()
    const { refusals } = await read(edge, 'metrics', AS_ADMIN)

    return [objectRequests, refusals]
  }

  expect(await reported(1)).toEqual([1, [{ name: 'not-found', count: 1 }]])
  expect(await reported(30)).toEqual([1, [{ name: 'not-found', count: 31 }]])
})
