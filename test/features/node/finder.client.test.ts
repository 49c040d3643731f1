// Tests `findPeers` with each kind of source, mostly without an edge.

import { randomUUID } from 'node:crypto'
import dns from 'node:dns/promises'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import makeDnsSocket from 'multicast-dns'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { Endpoint } from '../../../client/core/base/endpoint.ts'
import { requireDht } from '../../../client/dht/index.ts'
import { contractSource } from '../../../client/experimental/peer/index.ts'
import { FrameSocket } from '../../../client/features/node/frame-socket.ts'
import { GroupKey } from '../../../client/features/node/group-key.ts'
import { Introductions } from '../../../client/features/node/introductions.ts'
import { Mdns } from '../../../client/features/node/mdns.ts'
import { dhtSource } from '../../../client/features/node/sources.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { getLinks } from '../../../client/host/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import {
  type FindPeersOptions,
  findPeers,
  nodeStatus,
  type PeerFinder,
} from '../../../client/node.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SOURCE_PERIOD_MS } from '../../../protocol/features/node/limits.ts'
import { reportOf } from '../../support/clients/report.ts'
import { freePort, LocalEdge } from '../../support/servers/local-edge.ts'
import { addressOf, areDirect, NO_EDGE, openNode, viaBetween } from './peers.ts'

interface Member {
  readonly waypost: ReadyWaypost
  readonly finder: PeerFinder
  readonly events: string[]
}

/** Without options, the member queries no sources and only waits for others to connect. */
async function member(
  name: string,
  options: FindPeersOptions = {},
  edge = NO_EDGE,
  port = 0,
): Promise<Member> {
  const waypost = await openNode(edge, { webrtc: false, port })
  const finder = findPeers(waypost, name, { mdns: false, edge: false, ...options })
  const events: string[] = []

  for (const event of ['join', 'leave'] as const) {
    finder.on(event, ({ id }) => events.push(`${event} ${id}`))
  }

  finder.on('problem', ({ message }, { source }) => events.push(`${source}: ${message}`))
  return { waypost, finder, events }
}

const sourcesOf = ({ finder }: Member) =>
  Object.fromEntries(finder.peers.map(({ id, source }) => [id, source]))

it('finds a peer over mDNS without an edge, exchanges messages with it directly, and notices when it leaves', async () => {
  const name = randomUUID()
  const [alice, bob] = await Promise.all([
    member(name, { mdns: true }),
    member(name, { mdns: true }),
  ])
  await member(randomUUID(), { mdns: true })
  await expect
    .poll(() => [alice.finder.peers.length, bob.finder.peers.length], { timeout: 60_000 })
    .toEqual([1, 1])
  await areDirect('tcp', alice.waypost, bob.waypost)
  expect(await viaBetween(alice.waypost, bob.waypost)).toBe('direct')
  await bob.waypost.close()
  await expect.poll(() => alice.events.at(-1)).toBe(`leave ${bob.waypost.id}`)
})

it('dials a listed address until its peer starts, and again after that peer restarts', async () => {
  const [name, port] = [randomUUID(), await freePort()]
  const alice = await member(name, { list: [`127.0.0.1:${port}`] })
  await expect.poll(() => alice.events[0]).toMatch(/^list: .*ECONNREFUSED/)

  for (const _run of [1, 2]) {
    const bob = await member(name, {}, NO_EDGE, port)
    await expect.poll(() => sourcesOf(alice)).toEqual({ [bob.waypost.id]: 'list' })
    await expect.poll(() => sourcesOf(bob)).toEqual({ [alice.waypost.id]: 'incoming' })
    await bob.waypost.close()
  }
})

it('reports a peer with several addresses once, and keeps using other sources when one fails', async () => {
  const name = randomUUID()
  const bob = await member(name)
  const list = [addressOf(bob.waypost), `${bob.waypost.id}@${addressOf(bob.waypost)}`]
  const sources = [
    { name: 'broken', find: () => Promise.reject(new Error('out of order')) },
    { name: 'own', find: async () => ['nonsense', ...nodeStatus(bob.waypost).addresses] },
  ]
  const alice = await member(name, { list, sources })
  await areDirect('tcp', alice.waypost, bob.waypost)
  await expect
    .poll(() => alice.events.filter((event) => /^(join|leave)/.test(event)))
    .toEqual([`join ${bob.waypost.id}`])
  expect(alice.events).toContain('broken: out of order')
  expect(alice.events).toContain(
    'own: "nonsense" is not a valid address; use host:port or id@host:port',
  )
})

it('finds peers through DNS TXT and SRV records', async () => {
  const name = randomUUID()
  const [bob, carol] = [await member(name), await member(name)]
  const port = await freePort()
  const server = makeDnsSocket({ port, multicast: false, interface: '127.0.0.1' })
  const records = [
    {
      type: 'TXT',
      name: '_waypost.example.test',
      data: `waypost=${bob.waypost.id}@${addressOf(bob.waypost)}`,
    },
    {
      type: 'SRV',
      name: '_waypost._tcp.example.test',
      data: { target: 'localhost', port: nodeStatus(carol.waypost).port ?? 0 },
    },
  ] as const

  server.on('query', ({ id, questions = [] }, from) => {
    const answers = records.filter(({ name }) => name === questions[0]?.name.toLowerCase())
    server.respond({ id, questions, answers }, from)
  })
  await once(server, 'ready')
  const before = dns.getServers()
  dns.setServers([`127.0.0.1:${port}`])
  onTestFinished(() => {
    dns.setServers(before)
    server.destroy()
  })
  const alice = await member(name, { dns: 'example.test' })
  await expect
    .poll(() => sourcesOf(alice))
    .toEqual({ [bob.waypost.id]: 'dns', [carol.waypost.id]: 'dns' })
})

it('finds a peer through a custom source that queries a blockchain over JSON-RPC', async () => {
  const name = randomUUID()
  const bob = await member(name)
  const text = Buffer.from(`${bob.waypost.id}@${addressOf(bob.waypost)}`)
  const word = (number: number) => number.toString(16).padStart(64, '0')
  const result = `0x${word(32)}${word(text.length)}${text.toString('hex').padEnd(192, '0')}`
  await using server = createServer((_, response) =>
    response.end(JSON.stringify({ jsonrpc: '2.0', id: 1, result })),
  )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const alice = await member(name, { sources: [contractSource(url, '0x01', '0x02')] })
  await expect.poll(() => sourcesOf(alice)).toEqual({ [bob.waypost.id]: 'contract' })
})

it('finds peers through the edge and through the DHT, and keeps its links after the edge goes down', async () => {
  const edge = await LocalEdge.start()
  onTestFinished(() => edge.stop())
  const name = randomUUID()
  const [alice, bob] = [
    await member(name, { edge: true }, edge.url),
    await member(name, { edge: true }, edge.url),
  ]
  await expect.poll(() => sourcesOf(alice)).toEqual({ [bob.waypost.id]: 'edge' })
  await areDirect('tcp', alice.waypost, bob.waypost)

  const other = randomUUID()
  const [carol, dave] = [
    await member(other, { dht: true }, edge.url),
    await member(other, { dht: true }, edge.url),
  ]

  // Carol and Dave can find each other only through the DHT. Their sources are not checked, because
  // both report `incoming` if they dial at the same time.
  const found = () => [...carol.finder.peers, ...dave.finder.peers].map(({ id }) => id)
  await expect.poll(found, { timeout: 60_000 }).toEqual([dave.waypost.id, carol.waypost.id])
  await edge.kill()
  expect(await viaBetween(alice.waypost, bob.waypost)).toBe('direct')
})

/** Queries a DHT in which Bob's record resolves at once, and any other peer's times out. */
async function queryDhtUntilTimeout(registered: readonly string[]) {
  const waypost = await openNode(NO_EDGE, { webrtc: false })
  const timeout = new AbortController()
  Object.assign(requireDht(waypost), {
    publish: async () => {},
    register: async () => {},
    discover: async () => registered.map((peer) => ({ peer })),
    async resolve(peer: string) {
      if (peer === 'bob') {
        return { value: '192.168.1.2:4000' }
      }

      timeout.abort(new Error('the time is up'))
      throw timeout.signal.reason
    },
  })

  const connector = { refreshPublicIp() {}, addresses: [] }
  return dhtSource(waypost, connector as never, 'tag').find({ signal: timeout.signal })
}

it('fails a DHT query that times out without any address, instead of finding nobody', async () => {
  await expect(queryDhtUntilTimeout(['carol'])).rejects.toThrow('the time is up')
  expect(await queryDhtUntilTimeout([])).toEqual([])
})

it('keeps the addresses that a DHT query has resolved before it times out', async () => {
  expect(await queryDhtUntilTimeout(['bob', 'carol'])).toEqual(['bob@192.168.1.2:4000'])
})

it('refuses a peer whose id differs from the one in its address, and ids that `accept` rejects', async () => {
  const name = randomUUID()
  const [bob, carol] = [await member(name), await member(name, { accept: () => false })]
  const alice = await member(name, {
    list: [`${carol.waypost.id}@${addressOf(bob.waypost)}`, addressOf(carol.waypost)],
  })
  await expect
    .poll(() => alice.events.join())
    .toContain(`a different peer answered at this address: ${bob.waypost.id}`)
  await expect.poll(() => alice.events.join()).toContain('accepts this id')
  expect([alice, bob, carol].flatMap(({ finder }) => finder.peers)).toEqual([])
})

/**
 * Dials the victim as an attacker who has captured the group's tag. If `claimed` is given, the
 * attacker claims that peer's id.
 */
async function intrude(victim: ReadyWaypost, name: string, claimed?: ReadyWaypost) {
  const host = getFeatureHost(await openNode(NO_EDGE, { webrtc: false }), 'node')
  const { bytes } = getFeatureHost(claimed ?? victim, 'node').self
  const liar = Object.create(host, claimed ? { self: { value: { ...host.self, bytes } } } : {})
  const owner = {
    mayAdd: () => true,
    isVerified: () => true,
    onIntroduced: (tab: Endpoint) => getLinks(host).connect(tab),
  }

  const key = new GroupKey('default', name)
  const introductions = new Introductions(
    { host: liar, tcpListener: undefined, rememberAddress() {}, forgetAddress() {} },
    key.tag,
    owner,
  )

  onTestFinished(() => introductions.close())
  const tab = await introductions.dial(
    { host: '127.0.0.1', port: nodeStatus(victim).port ?? 0 },
    'attack',
  )

  return { host, tab, key }
}

it("does not report a peer that knows the group's tag but not its name, or that replays our membership proof", async () => {
  const name = randomUUID()
  const alice = await member(name)
  const { host, tab, key } = await intrude(alice.waypost, name)
  const proof = await new Promise<Uint8Array>((resolve) =>
    host.peers.onMessage((_, bytes) => resolve(bytes)),
  )
  await host.peers.send(tab, proof)
  await host.peers.send(tab, Buffer.concat([key.tag, Buffer.alloc(33)]))
  await expect.poll(() => reportOf(alice.waypost).drops['not-a-member']).toBe(2)
  expect(alice.events).toEqual([])
})

it('reports a membership proof that could not be sent over a working link', async () => {
  const name = randomUUID()
  const alice = await member(name)
  const { peers } = getFeatureHost(alice.waypost, 'node')
  vi.spyOn(peers, 'send').mockRejectedValue(new WaypostError('queue-full', 'the queue is full'))

  await intrude(alice.waypost, name)
  await expect
    .poll(() => reportOf(alice.waypost).failures?.['node: proving our membership']?.last)
    .toContain('the queue is full')
})

it('refuses to link to a peer that claims an id without having its key', async () => {
  const [name, bob] = [randomUUID(), await openNode(NO_EDGE, { webrtc: false })]
  const alice = await member(name, { accept: (id) => id === bob.id })
  await intrude(alice.waypost, name, bob)
  await expect
    .poll(() => Object.keys(reportOf(alice.waypost).drops).join())
    .toMatch(/wrong-peer|mac|signature/)
  expect(alice.waypost.status().links).toEqual([])
})

it("does not deliver a linked peer's messages to a stranger that claims its id", async () => {
  const name = randomUUID()
  const bob = await member(name)
  const alice = await member(name, { list: [addressOf(bob.waypost)] })
  await areDirect('tcp', alice.waypost, bob.waypost)
  await intrude(alice.waypost, name, bob.waypost)
  expect(await viaBetween(alice.waypost, bob.waypost)).toBe('direct')
})

it('links to a peer although an impostor has claimed its ids first, and floods us with cards', async () => {
  const name = randomUUID()
  const alice = await member(name)
  const bob = await openNode(NO_EDGE, { webrtc: false })
  const { bytes, session } = getFeatureHost(bob, 'node').self

  const port = nodeStatus(alice.waypost).port ?? 0
  const impostor = new FrameSocket(connect({ host: '127.0.0.1', localAddress: '127.0.0.2', port }))
  onTestFinished(() => impostor.close())
  impostor.raiseFrameSizeLimit()
  impostor.send('introduction', Buffer.concat([new GroupKey('default', name).tag, bytes, session]))

  const bogusCard = Uint8Array.of(0x30, 0)
  const flood = setInterval(() => impostor.send('control', bogusCard), 2)
  onTestFinished(() => clearInterval(flood))
  await expect.poll(() => reportOf(alice.waypost).drops['rate-limited']).toBeGreaterThan(0)

  findPeers(bob, name, { mdns: false, edge: false, list: [addressOf(alice.waypost)] })
  await areDirect('tcp', alice.waypost, bob)

  // Bob did not have to wait until the impostor's socket had timed out.
  expect(impostor.tcp.destroyed).toBe(false)
})

it('reports only a few addresses, and no system ports, when one host floods it over mDNS', async () => {
  const [tag, reports] = [randomUUID(), [] as (readonly string[])[]]
  const mdns = new Mdns(tag, 4_000, (addresses) => reports.push(addresses))
  const attacker = makeDnsSocket()
  onTestFinished(() => {
    mdns.close()
    attacker.destroy()
  })
  await mdns.find({ signal: new AbortController().signal })
  const answer = (port: number) =>
    attacker.respond([
      { type: 'TXT', name: 'x', data: `tag=${tag}` },
      { type: 'SRV', name: 'x', data: { target: 'x', port } },
    ])

  const flood = () => {
    for (const port of [...Array.from({ length: 50 }, (_, i) => 20_000 + i), 22]) {
      answer(port)
    }

    return reports.length
  }

  await expect.poll(flood).toBeGreaterThan(0)
  expect(reports[0]?.length).toBeGreaterThan(1)
  expect(reports.flat().filter((address) => address.endsWith(':22'))).toEqual([])
  expect(reports[0]?.length).toBeLessThanOrEqual(16)
})

it('leaves expired addresses out when it reports a new one from mDNS', async () => {
  const tag = randomUUID()
  let reportedPorts: number[] = []
  const mdns = new Mdns(tag, 4_000, (addresses) => {
    reportedPorts = addresses.map((address) => Number(address.split(':')[1]))
  })
  const peer = makeDnsSocket()
  onTestFinished(() => {
    mdns.close()
    peer.destroy()
    vi.restoreAllMocks()
  })
  await mdns.find({ signal: new AbortController().signal })

  const advertise = (port: number) => {
    peer.respond([
      { type: 'TXT', name: 'x', data: `tag=${tag}` },
      { type: 'SRV', name: 'x', data: { target: 'x', port } },
    ])
    return reportedPorts
  }
  await expect.poll(() => advertise(20_001)).toContain(20_001)

  // Packets arrive in order, so once this port is reported, none for the first is still on its way.
  await expect.poll(() => advertise(20_002)).toContain(20_002)

  const realNow = performance.now.bind(performance)
  vi.spyOn(performance, 'now').mockImplementation(() => realNow() + 5 * SOURCE_PERIOD_MS)
  await expect.poll(() => advertise(20_003)).toContain(20_003)
  expect(reportedPorts).not.toContain(20_001)
})

it('explains what is wrong with invalid arguments to findPeers', async () => {
  const waypost = await openNode(NO_EDGE, { webrtc: false, token: () => 'token' })
  expect(() => findPeers(waypost, 'group')).toThrow('must set `accept`')
  expect(() => findPeers(waypost, '')).toThrow('name of the group')
  expect(() => findPeers(waypost, 'group', { list: ['no port'] })).toThrow(
    'must be an array of addresses',
  )
  expect(() => findPeers({} as ReadyWaypost, 'group')).toThrow("a client from 'waypost/node'")
})
