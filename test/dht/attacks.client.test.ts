// Tests the client against malicious edges and providers. Their answers must be counted as drops
// and never returned as data, and content must still arrive as long as one honest peer has it.

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { openSuite } from '../../client/core/identity/open-suite.ts'
import { BLOCK_CHUNK_BYTES } from '../../client/dht/content/unixfs.ts'
import { createDhtReader, type DhtReader } from '../../client/dht/reader.ts'
import { concat, utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { EXCHANGE_STALL_MS, EXCHANGE_WINDOW } from '../../protocol/dht/block-exchange/machine.ts'
import { NAME_LABEL } from '../../protocol/dht/crypto/labels.ts'
import { type NewRecord, signRecord } from '../../protocol/dht/crypto/record-signature.ts'
import { RECORD_TYPE } from '../../protocol/dht/records/record.ts'
import { codeOf, newRoom } from '../support/clients/clients.ts'
import { reportOf } from '../support/clients/report.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { type DhtPeer, openPeer, openPeers } from './clients.ts'
import { liar, wrongBlock } from './content/hostile-provider.ts'
import { noise, same } from './content/random-content.ts'
import { identityNo } from './crypto/identities.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

const realFetch = globalThis.fetch
afterEach(() => {
  globalThis.fetch = realFetch
})

/** Routes all further responses from the edge's DHT through the function `lie`. */
function interceptEdge(
  lie: (path: string, real: () => Promise<Response>) => Promise<Response>,
): void {
  globalThis.fetch = (input, init) => {
    const url = new URL(String(input instanceof Request ? input.url : input))
    const real = () => realFetch(input, init)
    return url.pathname.startsWith('/v1/dht/') ? lie(url.pathname, real) : real()
  }
}

const altered =
  (change: (bytes: Uint8Array) => Uint8Array) =>
  async (_: string, real: () => Promise<Response>) => {
    const response = await real()
    const bytes = new Uint8Array(await response.arrayBuffer())
    return new Response(change(bytes).slice(), {
      status: response.status,
      headers: response.headers,
    })
  }

const flipped = (at: number) => (bytes: Uint8Array) =>
  bytes.map((byte, i) => (i === at ? byte ^ 1 : byte))
const connectPeer = () => openPeer(edge.url)
const drops = ({ waypost }: DhtPeer) => reportOf(waypost).drops

const suite = await openSuite()
const [owner, stranger] = [await identityNo(suite, 1), await identityNo(suite, 2)]
const OCTETS = 'application/octet-stream'
const HOUR_MS = 3_600_000

async function signName(changes: Partial<NewRecord> = {}, signer = owner): Promise<Uint8Array> {
  const terms = { sequence: 7n, createdMs: Date.now(), ttlSeconds: 600 }
  const name = { kind: 'name', salt: utf8('name'), value: noise(100) } as const
  return (await signRecord(suite, signer, { ...name, ...terms, ...changes })).bytes
}

function answerWith(bytes: Uint8Array, type = RECORD_TYPE): void {
  const headers = { 'Content-Type': type, 'X-Expires-At': `${Date.now() + HOUR_MS}` }
  interceptEdge(async () => new Response(bytes.slice(), { headers }))
}

const WAYS_OF_READING: Record<string, () => Promise<DhtReader>> = {
  'with a client': async () => (await connectPeer()).dht,
  'without a client': async () => createDhtReader({ edge: edge.url }),
}

describe.each(Object.entries(WAYS_OF_READING))('reading %s', (_, open) => {
  const resolve = async () => (await open()).resolve(peerIdText(owner.id), 'name')
  const refusal = (flaw: string) => ({ code: 'unverified', message: expect.stringContaining(flaw) })

  it('accepts a genuine name, and only for as long as its owner has signed', async () => {
    const createdMs = Date.now()
    answerWith(await signName({ createdMs }))
    expect(await resolve()).toMatchObject({ sequence: 7n, expiresAt: createdMs + 600_000 })
  })

  it.each<[string, () => Promise<Uint8Array>, string]>([
    ['is forged', () => signName().then(flipped(60)), 'has an invalid signature'],
    ["is a stranger's", () => signName({}, stranger), 'is not the requested one'],
    ['is another one', () => signName({ salt: utf8('other') }), 'is not the requested one'],
    ['has expired', () => signName({ createdMs: Date.now() - HOUR_MS }), 'has expired'],
    ['is postdated', () => signName({ createdMs: Date.now() + HOUR_MS }), 'is not valid yet'],
    ['is truncated', async () => (await signName()).subarray(0, 5_000), 'is malformed'],
    ['is empty', async () => new Uint8Array(), 'is malformed'],
    ['is oversized', async () => concat([await signName(), noise(9_000)]), 'is too large'],
  ])('refuses a name that %s', async (_, createRecord, flaw) => {
    answerWith(await createRecord())
    await expect(resolve()).rejects.toMatchObject(refusal(flaw))
  })

  it("refuses an unsigned value whose hash is the name's key", async () => {
    answerWith(concat([NAME_LABEL, owner.id, utf8('name')]), OCTETS)
    await expect(resolve()).rejects.toMatchObject(refusal('is not the requested one'))
  })

  it.each(['sha256', 'blake3'] as const)('checks content against its %s hash', async (hash) => {
    const cid = await (await connectPeer()).dht.put(noise(100), { hash })
    const reader = await open()
    expect(same(await reader.get(cid), noise(100))).toBe(true)

    interceptEdge(altered(flipped(50)))
    await expect(reader.get(cid)).rejects.toMatchObject(refusal('is not the requested one'))
  })

  it('tells a missing name from an outage and from a wrong address', async () => {
    expect(await codeOf(resolve())).toBe('not-found')

    interceptEdge(() => Promise.reject(new TypeError('no network')))
    expect(await codeOf(resolve())).toBe('edge-unreachable')

    answerWith(utf8('<h1>Welcome</h1>'), 'text/html')
    await expect(resolve()).rejects.toThrow('is not a Waypost edge')
  })
})

describe('a malicious edge', () => {
  it('cannot change a value', async () => {
    const [alice, bob] = [await connectPeer(), await connectPeer()]
    const cid = await alice.dht.put(noise(100))
    interceptEdge(altered(flipped(50)))
    expect(await codeOf(bob.dht.get(cid))).toBe('unverified')
    expect(drops(bob)).toEqual({ 'wrong-key': 1 })
  })

  it.each<[string, (bytes: Uint8Array) => Uint8Array, string]>([
    ['its value', flipped(60), 'wrong-signature'],
    ['its signature', (bytes) => flipped(bytes.length - 9)(bytes), 'wrong-signature'],
    ['its owner', (bytes) => flipped(bytes.length - 4_000)(bytes), 'wrong-key'],
    ['its layout', (bytes) => bytes.subarray(0, 5_000), 'malformed'],
  ])('cannot tamper with a name record by changing %s', async (_, change, why) => {
    const [alice, bob] = [await connectPeer(), await connectPeer()]
    await alice.dht.publish('name', 'what I say of myself, and nothing else')
    interceptEdge(altered(change))
    expect(await codeOf(bob.dht.resolve(alice.id, 'name'))).toBe('unverified')
    expect(drops(bob)).toEqual({ [why]: 1 })
  })

  it("cannot substitute another peer's name record, or the record of another name of the same peer", async () => {
    const [alice, mallory, bob] = [await connectPeer(), await connectPeer(), await connectPeer()]
    await mallory.dht.publish('name', 'mine')
    await alice.dht.publish('other', 'mine too')

    for (const [owner, name] of [
      [mallory.id, 'name'],
      [alice.id, 'other'],
    ] as const) {
      let record = new Uint8Array()
      interceptEdge(async (_, real) => {
        const response = await real()
        record = new Uint8Array(await response.clone().arrayBuffer())
        return response
      })

      await bob.dht.resolve(owner, name)
      const headers = {
        'Content-Type': 'application/vnd.waypost.record',
        'X-Expires-At': `${Date.now() + 60_000}`,
      }
      interceptEdge(async () => new Response(record, { headers }))
      expect(await codeOf(bob.dht.resolve(alice.id, 'name'))).toBe('unverified')
      globalThis.fetch = realFetch
    }

    expect(drops(bob)).toEqual({ 'wrong-key': 2 })
  })

  it('cannot roll a name back to an older value than the client has seen', async () => {
    const [alice, bob] = [await connectPeer(), await connectPeer()]
    await alice.dht.publish('name', 'before')
    let old: Response | undefined
    interceptEdge(async (_, real) => {
      old ??= (await real()).clone()
      return old.clone()
    })
    expect((await bob.dht.resolve(alice.id, 'name')).value).toBe('before')
    globalThis.fetch = realFetch
    await alice.dht.publish('name', 'after')

    // The edge's Worker isolate caches a name record for a few seconds.
    await expect
      .poll(async () => (await bob.dht.resolve(alice.id, 'name')).value, { timeout: 20_000 })
      .toBe('after')
    interceptEdge(async () => (old as Response).clone())
    expect((await bob.dht.resolve(alice.id, 'name')).value).toBe('after')
    expect(drops(bob).stale).toBeGreaterThan(0)
  })

  it('cannot invent providers, and the genuine providers in the same response are still used', async () => {
    const [alice, carol, bob] = [await connectPeer(), await connectPeer(), await connectPeer()]
    const cid = 'bafkreifzjut3te7nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e'
    const { expiresAt } = await alice.dht.provide(cid)
    await carol.dht.provide(cid)
    const lies = (change: (body: { heads: string[]; providers: { peer: string }[] }) => void) =>
      interceptEdge(async (_, real) => {
        const response = await real()
        const body = await response.json()
        change(body)

        return Response.json(body)
      })

    lies(({ providers }) => {
      for (const one of providers) {
        if (one.peer === carol.id) {
          one.peer = bob.id
        }
      }
    })

    expect(await bob.dht.providers(cid)).toEqual([{ peer: alice.id, region: '', expiresAt }])
    expect(drops(bob)).toEqual({ 'wrong-key': 1 })
    lies((body) => {
      body.heads = body.heads.map((head) => `${head.slice(0, -8)}BBBBBBBA`)
    })
    expect(await codeOf(bob.dht.providers(cid))).toBe('unverified')
    expect(drops(bob)).toEqual({ 'wrong-key': 1, 'wrong-signature': 2 })
    lies((body) => {
      body.heads = [toBase64url(new Uint8Array(5_000))]
      for (const one of body.providers) {
        Object.assign(one, { head: 0 })
      }
    })

    expect(await codeOf(bob.dht.providers(cid))).toBe('unverified')
  })

  it('cannot return the providers of other content', async () => {
    const [alice, bob] = [await connectPeer(), await connectPeer()]
    const [one, other] = [
      'bafkreicysg23kiwv34eg2d7qweipxwosdo2py4ldv42nbauguluen5v6am',
      'bafkreiagnlv6fmfjo2zlqz4mqjdfgkbzv2osxbiiijmc3oeyp6eivp3sxq',
    ]
    await alice.dht.provide([one])
    const answer = await realFetch(`${edge.url}/v1/dht/providers/${one}`)
    interceptEdge(async () => answer.clone())
    expect(await bob.dht.providers(one)).toHaveLength(1)
    expect(await codeOf(bob.dht.providers(other))).toBe('unverified')
    expect(drops(bob)).toEqual({ 'wrong-key': 1 })
  })

  it.each<[string, () => Promise<Response>, string]>([
    ['is unreachable', () => Promise.reject(new TypeError('no network')), 'edge-unreachable'],
    [
      'answers with HTML',
      async () => new Response('<h1>Log in</h1>', { status: 404 }),
      'edge-unreachable',
    ],
    [
      'answers with too many bytes',
      async () => new Response(new Uint8Array(300_000)),
      'edge-unreachable',
    ],
    [
      'refuses the request',
      async () => Response.json({ error: { code: 'over-quota', message: '' } }, { status: 429 }),
      'not-allowed',
    ],
  ])('causes an error with a code if it %s', async (_, answer, code) => {
    const bob = await connectPeer()
    interceptEdge(answer)
    const error = await bob.dht.resolve(bob.id, 'name').catch((problem: unknown) => problem)
    expect(error).toMatchObject({ code })

    if (code === 'not-allowed') {
      expect(error).toMatchObject({ cause: 'over-quota' })
    }
  })

  it('is retried after the delay that it specifies in a `busy` response', async () => {
    const [alice, bob] = [await connectPeer(), await connectPeer()]
    await alice.dht.publish('name', 'patience')
    let asked = 0
    interceptEdge(async (_, real) => {
      if (++asked > 2) {
        return real()
      }

      return Response.json(
        { error: { code: 'busy', message: '', retryAfterMs: 50 } },
        { status: 503 },
      )
    })

    expect((await bob.dht.resolve(alice.id, 'name')).value).toBe('patience')
    expect(asked).toBe(3)
  })
})

describe('a malicious provider', () => {
  // Providers are listed in random order. The content is larger than one request window, so the
  // reader also uses the second provider.
  const content = noise((EXCHANGE_WINDOW + 1) * BLOCK_CHUNK_BYTES, 5)

  async function provided() {
    const room = newRoom()
    const [alice, bob] = (await openPeers(edge.url, 2, room)) as [DhtPeer, DhtPeer]
    return { room, alice, bob, cid: await alice.dht.put(content) }
  }

  it.each<[string, () => Uint8Array, string]>([
    ['with the wrong bytes', () => wrongBlock(), 'wrong-key'],
    ['with an oversized block', () => Uint8Array.of(2, 255, 0, 0, 0), 'too-large'],
    ['with an undecodable frame', () => Uint8Array.of(9), 'malformed'],
    ['twice to each request', () => Uint8Array.of(3, 3), 'unexpected'],
  ])('is replaced by another provider if it answers %s', async (_, answer, why) => {
    const { room, bob, cid } = await provided()
    const { asked } = await liar(edge.url, room, cid, answer)
    expect(same(await bob.dht.get(cid), content)).toBe(true)
    expect(asked()).toBeGreaterThan(0)
    expect(drops(bob)[why]).toBe(1)
  })

  it('causes an error rather than bad data if it is the only provider', async () => {
    const room = newRoom()
    const bob = await connectPeer()
    await bob.waypost.room(room).ready
    const cid = 'bafkreibm6jg3ux5qumhcn2b3flc3tyu6dmlb4xa7u5bf44yegnrjhc4yeq'
    await liar(edge.url, room, cid, () => wrongBlock())
    expect(await codeOf(bob.dht.get(cid))).toBe('peer-unreachable')
    expect(drops(bob)['wrong-key']).toBe(1)
  })

  it('is skipped if it does not have the content', async () => {
    const { room, bob, cid } = await provided()
    await liar(edge.url, room, cid, () => Uint8Array.of(3))
    expect(same(await bob.dht.get(cid), content)).toBe(true)
  })

  it('delays the download by at most one timeout if it stays silent', async () => {
    const { room, bob, cid } = await provided()
    const { asked } = await liar(edge.url, room, cid, () => undefined)
    const startMs = performance.now()
    expect(same(await bob.dht.get(cid), content)).toBe(true)
    expect(asked()).toBeGreaterThan(0)
    expect(performance.now() - startMs).toBeLessThan(2 * EXCHANGE_STALL_MS)
  })

  it('is replaced by another provider if it leaves during the transfer', async () => {
    const { room, alice, bob, cid } = await provided()
    const carol = await connectPeer()
    await carol.waypost.room(room).ready
    await carol.dht.get(cid, { provide: true })
    let left: Promise<void> | undefined
    const got = await bob.dht.get(cid, {
      onProgress: (_, { bytes }) => {
        if (bytes > content.length / 4) {
          left ??= alice.waypost.close()
        }
      },
    })

    expect(same(got, content)).toBe(true)
    expect(left).toBeDefined()
  })
})
