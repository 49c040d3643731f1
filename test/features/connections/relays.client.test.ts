// Kills a real edge under room members that have no direct path. Ada speaks only TCP and Bob only
// WebRTC, and the relays speak both.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import {
  signRequest,
  verifyRequest,
} from '../../../client/features/connections/circuit-requests.ts'
import { configure, hold, rankEdges } from '../../../client/features/connections/index.ts'
import type { ConnectionsStatus } from '../../../client/features/connections/types.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import type { Peer, ReadyWaypost } from '../../../client/index.ts'
import {
  type CircuitFrame,
  encodeFrame,
  toEndpointKey,
  tryDecodeFrame,
} from '../../../protocol/features/connections/frames.ts'
import { connectInNode, type NodeOptions } from '../../support/clients/node-client.ts'
import { reportOf } from '../../support/clients/report.ts'
import { CLOSED, withAccess } from '../../support/clients/tokens.ts'
import { deviceDirectory, secretOf } from '../../support/clients/users.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { freePort, LocalEdge } from '../../support/servers/local-edge.ts'

const patiently = { timeout: 60_000 }

async function startEdge(vars = {}) {
  const edge = await LocalEdge.start({ vars })
  onTestFinished(() => edge.stop())
  return edge
}

async function member(edge: LocalEdge, options: NodeOptions = {}) {
  const waypost = await connectInNode(edge.url, { iceServers: [], ...options })
  onTestFinished(() => waypost.close())
  await configure(waypost, { roomRelays: 'on' })
  const room = await waypost.room('lobby').ready
  const chat = room.channel<string>('chat')
  const received: string[] = []
  chat.on('message', (text) => void received.push(text))

  return { waypost, id: waypost.id, room, chat, received }
}

const relaysOf = (waypost: ReadyWaypost) =>
  (waypost.status().report as { connections: ConnectionsStatus }).connections.relays

const directLinks = ({ waypost }: { waypost: ReadyWaypost }) =>
  waypost.status().links.filter(({ via }) => via === 'direct').length

/** Replaces each record that the client forwards with the records that `change` returns. */
function tamper(relay: ReadyWaypost, change: (record: Uint8Array) => readonly Uint8Array[]): void {
  const host = getFeatureHost(relay, 'connections')
  const { send } = host.peers
  host.peers.send = async (to, bytes, options) => {
    const frame = tryDecodeFrame(bytes)
    if (frame?.kind !== 'forwarded') {
      return send(to, bytes, options)
    }

    for (const each of change(frame.bytes)) {
      await send(to, encodeFrame({ ...frame, bytes: each }), options)
    }
  }
}

it('members without a direct path talk through a third one while the edge is down, even if it is hostile', {
  timeout: 180_000,
}, async () => {
  const edge = await startEdge()
  const [ada, bob] = [await member(edge, { webrtc: false }), await member(edge, { tcp: false })]
  const relays = [await member(edge), await member(edge)]
  await expect.poll(() => [ada, bob, ...relays].map(directLinks), patiently).toEqual([2, 2, 3, 3])
  const sent: string[] = []
  const say = (text: string) => {
    sent.push(text)
    return ada.chat.send(text, { to: bob.id, timeoutMs: 60_000 })
  }

  await edge.kill()
  await say('sent as the edge dies')
  await expect.poll(() => relaysOf(ada.waypost), patiently).toMatchObject([{ peer: bob.id }])
  await expect
    .poll(() => ada.room.peers.find(({ id }) => id === bob.id))
    .toMatchObject({ state: 'connected', via: 'relay' })
  await bob.chat.send('to everyone')
  await expect.poll(() => ada.received).toEqual(['to everyone'])
  const bytes = randomBytes(1_000_000)
  const file = new Promise<File>((resolve) =>
    bob.chat.on('file', (offer) => resolve(offer.accept())),
  )
  await ada.chat.sendFile(new Blob([bytes]), { to: bob.id })
  expect(bytes.equals(await (await file).bytes())).toBe(true)

  // The relay reads, corrupts and replays what it forwards. Later it forwards only small records,
  // such as the probes.
  const [hostile, honest] =
    relays[0]?.id === relaysOf(ada.waypost)[0]?.relay ? relays : relays.toReversed()
  const seen: Uint8Array[] = []
  let isDropping = false
  tamper(hostile?.waypost as ReadyWaypost, (record) => {
    seen.push(record.slice())
    const corrupted = record.map((byte, at) => (at === record.length - 1 ? byte ^ 1 : byte))

    if (isDropping) {
      return record.length < 8_000 ? [record] : []
    }

    return [corrupted, record, ...seen.slice(-3)]
  })

  for (let count = 0; count < 5; count++) {
    await say(`a secret ${count}`)
  }

  expect(seen.length).toBeGreaterThan(0)
  expect(Buffer.concat(seen).includes('a secret')).toBe(false)
  isDropping = true
  await say('acknowledged only once Bob has it'.repeat(500))
  await expect.poll(() => bob.received).toEqual(sent)
  expect(relaysOf(ada.waypost)).toMatchObject([{ relay: honest?.id }])

  await edge.up()
  await expect
    .poll(() => [ada, bob].flatMap(({ waypost }) => relaysOf(waypost)), patiently)
    .toEqual([])
  await say('through the edge again')
  await expect.poll(() => bob.received).toEqual(sent)
  expect(relays.flatMap(({ received }) => received)).toEqual(['to everyone', 'to everyone'])
})

it('carries a large file through an honest relay at its rate, so that it drops nothing', {
  timeout: 180_000,
}, async () => {
  const edge = await startEdge()
  const [ada, bob] = [await member(edge, { webrtc: false }), await member(edge, { tcp: false })]
  const relay = await member(edge)
  await expect.poll(() => [ada, bob, relay].map(directLinks), patiently).toEqual([1, 1, 2])
  await edge.kill()
  await expect.poll(() => relaysOf(ada.waypost)[0]?.reputation, patiently).toBeGreaterThan(0.5)
  const bytes = randomBytes(3_000_000)
  const file = new Promise<File>((resolve) =>
    bob.chat.on('file', (offer) => resolve(offer.accept())),
  )
  await ada.chat.sendFile(new Blob([bytes]), { to: bob.id })
  expect(bytes.equals(await (await file).bytes())).toBe(true)
  expect(reportOf(relay.waypost).drops['over-window']).toBeUndefined()
})

it("relays between a user's two devices on a closed edge, and bounds what it holds for a receiver", async () => {
  const edge = await startEdge({ ...CLOSED, ACCESS_LEASE_MS: 60_000 })
  const identity = { name: 'ada', secret: () => secretOf('ada') }
  const device = (number: number) => ({
    ...withAccess({ userId: 'ada' }),
    identity,
    directory: deviceDirectory(number),
  })

  const laptop = await member(edge, { ...device(1), webrtc: false })
  const phone = await member(edge, { ...device(2), tcp: false })
  const relay = await member(edge, withAccess({ userId: 'bob' }))
  await expect.poll(() => [laptop, phone, relay].map(directLinks), patiently).toEqual([1, 1, 2])
  const flood = encodeFrame({
    kind: 'forward',
    peer: toEndpointKey(getFeatureHost(phone.waypost, 'test').self),
    content: 'record',
    bytes: new Uint8Array(60_000),
  })

  const floodAndCount = async (reason: string) => {
    await getFeatureHost(laptop.waypost, 'connections').peers.send(
      getFeatureHost(relay.waypost, 'test').self.id,
      flood,
    )
    return reportOf(relay.waypost).drops[reason] ?? 0
  }

  // It forwards nothing while the edge works.
  await expect.poll(() => floodAndCount('unknown-peer')).toBeGreaterThan(0)

  await edge.kill()
  await laptop.chat.send('hello', {
    to: laptop.room.peers.find(({ id }) => id === phone.id) as Peer,
    timeoutMs: 60_000,
  })
  await expect.poll(() => phone.received).toEqual(['hello'])

  // From now on, the phone seems never to acknowledge what the relay forwards.
  const host = getFeatureHost(relay.waypost, 'connections')
  const { send } = host.peers
  let heldBytes = 0
  host.peers.send = (to, bytes, options) => {
    if (bytes.length < flood.length) {
      return send(to, bytes, options)
    }

    heldBytes += bytes.length
    return new Promise(() => {})
  }

  await configure(relay.waypost, { forwardKbps: 2e6 })
  await expect.poll(() => floodAndCount('over-window'), patiently).toBeGreaterThan(3)
  expect(heldBytes).toBeLessThanOrEqual(1_048_576)
})

it('accepts a request for a circuit only from its signer, through its relay, at its receiver', async () => {
  const edge = await startEdge()
  const open = async () => getFeatureHost((await member(edge)).waypost, 'connections')
  const [ada, bob, mallory] = [await open(), await open(), await open()]
  const [from, to] = [toEndpointKey(ada.self), toEndpointKey(bob.self)]
  const circuit = { forwarder: 'relay', sequence: 7 }
  const request = await signRequest(ada, 'roomRequest', to, circuit)
  const forged = await signRequest(
    { ...ada, self: { ...ada.self, key: mallory.self.key } },
    'roomRequest',
    to,
    circuit,
  )

  const renumbered = request.map((byte, at) => (at === 0 ? byte ^ 1 : byte))
  expect(await verifyRequest(bob, 'roomRequest', from, 'relay', request)).toBe(7)
  expect(await verifyRequest(bob, 'roomRequest', from, 'another relay', request)).toBeUndefined()
  expect(await verifyRequest(mallory, 'roomRequest', from, 'relay', request)).toBeUndefined()

  for (const bytes of [forged, renumbered, new Uint8Array()]) {
    expect(await verifyRequest(bob, 'roomRequest', from, 'relay', bytes)).toBeUndefined()
  }
})

it('lets a neighbour introduce a peer only with a new request that this peer has signed', async () => {
  const edge = await startEdge()
  const [bob, mallory] = [await member(edge), await member(edge)]
  await using stranger = await connectInNode(edge.url, { iceServers: [] })
  const link = await hold(bob.waypost, mallory.id)
  await expect.poll(() => link.state, patiently).toBe('up')

  const ada = getFeatureHost(stranger, 'connections')
  const relay = getFeatureHost(mallory.waypost, 'connections')
  const receiver = getFeatureHost(bob.waypost, 'connections').self
  const route = { forwarder: toEndpointKey(relay.self), sequence: 1 }
  const forward = (content: CircuitFrame['content'], bytes: Uint8Array = new Uint8Array()) =>
    relay.peers.send(
      receiver,
      encodeFrame({ kind: 'forwarded', content, peer: toEndpointKey(ada.self), bytes }),
    )
  const expectAtBob = (circuits: number, drops = {}) =>
    expect
      .poll(() => reportOf(bob.waypost), patiently)
      .toMatchObject({ connections: { circuits }, drops })

  await forward('record', Uint8Array.of(1))
  await forward(
    'overlayRequest',
    await signRequest(relay, 'overlayRequest', toEndpointKey(receiver), route),
  )
  await forward(
    'overlayRequest',
    await signRequest(ada, 'roomRequest', toEndpointKey(receiver), route),
  )
  await expectAtBob(0, { malformed: 2 })

  const request = await signRequest(ada, 'overlayRequest', toEndpointKey(receiver), route)
  await forward('overlayRequest', request)
  await expectAtBob(1)

  await forward('closed')
  await forward('overlayRequest', request)
  await expectAtBob(0, { replayed: 1 })
})

it('ranks a hostile edge without reading or parsing all that it sends', async () => {
  const hostile = createServer(({ url }, response) => {
    if (url === '/openapi.json') {
      response.write('['.repeat(1e6)) // This response never ends.
    } else {
      response.end('{"difficulty":-99}')
    }
  }).listen(0, '127.0.0.1')

  onTestFinished(() => void hostile.close().closeAllConnections())
  await once(hostile, 'listening')
  const [ranked] = await rankEdges([`http://127.0.0.1:${(hostile.address() as AddressInfo).port}`])
  expect(ranked).toMatchObject({ load: 0, reliability: 1 })
  expect(ranked?.bandwidthMbps).toBeGreaterThan(0)
})

it('says why it could not measure the bandwidth of an edge', async () => {
  const server = createServer(({ url }, response) => {
    response.writeHead(url === '/openapi.json' ? 503 : 200).end('{}')
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close().closeAllConnections())
  await once(server, 'listening')
  const [ranked] = await rankEdges([`http://127.0.0.1:${(server.address() as AddressInfo).port}`])
  expect(ranked).toMatchObject({ bandwidthMbps: 0, reliability: 1 })
  expect(String(ranked?.error)).toContain('/openapi.json answered with status 503')
})

it('ranks edges by what it measures, and puts a dead one last', async () => {
  const edge = await startEdge()
  const far = await FlakyProxy.before(edge.port)
  onTestFinished(() => far.close())
  far.slowDown({ delayMs: 250 })
  const dead = `http://127.0.0.1:${await freePort()}`
  const ranked = await rankEdges([dead, far.url, edge.url])
  expect(ranked.map(({ url }) => url)).toEqual([edge.url, far.url, dead])
  expect(ranked.map(({ reliability }) => reliability)).toEqual([1, 1, 0])
  expect(ranked[1]?.latencyMs).toBeGreaterThan(400)
  expect(ranked[0]?.bandwidthMbps).toBeGreaterThan(0)
})
