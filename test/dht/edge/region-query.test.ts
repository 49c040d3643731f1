// Tests the DHT_REGIONS setting, the order in which regions are queried, and requests while some
// regions fail.

import { describe, expect, it } from 'vitest'
import { REGIONS } from '../../../protocol/core/edge/regions.ts'
import { parseShardName, ROOTS, shardObjectName } from '../../../protocol/dht/key-space.ts'
import { RegionQuery } from '../../../protocol/dht/shard-query.ts'
import { ShardTree } from '../../../protocol/dht/shard-tree.ts'
import { nearestFirst, ONE_SITE, readSites } from '../../../protocol/dht/sites.ts'
import type { ShardAnswer, ShardRequest } from '../../../protocol/dht/types.ts'
import { keyOf, peerOf, valueRecord } from '../records/sample-records.ts'

describe('DHT regions', () => {
  it('may each be listed only once, and the first region is omitted from the names of its shards', () => {
    expect(readSites({})).toBe(ONE_SITE)
    expect(readSites({ DHT_REGIONS: ' ' })).toBe(ONE_SITE)
    expect(readSites({ DHT_REGIONS: 'weur, apac' })).toEqual([
      { regionInNames: '', location: 'weur' },
      { regionInNames: 'apac', location: 'apac' },
    ])

    for (const DHT_REGIONS of ['mars', 'weur,weur', 'weur,', ',']) {
      expect(() => readSites({ DHT_REGIONS })).toThrow(/DHT_REGIONS/)
    }
  })

  it("are queried nearest first, or in the listed order if the client's region is unknown", () => {
    const sites = readSites({ DHT_REGIONS: 'weur,enam,apac' })
    const from = (asker: Parameters<typeof nearestFirst>[1]) =>
      nearestFirst(sites, asker)
        .map(({ location }) => location)
        .join(' ')
    expect(from('')).toBe('weur enam apac')
    expect(from('wnam')).toBe('enam weur apac')
    expect(from('oc')).toBe('apac enam weur')

    for (const region of ['weur', 'enam', 'apac'] as const) {
      expect(from(region)).toMatch(`${region} `)
    }
  })

  it('are part of the names of their shards', () => {
    for (const region of ['', ...REGIONS] as const) {
      for (const prefix of [...ROOTS, '010101']) {
        const place = { network: 'demo', region, prefix }
        expect(parseShardName(shardObjectName('demo', prefix, region))).toEqual(place)
      }
    }

    expect(shardObjectName('demo', '0101')).toBe('demo/dht/0101')

    for (const name of [
      'demo/dht/mars/0101',
      'demo/dht//0101',
      'demo/dht/weur/apac/0101',
      'demo/dht/weur',
    ]) {
      expect(parseShardName(name)).toBeUndefined()
    }
  })
})

describe('requests to several regions', () => {
  const key = keyOf(1)
  const [get, put] = [
    { kind: 'get', key },
    { kind: 'put', record: valueRecord(key), owner: peerOf(1) },
  ] as const satisfies readonly ShardRequest[]
  const nothing: ShardAnswer = { kind: 'nothing' }
  const record: ShardAnswer = { kind: 'record', expiresAtMs: 1, bytes: new Uint8Array() }
  const stored: ShardAnswer = { kind: 'stored', expiresAtMs: 1, isNew: true }
  const stale: ShardAnswer = { kind: 'refused', reason: 'stale', retryAfterMs: 0 }
  const busy: ShardAnswer = { kind: 'refused', reason: 'busy', retryAfterMs: 5 }

  /**
   * Runs a request. `says` holds each region's answer, or undefined if that region's shards are
   * unreachable.
   */
  function asked(request: ShardRequest, ...says: readonly (ShardAnswer | undefined)[]) {
    const inquiry = new RegionQuery(
      [new ShardTree(), ...says.slice(1).map(() => new ShardTree())],
      [request],
    )
    const sites = new Set<number>()

    for (let answers = inquiry.answers(); ; answers = inquiry.answers()) {
      if (answers !== undefined) {
        return {
          answer: answers[0],
          sites: [...sites],
          behind: inquiry.pendingReplications().map(({ siteIndex }) => siteIndex),
        }
      }

      sites.add(inquiry.siteIndex)
      const answer = says[inquiry.siteIndex]

      for (const call of inquiry.takeCalls()) {
        inquiry.recordOutcome(
          call,
          answer === undefined ? undefined : call.requests.map(() => answer),
        )
      }
    }
  }

  it('return the record from the first region that has it', () => {
    expect(asked(get, record, nothing)).toEqual({ answer: record, sites: [0], behind: [] })
    expect(asked(get, nothing, undefined, record)).toEqual({
      answer: record,
      sites: [0, 1, 2],
      behind: [],
    })
  })

  it('find nothing if any region reports that there is no record, and fail only if no region answers', () => {
    for (const says of [
      [nothing, undefined],
      [undefined, nothing],
      [busy, nothing, busy],
    ]) {
      expect(asked(get, ...says).answer).toEqual(nothing)
    }

    expect(asked(get, undefined, undefined).answer).toMatchObject({ reason: 'internal' })
  })

  it('are acknowledged once one region has stored a write, which is then copied to the others', () => {
    expect(asked(put, stored, stored, stored)).toEqual({
      answer: stored,
      sites: [0],
      behind: [1, 2],
    })

    expect(asked(put, undefined, stored, stored)).toEqual({
      answer: stored,
      sites: [0, 1],
      behind: [0, 2],
    })

    expect(asked(put, busy, busy)).toEqual({ answer: busy, sites: [0, 1], behind: [] })
  })

  it('do not forward a write to other regions once one region has refused it as stale', () => {
    expect(asked(put, stale, stored)).toEqual({ answer: stale, sites: [0], behind: [] })
    expect(asked(put, busy, stale)).toMatchObject({ answer: stale, behind: [] })
  })
})
