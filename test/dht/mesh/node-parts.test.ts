// Unit tests for the parts of a mesh node: distance, routing table, record store, timeouts and
// republishing.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { compareDistance, sharedBits } from '../../../protocol/dht/key-space.ts'
import { MESH_PROVIDERS_MAX } from '../../../protocol/dht/mesh/limits.ts'
import {
  MESH_HEDGE_MS_MAX,
  MESH_HEDGE_MS_MIN,
  PathTimeout,
} from '../../../protocol/dht/mesh/lookup.ts'
import { MESH_REPUBLISH_MS, MeshRepublisher } from '../../../protocol/dht/mesh/machine.ts'
import {
  MESH_HELD_BYTES_MAX,
  MESH_HELD_RECORDS_MAX,
  RecordStore,
} from '../../../protocol/dht/mesh/record-store.ts'

import {
  MESH_BUCKET_MAX,
  MESH_NEIGHBOURS_MAX,
  RoutingTable,
} from '../../../protocol/dht/mesh/routing-table.ts'
import { byDistance, type VerifiedItem } from '../../../protocol/dht/mesh/types.ts'
import { compareVersions } from '../../../protocol/dht/records/precedence.ts'
import { Random } from '../../sim/random.ts'

const place = fc.uint8Array({ minLength: 32, maxLength: 32 })
const distance = (a: Uint8Array, b: Uint8Array) =>
  BigInt(
    `0x${[...a].map((byte, i) => (byte ^ (b[i] ?? 0)).toString(16).padStart(2, '0')).join('')}`,
  )

const ORIGIN = new Uint8Array(32)
const random = new Random('parts')
/** Returns a node id that shares exactly `bits` leading bits with `ORIGIN`, the all-zero id. */
function sharing(bits: number): Uint8Array {
  const node = random.bytes(32)
  for (let bit = 0; bit <= bits; bit++) {
    const mask = 0x80 >>> (bit & 7)
    node[bit >>> 3] = bit === bits ? (node[bit >>> 3] ?? 0) | mask : (node[bit >>> 3] ?? 0) & ~mask
  }

  return node
}

function item(over: Partial<VerifiedItem> = {}): VerifiedItem {
  const bytes = new Uint8Array(100)
  return {
    bytes,
    expiresAtMs: 1_000_000,
    isImmutable: false,
    sequence: 1n,
    digest: random.bytes(32),
    peer: undefined,
    ...over,
  }
}

describe('distance', () => {
  it('is the XOR of two ids', async () => {
    await fc.assert(
      fc.property(place, place, place, (a, b, key) => {
        expect(compareDistance(a, b, key) < 0).toBe(distance(a, key) < distance(b, key))
        expect([a, b].sort(byDistance(key))[0]).toEqual(
          distance(a, key) <= distance(b, key) ? a : b,
        )
      }),
    )
  })

  it('puts an id in the bucket given by the number of shared leading bits', async () => {
    for (const bits of [0, 1, 7, 8, 15, 16, 100, 255]) {
      expect(sharedBits(ORIGIN, sharing(bits))).toBe(bits)
    }

    expect(sharedBits(ORIGIN, ORIGIN.slice())).toBe(256)
    await fc.assert(
      fc.property(place, place, (a, b) => {
        const far = distance(a, b)
        expect(sharedBits(a, b)).toBe(far === 0n ? 256 : 256 - far.toString(2).length)
      }),
    )
  })
})

describe('routing table', () => {
  it('holds twenty entries per bucket, and returns the least recently seen entry when a bucket is full', () => {
    const table = new RoutingTable(ORIGIN)
    for (let i = 0; i < MESH_BUCKET_MAX; i++) {
      expect(table.add(i, sharing(0), undefined, i === 7 ? 0 : 10).kind).toBe('added')
    }

    expect(table.add(100, sharing(0), undefined, 20)).toMatchObject({
      kind: 'bucketFull',
      oldest: { neighbour: 7 },
    })
    expect(table.add(101, sharing(1), undefined, 20).kind).toBe('added')
    table.remove(3)
    expect(table.add(102, sharing(0), undefined, 20).kind).toBe('added')
  })

  it('has a limited number of entries in total', () => {
    const table = new RoutingTable(ORIGIN)
    for (let i = 0; i < MESH_NEIGHBOURS_MAX; i++) {
      table.add(i, sharing(i % 8), undefined, 0)
    }

    expect(table.add(1_000, sharing(9), undefined, 0)).toEqual({ kind: 'tableFull' })
    expect(table.size).toBe(MESH_NEIGHBOURS_MAX)
  })

  it('returns the neighbour nearest to a key, and picks a faulty neighbour only if there is no other', () => {
    const table = new RoutingTable(ORIGIN)
    const nodes = Array.from({ length: 12 }, () => random.bytes(32))
    nodes.forEach((node, i) => {
      table.add(i, node, undefined, 0)
    })
    const key = random.bytes(32)
    const order = nodes
      .map((node, i) => ({ node, i }))
      .sort((a, b) => byDistance(key)(a.node, b.node))
    const [first, second] = order.map(({ i }) => table.get(i)!)
    expect(table.bestHop(key, () => false)).toBe(first)
    expect(table.bestHop(key, (entry) => entry === first)).toBe(second)

    for (let i = 0; i < 3; i++) {
      first!.addFault()
    }

    expect(table.bestHop(key, () => false)).toBe(second)
    expect(table.bestHop(key, (entry) => entry !== first)).toBe(first)
    first!.forgiveFault()
    expect(table.bestHop(key, () => false)).toBe(first)
  })

  it('lists the empty buckets that are farther away than the four closest nodes', () => {
    const table = new RoutingTable(ORIGIN)
    expect(table.emptyBuckets).toEqual([])

    for (const [i, bits] of [0, 2, 5, 6, 7, 7].entries()) {
      table.add(i, sharing(bits), undefined, 0)
    }

    expect(table.emptyBuckets).toEqual([1, 3, 4])
    table.remove(1)
    expect(table.emptyBuckets).toEqual([1, 2, 3, 4])
    table.remove(5)
    // With only four neighbours, no bucket is reported as empty.
    expect(table.emptyBuckets).toEqual([])
  })

  it("rate-limits each neighbour's messages and bytes, and allows more as time passes", () => {
    const table = new RoutingTable(ORIGIN)
    table.add(1, sharing(0), undefined, 0)
    const entry = table.get(1)!
    let read = 0

    while (entry.admitMessage(100, 1_000)) {
      read++
    }

    expect(read).toBe(1_000)
    expect(entry.admitMessage(100, 1_009)).toBe(false)
    expect(entry.admitMessage(100, 1_011)).toBe(true)

    // A message larger than the burst size is accepted, but overdraws the budget.
    expect(entry.admitMessage(3 << 20, 600_000)).toBe(true)
    expect(entry.admitMessage(1, 600_010)).toBe(false)
  })
})

describe('record store', () => {
  it('stores the newer of two record versions, whichever arrives first', async () => {
    await fc.assert(
      fc.property(fc.bigInt(1n, 3n), fc.bigInt(1n, 3n), place, place, (one, other, a, b) => {
        const records = [
          item({ sequence: one, digest: a }),
          item({ sequence: other, digest: b }),
        ] as const
        const [first, second] = records
        expect(
          Math.sign(compareVersions(first, second)) + Math.sign(compareVersions(second, first)),
        ).toBe(0)

        for (const order of [records, [second, first]]) {
          const held = new RecordStore(ORIGIN, () => 0)
          for (const record of order) {
            held.put('record', ORIGIN, record, 0)
          }

          const kept = held.record(ORIGIN, 0)
          expect(records.some((record) => compareVersions(record, kept!) > 0)).toBe(false)
        }
      }),
    )
  })

  it('keeps a record until it expires', () => {
    const held = new RecordStore(ORIGIN, () => 0)
    expect(held.put('record', ORIGIN, item({ expiresAtMs: 100 }), 100)).toBe(false)
    expect(held.put('record', ORIGIN, item({ expiresAtMs: 100, sequence: 9n }), 0)).toBe(true)
    expect(held.record(ORIGIN, 99)?.sequence).toBe(9n)
    expect(held.record(ORIGIN, 100)).toBeUndefined()

    // This succeeds although the expired record had a higher sequence number.
    expect(held.put('record', ORIGIN, item(), 100)).toBe(true)
    expect(held.record(ORIGIN, 100)?.sequence).toBe(1n)
  })

  it('limits the number of records and bytes, and prefers records whose keys are close to its node id', () => {
    const held = new RecordStore(ORIGIN, () => 0)
    const near = sharing(60)
    held.put('record', near, item(), 0)

    for (let i = 0; i < MESH_HELD_RECORDS_MAX; i++) {
      expect(held.put('record', sharing(10 + (i % 20)), item(), 0)).toBe(true)
    }

    expect(held.itemCount).toBe(MESH_HELD_RECORDS_MAX)
    const far = sharing(0)
    expect(held.put('record', far, item(), 0)).toBe(false)
    expect(held.record(far, 0)).toBeUndefined()

    for (let i = 0; i < 20; i++) {
      held.put('record', sharing(40), item({ bytes: new Uint8Array(MESH_HELD_BYTES_MAX / 8) }), 0)
    }

    expect(held.bytes).toBeLessThanOrEqual(MESH_HELD_BYTES_MAX)
    expect(held.record(near, 0)).toBeDefined()
  })

  it('evicts expired records before records whose keys are far from its node id', () => {
    const held = new RecordStore(ORIGIN, () => 0)
    const far = sharing(0)
    held.put('record', far, item(), 0)

    for (let i = 0; i < MESH_HELD_RECORDS_MAX; i++) {
      held.put(
        'record',
        sharing(20),
        item({ expiresAtMs: i === 5 ? 10 : 1_000 }),
        i === MESH_HELD_RECORDS_MAX - 1 ? 20 : 0,
      )
    }

    expect(held.record(far, 20)).toBeDefined()
    expect(held.itemCount).toBe(MESH_HELD_RECORDS_MAX)
  })

  it('stores each provider once, and admits a new provider to a full list even if it expires sooner than the others', () => {
    const held = new RecordStore(ORIGIN, () => 0)
    const peers = Array.from({ length: MESH_PROVIDERS_MAX + 1 }, () => random.bytes(32))
    peers.forEach((peer, i) => {
      for (const later of [0, 1_000]) {
        held.put('provided', ORIGIN, item({ peer, expiresAtMs: 100 - i + later }), 0)
      }
    })

    const there = held.providers(ORIGIN, 0)
    expect(there.map(({ peer }) => peer)).toContainEqual(peers.at(-1))
    expect(held.itemCount).toBe(MESH_PROVIDERS_MAX)
    expect(held.providers(ORIGIN, 1_100 - MESH_PROVIDERS_MAX)).toHaveLength(MESH_PROVIDERS_MAX - 1)

    // The records that were replaced or evicted no longer count.
    expect(held.bytes).toBe(MESH_PROVIDERS_MAX * item().bytes.length)
  })
})

describe('timeout of a path', () => {
  it('starts at a multiple of the round-trip time, and then follows measurements within bounds', () => {
    const timeout = new PathTimeout()
    expect(timeout.estimateMs(100)).toBe(600)

    for (let i = 0; i < 50; i++) {
      timeout.recordDuration(700)
    }

    expect(Math.abs(timeout.estimateMs(100) - 700)).toBeLessThan(30)

    for (let i = 0; i < 50; i++) {
      timeout.recordDuration(10)
    }

    expect(timeout.estimateMs(100)).toBe(MESH_HEDGE_MS_MIN)

    for (let i = 0; i < 50; i++) {
      timeout.recordDuration(60_000)
    }

    expect(timeout.estimateMs(100)).toBe(MESH_HEDGE_MS_MAX)
  })
})

describe('republisher of the mesh', () => {
  it('publishes at once, then about every ten minutes until the record expires', () => {
    const published = new MeshRepublisher()
    const publication = {
      itemKind: 'record' as const,
      key: ORIGIN,
      item: item({ expiresAtMs: 2 * MESH_REPUBLISH_MS }),
    }

    published.add(publication, 5)
    expect(published.wakeAtMs).toBe(5)
    expect(published.takeDue(5, 5, 0.5)).toMatchObject({ itemKind: 'record' })
    expect(published.takeDue(5, 5, 0.5)).toBeUndefined()
    expect(published.wakeAtMs).toBe(5 + MESH_REPUBLISH_MS)
    expect(published.takeDue(5 + MESH_REPUBLISH_MS, 5 + MESH_REPUBLISH_MS, 0)).toBeDefined()
    expect(published.wakeAtMs).toBe(5 + 1.75 * MESH_REPUBLISH_MS)
    expect(published.takeDue(3 * MESH_REPUBLISH_MS, 3 * MESH_REPUBLISH_MS, 0)).toBeUndefined()
    expect(published.wakeAtMs).toBe(Number.POSITIVE_INFINITY)
  })

  it('keeps republishing a value after its key is also provided', () => {
    const published = new MeshRepublisher()
    for (const itemKind of ['record', 'provided'] as const) {
      published.add({ itemKind, key: ORIGIN, item: item({ expiresAtMs: MESH_REPUBLISH_MS }) }, 0)
    }

    const due = [published.takeDue(0, 0, 0.5), published.takeDue(0, 0, 0.5)]
    expect(due.map((publication) => publication?.itemKind)).toEqual(['record', 'provided'])
  })
})
