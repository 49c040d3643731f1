// Tests the client's peer exchange against hostile linked peers, which send forged, altered and
// unsolicited answers with real signatures. Also tests how a client stores and ranks recommended
// edges.

import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Failures } from '../../../client/core/base/status-report.ts'
import type { Edge } from '../../../client/core/edge/edge.ts'
import { Edges } from '../../../client/core/edge/edges.ts'
import { enableFailover } from '../../../client/core/edge/failover.ts'
import { Tokens } from '../../../client/core/edge/tokens.ts'
import { type Identity, newIdentity } from '../../../client/core/identity/identity.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { PeerExchange } from '../../../client/experimental/peer-exchange/peer-exchange.ts'
import {
  rankReferredEdges,
  readReferredEdges,
} from '../../../client/experimental/peer-exchange/referred-edges.ts'
import { createEdgeAccess } from '../../../client/host/edge-access.ts'
import { recommendEdges } from '../../../client/host/edge-directory.ts'
import { getEdges } from '../../../client/host/index.ts'
import { REFERRED_EDGE_RETENTION_MS } from '../../../protocol/core/failover/limits.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { signRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { encodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { encodePex, tryDecodePex } from '../../../protocol/experimental/peer-exchange/frames.ts'
import { stubHost } from '../../support/clients/stub-host.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { deviceClock } from '../../support/time/device-clock.ts'

/** The client's configured edge. Nothing listens at this address. */
const OWN = 'https://127.0.0.1:1/'

const newPeer = async () => (await newIdentity(await openSuite())).identity

interface Terms {
  readonly kind?: 'announcement' | 'name'
  readonly createdMs?: number
  readonly edges?: readonly string[]
}

async function announced(
  peer: Identity,
  { kind = 'announcement', createdMs = Date.now(), edges }: Terms = {},
) {
  const fields = { addresses: [], capabilities: [], rooms: [], mailbox: false, region: 'weur' }
  const value = encodeAnnouncement({ ...fields, edges })
  const terms = { kind, sequence: 1n, createdMs, ttlSeconds: 3_600, value }

  return (await signRecord(await openSuite(), { key: peer.key, id: peer.bytes }, terms)).bytes
}

/**
 * Starts peer exchange for a client that has a link to each of these peers, and records the
 * requests that the client sends.
 */
async function victim(referrers: readonly string[]) {
  const [suite, store] = [await openSuite(), memoryStorage()]
  const { identity } = await newIdentity(suite)
  const sent: { readonly to: string; readonly token: number }[] = []
  const [drops, discovered]: [string[], (readonly string[])[]] = [[], []]
  const closing = new AbortController()
  const failures = new Failures()
  const edges = new Edges([new URL(OWN)], {
    network: 'net',
    identity,
    suite,
    storage: store,
    failures,
  })

  const send = async (to: PeerId, bytes: Uint8Array) => {
    const frame = tryDecodePex(bytes)
    if (frame?.kind === 'request') {
      sent.push({ to, token: frame.token })
    }
  }
  const edge = createEdgeAccess({ parts: { edges } }, deviceClock())
  const host = await stubHost({
    self: { ...identity, network: 'net' },
    suite,
    signal: closing.signal,
    peers: { onChange: () => {}, send },
    storage: store,
    edge,
    report: { dropped: (reason: string) => drops.push(reason), failure: () => () => undefined },
  })
  vi.spyOn(getEdges(host), 'configured', 'get').mockReturnValue([edge])
  vi.spyOn(getEdges(host), 'recommend').mockImplementation((urls) => discovered.push(urls) > 0)

  const introductions = await PeerExchange.open(host, () => undefined)
  for (const referrer of referrers) {
    introductions.onPeerChanged(referrer as PeerId, true)
  }

  const says = (from: string, records: readonly Uint8Array[], edges: readonly string[] = []) => {
    const token = sent.findLast(({ to }) => to === from)?.token ?? 0
    introductions.onMessage(from as PeerId, encodePex({ kind: 'answer', token, edges, records }))
  }
  const known = async () =>
    (await introductions.findPeers(64, AbortSignal.timeout(10_000))).map(({ peer }) => peer).sort()
  const stored = (dateMs?: number) => readReferredEdges(host, dateMs)

  return {
    introductions,
    says,
    known,
    drops,
    discovered,
    store,
    stored,
    own: identity,
    close: () => closing.abort(),
  }
}

const flipped = (bytes: Uint8Array, at: number) =>
  bytes.map((byte, i) => (i === at ? byte ^ 1 : byte))

describe('peer exchange with hostile peers', () => {
  it('drops everything from a peer that sends a forged record', async () => {
    const [one, two, three] = [await newPeer(), await newPeer(), await newPeer()]
    const good = await announced(one, { edges: ['https://told.example/'] })
    const forgeries = {
      'an altered signature': flipped(good, good.length - 1),
      'altered content': flipped(good, good.length - 5_400),
      'an altered public key': flipped(good, good.length - 4_000),
      'a truncated record': good.subarray(0, -1),
      noise: crypto.getRandomValues(new Uint8Array(7_000)),
      'a name record in place of an announcement': await announced(two, { kind: 'name' }),
    }

    for (const [what, forgery] of Object.entries(forgeries)) {
      const { says, known, drops, discovered, close } = await victim(['liar', 'honest'])
      says('honest', [good], ['https://told.example/'])
      says(
        'liar',
        [await announced(two), forgery, await announced(three)],
        ['https://bad.example/'],
      )

      await expect.poll(() => drops, { message: what }).toEqual(['unverified'])
      expect(await known(), what).toEqual([one.id])
      expect(discovered.at(-1), what).toEqual(['https://told.example/'])
      close()
    }
  })

  it("accepts edges that a linked peer recommends, but not edges listed in a third party's announcement", async () => {
    const stranger = await newPeer()
    const { says, known, discovered } = await victim(['honest'])
    says(
      'honest',
      [await announced(stranger, { edges: ['https://bad.example/'] })],
      ['https://good.example/'],
    )

    await expect.poll(known).toEqual([stranger.id])
    expect(discovered).toEqual([['https://good.example/']])
  })

  it('drops an expired record, and keeps the others from the same peer', async () => {
    const [one, two] = [await newPeer(), await newPeer()]
    const { says, known, drops } = await victim(['referrer'])
    says('referrer', [
      await announced(one, { createdMs: Date.now() - 4_000_000 }),
      await announced(two),
    ])
    await expect.poll(known).toEqual([two.id])
    expect(drops).toEqual(['expired'])
  })

  it('ignores answers from a peer without a link', async () => {
    const { says, known, drops, discovered, introductions } = await victim([])
    introductions.onPeerChanged('referrer' as PeerId, true)
    introductions.onPeerChanged('referrer' as PeerId, false)
    const good = await announced(await newPeer())

    for (let i = 0; i < 500; i++) {
      says('referrer', Array(8).fill(good), ['https://bad.example/'])
    }

    // The edge is down too, so a client that knows nobody reports that outage.
    await expect(known()).rejects.toMatchObject({ code: 'edge-unreachable' })
    expect([discovered, new Set(drops)]).toEqual([[], new Set(['unknown-peer'])])
  })

  it('accepts only HTTPS addresses of other edges, and removes paths and passwords', async () => {
    const { says, discovered } = await victim(['one', 'two'])
    says('one', [], ['http://plain.example/', 'javascript:alert(1)', `${OWN}x`, 'no address'])
    says('two', [], ['https://user:word@there.example/path?query'])
    expect(discovered).toEqual([['https://there.example/']])
  })
})

describe('recommended edges', () => {
  const referredEdge = (url: string, referrers: number, referredAtMs = Date.now()) => ({
    url,
    referrers: Array.from({ length: referrers }, (_, i) => `referrer ${i}`),
    referredAtMs,
  })

  it('are stored, expire, and are validated when they are read', async () => {
    const { says, store, stored, discovered } = await victim(['one', 'two'])
    says('one', [], ['https://a.example/', 'https://b.example/'])
    says('two', [], ['https://b.example/'])
    await expect
      .poll(async () => (await stored()).map(({ url, referrers }) => [url, referrers.length]))
      .toEqual([
        ['https://b.example/', 2],
        ['https://a.example/', 1],
      ])

    expect(discovered.at(-1)).toEqual(['https://b.example/', 'https://a.example/'])
    expect(await stored(Date.now() + REFERRED_EDGE_RETENTION_MS)).toEqual([])
    const bad = [
      { url: 'http://plain.example/', referrers: ['a'], referredAtMs: Date.now() },
      { url: 'https://c.example/', referrers: [1], referredAtMs: 1 },
      null,
      7,
    ]

    await store.commit(new Map([['referred edges', new TextEncoder().encode(JSON.stringify(bad))]]))
    expect(await stored()).toEqual([])
  })

  it('are ranked identically by all clients of a network, and an edge that two peers recommended ranks first', () => {
    const some = ['a', 'b', 'c', 'd', 'e'].map((name) =>
      referredEdge(`https://${name}.example/`, 1),
    )
    const order = rankReferredEdges(some, 'net')
    expect(rankReferredEdges(some.toReversed(), 'net')).toEqual(order)
    const good = referredEdge('https://good.example/', 2)

    // Like an attacker, search for an edge URL that ranks first when each edge has one referrer.
    const madeUp = Array.from({ length: 500 }, (_, i) =>
      referredEdge(`https://bad-${i}.example/`, 1),
    ).find((bad) => rankReferredEdges([bad, referredEdge(good.url, 1)], 'net')[0] === bad.url)
    expect(rankReferredEdges([madeUp ?? good, good], 'net')[0]).toBe(good.url)
    expect(madeUp).toBeDefined()
  })

  /** Returns a client's list of edges, none of which responds. */
  async function awayEdges(...ports: number[]): Promise<Edges> {
    const suite = await openSuite()
    const [{ identity }, storage] = [await newIdentity(suite), memoryStorage()]
    const urls = ports.map((port) => new URL(`https://127.0.0.1:${port}/`))
    const failures = new Failures()
    const edges = new Edges(urls, { network: 'net', identity, suite, storage, failures })
    enableFailover(edges)

    return edges
  }

  it('are requested from peers when a socket breaks and no configured edge is healthy', async () => {
    // These servers accept connections but never respond. An edge that refused connections would be
    // marked as failed before the test begins.
    const sockets: Socket[] = []
    const servers = [1, 2].map(() =>
      createServer((socket) => void sockets.push(socket.on('error', () => {}))),
    )
    for (const server of servers) {
      await once(server.listen(0, '127.0.0.1'), 'listening')
    }

    const edges = await awayEdges(
      ...servers.map((server) => (server.address() as AddressInfo).port),
    )
    const [first, second] = edges.configured as [Edge, Edge]
    await expect.poll(() => edges.status?.length).toBe(2)
    let asked = 0
    edges.reportOutage = () => void asked++
    edges.addSocket(first)
    edges.addSocket(second)
    edges.recordOutcome(first, 'lost')
    expect(asked).toBe(0)
    edges.recordOutcome(second, 'lost')
    expect(asked).toBe(1)

    for (const server of servers) {
      server.close()
    }

    for (const socket of sockets) {
      socket.destroy()
    }

    // The client requests edges again, even though an edge that a peer recommended is working.
    recommendEdges(edges, ['https://127.0.0.1:11/'])
    await new Promise<void>((resolve) => {
      edges.events.add('moved', () => edges.current.url.port === '11' && resolve())
    })
    edges.addSocket(edges.current)
    expect(edges.status?.[2]).toMatchObject({ state: 'healthy', inUse: true })
    edges.recordOutcome(first, 'refused')
    expect(asked).toBe(2)
    edges.close()
  })

  it('are requested once for each socket that breaks', async () => {
    const edges = await awayEdges(1)
    let asked = 0
    edges.reportOutage = () => void asked++
    edges.recordOutcome(edges.current, 'lost')
    await expect.poll(() => asked).toBe(1)
    expect(edges.status).toBe(undefined)
    recommendEdges(edges, ['https://127.0.0.1:11/'])
    edges.recordOutcome(edges.current, 'lost')
    await expect.poll(() => edges.status?.[0]?.state).toBe('failed')
    expect(asked).toBe(2)
    edges.recordOutcome(edges.configured[0] as Edge, 'lost')
    expect(asked).toBe(3)
    edges.close()
  })

  it('are used without waiting for another socket to fail, if they are recommended after the outage began', async () => {
    const working = await LocalEdge.start()
    onTestFinished(() => working.stop())
    const edges = await awayEdges(1)
    edges.recordOutcome(edges.current, 'refused')
    await expect.poll(() => edges.hasOutage).toBe(true)
    recommendEdges(edges, [`${working.url}/`])
    await expect.poll(() => edges.current.url.href, { timeout: 10_000 }).toBe(`${working.url}/`)
    edges.close()
  })

  it.each([
    ['relayOnly', [], { directDisabledReason: 'relay-only' }],
    ['a token', [], { tokens: new Tokens(() => 'token') }],
    ['no WebRTC', ['11', '12'], { directDisabledReason: 'no-webrtc' }],
  ] as const)('are used by a client with %s on the ports %j', async (_, ports, options) => {
    const { client } = await awayEdges(1)
    const edges = new Edges([new URL(OWN), new URL('https://127.0.0.1:2/')], {
      ...client,
      ...options,
    })
    enableFailover(edges)
    recommendEdges(edges, ['https://127.0.0.1:11/'])
    await expect.poll(() => edges.status?.[1]?.state).toBe('failed')
    recommendEdges(edges, ['https://127.0.0.1:12/'])
    expect(edges.status?.slice(2).map(({ url }) => new URL(url).port)).toEqual(ports)
    edges.close()
  })

  it('are limited to three, and are replaced by higher-ranked edges', async () => {
    const edges = await awayEdges(1, 2)
    await expect.poll(() => edges.status?.length).toBe(2)
    const learns = (...ports: readonly string[]) => {
      recommendEdges(
        edges,
        ports.map((port) => `https://127.0.0.1:${port}/`),
      )
      return edges.status?.slice(2).map(({ url, discovered }) => [new URL(url).port, discovered])
    }
    expect(learns('11', '1', '12', '13', '14')).toEqual([
      ['11', true],
      ['12', true],
      ['13', true],
    ])

    expect(learns('14', '11', '13')).toEqual([
      ['11', true],
      ['14', true],
      ['13', true],
    ])

    // The client no longer uses these edges, but they stay listed until others replace them.
    expect(learns()?.length).toBe(3)
    edges.close()
  })
})
