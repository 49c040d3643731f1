// Tests the mesh with neighbours that lie, answer late or flood it. Each test sets up its own
// topology.

import { describe, expect, it } from 'vitest'
import { MESH_PATH_MS } from '../../../protocol/dht/mesh/limits.ts'
import { MESH_REQUEST_RATE } from '../../../protocol/dht/mesh/routing-table.ts'
import { forgedRecord, recordOf } from './simulation/records.ts'
import {
  answers,
  at,
  chainOf,
  FOREVER_MS,
  KEY,
  LINK_MS,
  type Member,
  MeshNet,
  VERIFY_MS,
} from './small-mesh.ts'

describe('a mesh with dishonest neighbours', () => {
  function liarBetween() {
    const net = new MeshNet()
    const [a, b, holder] = ['0', '1', '1111'].map((bits) => net.joins(bits, at(bits)))
    const liar = net.joins('liar', at('11111'), true)
    net.chain(a!, b!, holder!)
    const item = recordOf(KEY, 1, false, FOREVER_MS)
    net.gives(holder!, { kind: 'put', lookup: 1, itemKind: 'record', key: KEY, item })
    net.unlinks(b!, holder!)
    net.passes(20_000)
    const fresh = net.joins('fresh', at('10'))
    net.chain(a!, fresh)
    net.links(fresh, liar)
    net.links(fresh, holder!)
    net.unlinks(a!, b!)

    return { net, a: a!, fresh, liar }
  }

  it('detects a forged record at the next hop, and tries another path', () => {
    const { net, a, liar } = liarBetween()
    net.finds(a, KEY)
    net.passes(2 * LINK_MS)
    answers(net, liar, (token) => ({ kind: 'record', token, hops: 0, bytes: forgedRecord(KEY) }))
    net.passes(200)
    expect(net.result(a)?.items.map(({ sequence }) => sequence)).toEqual([1n])
    expect(net.drops.of('unverified')).toBe(1)
  })

  it('finds a record with a thorough lookup even if a node on the path denies having it', () => {
    for (const thorough of [true, false]) {
      const { net, a, liar } = liarBetween()
      net.gives(a, { kind: 'find', lookup: 5, wanted: 'value', key: KEY, thorough })
      net.passes(2 * LINK_MS)
      answers(net, liar, (token) => ({ kind: 'nodes', token, hops: 3, nodes: [] }))
      net.passes(200)
      expect(net.result(a)?.items).toHaveLength(thorough ? 1 : 0)
    }
  })

  it('tries other paths when a neighbour denies having a record', () => {
    const net = new MeshNet()
    const looker = net.joins('looker', at('0'))
    const liars = Array.from({ length: 7 }, (_, i) =>
      net.joins(`liar ${i}`, at(`1111111${'1'.repeat(i)}`), true),
    )
    for (const liar of liars) {
      net.links(looker, liar)
    }

    const holder = net.joins('holder', at('01'))
    net.puts(holder, KEY)
    net.links(looker, holder)
    net.finds(looker, KEY)
    net.passes(LINK_MS)
    const asked = () => liars.filter((liar) => net.asked(liar).length > 0)
    const [first] = asked()
    expect(asked()).toHaveLength(4)
    answers(net, first!, (token) => ({ kind: 'nodes', token, hops: 0, nodes: [] }))
    net.passes(2 * LINK_MS)

    // One new path replaces the finished path, and two more are added.
    expect(asked()).toHaveLength(7)
    expect(net.result(looker)).toBeUndefined()

    for (const liar of asked().slice(0, -1)) {
      if (liar !== first) {
        answers(net, liar, (token) => ({ kind: 'nodes', token, hops: 0, nodes: [] }))
      }
    }

    net.passes(4 * LINK_MS + VERIFY_MS)
    expect(net.result(looker)?.items).toHaveLength(1)
  })

  it("drops an unsolicited answer, and an answer to another node's request", () => {
    const { net, a, fresh, liar } = liarBetween()
    net.finds(a, KEY)
    net.passes(2 * LINK_MS)
    const { token } = net.asked(liar)[0]!.ask
    net.says(liar, fresh, { kind: 'stored', token: token + 1, hops: 0, copies: 3 })
    net.says(liar, fresh, { kind: 'stored', token, hops: 0, copies: 3 })
    net.passes(200)
    expect(net.drops.of('unexpected')).toBe(2)
    expect(net.result(a)?.items).toHaveLength(1)
  })

  it('limits the number of stored copies that a single answer can claim', () => {
    const net = new MeshNet()
    const node = net.joins('node', at('0'))
    const liar = net.joins('liar', at('1'), true)
    net.links(node, liar)
    net.puts(node, KEY)
    net.passes(LINK_MS)
    answers(net, liar, (token) => ({ kind: 'stored', token, hops: 0, copies: 255 }))
    net.passes(LINK_MS)
    expect(net.result(node)?.copies).toBe(6) // This counts the local copy and five remote copies.
  })

  function storedBy(itemKind: 'record' | 'provided') {
    const net = new MeshNet()
    const node = net.joins('node', at('0'))
    const [asked, last] = [net.joins('asked', at('01'), true), net.joins('last', at('001'))]
    const liars = Array.from({ length: 7 }, (_, i) =>
      net.joins(`liar ${i}`, at(`1${'1'.repeat(i)}`), true),
    )
    for (const other of [asked, last, ...liars]) {
      net.links(node, other)
    }

    const item = recordOf(KEY, 1, true, FOREVER_MS)
    net.gives(node, { kind: 'put', lookup: 1, itemKind, key: KEY, item })
    net.passes(2 * LINK_MS)

    // The request first goes to four nodes, and to one more node after each of the first three
    // answers. After the fourth answer, there are enough copies.
    for (const liar of liars.toReversed()) {
      answers(net, liar, (token) => ({ kind: 'stored', token, hops: 3, copies: 10 }))
      net.passes(2 * LINK_MS)
    }

    expect(net.asked(asked).map(({ ask }) => ask.kind)).toEqual([
      itemKind === 'record' ? 'findValue' : 'getProviders',
    ])
    expect([last.machine?.held, net.result(node)]).toEqual([0, undefined])

    return { net, node, asked, last, item }
  }

  it('detects a false acknowledgement by reading the record back, and stores it elsewhere', () => {
    for (const itemKind of ['record', 'provided'] as const) {
      const { net, node, asked, last } = storedBy(itemKind)
      answers(net, asked, (token) => ({ kind: 'nodes', token, hops: 0, nodes: [] }))
      net.passes(10 * LINK_MS)
      expect(last.machine?.held).toBe(1)

      // Ten of the twenty claimed copies are disregarded, and one new copy is added.
      expect(net.result(node)?.copies).toBe(11)
    }
  })

  it('disregards some claimed copies if reading the record back returns different bytes or times out', () => {
    for (const itemKind of ['record', 'provided'] as const) {
      const { net, asked, last } = storedBy(itemKind)
      const bytes = forgedRecord(KEY)
      answers(net, asked, (token) =>
        itemKind === 'record'
          ? { kind: 'record', token, hops: 0, bytes }
          : { kind: 'providers', token, hops: 0, provided: [bytes] },
      )

      net.passes(10 * LINK_MS)
      expect(last.machine?.held).toBe(1)
    }

    const { net, node, last } = storedBy('record')
    net.passes(MESH_PATH_MS + 10 * LINK_MS)
    expect([last.machine?.held, net.result(node)?.copies]).toEqual([1, 11])
  })

  it('counts the claimed copies if reading the record back returns exactly the same bytes', () => {
    for (const itemKind of ['record', 'provided'] as const) {
      const { net, node, asked, last, item } = storedBy(itemKind)
      const { bytes } = item
      answers(net, asked, (token) =>
        itemKind === 'record'
          ? { kind: 'record', token, hops: 0, bytes }
          : { kind: 'providers', token, hops: 0, provided: [forgedRecord(KEY), bytes] },
      )

      net.passes(10 * LINK_MS)

      // Each of the seven neighbours is credited with five copies.
      expect([last.machine?.held, net.result(node)?.copies]).toEqual([0, 35])
    }
  })

  it("caps the copy count in a forwarded answer according to the request's remaining hops", () => {
    const net = new MeshNet()
    const node = net.joins('node', at('0'))
    const [asker, liar] = ['01', '1'].map((bits) => net.joins(bits, at(bits), true)) as [
      Member,
      Member,
    ]
    net.links(node, asker)
    net.links(node, liar)
    const { bytes } = recordOf(KEY, 1, true, FOREVER_MS)
    const ask = {
      token: 4,
      lookup: 1n,
      hops: 3,
      detours: 4,
      withinMs: 3_000,
      key: KEY,
      bytes,
    } as const

    net.says(asker, node, { kind: 'store', ...ask })
    net.passes(2 * LINK_MS + VERIFY_MS)
    answers(net, liar, (token) => ({ kind: 'stored', token, hops: 0, copies: 255 }))
    net.passes(2 * LINK_MS)
    expect(asker.heard.at(-1)?.message).toEqual({ kind: 'stored', token: 4, hops: 1, copies: 4 })
  })

  it('drops an answer that is sent on behalf of another neighbour', () => {
    const { net, a, fresh, liar } = liarBetween()
    const other = net.joins('other', at('100'), true)
    net.links(fresh, other)
    net.finds(a, KEY)
    net.passes(2 * LINK_MS)
    const { token } = net.asked(liar)[0]!.ask
    net.says(other, fresh, {
      kind: 'record',
      token,
      hops: 0,
      bytes: recordOf(KEY, 9, false, 0).bytes,
    })

    net.passes(100)
    expect([net.drops.of('unexpected'), net.result(a)]).toEqual([1, undefined])
  })

  it('neither stores nor forwards a forged record', () => {
    const net = new MeshNet()
    const [node, next] = chainOf(net, 2)
    const liar = net.joins('liar', at('01'), true)
    net.links(node!, liar)
    const bytes = forgedRecord(KEY)
    net.says(liar, node!, {
      kind: 'store',
      token: 4,
      lookup: 1n,
      hops: 9,
      detours: 4,
      withinMs: 3_000,
      key: KEY,
      bytes,
    })

    net.passes(1_000)
    expect(liar.heard.map(({ message }) => message)).toEqual([
      { kind: 'refused', token: 4, reason: 'invalid' },
    ])
    expect([node!.machine!.held, next!.machine!.held, net.drops.of('unverified')]).toEqual([
      0, 0, 1,
    ])
  })

  it('counts a late answer as late rather than as forged', () => {
    const { net, a, liar } = liarBetween()
    net.finds(a, KEY)
    net.passes(2 * LINK_MS)
    const { token } = net.asked(liar)[0]!.ask
    net.passes(MESH_PATH_MS + 100)
    net.says(liar, net.asked(liar)[0]!.from, { kind: 'nodes', token, hops: 0, nodes: [] })
    net.passes(LINK_MS)
    expect([net.drops.of('stale'), net.drops.of('unexpected')]).toEqual([1, 0])
  })
})

describe('a flooded mesh node', () => {
  it('refuses excess requests as busy, and accepts them again later', () => {
    const net = new MeshNet()
    const node = net.joins('node', at('1'))
    const flooder = net.joins('flooder', at('0'), true)
    net.links(node, flooder)
    const asks = (count: number, from: bigint) => {
      for (let i = 0; i < count; i++) {
        const ask = {
          token: i,
          lookup: from + BigInt(i),
          hops: 1,
          detours: 0,
          withinMs: 1_000,
          key: KEY,
        } as const

        net.says(flooder, node, { kind: 'findValue', ...ask, bytes: new Uint8Array() })
      }
    }

    asks(MESH_REQUEST_RATE.burst + 30, 0n)
    net.passes(2 * LINK_MS)
    const refused = () => flooder.heard.filter(({ message }) => message.kind === 'refused').length
    expect([refused(), net.drops.of('rate-limited')]).toEqual([30, 30])
    net.passes(1_000)
    asks(10, 10_000n)
    net.passes(2 * LINK_MS)
    expect(refused()).toBe(30)
  })

  it('does not decode messages above the rate limit', () => {
    const net = new MeshNet()
    const node = net.joins('node', at('1'))
    const flooder = net.joins('flooder', at('0'), true)
    net.links(node, flooder)

    for (let i = 0; i < 1_200; i++) {
      net.says(flooder, node, Uint8Array.of(0xff))
    }

    net.passes(2 * LINK_MS)
    expect([net.drops.of('malformed'), net.drops.of('rate-limited')]).toEqual([1_000, 200])
  })
})
