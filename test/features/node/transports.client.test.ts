// Tests direct links between Node peers in the same room, over TCP and WebRTC, and the fallback to
// the relay.

import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect as connectTcp, Server, type Socket } from 'node:net'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { configure } from '../../../client/features/connections/index.ts'
import { getFeatureHost, getLinks, nowMs } from '../../../client/host/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { nodeStatus } from '../../../client/node.ts'
import { frameHeader } from '../../../protocol/features/node/frames.ts'
import { SILENT_SOCKETS_MAX } from '../../../protocol/features/node/limits.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { connectInNode, type NodeOptions } from '../../support/clients/node-client.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { comingFrom, LocalEdge } from '../../support/servers/local-edge.ts'
import { areDirect, openNode, transportsOf, viaBetween } from './peers.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

async function meet(
  first: NodeOptions | ReadyWaypost,
  second: NodeOptions | ReadyWaypost,
): Promise<[ReadyWaypost, ReadyWaypost]> {
  const name = newRoom()
  const open = async (given: NodeOptions | ReadyWaypost) => {
    const waypost = 'id' in given ? given : await openNode(edge.url, given)
    await waypost.room(name).ready
    return waypost
  }

  return [await open(first), await open(second)]
}

/**
 * Returns a live list of the sockets that this process accepts from now on. With `refuses`, they
 * are closed immediately.
 */
function watchAccepted(refuses = false): Socket[] {
  const sockets: Socket[] = []
  const { emit } = Server.prototype as { emit(...args: unknown[]): boolean }
  const spy = vi.spyOn(Server.prototype, 'emit').mockImplementation(function (
    this: Server,
    ...args: unknown[]
  ) {
    const [event, socket] = args as [string, Socket]
    if (event === 'connection') {
      sockets.push(socket)
    }

    return event === 'connection' && refuses ? socket.destroy().destroyed : emit.apply(this, args)
  })

  onTestFinished(() => spy.mockRestore())
  return sockets
}

it('keeps a held link quiet for pingIntervalMs, and applies a shorter interval at once', async () => {
  const [ada, bob] = await meet({}, {})
  await areDirect('tcp', ada, bob)

  // These are the values of the PolyTorus design.
  const settings = {
    pingIntervalMs: 30_000,
    suspectMs: 60_000,
    failMs: 120_000,
    connectTimeoutMs: 30_000,
  }

  for (const waypost of [ada, bob]) {
    await configure(waypost, settings)
  }

  const links = getLinks(getFeatureHost(ada, 'test'))
  links.holdWhile(() => true)

  const { counts } = peeringOf(ada).links
  let last = { bytes: 0, atMs: 0 }
  const silentMs = () => {
    if (counts.sentBytes !== last.bytes) {
      last = { bytes: counts.sentBytes, atMs: nowMs() }
    }

    return nowMs() - last.atMs
  }

  await expect.poll(silentMs).toBeGreaterThan(5_000)
  await configure(ada, { pingIntervalMs: 500 })
  await expect.poll(silentMs).toBeLessThan(2_000)
  expect(await viaBetween(ada, bob)).toBe('direct')
})

const digestOf = (bytes: Uint8Array) => createHash('sha256').update(bytes).digest('hex')

it.each([
  ['tcp', {}, {}],
  ['tcp', { webrtc: false }, {}],
  ['webrtc', { tcp: false }, {}],
  ['webrtc', {}, { tcp: false }],
] as const)(
  'uses %s with the options %j and %j, and transfers a file intact',
  async (transport, first, second) => {
    const [alice, bob] = await meet(first, second)
    await areDirect(transport, alice, bob)
    expect(await viaBetween(alice, bob)).toBe('direct')
    const bytes = randomBytes(1_000_000)
    const received = new Promise<File>((resolve) =>
      bob.channel('files').on('file', (file) => resolve(file.accept())),
    )
    await alice.channel('files').sendFile(new Blob([bytes]), { to: bob.id })
    expect(digestOf(await (await received).bytes())).toBe(digestOf(bytes))
  },
)

it('falls back to WebRTC if no TCP connection opens', async () => {
  const refused = watchAccepted(true)
  await areDirect('webrtc', ...(await meet({}, {})))
  expect(refused.length).toBeGreaterThan(0)
})

it('uses the relay when there is no common transport, and reports why', async () => {
  const [alice, bob] = await meet({ webrtc: false }, { tcp: false })
  expect(await viaBetween(bob, alice)).toBe('relay')
  await expect
    .poll(() => bob.status().links)
    .toMatchObject([{ via: 'relay', notDirect: 'no-webrtc' }])
  expect(alice.status().report).toMatchObject({ node: { webrtc: 'off', connections: [] } })
})

it('uses the relay to reach a plain `waypost` client, which has no WebRTC in Node', async () => {
  const [, bob] = await meet(await openClient(edge.url), {})
  await expect
    .poll(() => bob.status().links)
    .toMatchObject([{ via: 'relay', notDirect: 'no-webrtc' }])
})

it('opens no port and declines direct connections when relayOnly is set', async () => {
  const [alice, bob] = await meet({ relayOnly: true }, {})
  await expect
    .poll(() => bob.status().links)
    .toMatchObject([{ via: 'relay', notDirect: 'relay-only' }])
  expect(nodeStatus(alice)).toMatchObject({ port: undefined, addresses: [] })
})

it('encrypts TCP traffic, loses nothing when the socket is reset, and reconnects', async () => {
  const sockets = watchAccepted()
  const [alice, bob] = await meet({ webrtc: false }, { webrtc: false })
  await areDirect('tcp', alice, bob)
  const wire: Buffer[] = []

  for (const socket of sockets) {
    socket.on('data', (chunk: Buffer) => wire.push(chunk))
  }

  const onAddresses: unknown[] = []
  for (const each of [alice, bob]) {
    each.channel('chat').on('message', (text) => void onAddresses.push(text))
  }

  const secret = 'a secret '.repeat(100)
  await alice.channel('chat').send(secret, { to: bob.id })
  await bob.channel('chat').send(secret, { to: alice.id })
  expect(Buffer.concat(wire).length).toBeGreaterThan(secret.length)
  expect(Buffer.concat(wire).includes('a secret')).toBe(false)

  const numbers = Array.from({ length: 100 }, (_, i) => i)
  const sending = numbers.map((number) => alice.channel('chat').send(number, { to: bob.id }))

  for (const socket of sockets.splice(0)) {
    if (!socket.destroyed) {
      socket.resetAndDestroy()
    }
  }

  await Promise.all(sending)
  await expect.poll(() => onAddresses.slice(2)).toEqual(numbers)
  await expect.poll(() => sockets.length).toBeGreaterThan(0)
  await areDirect('tcp', alice, bob)
})

it('sends nothing to unauthenticated sockets on its TCP port, and still connects to peers during a flood of idle sockets', async () => {
  const alice = await openNode(edge.url, { webrtc: false })
  const open = () => {
    const socket = connectTcp(nodeStatus(alice).port ?? 0, '127.0.0.1').on('error', () => {})
    onTestFinished(() => void socket.destroy())
    return socket.resume()
  }

  const hello = Buffer.concat([frameHeader('hello', 16), randomBytes(16)])
  for (const bytes of ['GET / HTTP/1.1\r\n\r\n', hello, frameHeader('bulk', 1_000)]) {
    const socket = open()
    socket.write(bytes)
    await once(socket, 'close')
    expect(socket.bytesRead).toBe(0)
  }

  Array.from({ length: SILENT_SOCKETS_MAX + 20 }, open)
  await expect.poll(() => alice.status().report).toMatchObject({ drops: { overloaded: 20 } })
  await meet(alice, { webrtc: false })
  await expect.poll(() => transportsOf(alice)).toEqual(['tcp'])
})

it('learns its public address from the edge', async () => {
  const response = await fetch(`${edge.url}/v1/address`, { headers: comingFrom('203.0.113.7') })
  expect(await response.json()).toEqual({ address: '203.0.113.7' })
  expect(response.headers.get('Cache-Control')).toBe('no-store')
})

it('explains what is wrong with invalid options of the client', async () => {
  const { port = 0 } = nodeStatus(await openNode(edge.url))
  await expect(connectInNode(edge.url, { port })).rejects.toThrow(
    `cannot listen on port ${port}: it is in use`,
  )
  await expect(connectInNode(edge.url, { port: 70_000 })).rejects.toThrow(RangeError)
  await expect(connectInNode(edge.url, { prot: 1 } as NodeOptions)).rejects.toThrow(
    "Did you mean 'port'",
  )
  await expect(connectInNode(edge.url, { relayOnly: true, portMapping: true })).rejects.toThrow(
    'need TCP',
  )
  await expect(connectInNode('/edge')).rejects.toThrow('must be an absolute URL')
})

it('passes `onSignedOut` on to the login', async () => {
  const options = { auth: `${edge.url}/login`, onSignedOut: 'no' } as unknown as NodeOptions
  await expect(connectInNode(edge.url, options)).rejects.toThrow('onSignedOut must be a function')
})
