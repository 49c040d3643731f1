// Feeds random and corrupted messages to the handshake. No input may throw, a message with a
// flipped bit must never be accepted, and the real message must still be accepted afterwards.

import fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import type { Backend, Suite } from '../../../../protocol/core/crypto/suite.ts'
import { encodeBinding } from '../../../../protocol/core/session/handshake/channel-binding.ts'
import { LENGTH, readHandshakeType } from '../../../../protocol/core/session/handshake/layout.ts'
import {
  PathJoiner,
  readPathMessage,
} from '../../../../protocol/core/session/handshake/path-joiner.ts'
import { cases } from '../../../support/cases.ts'
import { BACKENDS, suiteOf } from '../../crypto/suites.ts'
import {
  answerM1,
  type Cast,
  cast,
  dial,
  drop,
  flipped,
  listen,
  meet,
  patched,
  RELAY,
} from './peer-pair.ts'

const suites = {} as Record<Backend, Suite>
let suite: Suite
let peers: Cast
beforeAll(async () => {
  for (const backend of BACKENDS) {
    suites[backend] = await suiteOf(backend)
  }

  suite = suites.native
  peers = await cast(suite)
})

/**
 * Returns the positions of the first and last bit of each field, given the fields' byte offsets.
 */
const edges = (...begins: readonly number[]) =>
  begins.flatMap((at) => [at * 8, at * 8 - 1]).filter((bit) => bit >= 0)
const M1_EDGES = edges(0, 4, 5, 6, 38, 38 + 1184, 1254)
const M2_EDGES = edges(0, 4, 5, 6, 38, 38 + 1088, 1158, 1158 + 1985, 6468 - 16, 6468)
const M3_EDGES = edges(0, 4, 5, 6, 6 + 1985, 5316 - 16, 5316).filter((bit) => bit < 5316 * 8)

const anyBit = (length: number) => fc.integer({ min: 0, max: length * 8 - 1 })
const within = (bits: readonly number[], length: number) => bits.filter((bit) => bit < length * 8)
const many = (bits: readonly number[]) => ({
  numRuns: cases(120),
  examples: bits.map((bit): [number] => [bit]),
})

describe('bit flips', () => {
  it('a flipped bit in M1 is detected when the initiator receives the answer', async () => {
    const alice = await dial(suite, peers.alice, peers.bob)
    const noticed = async (bit: number) => {
      const bob = await listen(suite, peers.bob)
      const answer = await bob.receive(flipped(alice.m1, bit))
      if (answer.kind === 'answer') {
        expect(await alice.receive(answer.m2)).toEqual(drop('unopened'))
      }
    }

    await fc.assert(fc.asyncProperty(anyBit(LENGTH.m1), noticed), many(within(M1_EDGES, LENGTH.m1)))
  })

  it('M2 is dropped with any flipped bit', async () => {
    const alice = await dial(suite, peers.alice, peers.bob)
    const m2 = await answerM1(await listen(suite, peers.bob), alice.m1)
    const refused = async (bit: number) => {
      expect(await alice.receive(flipped(m2, bit))).toMatchObject({ kind: 'drop' })
    }
    await fc.assert(fc.asyncProperty(anyBit(LENGTH.m2), refused), many(within(M2_EDGES, LENGTH.m2)))
    expect(await alice.receive(m2)).toMatchObject({ kind: 'established' })
  })

  it('M3 is dropped with any flipped bit', async () => {
    const alice = await dial(suite, peers.alice, peers.bob)
    const bob = await listen(suite, peers.bob)
    const result = await alice.receive(await answerM1(bob, alice.m1))
    if (result.kind !== 'established') {
      throw new Error('the initiator produced no M3')
    }

    const refused = async (bit: number) => {
      expect(await bob.receive(flipped(result.m3, bit))).toMatchObject({ kind: 'drop' })
    }
    await fc.assert(fc.asyncProperty(anyBit(LENGTH.m3), refused), many(M3_EDGES))
    expect(await bob.receive(result.m3)).toMatchObject({ kind: 'established' })
  })
})

describe('wrong lengths', () => {
  it('a handshake message with the wrong length is dropped', async () => {
    const alice = await dial(suite, peers.alice, peers.bob)
    const bob = await listen(suite, peers.bob)
    const m2 = await answerM1(await listen(suite, peers.bob), alice.m1)

    for (const length of [0, 1, 4, 5, 6, 1261, 1263, 5542, 6696, 65_535]) {
      const resized = (bytes: Uint8Array) =>
        patched(new Uint8Array(length), 0, bytes.subarray(0, length))

      if (length !== LENGTH.m2) {
        expect(await alice.receive(resized(m2))).toEqual(drop('malformed'))
      }

      expect((await bob.receive(resized(alice.m1))).kind).toBe('drop')
    }
  })
})

describe('random bytes', () => {
  /**
   * Random bytes rarely contain the right magic number, so some messages are given a valid header
   * and length.
   */
  const lengths = Object.values(LENGTH)
  const messages = fc.oneof(
    fc.uint8Array({ maxLength: 7_000 }),
    fc
      .tuple(
        fc.nat({ max: 8 }),
        fc.constantFrom(...lengths),
        fc.nat({ max: 3 }),
        fc.uint8Array({ minLength: 64, maxLength: 64 }),
      )
      .map(([type, length, flags, filling]) => {
        const bytes = Uint8Array.from({ length }, (_, i) => (filling[i % 64] ?? 0) + (i >> 6))
        return patched(bytes, 0, Uint8Array.of(0x57, 0x50, 0x48, 0x31, type, flags >> 1, 0, 1))
      }),
  )

  it('are dropped by each receiver, without an exception', async () => {
    const { bobs } = await meet(
      await dial(suite, peers.alice, peers.bob),
      await listen(suite, peers.bob),
    )
    const alice = await dial(suite, peers.alice, peers.bob)
    const bob = await listen(suite, peers.bob)
    const answered = await listen(suite, peers.bob)
    await answerM1(answered, alice.m1)
    const joins = new PathJoiner(suite, bobs)
    const join = await joins.start(RELAY)
    await fc.assert(
      fc.asyncProperty(messages, async (bytes) => {
        readHandshakeType(bytes)
        readPathMessage('join', bytes)

        for (const receiving of [alice, bob, answered]) {
          expect((await receiving.receive(bytes)).kind).toBe('drop')
        }

        expect((await joins.receive(bytes, RELAY)).kind).toBe('drop')
        expect((await join?.receive(bytes))?.kind).toBe('drop')
      }),
      { numRuns: cases(300) },
    )
  })

  it.each(BACKENDS)(
    'invalid keys and ciphertexts are dropped with %s cryptography',
    async (backend) => {
      const own = suites[backend]
      const [ours, theirs] = [await cast(own), peers]

      for (const filling of [0, 1, 255]) {
        const alice = await dial(own, ours.alice, theirs.bob)
        const m2 = await answerM1(await listen(suite, theirs.bob), alice.m1)

        for (const [from, to] of [
          [38, 1158],
          [38, 1126],
          [1126, 1158],
        ] as const) {
          const forged = patched(m2, from, new Uint8Array(to - from).fill(filling))
          expect((await alice.receive(forged)).kind).toBe('drop')
        }

        for (const [from, to] of [
          [38, 1254],
          [38, 1222],
          [1222, 1254],
        ] as const) {
          const bob = await listen(own, theirs.bob)
          const forged = patched(alice.m1, from, new Uint8Array(to - from).fill(filling))
          const answer = await bob.receive(forged)
          if (answer.kind === 'drop') {
            expect(answer.reason).toBe('not-a-key')
          }
        }
      }
    },
  )
})

it('a channel binding encodes the network name and the room name unambiguously', async () => {
  const seen = new Set<string>()
  for (const [network, room] of [
    ['ab', 'c'],
    ['a', 'bc'],
    ['abc', ''],
    ['', 'abc'],
  ] as const) {
    seen.add(String(await encodeBinding(suite.hash, { ...RELAY, network, room })))
  }

  expect(seen.size).toBe(4)
})
