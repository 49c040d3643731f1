// Tests each rule of a shard in a short scenario: record precedence, refreshes, quotas and splits.
// properties.test.ts tests them together in random order.

import { describe, expect, it } from 'vitest'
import { SHARD_SWEEP_PAUSE_MS } from '../../../protocol/dht/shard/expiry.ts'
import { SHARD_HELD_REQUESTS_MAX, SHARD_RETRY_MS } from '../../../protocol/dht/shard/machine.ts'
import { createAddressTag } from '../../../protocol/dht/shard/quota.ts'
import { SHARD_FULL_RETRY_MS } from '../../../protocol/dht/shard/requests.ts'
import type { ShardAnswer, StoredRecord, Verified } from '../../../protocol/dht/types.ts'
import {
  headOf,
  ipnsOf,
  keyOf,
  peerOf,
  providedOf,
  signedOf,
  valueRecord,
} from '../records/sample-records.ts'
import { Caller, memoryDisks, World } from './simulation.ts'

const ROOT = '0000'
const HOUR_MS = 3_600_000
const key = keyOf('the key', '0000000000000000')

function put(record: Verified<StoredRecord>, owner: Uint8Array | undefined = peerOf(1)) {
  return { kind: 'put', record, owner } as const
}

const get = (of: 'signed' | 'value' = 'signed', from = key) =>
  ({ kind: 'get', key: from, of }) as const

function reasonOf(answer: ShardAnswer | undefined): string | undefined {
  return answer?.kind === 'refused' ? answer.reason : answer?.kind
}

function shard(config: ConstructorParameters<typeof World>[0] = {}) {
  const world = new World(config)
  const ask = (...requests: Parameters<World['execute']>[1][]) => world.execute(ROOT, ...requests)
  const one = (request: Parameters<World['execute']>[1]) => reasonOf(ask(request)[0])

  return { world, ask, one }
}

describe('a shard with signed records', () => {
  it('replaces a record if the new one has a higher sequence number, or the same sequence number and a greater digest', () => {
    const { world, one } = shard()
    const at = { createdMs: world.nowMs }
    const [a, b] = ['a', 'b'].map((says) => signedOf(key, { ...at, sequence: 5, says }))
    const digest = (record = a) =>
      'digest' in (record ?? key) ? (record as { digest: Uint8Array }).digest.join() : ''
    const padded = (record = a) =>
      digest(record)
        .split(',')
        .map((part) => part.padStart(3, '0'))
        .join()

    const [less, greater] = padded(a) < padded(b) ? [a, b] : [b, a]
    expect(one(put(less as never))).toBe('stored')
    expect(one(put(greater as never))).toBe('stored')
    expect(one(put(less as never))).toBe('stale')
    expect(one(put(signedOf(key, { ...at, sequence: 4 })))).toBe('stale')
    expect(one(put(signedOf(key, { ...at, sequence: 6 })))).toBe('stored')
  })

  it('writes a re-signed record only when the stored record is in the last quarter of its lifetime', () => {
    const { world, ask } = shard()
    const again = () => ask(put(signedOf(key, { createdMs: world.nowMs, ttlSeconds: 3_600 })))[0]
    const first = again()
    world.nowMs += 2_699_000
    expect(again()).toEqual({ ...first, isNew: false })
    world.nowMs += 2_000
    expect(again()).toEqual({ kind: 'stored', isNew: true, expiresAtMs: world.nowMs + HOUR_MS })
  })

  it('stores records of different kinds under the same key', () => {
    const { world, ask } = shard()
    const at = { createdMs: world.nowMs }
    const value = valueRecord(key)
    const [name, ipns] = [signedOf(key, at), ipnsOf(key, 3, world.nowMs + HOUR_MS)]
    ask(put(value), put(ipns, undefined), put(name))
    const bytes = ask(get('value'), get('signed'), { kind: 'get', key }).map((answer) =>
      answer.kind === 'record' ? answer.bytes : undefined,
    )
    expect(bytes).toEqual([value.bytes, name.bytes, name.bytes])
  })

  it('refuses an expired record, and never returns one', () => {
    const { world, one } = shard()
    expect(one(put(signedOf(key, { createdMs: world.nowMs - 61_000, ttlSeconds: 60 })))).toBe(
      'expired',
    )
    one(put(signedOf(key, { createdMs: world.nowMs, ttlSeconds: 60 })))
    world.nowMs += 59_999
    expect(one(get())).toBe('record')
    world.nowMs += 1
    expect(one(get())).toBe('nothing')
  })

  it('accepts an IPNS record with the same sequence number if it expires later', () => {
    const { world, one, ask } = shard()
    one(put(ipnsOf(key, 3, world.nowMs + HOUR_MS), undefined))
    world.nowMs += 50 * 60_000
    expect(ask(put(ipnsOf(key, 3, world.nowMs + HOUR_MS), undefined))[0]).toMatchObject({
      isNew: true,
    })
    expect(one(put(ipnsOf(key, 3, world.nowMs + 60_000), undefined))).toBe('stale')
    expect(ask(put(ipnsOf(key, 4, world.nowMs + 2 ** 50), undefined))[0]).toMatchObject({
      expiresAtMs: world.nowMs + 48 * HOUR_MS,
    })
  })
})

describe("a shard's quota", () => {
  it('limits the records and bytes of each owner', () => {
    const { world, one } = shard({ DHT_PEER_RECORDS: 2, DHT_PEER_BYTES: 20_000 })
    const name = (seed: string) => signedOf(keyOf(seed, ROOT), { createdMs: world.nowMs })
    expect([one(put(name('a'))), one(put(name('b'))), one(put(name('c')))]).toEqual([
      'stored',
      'stored',
      'over-quota',
    ])

    expect(one(put(name('c'), peerOf(2)))).toBe('stored')
    const large = valueRecord(keyOf('large', ROOT), { bytes: new Uint8Array(20_001) })
    expect(one(put(large, peerOf(3)))).toBe('over-quota')
  })

  it('is released when a record expires, or when another peer renews the record', () => {
    const { world, one } = shard({ DHT_PEER_RECORDS: 1 })
    one(put(valueRecord(key, { ttlSeconds: 60 })))
    expect(one(put(valueRecord(keyOf(2, ROOT))))).toBe('over-quota')
    world.nowMs += 50_000
    expect(one(put(valueRecord(key, { ttlSeconds: 60 }), peerOf(2)))).toBe('stored')
    expect(one(put(valueRecord(keyOf(2, ROOT), { ttlSeconds: 60 })))).toBe('stored')
    world.nowMs += SHARD_SWEEP_PAUSE_MS
    world.wake()
    expect(one(put(valueRecord(keyOf(3, ROOT))))).toBe('stored')
    expect(world.machine(ROOT).stats(world.nowMs).records).toBe(1)
  })

  it('for an IP address is released when its announcement expires', () => {
    const { world, one } = shard({ DHT_ADDRESS_RECORDS: 1 })
    const addressTag = createAddressTag(peerOf('address'), 'weur')
    const announce = (seed: number) => {
      const terms = { kind: 'announcement', createdMs: world.nowMs, ttlSeconds: 60 } as const
      return one({ ...put(signedOf(keyOf(seed, ROOT), terms), peerOf(seed)), addressTag })
    }
    expect([announce(1), announce(2)]).toEqual(['stored', 'over-quota'])
    world.nowMs += 61_000 + SHARD_SWEEP_PAUSE_MS
    world.wake()
    expect(announce(2)).toBe('stored')
  })

  it('counts each provided key, but counts the head of their list only once', () => {
    const { world, one } = shard({ DHT_PEER_RECORDS: 3, DHT_PEER_BYTES: 8_000 })
    const keys = [1, 2, 3, 4].map((each) => keyOf(each, ROOT))
    const head = headOf(peerOf(1), { createdMs: world.nowMs })
    const provide = (of: Uint8Array[], by = head) =>
      one({ kind: 'provide', head: by, keys: providedOf(of) })
    expect(provide(keys)).toBe('over-quota')
    expect(provide(keys.slice(0, 2))).toBe('stored')
    expect(provide(keys.slice(2, 3))).toBe('stored')
    expect(provide(keys.slice(3))).toBe('over-quota')

    // The stored entry for this key expires later, so the new head is not stored. Storing it would
    // exceed the byte limit.
    expect(
      provide(keys.slice(0, 1), headOf(peerOf(1), { createdMs: world.nowMs + 1, ttlSeconds: 9 })),
    ).toBe('stored')
  })
})

describe('a shard with providers', () => {
  const providers = (limit = 99, near = '') => ({ kind: 'providers', key, limit, near }) as const
  const provide = (
    world: World,
    peer: number,
    terms: { ttlSeconds?: number; region?: string } = {},
  ) =>
    world.execute(ROOT, {
      kind: 'provide',
      head: headOf(peerOf(peer), { createdMs: world.nowMs, ...terms }),
      keys: providedOf([key]),
    })[0]

  const peersIn = (answer: ShardAnswer | undefined) =>
    answer?.kind === 'providers' ? answer.providers.map(({ peer }) => peer.join()) : []

  it('lists providers in the requested region first', () => {
    const { world, ask } = shard()
    for (const [peer, region] of ['weur', 'apac', 'weur', 'apac'].entries()) {
      world.nowMs += 1_000
      provide(world, peer, { region })
    }

    expect(
      peersIn(ask(providers(3, 'apac'))[0])
        .slice(0, 2)
        .sort(),
    ).toEqual([3, 1].map((peer) => peerOf(peer).join()).sort())
  })

  it('deletes the head of a provider list once no key refers to it', () => {
    const { world, ask } = shard({ DHT_PEER_BYTES: 13_000 })
    for (let day = 0; day < 5; day++) {
      expect(provide(world, 1, { ttlSeconds: 3_600 })).toMatchObject({ isNew: true })
      world.nowMs += 3_000_000
    }

    expect(ask(providers())[0]).toMatchObject({
      kind: 'providers',
      heads: [expect.any(Uint8Array)],
    })
    world.nowMs += HOUR_MS + SHARD_SWEEP_PAUSE_MS
    world.wake()
    expect(world.machine(ROOT).stats(world.nowMs)).toMatchObject({ records: 0, bytes: 0 })
  })
})

describe('an overloaded shard', () => {
  it('answers `busy` with a retry delay when it reaches its rate limit', () => {
    const { world, ask } = shard({ DHT_REQUESTS_PER_SECOND: 10 })
    for (let call = 0; call < 20; call++) {
      ask(get())
    }

    expect(ask(get())).toEqual([{ kind: 'refused', reason: 'busy', retryAfterMs: 100 }])
    world.nowMs += 100
    expect(ask(get())).toEqual([{ kind: 'nothing' }])
  })

  it('splits after sustained load, but not after a burst', () => {
    const { world } = shard({ DHT_SPLIT_PER_SECOND: 10 })
    for (let call = 0; call < 500; call++) {
      world.execute(ROOT, get())
    }

    expect(world.machine(ROOT).stats(world.nowMs).isLeaf).toBe(true)

    // Setting the clock back does not cause a split either.
    world.nowMs -= 3_600_000
    world.execute(ROOT, get())
    expect(world.machine(ROOT).stats(world.nowMs).isLeaf).toBe(true)

    for (let second = 0; second < 180; second++) {
      world.nowMs += 1_000
      for (let call = 0; call < 12; call++) {
        world.execute(ROOT, get())
      }
    }

    expect(world.machine(ROOT).stats(world.nowMs).isLeaf).toBe(false)
  })

  it('refuses new records as `busy` but still serves existing ones if it cannot split further', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 1 })
    const caller = new Caller(world)
    const deep = '0'.repeat(16)
    const asked: (string | undefined)[] = []

    for (let each = 0; each < 40; each++) {
      asked.push(reasonOf(caller.execute(put(valueRecord(keyOf(each, deep)), peerOf(1)))))
    }

    expect(caller.leaves.findLeaf(keyOf(0, deep))).toBe(deep)
    expect(asked[0]).toBe('stored')
    expect(caller.execute(put(valueRecord(keyOf('one more', deep))))).toEqual({
      kind: 'refused',
      reason: 'busy',
      retryAfterMs: SHARD_FULL_RETRY_MS,
    })

    for (const [each, reason] of asked.entries()) {
      expect(reasonOf(caller.execute(get('value', keyOf(each, deep))))).toBe(
        reason === 'stored' ? 'record' : 'nothing',
      )
    }
  })
})

function fill(world: World, prefix: string): void {
  for (let each = 0; world.machine(prefix).stats(world.nowMs).isLeaf; each++) {
    world.execute(
      prefix,
      put(valueRecord(keyOf(`${prefix} ${each}`, prefix), { ttlSeconds: 86_400 }), peerOf(7)),
    )
  }
}

describe('a shard split', () => {
  const moved = { kind: 'moved', prefix: ROOT, version: 1, leaves: ['00000', '00001'] }

  it('makes the shard answer `moved`, while its children serve its records', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    world.execute(ROOT, put(signedOf(key, { createdMs: world.nowMs })))
    fill(world, ROOT)
    expect(world.execute(ROOT, get())).toEqual([moved])
    expect(reasonOf(world.execute('00000', get())[0])).toBe('record')
    expect(reasonOf(world.execute('00001', get('signed', keyOf('x', '00001')))[0])).toBe('nothing')
  })

  it('must happen before child shards serve requests, so until then they redirect callers to the parent', () => {
    const world = new World()
    const elsewhere = { kind: 'moved', prefix: ROOT, version: 0, leaves: [ROOT] }
    expect(world.execute('00000', put(valueRecord(key)))).toEqual([elsewhere])
    expect(world.execute('0000000', get())).toEqual([elsewhere])
    expect(world.machine('0000000').stats(world.nowMs).bytes).toBe(0)
  })

  it('costs a caller one redirect if its cache is empty, and at most two if its cache is outdated', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    const stale = new Caller(world)
    fill(world, ROOT)
    stale.execute(get())

    for (const prefix of ['00000', '000000', '0000000']) {
      fill(world, prefix)
    }

    const fresh = new Caller(world)
    fresh.execute(get())
    expect(fresh.leaves.below(ROOT)).toEqual(['00000000', '00000001', '0000001', '000001', '00001'])
    expect(fresh.mostMoves).toBe(1)
    stale.execute(get())
    expect(stale.mostMoves).toBe(1)
    stale.execute(get('signed', keyOf('elsewhere', '0000001')))
    expect(stale.mostMoves).toBeLessThanOrEqual(2)
    expect(world.execute(ROOT, get())).toMatchObject([{ version: 4 }])
  })

  it("lets a child's newer record hide the parent's older one, even after the newer record has expired", () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    world.execute(
      ROOT,
      put(signedOf(key, { createdMs: world.nowMs, sequence: 5, ttlSeconds: 86_400 })),
    )
    fill(world, ROOT)
    const older = signedOf(key, { createdMs: world.nowMs, sequence: 4 })
    expect(reasonOf(world.execute('00000', put(older))[0])).toBe('stale')
    world.execute(
      '00000',
      put(signedOf(key, { createdMs: world.nowMs, sequence: 6, ttlSeconds: 60 })),
    )

    for (const ms of [61_000, SHARD_SWEEP_PAUSE_MS, 2 * HOUR_MS]) {
      world.nowMs += ms
      world.wake()
      expect(reasonOf(world.execute('00000', get())[0])).toBe('nothing')
    }

    expect(reasonOf(world.execute('00000', put(older))[0])).toBe('expired')
  })

  it('redirects a write that was waiting for the parent shard when the child shard split', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    fill(world, ROOT)
    const held = world.call('00000', [put(signedOf(key, { createdMs: world.nowMs, sequence: 9 }))])

    // The write waits for the parent, shard 0000. Meanwhile, the child, shard 00000, receives
    // enough records to split.
    const child = '00000'
    for (let each = 0; world.underWay < 20 && each < 12; each++) {
      world.call(child, [put(valueRecord(keyOf(`more ${each}`, child)), peerOf(8))])
    }

    const order = [...Array(200).keys()].map(() => 1)
    for (const which of order) {
      if (world.underWay > 1) {
        world.step(which)
      }
    }

    expect(held.answers).toBeUndefined()
    expect(world.machine(child).stats(world.nowMs).isLeaf).toBe(false)
    const low = signedOf(key, { createdMs: world.nowMs, sequence: 3 })
    world.settle()
    expect(held.answers).toMatchObject([{ kind: 'moved', prefix: child }])
    expect(reasonOf(world.execute('000000', put(low))[0])).toBe('stored')
    expect(reasonOf(world.execute('000000', get())[0])).toBe('record')
  })

  it('is complete once the parent has no records left, after which the child stops querying the parent', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    world.execute(ROOT, put(signedOf(key, { createdMs: world.nowMs, ttlSeconds: 60 })))
    fill(world, ROOT)
    world.execute('00000', put(valueRecord(key, { ttlSeconds: 604_800 })))
    world.nowMs += 25 * HOUR_MS
    world.wake()
    world.nowMs += 25 * HOUR_MS
    world.wake()
    world.execute('00000', get())
    expect(world.call('00000', [get()]).answers).toEqual([{ kind: 'nothing' }])
    world.crash('00000')
    expect(world.call('00000', [get('value')]).answers).toMatchObject([{ kind: 'record' }])
  })

  it('does not miss records that arrive during a sweep', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    world.execute(ROOT, put(valueRecord(key, { ttlSeconds: 60 })))
    world.nowMs += 60_000 + SHARD_SWEEP_PAUSE_MS

    // The sweep reads its first page, which is empty. The records then arrive before the sweep
    // reads its last page.
    world.machine(ROOT).receive({ kind: 'wake' }, world.nowMs)
    fill(world, ROOT)
    world.wake()
    const first = get('value', keyOf(`${ROOT} 0`, ROOT))

    // Read twice, because the parent's first answer also says whether it has any records left, and
    // the child acts on that only from the second read.
    for (const _ of [1, 2]) {
      expect(reasonOf(new Caller(world).execute(first))).toBe('record')
    }
  })

  it('is reported to the parent after a restart if the shard crashed before reporting it', () => {
    const disks = memoryDisks()
    const world = new World({ DHT_SPLIT_RECORDS: 3 }, disks)
    fill(world, ROOT)

    for (let each = 0; world.machine('00000').stats(world.nowMs).isLeaf; each++) {
      const call = world.call('00000', [put(valueRecord(keyOf(`b ${each}`, '00000')), peerOf(3))])
      while (call.answers === undefined) {
        world.step()
      }
    }

    const next = new World({ DHT_SPLIT_RECORDS: 3 }, disks)
    expect(next.execute(ROOT, get())).toEqual([moved])
    next.execute('00000', get())
    expect(next.execute(ROOT, get())).toMatchObject([{ version: 2 }])
  })
})

describe('child shard whose parent does not answer', () => {
  it('answers `busy` only until its parent responds again', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    world.execute(ROOT, put(signedOf(key, { createdMs: world.nowMs })))
    fill(world, ROOT)
    const call = world.call('00000', [get()])
    world.step()
    world.crash(ROOT)
    world.settle()

    if (call.answers !== 'lost' && call.answers?.[0]?.kind === 'refused') {
      expect(call.answers).toEqual([
        { kind: 'refused', reason: 'busy', retryAfterMs: SHARD_RETRY_MS },
      ])
    }

    expect(reasonOf(world.execute('00000', get())[0])).toBe('record')
  })

  it('queues a limited number of requests while it waits for its parent', () => {
    const world = new World({ DHT_SPLIT_RECORDS: 3 })
    fill(world, ROOT)
    const calls = Array.from({ length: SHARD_HELD_REQUESTS_MAX + 5 }, () =>
      world.call('00000', [get()]),
    )
    expect(calls.filter(({ answers }) => answers !== undefined).length).toBe(5)
    expect(world.machine('00000').stats(world.nowMs).held).toBe(SHARD_HELD_REQUESTS_MAX)
    world.settle()
    expect(world.machine('00000').stats(world.nowMs).held).toBe(0)
    expect(calls.filter(({ answers }) => answers === undefined).length).toBe(0)
  })
})
