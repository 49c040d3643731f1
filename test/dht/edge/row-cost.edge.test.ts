// Counts the rows that DHT records write in a real shard, because Cloudflare bills per row.

import { expect, it } from 'vitest'
import { startRowMeter } from '../../support/edge/row-meter.ts'
import {
  headOf,
  keyOf,
  noise,
  peerOf,
  providedOf,
  signedOf,
  valueRecord,
} from '../records/sample-records.ts'
import { askShard, shardObject } from './shard-objects.edge.ts'

/**
 * Storing a record writes the record's row and its owner's quota row. Storing a provider list
 * writes one row per key, plus two per shard.
 */
const DHT_ROWS = { put: 2, providedToShard: 2 } as const

const PREFIX = '0110'
const NETWORK = 'rows'
const peer = peerOf('who pays')
const longLived = { ttlSeconds: 40_000, bytes: noise('first', 10) }

const put = (record: ReturnType<typeof valueRecord>) =>
  askShard(NETWORK, PREFIX, { kind: 'put', record, owner: peer })

it('writes two rows for a new record, and none when the record is stored again or read', async () => {
  // The first record also creates the shard's tables and its alarm.
  await put(valueRecord(keyOf('first', PREFIX), { ...longLived, ttlSeconds: 3_600 }))
  const rows = await startRowMeter(shardObject(NETWORK, PREFIX))
  const value = valueRecord(keyOf('value', PREFIX), longLived)
  expect(await put(value)).toMatchObject([{ kind: 'stored', isNew: true }])
  expect(await rows()).toEqual({ statements: DHT_ROWS.put, alarms: 0 })
  const name = signedOf(keyOf('name', PREFIX), { createdMs: Date.now(), ttlSeconds: 40_000, peer })
  await put(name)
  expect(await rows()).toEqual({ statements: DHT_ROWS.put, alarms: 0 })
  expect(await put(value)).toMatchObject([{ kind: 'stored', isNew: false }])
  expect(await askShard(NETWORK, PREFIX, { kind: 'get', key: value.key })).toMatchObject([
    { kind: 'record' },
  ])
  expect(await rows()).toEqual({ statements: 0, alarms: 0 })
})

it('writes one row per provided key, plus two per shard for the list', async () => {
  await put(valueRecord(keyOf('first', PREFIX), { ...longLived, ttlSeconds: 3_600 }))
  const rows = await startRowMeter(shardObject(NETWORK, PREFIX))
  const keys = Array.from({ length: 64 }, (_, i) => keyOf(`provided ${i}`, PREFIX))
  const head = headOf(peer, { createdMs: Date.now() })
  const provide = { kind: 'provide', head, keys: providedOf(keys) } as const
  expect(await askShard(NETWORK, PREFIX, provide)).toMatchObject([{ kind: 'stored', isNew: true }])
  expect(await rows()).toEqual({ statements: keys.length + DHT_ROWS.providedToShard, alarms: 0 })
})
