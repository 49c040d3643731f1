// Tests queries against shards that split and fail, with an empty or outdated cache of the shard
// tree.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  compareDistance,
  leadingBits as firstBits,
  KEY_BITS,
  ROOTS,
} from '../../../protocol/dht/key-space.ts'
import { type ShardCall, ShardQuery } from '../../../protocol/dht/shard-query.ts'
import { ShardTree } from '../../../protocol/dht/shard-tree.ts'
import type {
  Key,
  ProviderListHead,
  ShardAnswer,
  ShardRequest,
  Verified,
} from '../../../protocol/dht/types.ts'

const key = (...bytes: readonly number[]): Key =>
  Uint8Array.from({ length: 32 }, (_, i) => bytes[i] ?? 0)
const leadingBits = (at: Key) => firstBits(at, KEY_BITS)
const anyKey = fc.uint8Array({ minLength: 32, maxLength: 32 })

/**
 * A model of the shard tree. A leaf shard responds with its name, and a shard that has split
 * responds with the leaves below it.
 */
class Trie {
  readonly splits = new Map<string, number>()
  readonly peers: Key[] = []
  calls = 0

  split(prefix: string): void {
    for (let above = prefix; above.length >= 4; above = above.slice(0, -1)) {
      this.splits.set(above, (this.splits.get(above) ?? 0) + 1)
    }
  }

  leavesBelow(prefix: string): string[] {
    if (!this.splits.has(prefix)) {
      return [prefix]
    }

    return [...this.leavesBelow(`${prefix}0`), ...this.leavesBelow(`${prefix}1`)]
  }

  findLeaf(at: Key): string {
    return ROOTS.flatMap((root) => this.leavesBelow(root)).find((leaf) =>
      leadingBits(at).startsWith(leaf),
    ) as string
  }

  answers({ shard, requests }: ShardCall): ShardAnswer[] {
    this.calls++
    return requests.map((request) => this.#answer(shard, request))
  }

  #answer(shard: string, request: ShardRequest): ShardAnswer {
    const version = this.splits.get(shard)
    if (version !== undefined) {
      return { kind: 'moved', prefix: shard, version, leaves: this.leavesBelow(shard) }
    }

    if (request.kind === 'closest') {
      const here = this.peers.filter((peer) => leadingBits(peer).startsWith(shard))
      const nearest = here.sort((a, b) => compareDistance(a, b, request.target))
      const records = nearest.slice(0, request.limit).map((peer) => ({ key: peer, bytes: peer }))

      return { kind: 'closest', records }
    }

    if (request.kind === 'provide') {
      expect(request.keys.every(({ key }) => leadingBits(key).startsWith(shard))).toBe(true)
      return { kind: 'stored', expiresAtMs: request.keys.length, isNew: false }
    }

    return { kind: 'record', bytes: new TextEncoder().encode(shard), expiresAtMs: 0 }
  }
}

function askAll(
  trie: Trie,
  leaves: ShardTree,
  requests: readonly ShardRequest[],
): readonly ShardAnswer[] {
  const inquiry = new ShardQuery(leaves, requests)
  for (let answers = inquiry.answers(); ; answers = inquiry.answers()) {
    if (answers !== undefined) {
      return answers
    }

    const calls = inquiry.takeCalls()
    expect(calls.length).toBeGreaterThan(0)

    for (const call of calls) {
      inquiry.recordOutcome(call, trie.answers(call))
    }
  }
}

const get = (at: Key): ShardRequest => ({ kind: 'get', key: at })
const textOf = (answer: ShardAnswer | undefined) =>
  answer?.kind === 'record' ? new TextDecoder().decode(answer.bytes) : answer?.kind

const anySplits = fc.array(fc.nat({ max: 2 ** 8 - 1 }), { maxLength: 12 })

/** Splits the leaves that contain these keys. */
function grow(trie: Trie, splits: readonly number[]): void {
  for (const at of splits) {
    trie.split(trie.findLeaf(key(at)))
  }
}

describe('shard query', () => {
  it('reaches the right leaf even with an outdated cache', async () => {
    await fc.assert(
      fc.property(
        anySplits,
        anySplits,
        fc.array(anyKey, { minLength: 1 }),
        (before, after, keys) => {
          const [trie, leaves] = [new Trie(), new ShardTree()]
          grow(trie, before)
          askAll(trie, leaves, keys.map(get))
          grow(trie, after)
          expect(askAll(trie, leaves, keys.map(get)).map(textOf)).toEqual(
            keys.map((at) => trie.findLeaf(at)),
          )
        },
      ),
    )
  })

  it('corrects an outdated cache with a single redirect', () => {
    const [trie, leaves] = [new Trie(), new ShardTree()]
    for (const prefix of ['0000', '00000', '000000']) {
      trie.split(prefix)
    }

    expect(askAll(trie, leaves, [get(key(0))]).map(textOf)).toEqual(['0000000'])
    expect(trie.calls).toBe(2)
    askAll(trie, leaves, [get(key(0))])
    expect(trie.calls).toBe(3)
  })

  it('makes one call to each shard, for any number of requests', () => {
    const trie = new Trie()
    askAll(
      trie,
      new ShardTree(),
      Array.from({ length: 64 }, (_, i) => get(key(i))),
    )

    expect(trie.calls).toBe(4)
  })

  it('retries a failed call once, and then returns an error', () => {
    const fails = (times: number) => {
      let left = times
      const inquiry = new ShardQuery(new ShardTree(), [get(key(1))])
      const trie = new Trie()

      for (let calls = inquiry.takeCalls(); calls.length > 0; calls = inquiry.takeCalls()) {
        for (const call of calls) {
          inquiry.recordOutcome(call, left-- > 0 ? undefined : trie.answers(call))
        }
      }

      return inquiry.answers()
    }

    expect(fails(1)?.map(textOf)).toEqual(['0000'])
    expect(fails(2)).toEqual([{ kind: 'refused', reason: 'internal', retryAfterMs: 1_000 }])
  })

  it('terminates even if a shard always answers `moved`', () => {
    const inquiry = new ShardQuery(new ShardTree(), [get(key(0))])
    let version = 0

    for (let calls = inquiry.takeCalls(); calls.length > 0; calls = inquiry.takeCalls()) {
      expect(++version).toBeLessThan(10)
      const leaves = ['00000', '00001']

      for (const call of calls) {
        inquiry.recordOutcome(call, [{ kind: 'moved', prefix: '0000', version, leaves }])
      }
    }

    expect(inquiry.answers()).toEqual([{ kind: 'refused', reason: 'busy', retryAfterMs: 1_000 }])
  })

  it('searches other shards for the nearest peers if the first shard has too few', async () => {
    await fc.assert(
      fc.property(
        anySplits,
        fc.uniqueArray(anyKey, { selector: leadingBits, maxLength: 60 }),
        anyKey,
        fc.integer({ min: 1, max: 20 }),
        (splits, peers, target, limit) => {
          const trie = new Trie()
          grow(trie, splits)
          trie.peers.push(...peers)
          const [answer] = askAll(trie, new ShardTree(), [{ kind: 'closest', target, limit }])
          const sorted = [...peers].sort((a, b) => compareDistance(a, b, target))
          expect(answer?.kind === 'closest' && answer.records.map(({ key }) => key)).toEqual(
            sorted.slice(0, limit),
          )
        },
      ),
    )
  })

  it('sends each key of a provider list to the shard that is responsible for it', () => {
    const trie = new Trie()
    grow(trie, [0, 0, 128])
    const keys = Array.from({ length: 256 }, (_, i) => ({
      key: key(i),
      index: i,
      path: new Uint8Array(),
    }))

    const head = {} as Verified<ProviderListHead>
    const [answer] = askAll(trie, new ShardTree(), [{ kind: 'provide', head, keys }])
    expect(answer?.kind).toBe('stored')
  })
})
