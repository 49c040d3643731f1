// Tests where mesh nodes forward requests and what they return. Each test sets up its own topology.

import { describe, expect, it } from 'vitest'
import { MESH_PATH_TIMEOUT_MS } from '../../../protocol/dht/mesh/limits.ts'
import { MESH_PING_TIMEOUT_MS } from '../../../protocol/dht/mesh/routing-table.ts'
import { fakeRecord } from './simulation/records.ts'
import {
  answerLastRequest,
  createChain,
  KEY,
  LINK_MS,
  type MeshMember,
  nodeIdFromBits,
  SmallMesh,
  VERIFY_MS,
} from './small-mesh.ts'

type Triple = [MeshMember, MeshMember, MeshMember]

describe('mesh value', () => {
  it('is stored near its key, and a lookup returns it once, with the number of hops', () => {
    const net = new SmallMesh()
    const nodes = createChain(net, 6)
    const item = net.put(nodes[5]!, KEY)
    net.advance(10_000)
    const far = net.addNode('far', nodeIdFromBits('0'))
    net.link(far, nodes[0]!)
    net.find(far, KEY)
    net.advance(1_000)
    expect(net.result(far)).toMatchObject({ items: [{ bytes: item.bytes }], hops: 1 })
    expect(far.effects.filter(({ kind }) => kind === 'found')).toHaveLength(1)
    expect(far.effects.filter(({ kind }) => kind === 'done')).toHaveLength(1)
  })

  it('is found immediately, without any request, by a node that stores it', () => {
    const net = new SmallMesh()
    const [node] = createChain(net, 2)
    net.put(node!, KEY)
    net.advance(10_000)
    const before = node!.effects.length
    net.find(node!, KEY)
    expect(node!.effects.slice(before).map(({ kind }) => kind)).toEqual(['found', 'done'])
  })

  it('is quickly reported as not found if it does not exist', () => {
    const net = new SmallMesh()
    const [node] = createChain(net, 6)
    net.find(node!, KEY)
    net.advance(1_000)
    expect(net.result(node!)).toMatchObject({ items: [], paths: 1 })
  })

  it('is not found by a node without neighbours', () => {
    const net = new SmallMesh()
    const alone = net.addNode('alone', nodeIdFromBits('0'))
    net.find(alone, KEY)
    expect(net.result(alone)).toMatchObject({ items: [], nodes: [], copies: 0, paths: 0 })
  })

  it('takes one round trip and one verification per hop to look up', () => {
    const net = new SmallMesh()
    const [a, b, c] = createChain(net, 4)
    const holder = net.addNode('holder', nodeIdFromBits('1111111'), true)
    net.link(c!, holder)
    net.find(a!, KEY)
    net.advance(3 * LINK_MS)
    answerLastRequest(net, holder, (token) => ({
      kind: 'record',
      token,
      hops: 0,
      bytes: fakeRecord(KEY, 1, true, 0).bytes,
    }))

    net.advance(3 * LINK_MS + 3 * VERIFY_MS - 1)
    expect(net.result(a!)).toBeUndefined()
    net.advance(1)
    expect(net.result(a!)).toMatchObject({ hops: 3, paths: 1 })

    // Node b has only two neighbours, so it counts as near the key and stores the value.
    expect(b!.machine!.held).toBe(1)
  })
})

describe('mesh name', () => {
  it('resolves to the newest version found on any path', () => {
    const net = new SmallMesh()
    const looker = net.addNode('looker', nodeIdFromBits('0'))
    const holders = ['100', '110', '111', '101', '011'].map((bits) =>
      net.addNode(bits, nodeIdFromBits(bits), true),
    )
    for (const holder of holders) {
      net.link(looker, holder)
    }

    net.find(looker, KEY)
    net.advance(LINK_MS)
    const asked = holders.filter((holder) => net.requestsTo(holder).length > 0)
    expect(asked).toHaveLength(4)
    asked.slice(1).forEach((holder, i) => {
      const { bytes } = fakeRecord(KEY, [4, 9, 6][i]!, false, 0)
      answerLastRequest(net, holder, (token) => ({ kind: 'record', token, hops: i, bytes }))
    })
    net.advance(LINK_MS + VERIFY_MS)
    expect(net.result(looker)?.items.map(({ sequence }) => sequence)).toEqual([9n])
    const found = looker.effects.flatMap((effect) =>
      effect.kind === 'found' ? [effect.item.sequence] : [],
    )
    expect(found).toEqual([4n, 9n])
  })

  it('is not stored by nodes that only forward it', () => {
    const net = new SmallMesh()
    const [a, b, c] = createChain(net, 3)
    const holder = net.addNode('holder', nodeIdFromBits('1111111'), true)
    net.link(c!, holder)
    net.find(a!, KEY)
    net.advance(3 * LINK_MS)
    answerLastRequest(net, holder, (token) => ({
      kind: 'record',
      token,
      hops: 0,
      bytes: fakeRecord(KEY, 1, false, 0).bytes,
    }))

    net.advance(5_000)
    expect(net.result(a!)?.items).toHaveLength(1)
    expect([b!.machine!.held, c!.machine!.held]).toEqual([0, 0])
  })
})

describe('mesh path', () => {
  /**
   * Sets up a node that performs lookups through its only neighbour. That neighbour is linked to an
   * unresponsive node close to the key, and to a node that has the record.
   */
  function beforeSilence() {
    const net = new SmallMesh()
    const [looker, node, holder] = ['0', '1', '1111'].map((bits) =>
      net.addNode(bits, nodeIdFromBits(bits)),
    ) as Triple
    const silent = net.addNode('silent', nodeIdFromBits('11111'), true)
    net.put(holder, KEY, 1, false)
    net.chain(looker, node, holder)
    net.link(node, silent)

    return { net, looker, node, silent }
  }

  it('is rerouted immediately when a link closes', () => {
    const { net, looker, node, silent } = beforeSilence()
    net.find(looker, KEY)
    net.advance(3 * LINK_MS)
    expect(net.requestsTo(silent)).toHaveLength(1)
    net.unlink(node, silent)
    net.advance(3 * LINK_MS + 2 * VERIFY_MS)
    expect(net.result(looker)?.items).toHaveLength(1)
  })

  it('is rerouted around a silent neighbour, which is pinged and avoided until it answers', () => {
    const { net, looker, node, silent } = beforeSilence()
    const found = () => {
      net.find(looker, KEY)
      net.advance(MESH_PATH_TIMEOUT_MS / 2)
      expect(net.result(looker)?.items).toHaveLength(1)

      return net.requestsTo(silent).length
    }

    expect(found()).toBe(1)
    expect(silent.received.at(-1)?.message.kind).toBe('ping')
    net.advance(MESH_PING_TIMEOUT_MS)
    expect(found()).toBe(1)
    net.send(silent, node, { kind: 'pong', token: 1 })
    net.advance(LINK_MS)
    expect(found()).toBe(2)
  })

  it('is refused by a node that has already served the same lookup, unless that node holds the record', () => {
    const net = new SmallMesh()
    const [one, two] = ['one', 'two'].map((name, i) =>
      net.addNode(name, nodeIdFromBits(`0${i}`), true),
    )
    const node = net.addNode('node', nodeIdFromBits('1'))
    net.link(one!, node)
    net.link(two!, node)
    const request = {
      kind: 'findValue',
      token: 1,
      lookup: 5n,
      hops: 3,
      detours: 0,
      withinMs: 3_000,
      key: KEY,
    } as const

    net.send(one!, node, { ...request, bytes: new Uint8Array() })
    net.advance(1)
    net.send(two!, node, { ...request, token: 9, bytes: new Uint8Array() })
    net.advance(4 * LINK_MS)
    expect(one!.received.map(({ message }) => message)).toEqual([
      { kind: 'nodes', token: 1, hops: 0, nodes: [] },
    ])
    expect(two!.received.map(({ message }) => message)).toEqual([
      { kind: 'refused', token: 9, reason: 'served' },
    ])
    net.put(node, KEY)
    net.send(two!, node, { ...request, token: 10, bytes: new Uint8Array() })
    net.advance(3 * LINK_MS)
    expect(two!.received.at(-1)?.message).toMatchObject({ kind: 'record', token: 10 })
  })

  it('ends at the maximum number of hops', () => {
    const net = new SmallMesh()
    const nodes = createChain(net, 14)
    net.find(nodes[0]!, KEY, 'nodes')
    net.advance(5_000)
    expect(net.result(nodes[0]!)).toMatchObject({ hops: 10 })

    // The last node on the path also returns its neighbour.
    expect(net.result(nodes[0]!)?.nodes[0]).toEqual(nodeIdFromBits('1'.repeat(11)))
  })
})

describe('mesh republishing', () => {
  it('republishes a record until it expires', () => {
    const net = new SmallMesh()
    const owner = net.addNode('owner', nodeIdFromBits('0'))
    const holder = net.addNode('holder', nodeIdFromBits('1'), true)
    net.link(owner, holder)
    net.dispatch(owner, {
      kind: 'publish',
      itemKind: 'record',
      key: KEY,
      item: fakeRecord(KEY, 1, true, net.world.nowMs + 3_600_000),
    })

    net.advance(3_600_000)
    const stores = () =>
      net.requestsTo(holder).filter(({ request }) => request.kind === 'store').length
    expect(stores()).toBeGreaterThanOrEqual(5)
    expect(stores()).toBeLessThanOrEqual(8)

    const before = stores()
    net.advance(3_600_000)
    expect(stores()).toBe(before)
    expect(owner.effects.some(({ kind }) => kind === 'done')).toBe(false)
  })
})
