// Tests peer status, traffic, link quality, topic meshes and message traces with real clients, real
// WebRTC and a real edge. The test acts as the trace collector.

import { once } from 'node:events'
import { createServer } from 'node:http'
import {
  type AddressInfo,
  connect as connectTo,
  createServer as createProxy,
  type Socket,
} from 'node:net'
import { json } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { connect } from '../../client/node.ts'
import { openTopic } from '../../client/topics/index.ts'
import type { NetworkHealth } from '../../protocol/monitoring/health.ts'
import type { findPeer, Topology } from '../../protocol/monitoring/topology.ts'
import { openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'

type Span = { traceId: string; spanId: string; parentSpanId?: string; name: string }

const spans: Span[] = []
const collector = createServer(async (request, response) => {
  const body = (await json(request)) as { resourceSpans: { scopeSpans: { spans: Span[] }[] }[] }
  for (const { scopeSpans } of body.resourceSpans)
    spans.push(...scopeSpans.flatMap((scope) => scope.spans))
  response.end('{}')
})
let edge: LocalEdge

beforeAll(async () => {
  await once(collector.listen(0, '127.0.0.1'), 'listening')
  const TRACE_COLLECTOR = `http://127.0.0.1:${(collector.address() as AddressInfo).port}/v1/traces`
  edge = await LocalEdge.start({
    vars: { REPORT_EVERY_MS: 1_000, NETWORK_VIEW: 'open', TRACE_SAMPLE: 1, TRACE_COLLECTOR },
    onLog: () => {},
  })
})
afterAll(async () => {
  await edge.stop()
  collector.close()
})

const read = async <Body>(path: string, network: string) =>
  (await (await fetch(`${edge.url}/network/${path}?network=${network}`)).json()) as Body
const peerOf = (id: string, network: string) =>
  read<ReturnType<typeof findPeer>>(`peer/${id}`, network)
const eventually = (check: () => unknown) => vi.waitFor(check, { timeout: 40_000, interval: 300 })

it('shows the links of a topic mesh in the health, the topology and each peer', async () => {
  const network = 'mesh'
  const ids: string[] = []
  for (let count = 0; count < 3; count++) {
    const waypost = await connect(edge.url, { network, iceServers: [] })
    onTestFinished(() => waypost.close())
    await openTopic(waypost, 'news')
    ids.push(waypost.id)
  }
  await eventually(async () => {
    expect(await read<NetworkHealth>('health', network)).toMatchObject({
      meshes: { groups: 1, members: 3 },
      links: { direct: 3, relay: 0 },
    })
    const measured = { path: 'direct', jitterMs: expect.any(Number), loss: expect.any(Number) }
    expect((await read<Topology>('topology', network)).links).toMatchObject(Array(3).fill(measured))
    for (const id of ids)
      expect((await peerOf(id, network)).links).toMatchObject([measured, measured])
  })
}, 90_000)

it('counts a peer’s traffic, measures its link, and traces its message to the receiver', async () => {
  const network = 'traffic'
  const [ada, bob] = [
    await openClient(edge.url, { network }),
    await openClient(edge.url, { network }),
  ]
  const [room, other] = [await ada.join('lobby'), await bob.join('lobby')]
  other.channel('photos').on('message', () => {})
  // A peer that has reported also knows the edge's sampling rate.
  await eventually(async () => {
    const { healthy, degraded } = (await read<NetworkHealth>('health', network)).peerStatus
    expect(healthy + degraded).toBe(2) // On a busy machine, slow round trips can degrade a peer.
  })
  const { id } = await room.channel('photos').send(new Uint8Array(100_000), { to: bob.id })

  await eventually(async () => {
    const [sender, receiver] = [await peerOf(ada.id, network), await peerOf(bob.id, network)]
    expect(sender.traffic?.delivered).toBeGreaterThan(0)
    expect(sender.traffic?.sentBytes).toBeGreaterThan(100_000)
    expect(receiver.traffic?.received).toBeGreaterThan(0)
    expect(receiver.traffic?.receivedBytes).toBeGreaterThan(100_000)
    expect(sender.links).toMatchObject([{ reliability: 1, bandwidthKbps: expect.any(Number) }])
  })
  const traceId = Buffer.from(id, 'base64url').toString('hex')
  const trace = () => spans.filter((span) => span.traceId === traceId)
  await eventually(() => expect(trace()).toHaveLength(2))
  const [received, sent] = trace().toSorted((one, other) => one.name.localeCompare(other.name))
  expect(sent).toMatchObject({ name: 'send message' })
  expect(received).toMatchObject({ name: 'receive message', parentSpanId: sent?.spanId })
  for (const secret of [ada.id, bob.id, 'photos', 'lobby'])
    expect(JSON.stringify(trace())).not.toContain(secret)
}, 90_000)

it('counts a peer that lost its connection as disconnected, but not one that left', async () => {
  const network = 'lost'
  const sockets: Socket[] = []
  const proxy = createProxy((near) => {
    const far = connectTo(Number(new URL(edge.url).port), '127.0.0.1')
    for (const socket of [near, far]) sockets.push(socket.on('error', () => {}))
    near.pipe(far).pipe(near)
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  const lost = await openClient(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}`, {
    network,
  })
  const [stays, leaves] = [
    await openClient(edge.url, { network }),
    await openClient(edge.url, { network }),
  ]
  for (const waypost of [stays, leaves, lost]) await waypost.join('lobby')
  await leaves.close()
  proxy.close()
  for (const socket of sockets) socket.destroy()
  await eventually(async () => {
    expect(await read('health', network)).toMatchObject({
      peers: 1,
      peerStatus: { disconnected: 1 },
    })
    expect((await peerOf(lost.id, network)).status).toBe('disconnected')
  })
}, 90_000)
