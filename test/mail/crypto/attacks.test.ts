// Tests attacks by an edge on the envelopes that it stores. Each attack would succeed without the
// check under test. Also checks that no input makes decryption throw.

import * as fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { openEnvelope } from '../../../protocol/mail/crypto/decryption.ts'
import { bodyOffset, HEADER_BYTES, headerOffset } from '../../../protocol/mail/crypto/envelope.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { cases } from '../../support/cases.ts'
import { flipped, patched } from '../../support/tampering.ts'
import { acquainted, Correspondent, DAY, NOW, pairOf } from './correspondents.ts'
import { unpackSessionRecord } from './stored-state.ts'

let suite: Suite
beforeAll(async () => {
  suite = await suiteOf('native')
})

const KIB = 1024
const FIRST = {
  outside: 0,
  salt: 1,
  tag: 17,
  slot: 33,
  address: 1_153,
  introduction: 2_317,
  body: 8_885,
} as const

/**
 * Returns the number of positions at which the two arrays have the same byte, and the length of the
 * longest matching run.
 */
function likeness(
  one: Uint8Array,
  other: Uint8Array,
): { readonly equal: number; readonly longest: number } {
  const now = { equal: 0, longest: 0, run: 0 }
  for (let at = 0; at < one.length; at++) {
    now.run = one[at] === other[at] ? now.run + 1 : 0

    if (now.run > 0) {
      now.equal++
    }

    now.longest = Math.max(now.longest, now.run)
  }

  return now
}

describe('when the edge is malicious', () => {
  it.each([
    ['version', FIRST.outside, 'malformed'],
    ['salt', FIRST.salt, 'not-for-us'],
    ['tag', FIRST.tag, 'not-for-us'],
    ['ciphertext', FIRST.slot, 'not-for-us'],
    ["ciphertext's curve point", FIRST.address - 8, 'not-for-us'],
    ['address', FIRST.address, 'not-for-us'],
    ["address's tag", FIRST.introduction - 1, 'not-for-us'],
    ['introduction', FIRST.introduction, 'unopened'],
    ["introduction's tag", FIRST.body - 1, 'unopened'],
    ['body', FIRST.body, 'unopened'],
    ['padding', 16_000, 'unopened'],
    ["body's tag", 16 * KIB - 1, 'unopened'],
  ])(
    'a first message with a tampered %s is rejected without using up a prekey',
    async (_, at, reason) => {
      for (const oneTime of [true, false]) {
        const { alice, bob } = await pairOf(suite)
        const envelope = await alice.writes(bob, 'hello', { oneTime })
        const before = bob.kept()
        expect(await bob.reads(flipped(envelope, 8 * at))).toBe(`(${reason})`)
        expect(bob.kept()).toEqual(before)
        expect(await bob.reads(envelope)).toBe('hello')
      }
    },
  )

  it.each([4, 16])('a changed bit in a later message of %i KiB is detected', async (kib) => {
    const { alice, bob } = await acquainted(suite)
    const text = 'x'.repeat(kib === 4 ? 5 : 3_000)
    const envelope = await alice.writes(bob, text)
    expect(envelope.length).toBe(kib * KIB)
    const before = bob.kept()
    const [header, body] = [headerOffset(envelope.length), bodyOffset('later', envelope.length)]
    const places: Record<number, string> = {
      0: 'malformed',
      1: 'not-for-us',
      16: 'not-for-us',
      17: 'not-for-us',
    }

    for (const at of [
      header - 1,
      header,
      header + HEADER_BYTES,
      body - 1,
      body,
      body + 4,
      body + 2_000 * (kib >> 4),
    ]) {
      places[at] = at === 32 ? 'not-for-us' : 'unopened'
    }

    places[envelope.length - 1] = 'unopened'

    for (const [at, reason] of Object.entries(places)) {
      expect([at, await bob.reads(flipped(envelope, 8 * Number(at)))]).toEqual([at, `(${reason})`])
    }

    expect(bob.kept()).toEqual(before)
    expect(await bob.reads(envelope)).toBe(text)
  })

  it('a truncated or extended envelope is refused', async () => {
    const { alice, bob } = await acquainted(suite)
    const envelope = await alice.writes(bob, 'x'.repeat(3_000))

    for (const length of [0, 1, 33, 4_095, 16_383]) {
      expect(await bob.reads(envelope.slice(0, length))).toBe('(malformed)')
    }

    expect(await bob.reads(new Uint8Array([...envelope, 0]))).toBe('(malformed)')
    expect(await bob.reads(envelope.slice(0, 4 * KIB))).toBe('(unopened)')
    expect(await bob.reads(patched(new Uint8Array(64 * KIB), 0, envelope))).toBe('(unopened)')
    expect(await bob.reads(new Uint8Array(512 * KIB).fill(1))).toBe('(malformed)')
  })

  it('an envelope for another recipient is refused', async () => {
    const { alice, bob } = await acquainted(suite)
    const carol = await Correspondent.no(suite, 3)
    await carol.reads(await alice.writes(carol, 'hello, carol'))
    await alice.reads(await carol.writes(alice, 'hello'))

    for (const size of [1, 3_000]) {
      const envelope = await alice.writes(bob, 'x'.repeat(size))
      expect(await carol.reads(envelope)).toBe('(not-for-us)')
      expect(await alice.reads(envelope)).toBe('(not-for-us)')
    }

    const dave = await Correspondent.no(suite, 4)
    expect(await carol.reads(await dave.writes(bob, 'hello'))).toBe('(not-for-us)')
  })

  it('a repeated first message is refused, with or without a one-time prekey', async () => {
    for (const oneTime of [true, false]) {
      const { alice, bob } = await pairOf(suite)
      const envelope = await alice.writes(bob, 'hello', { oneTime })
      await bob.reads(envelope)
      expect(await bob.reads(envelope)).toBe('(replayed)')
      await alice.reads(await bob.writes(alice, 'hello'))
      await bob.reads(await alice.writes(bob, 'go on'))
      expect(await bob.reads(envelope)).toBe('(replayed)')

      // This holds even if the recipient has deleted the session record.
      bob.book = []
      expect(await bob.reads(envelope)).toBe(oneTime ? '(prekey-used)' : '(replayed)')
      expect(await bob.reads(envelope, NOW + 38 * DAY)).toBe(
        oneTime ? '(prekey-used)' : '(replayed)',
      )
      expect(await bob.reads(envelope, NOW + (365 + 37) * DAY)).toBe('(not-for-us)')
    }
  })

  it('a repeated later message is refused', async () => {
    const { alice, bob } = await acquainted(suite)
    const envelopes = [await alice.writes(bob, '1'), await alice.writes(bob, '2')]

    for (const number of [1, 0]) {
      expect(await bob.reads(envelopes[number]!)).toBe(`${number + 1}`)
    }

    for (const envelope of envelopes) {
      expect(await bob.reads(envelope)).toBe('(replayed)')
    }

    await alice.reads(await bob.writes(alice, 'over'))
    await bob.reads(await alice.writes(bob, 'next turn'))

    for (const envelope of envelopes) {
      expect(await bob.reads(envelope)).toBe('(not-for-us)')
    }
  })

  it('envelopes do not reveal whether they are first messages, or which session they belong to', async () => {
    const { alice, bob } = await acquainted(suite)
    const carol = await Correspondent.no(suite, 3, 20)
    const envelopes: Uint8Array[] = []

    for (let time = 0; time < 16; time++) {
      envelopes.push(await alice.writes(bob, 'x'.repeat(3_000)))
      envelopes.push(await alice.writes(carol, 'x'.repeat(3_000)))
    }

    expect(new Set(envelopes.map(({ length }) => length))).toEqual(new Set([16 * KIB]))

    // The highest bit of a curve point is always 0. If these bytes were random, the bit would be 1
    // in half of the envelopes.
    for (const envelope of envelopes) {
      expect((envelope[FIRST.address - 1] ?? 0) >> 7).toBe(0)
    }

    // Two envelopes have the same byte at the same position only as often as chance predicts (64 of
    // 16,384), and never six times in a row.
    for (const [i, one] of envelopes.entries()) {
      for (const other of envelopes.slice(i + 1)) {
        const { equal, longest } = likeness(one.subarray(1), other.subarray(1))
        expect([equal < 160, longest < 6]).toEqual([true, true])
      }
    }
  })
})

describe('a forged envelope', () => {
  it('costs the recipient at most one HMAC per expected ratchet turn and one decapsulation per signed prekey', async () => {
    const { alice, bob } = await acquainted(suite)
    for (let week = 1; week < 7; week++) {
      await bob.publishes(0, NOW + week * 7 * DAY)
    }

    const [sessionRecord] = bob.book
    bob.book = Array.from({ length: 100 }, () => sessionRecord!)
    const done = { hmac: 0, decapsulate: 0, opened: 0, verify: 0 }
    const count = <T>(what: keyof typeof done, by: number, result: T): T => {
      done[what] += by
      return result
    }
    const { hash, kem, aead, signatures } = suite
    const counting: Suite = {
      ...suite,
      hash: { ...hash, hmac: (...parts) => count('hmac', 1, hash.hmac(...parts)) },
      kem: {
        ...kem,
        keyPair: async (seed) => {
          const pair = await kem.keyPair(seed)
          return {
            ...pair,
            decapsulate: (bytes) => count('decapsulate', 1, pair.decapsulate(bytes)),
          }
        },
      },
      aead: {
        key: async (bytes) => {
          const key = await aead.key(bytes)
          return { ...key, open: (...all) => count('opened', all[2].length, key.open(...all)) }
        },
      },
      signatures: {
        ...signatures,
        verify: (...all) => count('verify', 1, signatures.verify(...all)),
      },
    }

    const me = { id: bob.id, prekeys: bob.prekeys, sessionRecords: bob.book }
    const forged = (size: number) => new Uint8Array(size).fill(9).fill(1, 0, 1)
    await openEnvelope(counting, me, forged(4 * KIB), NOW)
    expect(done).toEqual({ hmac: 100, decapsulate: 0, opened: 0, verify: 0 })
    await openEnvelope(counting, me, forged(256 * KIB), NOW)

    // The key schedule of HPKE uses HMAC too, but through other functions of the suite. The body is
    // not decrypted.
    expect(done).toEqual({ hmac: 200, decapsulate: 7, opened: 7 * 1_164, verify: 0 })

    // The most recent sessions are tried first, so a real envelope matches after 64 HMACs instead
    // of all 100.
    done.hmac = 0
    expect((await openEnvelope(counting, me, await alice.writes(bob, 'x'), NOW)).kind).toBe(
      'opened',
    )
    expect(done.hmac).toBe(64)
  })
})

describe('envelope decryption', () => {
  it('drops arbitrary bytes with a reason, and never throws', async () => {
    const { alice, bob } = await acquainted(suite)
    const real = [await alice.writes(bob, 'x'), await alice.writes(bob, 'x'.repeat(3_000))]
    const noise = (size: number) =>
      fc.uint8Array({ minLength: 64, maxLength: 64 }).map((seed) => {
        const bytes = new Uint8Array(size).map((_, i) => (seed[i % 64] ?? 0) ^ (i * 31))
        bytes[0] = 1
        return bytes
      })

    const spoilt = fc
      .tuple(
        fc.constantFrom(...real),
        fc.nat(16 * KIB),
        fc.uint8Array({ minLength: 8, maxLength: 40 }),
      )
      .map(([envelope, at, bytes]) =>
        patched(envelope, Math.min(at, envelope.length - bytes.length), bytes),
      )

    const any = fc.oneof(
      fc.uint8Array({ maxLength: 5_000 }),
      noise(4 * KIB),
      noise(16 * KIB),
      spoilt,
    )

    await fc.assert(
      fc.property(any, async (bytes) => {
        expect((await bob.opens(bytes)).kind).toBe('drop')
        expect(unpackSessionRecord(bytes)).toBeUndefined()
      }),
      { numRuns: cases(200) },
    )

    for (const envelope of real) {
      expect((await bob.opens(envelope)).kind).toBe('opened')
    }
  })
})
