// Tests peer status, traffic, link quality, backlogs, consensus, topic meshes and traces with real
// clients, real WebRTC and a real edge. The test acts as the trace collector.

import { once } from 'node:events'
import { createServer } from 'node:http'
import {
  type AddressInfo,
  connect as connectTo,
  createServer as createProxy,
  type Socket,
} from 'node:net'
import { json } from 'node:stream/consumers'
import { Worker } from 'node:worker_threads'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { openAgreement } from '../../../../client/features/agreement/index.ts'
import { openCompute } from '../../../../client/features/compute/index.ts'
import { configure, joinOverlay } from '../../../../client/features/connections/index.ts'
import { openTopic } from '../../../../client/features/topics/index.ts'
import { reportLinks } from '../../../../client/features/topics/telemetry.ts'
import { type Endpoint, getFeatureHost } from '../../../../client/host/index.ts'
import type { NetworkHealth, QueueStats } from '../../../../protocol/features/monitoring/health.ts'
import type { findPeer, Topology } from '../../../../protocol/features/monitoring/topology.ts'
import { codeOf, openClient } from '../../../support/clients/clients.ts'
import { connectInNode } from '../../../support/clients/node-client.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

interface Span {
  readonly traceId: string
  readonly spanId: string
  readonly parentSpanId?: string
  readonly name: string
  readonly attributes: { key: string; value: { intValue?: string; stringValue?: string } }[]
}

const spans: Span[] = []
const collector = createServer(async (request, response) => {
  const body = (await json(request)) as { resourceSpans: { scopeSpans: { spans: Span[] }[] }[] }
  for (const { scopeSpans } of body.resourceSpans) {
    spans.push(...scopeSpans.flatMap((scope) => scope.spans))
  }

  response.end('{}')
})
let edge: LocalEdge

beforeAll(async () => {
  await once(collector.listen(0, '127.0.0.1'), 'listening')
  const TRACE_COLLECTOR = `http://127.0.0.1:${(collector.address() as AddressInfo).port}/v1/traces`
  edge = await LocalEdge.start({
    vars: {
      REPORT_EVERY_MS: 1_000,
      NETWORK_VIEW: 'open',
      TRACE_SAMPLE: 1,
      TRACE_COLLECTOR,
      AGREEMENT_ROOMS: 'lobby',
    },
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

/** A peer that has reported its traffic also knows the edge's sampling rate. */
const hasReported = (id: string, network: string) =>
  eventually(async () => expect((await peerOf(id, network)).traffic).toBeDefined())

async function pairIn(network: string, url = edge.url) {
  const [ada, bob] = [await openClient(url, { network }), await openClient(url, { network })]
  const [room, other] = [await ada.room('lobby').ready, await bob.room('lobby').ready]
  return { ada, bob, room, other }
}

/** Waits for a span of the receiver, and returns it together with its parent. */
async function traceOf(name: string) {
  return vi.waitUntil(
    () => {
      const child = spans.find((span) => span.name === name)
      const parent = spans.find((span) => span.spanId === child?.parentSpanId)
      return child && parent && { child, parent }
    },
    { timeout: 20_000 },
  )
}

function sizeOf({ attributes }: Span): number {
  return Number(attributes.find(({ key }) => key === 'waypost.message.size')?.value.intValue)
}

it('shows a status at once, and a backlog while it lasts, long before the first report', async () => {
  const slow = await LocalEdge.start({ vars: { NETWORK_VIEW: 'open' }, onLog: () => {} })
  onTestFinished(() => slow.stop())
  const { ada, bob, room, other } = await pairIn('default', slow.url)
  const peer = async () => (await fetch(`${slow.url}/network/peer/${ada.id}`)).json()
  const shows = (expected: object) =>
    expect.poll(peer, { timeout: 12_000, interval: 300 }).toMatchObject(expected)
  await shows({ status: 'healthy', queueDepth: { low: 0 } })

  other.channel('chat').on('message', () => {})
  await room.channel('chat').send('hello', { to: bob.id })
  await configure(ada, { sendsPerSecond: 1 })
  const options = { to: bob.id, priority: 'low', timeoutMs: 7_000 } as const
  const outcomes = Array.from({ length: 500 }, (_, number) =>
    codeOf(room.channel('chat').send(number, options)),
  )

  await shows({ queueDepth: { high: 0, low: expect.toSatisfy((depth: number) => depth > 400) } })
  const stats = (await (await fetch(`${slow.url}/network/queue/stats`)).json()) as QueueStats
  expect(stats).toMatchObject({ backloggedPeers: 1, mail: { total: { depth: 0 } } })
  expect(stats.queueDepth.low).toBeGreaterThan(400)

  await Promise.all(outcomes)
  await shows({ status: 'unhealthy', queueDepth: { low: 0 } })
})

it('traces a topic message and a task from one end to the other', async () => {
  const network = 'traces'
  const { ada, bob, room, other } = await pairIn(network)
  await Promise.all([hasReported(ada.id, network), hasReported(bob.id, network)])

  const [topic] = await Promise.all([openTopic(ada, 'news').ready, openTopic(bob, 'news').ready])
  await topic.send(crypto.getRandomValues(new Uint8Array(2_000)))
  const message = await traceOf('receive topic message')
  expect(message.parent).toMatchObject({ name: 'send topic message' })
  expect(sizeOf(message.child)).toBeGreaterThan(2_000)

  const worker = () =>
    new Worker(new URL('../../compute/tasks.ts', import.meta.url), { execArgv: [] })
  await openCompute(other, { worker, workers: 1 }).ready
  const compute = await openCompute(room).ready
  await compute.map([3], 'echo', { copies: 1 })
  const task = await traceOf('run task')
  expect(task.parent).toMatchObject({ name: 'send task', traceId: task.child.traceId })
})

it('traces a round of training as one trace of all its members', async () => {
  const network = 'rounds'
  const { ada, bob, room, other } = await pairIn(network)
  await Promise.all([hasReported(ada.id, network), hasReported(bob.id, network)])
  const computes = await Promise.all([room, other].map((each) => openCompute(each).ready))
  await expect.poll(() => computes.map(({ peers }) => peers.length)).toEqual([1, 1])

  await Promise.all(computes.map((compute) => compute.average(new Float32Array(100).fill(1))))

  const { parent, child } = await traceOf('join round')
  expect(parent).toMatchObject({ name: 'lead round', traceId: child.traceId })
})

it('shows the time to a decision, and who took part', async () => {
  const network = 'consensus'
  const { ada, bob, room, other } = await pairIn(network)
  const members = [ada.id, bob.id]
  const agreement = await openAgreement(room, { members }).ready
  await openAgreement(other, { members }).ready
  await agreement.propose('colour', 'red')
  await agreement.propose('size', 3)

  await eventually(async () => {
    const { consensus } = await read<NetworkHealth>('health', network)
    expect(consensus).toMatchObject({ decisions: 2, participation: 1 })
    expect(consensus.meanDecisionMs).toBeGreaterThan(0)
    expect((await peerOf(bob.id, network)).traffic).toMatchObject({ ballots: 2, votes: 2 })
  })
})

it('shows a link between two groups', async () => {
  // A topic needs 129 subscribers for a second group, so this test assigns the groups itself.
  const network = 'groups'
  const [east, west] = ['waypost/group/east', 'waypost/group/west']
  const subscribe = async (home: string, temporary?: string) => {
    const waypost = await connectInNode(edge.url, { network, iceServers: [] })
    onTestFinished(() => waypost.close())

    const endpoints: Endpoint[] = []
    const overlay = await joinOverlay(waypost, 'news', {
      neighbour: (endpoint) => endpoints.push(endpoint),
      message: () => {},
    })
    const host = getFeatureHost(waypost, 'topics')
    reportLinks(host, () => endpoints, host.signal)
    overlay.setGroups(home, temporary)
    overlay.setSize(200)

    return waypost
  }

  const resident = await subscribe(east)
  const visitor = await subscribe(west, east)

  await eventually(async () => {
    const { rooms, links } = await read<Topology>('topology', network)
    expect(rooms.map(({ members }) => members)).toEqual([1, 1])
    expect(links).toEqual([{ a: 0, b: 1, path: 'direct', rttMs: expect.any(Number) }])
    expect((await peerOf(visitor.id, network)).links).toMatchObject([{ peer: resident.id }])
  })
})

it('shows the links of a topic mesh in the health, the topology and each peer', async () => {
  const network = 'mesh'
  const ids: string[] = []

  for (let count = 0; count < 3; count++) {
    const waypost = await connectInNode(edge.url, { network, iceServers: [] })
    onTestFinished(() => waypost.close())
    await openTopic(waypost, 'news').ready
    ids.push(waypost.id)
  }

  await eventually(async () => {
    expect(await read<NetworkHealth>('health', network)).toMatchObject({
      meshes: { groups: 1, members: 3 },
      links: { direct: 3, relay: 0 },
    })
    const measured = { path: 'direct', jitterMs: expect.any(Number), loss: expect.any(Number) }
    expect((await read<Topology>('topology', network)).links).toMatchObject(Array(3).fill(measured))

    for (const id of ids) {
      expect((await peerOf(id, network)).links).toMatchObject([measured, measured])
    }
  })
})

it('counts a peer’s traffic, measures its link, and traces its message to the receiver', async () => {
  const network = 'traffic'
  const [ada, bob] = [
    await openClient(edge.url, { network }),
    await openClient(edge.url, { network }),
  ]
  const [room, other] = [await ada.room('lobby').ready, await bob.room('lobby').ready]
  other.channel('photos').on('message', () => {})
  await Promise.all([hasReported(ada.id, network), hasReported(bob.id, network)])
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
  expect(trace().map(sizeOf)).toEqual(
    Array(2).fill(expect.toSatisfy((size: number) => size > 100_000)),
  )

  for (const secret of [ada.id, bob.id, 'photos', 'lobby']) {
    expect(JSON.stringify(trace())).not.toContain(secret)
  }
})

it('counts a peer that lost its connection as disconnected, but not one that left', async () => {
  const network = 'lost'
  const sockets: Socket[] = []
  const proxy = createProxy((near) => {
    const far = connectTo(Number(new URL(edge.url).port), '127.0.0.1')
    for (const socket of [near, far]) {
      sockets.push(socket.on('error', () => {}))
    }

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
  for (const waypost of [stays, leaves, lost]) {
    await waypost.room('lobby').ready
  }

  await leaves.close()
  proxy.close()

  for (const socket of sockets) {
    socket.destroy()
  }

  await eventually(async () => {
    expect(await read('health', network)).toMatchObject({
      peers: 1,
      peerStatus: { disconnected: 1 },
    })
    expect((await peerOf(lost.id, network)).status).toBe('disconnected')
  })
})
