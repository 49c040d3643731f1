// Tests when a DHT shard reports its metrics, and what a report contains.

import { describe, expect, it } from 'vitest'
import { READS_REPORTED_AFTER_MS, ShardMonitor } from '../../../../protocol/dht/shard/monitor.ts'
import type { ShardAnswer, ShardRequest } from '../../../../protocol/dht/types.ts'
import {
  headOf,
  keyOf,
  peerOf,
  providedOf,
  valueRecord,
} from '../../../dht/records/sample-records.ts'

const EVERY_MS = 60_000
const PLACE = { network: 'n', region: '', prefix: '0101' } as const
const key = keyOf(1, PLACE.prefix)
const get: ShardRequest = { kind: 'get', key }
const put: ShardRequest = { kind: 'put', record: valueRecord(key), owner: peerOf(1) }
const nothing: ShardAnswer = { kind: 'nothing' }
const stored: ShardAnswer = { kind: 'stored', expiresAtMs: 1, isNew: true }
const refused = (reason: 'busy' | 'stale'): ShardAnswer => ({
  kind: 'refused',
  reason,
  retryAfterMs: 1,
})
const moved: ShardAnswer = { kind: 'moved', prefix: '0101', version: 1, leaves: ['01010', '01011'] }

describe('a shard', () => {
  it('reports each change of its contents once', () => {
    const watch = new ShardMonitor(EVERY_MS, { records: 5, isSplit: false }, 0)
    expect(watch.claimDueReport({ records: 5, isSplit: false }, 0)).toBe(false)
    expect(watch.claimDueReport({ records: 6, isSplit: false }, 1)).toBe(true)
    expect(watch.claimDueReport({ records: 6, isSplit: false }, 2)).toBe(false)
    expect(watch.claimDueReport({ records: 6, isSplit: true }, 3)).toBe(true)
  })

  it('reports reads after it has been awake for a while', () => {
    const watch = new ShardMonitor(EVERY_MS, { records: 0, isSplit: false }, 0)
    watch.recordAnswers([get], [nothing])
    const asItWas = { records: 0, isSplit: false }
    expect(watch.claimDueReport(asItWas, READS_REPORTED_AFTER_MS - 1)).toBe(false)
    expect(watch.claimDueReport(asItWas, READS_REPORTED_AFTER_MS)).toBe(true)
  })

  it('counts the requests that it answered, but not those that it redirected to another shard', () => {
    const watch = new ShardMonitor(EVERY_MS, { records: 0, isSplit: false }, 0)
    const providers: ShardRequest = { kind: 'providers', key, limit: 1, near: '' }
    const closest: ShardRequest = { kind: 'closest', target: key, limit: 1 }
    const provide: ShardRequest = {
      kind: 'provide',
      head: headOf(peerOf(1), { createdMs: 0 }),
      keys: providedOf([key]),
    }

    const one = { peer: peerOf(1), headIndex: 0, index: 0, path: new Uint8Array(), expiresAtMs: 1 }
    watch.recordAnswers(
      [get, get, get, providers, closest, put, put, provide, get],
      [
        { kind: 'record', bytes: new Uint8Array(), expiresAtMs: 1 },
        nothing,
        refused('busy'),
        { kind: 'providers', heads: [new Uint8Array()], providers: [one] },
        { kind: 'closest', records: [] },
        stored,
        refused('stale'),
        refused('busy'),
        moved,
      ],
    )

    const counts = {
      dhtGets: 5,
      dhtFound: 2,
      dhtPuts: 3,
      'dhtRefused busy': 2,
      'dhtRefused stale': 1,
    }

    const gauges = { records: 1, bytes: 100, isSplit: false }
    expect(watch.report(gauges, false)).toEqual({
      gauges: { shards: 1, records: 1, bytes: 100 },
      counts,
    })

    // A replica holds the same records as the primary shard, so only its bytes are counted.
    expect(watch.report({ ...gauges, isSplit: true }, true)).toEqual({
      gauges: { splits: 1, records: 0, bytes: 100 },
    })
  })
})
