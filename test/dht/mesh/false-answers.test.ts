// Tests the mesh with neighbours that lie, answer late or flood it. Each test sets up its own
// topology.

import { describe, expect, it } from 'vitest'
import { MESH_PATH_TIMEOUT_MS, MESH_VERIFYING_MAX } from '../../../protocol/dht/mesh/limits.ts'
import { MESH_REQUEST_RATE } from '../../../protocol/dht/mesh/routing-table.ts'
import { fakeRecord, forgedRecord } from './simulation/records.ts'
import {
  answerLastRequest,
  createChain,
  FOREVER_MS,
  KEY,
  LINK_MS,
  type MeshMember,
  nodeIdFromBits,
  SmallMesh,
  VERIFY_MS,
} from './small-mesh.ts'

describe('a mesh with dishonest neighbours', () => {
  function liarBetween() {
    const net = new SmallMesh()
    const [a, b, holder] = ['0', '1', '1111'].map((bits) => net.addNode(bits, nodeIdFromBits(bits)))
    const liar = net.addNode('liar', nodeIdFromBits('11111'), true)
    net.chain(a!, b!, holder!)
    const item = fakeRecord(KEY, 1, false, FOREVER_MS)
    net.dispatch(holder!, { kind: 'put', lookup: 1, itemKind: 'record', key: KEY, item })
    net.unlink(b!, holder!)
    net.advance(20_000)
    const fresh = net.addNode('fresh', nodeIdFromBits('10'))
    net.chain(a!, fresh)
    net.link(fresh, liar)
    net.link(fresh, holder!)
    net.unlink(a!, b!)

    return { net, a: a!, fresh, liar }
  }

  it('detects a forged record at the next hop, and tries another path', () => {
    const { net, a, liar } = liarBetween()
    net.find(a, KEY)
    net.advance(2 * LINK_MS)
    answerLastRequest(net, liar, (token) => ({
      kind: 'record',
      token,
      hops: 0,
      bytes: forgedRecord(KEY),
    }))
    net.advance(200)
    expect(net.result(a)?.items.map(({ sequence }) => sequence)).toEqual([1n])
    expect(net.drops.of('unverified')).toBe(1)
  })

  it('finds a record with a thorough lookup even if a node on the path denies having it', () => {
    for (const thorough of [true, false]) {
      const { net, a, liar } = liarBetween()
      net.dispatch(a, { kind: 'find', lookup: 5, wanted: 'value', key: KEY, thorough })
      net.advance(2 * LINK_MS)
      answerLastRequest(net, liar, (token) => ({ kind: 'nodes', token, hops: 3, nodes: [] }))
      net.advance(200)
      expect(net.result(a)?.items).toHaveLength(thorough ? 1 : 0)
    }
  })

  it('tries other paths when a neighbour denies having a record', () => {
    const net = new SmallMesh()
    const looker = net.addNode('looker', nodeIdFromBits('0'))
    const liars = Array.from({ length: 7 }, (_, i) =>
      net.addNode(`liar ${i}`, nodeIdFromBits(`1111111${'1'.repeat(i)}`), true),
    )
    for (const liar of liars) {
      net.link(looker, liar)
    }

    const holder = net.addNode('holder', nodeIdFromBits('01'))
    net.put(holder, KEY)
    net.link(looker, holder)
    net.find(looker, KEY)
    net.advance(LINK_MS)
    const asked = () => liars.filter((liar) => net.requestsTo(liar).length > 0)
    const [first] = asked()
    expect(asked()).toHaveLength(4)
    answerLastRequest(net, first!, (token) => ({ kind: 'nodes', token, hops: 0, nodes: [] }))
    net.advance(2 * LINK_MS)

    // One new path replaces the finished path, and two more are added.
    expect(asked()).toHaveLength(7)
    expect(net.result(looker)).toBeUndefined()

    for (const liar of asked().slice(0, -1)) {
      if (liar !== first) {
        answerLastRequest(net, liar, (token) => ({ kind: 'nodes', token, hops: 0, nodes: [] }))
      }
    }

    net.advance(4 * LINK_MS + VERIFY_MS)
    expect(net.result(looker)?.items).toHaveLength(1)
  })

  it("drops an unsolicited answer, and an answer to another node's request", () => {
    const { net, a, fresh, liar } = liarBetween()
    net.find(a, KEY)
    net.advance(2 * LINK_MS)
    const { token } = net.requestsTo(liar)[0]!.request
    net.send(liar, fresh, { kind: 'stored', token: token + 1, hops: 0, copies: 3 })
    net.send(liar, fresh, { kind: 'stored', token, hops: 0, copies: 3 })
    net.advance(200)
    expect(net.drops.of('unexpected')).toBe(2)
    expect(net.result(a)?.items).toHaveLength(1)
  })

  it('limits the number of stored copies that a single answer can claim', () => {
    const net = new SmallMesh()
    const node = net.addNode('node', nodeIdFromBits('0'))
    const liar = net.addNode('liar', nodeIdFromBits('1'), true)
    net.link(node, liar)
    net.put(node, KEY)
    net.advance(LINK_MS)
    answerLastRequest(net, liar, (token) => ({ kind: 'stored', token, hops: 0, copies: 255 }))
    net.advance(LINK_MS)
    expect(net.result(node)?.copies).toBe(6) // This counts the local copy and five remote copies.
  })

  function storedBy(itemKind: 'record' | 'provided') {
    const net = new SmallMesh()
    const node = net.addNode('node', nodeIdFromBits('0'))
    const [asked, last] = [
      net.addNode('asked', nodeIdFromBits('01'), true),
      net.addNode('last', nodeIdFromBits('001')),
    ]
    const liars = Array.from({ length: 7 }, (_, i) =>
      net.addNode(`liar ${i}`, nodeIdFromBits(`1${'1'.repeat(i)}`), true),
    )
    for (const other of [asked, last, ...liars]) {
      net.link(node, other)
    }

    const item = fakeRecord(KEY, 1, true, FOREVER_MS)
    net.dispatch(node, { kind: 'put', lookup: 1, itemKind, key: KEY, item })
    net.advance(2 * LINK_MS)

    // The request first goes to four nodes, and to one more node after each of the first three
    // answers. After the fourth answer, there are enough copies.
    for (const liar of liars.toReversed()) {
      answerLastRequest(net, liar, (token) => ({ kind: 'stored', token, hops: 3, copies: 10 }))
      net.advance(2 * LINK_MS)
    }

    expect(net.requestsTo(asked).map(({ request }) => request.kind)).toEqual([
      itemKind === 'record' ? 'findValue' : 'getProviders',
    ])
    expect([last.machine?.held, net.result(node)]).toEqual([0, undefined])

    return { net, node, asked, last, item }
  }

  it('detects a false acknowledgement by reading the record back, and stores it elsewhere', () => {
    for (const itemKind of ['record', 'provided'] as const) {
      const { net, node, asked, last } = storedBy(itemKind)
      answerLastRequest(net, asked, (token) => ({ kind: 'nodes', token, hops: 0, nodes: [] }))
      net.advance(10 * LINK_MS)
      expect(last.machine?.held).toBe(1)

      // Ten of the twenty claimed copies are disregarded, and one new copy is added.
      expect(net.result(node)?.copies).toBe(11)
    }
  })

  it('disregards some claimed copies if reading the record back returns different bytes or times out', () => {
    for (const itemKind of ['record', 'provided'] as const) {
      const { net, asked, last } = storedBy(itemKind)
      const bytes = forgedRecord(KEY)
      answerLastRequest(net, asked, (token) =>
        itemKind === 'record'
          ? { kind: 'record', token, hops: 0, bytes }
          : { kind: 'providers', token, hops: 0, provided: [bytes] },
      )

      net.advance(10 * LINK_MS)
      expect(last.machine?.held).toBe(1)
    }

    const { net, node, last } = storedBy('record')
    net.advance(MESH_PATH_TIMEOUT_MS + 10 * LINK_MS)
    expect([last.machine?.held, net.result(node)?.copies]).toEqual([1, 11])
  })

  it('counts the claimed copies if reading the record back returns exactly the same bytes', () => {
    for (const itemKind of ['record', 'provided'] as const) {
      const { net, node, asked, last, item } = storedBy(itemKind)
      const { bytes } = item
      answerLastRequest(net, asked, (token) =>
        itemKind === 'record'
          ? { kind: 'record', token, hops: 0, bytes }
          : { kind: 'providers', token, hops: 0, provided: [forgedRecord(KEY), bytes] },
      )

      net.advance(10 * LINK_MS)

      // Each of the seven neighbours is credited with five copies.
      expect([last.machine?.held, net.result(node)?.copies]).toEqual([0, 35])
    }
  })

  it("caps the copy count in a forwarded answer according to the request's remaining hops", () => {
    const net = new SmallMesh()
    const node = net.addNode('node', nodeIdFromBits('0'))
    const [asker, liar] = ['01', '1'].map((bits) =>
      net.addNode(bits, nodeIdFromBits(bits), true),
    ) as [MeshMember, MeshMember]
    net.link(node, asker)
    net.link(node, liar)
    const { bytes } = fakeRecord(KEY, 1, true, FOREVER_MS)
    const request = {
      token: 4,
      lookup: 1n,
      hops: 3,
      detours: 4,
      withinMs: 3_000,
      key: KEY,
      bytes,
    } as const

    net.send(asker, node, { kind: 'store', ...request })
    net.advance(2 * LINK_MS + VERIFY_MS)
    answerLastRequest(net, liar, (token) => ({ kind: 'stored', token, hops: 0, copies: 255 }))
    net.advance(2 * LINK_MS)
    expect(asker.received.at(-1)?.message).toEqual({ kind: 'stored', token: 4, hops: 1, copies: 4 })
  })

  it('drops an answer that is sent on behalf of another neighbour', () => {
    const { net, a, fresh, liar } = liarBetween()
    const other = net.addNode('other', nodeIdFromBits('100'), true)
    net.link(fresh, other)
    net.find(a, KEY)
    net.advance(2 * LINK_MS)
    const { token } = net.requestsTo(liar)[0]!.request
    net.send(other, fresh, {
      kind: 'record',
      token,
      hops: 0,
      bytes: fakeRecord(KEY, 9, false, 0).bytes,
    })

    net.advance(100)
    expect([net.drops.of('unexpected'), net.result(a)]).toEqual([1, undefined])
  })

  it('neither stores nor forwards a forged record', () => {
    const net = new SmallMesh()
    const [node, next] = createChain(net, 2)
    const liar = net.addNode('liar', nodeIdFromBits('01'), true)
    net.link(node!, liar)
    const bytes = forgedRecord(KEY)
    net.send(liar, node!, {
      kind: 'store',
      token: 4,
      lookup: 1n,
      hops: 9,
      detours: 4,
      withinMs: 3_000,
      key: KEY,
      bytes,
    })

    net.advance(1_000)
    expect(liar.received.map(({ message }) => message)).toEqual([
      { kind: 'refused', token: 4, reason: 'invalid' },
    ])
    expect([node!.machine!.held, next!.machine!.held, net.drops.of('unverified')]).toEqual([
      0, 0, 1,
    ])
  })

  it('counts a late answer as late rather than as forged', () => {
    const { net, a, liar } = liarBetween()
    net.find(a, KEY)
    net.advance(2 * LINK_MS)
    const { token } = net.requestsTo(liar)[0]!.request
    net.advance(MESH_PATH_TIMEOUT_MS + 100)
    net.send(liar, net.requestsTo(liar)[0]!.from, { kind: 'nodes', token, hops: 0, nodes: [] })
    net.advance(LINK_MS)
    expect([net.drops.of('stale'), net.drops.of('unexpected')]).toEqual([1, 0])
  })
})

describe('a flooded mesh node', () => {
  it('does not deny that a record exists when it is too busy to verify it', () => {
    const net = new SmallMesh()
    const node = net.addNode('node', nodeIdFromBits('1'))
    const asker = net.addNode('asker', nodeIdFromBits('0'), true)
    const holder = net.addNode('holder', nodeIdFromBits('11'), true)
    net.chain(asker, node, holder)
    const request = { token: 0, lookup: 0n, hops: 3, detours: 0, withinMs: 2_000, key: KEY }
    const { bytes } = fakeRecord(KEY, 1, true, FOREVER_MS)

    net.send(asker, node, { ...request, kind: 'findValue', bytes: new Uint8Array() })
    net.advance(2 * LINK_MS)

    for (let token = 1; token <= MESH_VERIFYING_MAX; token++) {
      net.send(asker, node, { ...request, kind: 'store', token, lookup: BigInt(token), bytes })
    }

    answerLastRequest(net, holder, (token) => ({ kind: 'record', token, hops: 0, bytes }))
    net.advance(2 * LINK_MS)
    expect(asker.received.map(({ message }) => message)).toContainEqual({
      kind: 'refused',
      token: 0,
      reason: 'busy',
    })
  })

  it('refuses excess requests as busy, and accepts them again later', () => {
    const net = new SmallMesh()
    const node = net.addNode('node', nodeIdFromBits('1'))
    const flooder = net.addNode('flooder', nodeIdFromBits('0'), true)
    net.link(node, flooder)
    const asks = (count: number, from: bigint) => {
      for (let i = 0; i < count; i++) {
        const request = {
          token: i,
          lookup: from + BigInt(i),
          hops: 1,
          detours: 0,
          withinMs: 1_000,
          key: KEY,
        } as const

        net.send(flooder, node, { kind: 'findValue', ...request, bytes: new Uint8Array() })
      }
    }

    asks(MESH_REQUEST_RATE.burst + 30, 0n)
    net.advance(2 * LINK_MS)
    const refused = () =>
      flooder.received.filter(({ message }) => message.kind === 'refused').length
    expect([refused(), net.drops.of('rate-limited')]).toEqual([30, 30])
    net.advance(1_000)
    asks(10, 10_000n)
    net.advance(2 * LINK_MS)
    expect(refused()).toBe(30)
  })

  it('does not decode messages above the rate limit', () => {
    const net = new SmallMesh()
    const node = net.addNode('node', nodeIdFromBits('1'))
    const flooder = net.addNode('flooder', nodeIdFromBits('0'), true)
    net.link(node, flooder)

    for (let i = 0; i < 1_200; i++) {
      net.send(flooder, node, Uint8Array.of(0xff))
    }

    net.advance(2 * LINK_MS)
    expect([net.drops.of('malformed'), net.drops.of('rate-limited')]).toEqual([1_000, 200])
  })
})
