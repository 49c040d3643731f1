// Tests signed provider lists. The edge verifies a whole list, while readers verify one key at a
// time. Each rejection test forges a list that would be accepted if the check under test were
// missing.

import { beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { CONTEXTS } from '../../../protocol/core/crypto/contexts.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { SIGN_LIST, SIGN_RECORD } from '../../../protocol/dht/crypto/labels.ts'
import { buildMerkleTree } from '../../../protocol/dht/crypto/merkle-tree.ts'
import {
  isProvided,
  type ProviderListOptions,
  signProviderList,
  type VerifiedList,
  verifyProvidedKey,
  verifyProviderList,
  verifyProviderListHead,
} from '../../../protocol/dht/crypto/provider-list.ts'
import { compareBytes } from '../../../protocol/dht/key-space.ts'
import { DHT_CLOCK_SKEW_MS } from '../../../protocol/dht/limits.ts'
import {
  encodeProviderList,
  encodeProviderListHead,
  headBytesToSign,
} from '../../../protocol/dht/records/provider-list.ts'
import { digest, fixedSuite, hex } from '../../core/crypto/golden.ts'
import { BACKENDS, suiteOf } from '../../core/crypto/suites.ts'
import { flipped, patched } from '../../support/tampering.ts'
import { identityNo } from './identities.ts'

const NOW = 1_800_000_000_000
const HOW: ProviderListOptions = { createdMs: NOW, ttlSeconds: 86_400, region: 'weur' }

let suite: Suite
let ann: Signer
let bob: Signer
/** The keys are deliberately unsorted. */
let keys: readonly Uint8Array[]
beforeAll(async () => {
  suite = await suiteOf('native')
  ann = await identityNo(suite, 1)
  bob = await identityNo(suite, 2)
  keys = await Promise.all(
    Array.from({ length: 1_025 }, (_, i) => suite.hash.sha256(utf8(`key ${i}`))),
  )
})

const signed = (count: number, how: Partial<ProviderListOptions> = {}) =>
  signProviderList(ann, keys.slice(0, count), { ...HOW, ...how })

async function verified(bytes: Uint8Array, nowMs = NOW): Promise<VerifiedList> {
  const list = await verifyProviderList(suite, bytes, nowMs)
  if (typeof list === 'string') {
    throw new Error(list)
  }

  return list
}

const verdictFor = async (bytes: Uint8Array, nowMs = NOW) => {
  const list = await verifyProviderList(suite, bytes, nowMs)
  return typeof list === 'string' ? list : 'provided'
}

/** Returns a list with a valid signature, even if its fields are invalid. */
async function forged(terms: object, list = keys.slice(0, 2), by = ann, context = SIGN_LIST) {
  const sorted = list.toSorted(compareBytes)
  const { root } = buildMerkleTree(sorted)
  const covered = headBytesToSign(
    { ...HOW, count: sorted.length, root, ...terms },
    by.key.publicKey,
  )

  return encodeProviderList(
    encodeProviderListHead(covered, await by.key.sign(context, covered)),
    sorted,
  )
}

describe.each([1, 2, 3, 5, 1_023, 1_024])('provider list of %i keys', (count) => {
  it('covers all keys with one signature, and lets each key be verified separately', async () => {
    const { head, keys: provided } = await verified(await signed(count))
    expect(head).toMatchObject({
      peer: ann.id,
      createdMs: NOW,
      ttlSeconds: 86_400,
      region: 'weur',
      count,
    })

    expect(hex(head.id)).toBe(hex(await suite.hash.sha256(head.bytes)))
    expect(provided.map(({ key }) => hex(key))).toEqual(keys.slice(0, count).map(hex).sort())
    expect(provided.every((one, i) => one.index === i && isProvided(head, one))).toBe(true)
    const last = provided.at(-1) ?? { key: new Uint8Array(), index: 0, path: new Uint8Array() }
    expect(await verifyProvidedKey(suite, head.bytes, last, NOW)).toEqual(head)
    const other = { ...last, key: flipped(last.key, 1) }
    expect(await verifyProvidedKey(suite, head.bytes, other, NOW)).toBe('wrong-key')
    expect(await verifyProvidedKey(suite, head.bytes, { ...last, index: count }, NOW)).toBe(
      'wrong-key',
    )
  })
})

describe('provider list', () => {
  it('encodes to the golden bytes', async () => {
    const fixed = fixedSuite('dht provided')
    const three = await signProviderList(await identityNo(fixed, 1), keys.slice(0, 3), HOW)
    expect(digest(three)).toMatchInlineSnapshot(
      `"5447 e289a1c2f01eae1706c35a21fc74f09633822ea03a89fffefead8d33f0e309be 57504b310001000001a3185c50000001..0ac11174d6e068bd"`,
    )
    expect(
      hex(buildMerkleTree(keys.slice(0, 3).toSorted(compareBytes)).root),
    ).toMatchInlineSnapshot(`"d1b8bf1502d3eee335ac3ca693e6d34acd318f4c6c23b8ad597d61bd411aa38b"`)
  })

  it('must have between 1 and 1,024 distinct 32-byte keys', async () => {
    await expect(signed(0)).rejects.toThrow(RangeError)
    await expect(signed(1_025)).rejects.toThrow(RangeError)
    const [one, two] = keys.slice(0, 2) as [Uint8Array, Uint8Array]
    await expect(signProviderList(ann, [one, two, one], HOW)).rejects.toThrow(RangeError)
    await expect(signProviderList(ann, [one, two.subarray(1)], HOW)).rejects.toThrow(RangeError)

    for (const ttlSeconds of [59, 86_401]) {
      await expect(signed(2, { ttlSeconds })).rejects.toThrow(RangeError)
    }

    await expect(signed(2, { region: 'w3' })).rejects.toThrow(RangeError)
  })

  it('is valid from ten minutes before its creation until it expires, at most a day later', async () => {
    const bytes = await signed(2, { ttlSeconds: 3_600 })
    expect(await verdictFor(bytes, NOW - DHT_CLOCK_SKEW_MS)).toBe('provided')
    expect(await verdictFor(bytes, NOW - DHT_CLOCK_SKEW_MS - 1)).toBe('expired')
    expect(await verdictFor(bytes, NOW + 3_599_999)).toBe('provided')
    expect(await verdictFor(bytes, NOW + 3_600_000)).toBe('expired')
    expect(await verdictFor(await forged({ ttlSeconds: 86_401 }))).toBe('expired')
    expect(await verdictFor(await forged({ ttlSeconds: 59 }))).toBe('expired')
  })

  it('is refused if a field was altered', async () => {
    const bytes = await signed(2, { ttlSeconds: 3_600 })
    const headBytes = bytes.length - 64

    // The offset of one byte in each field after the magic, the flags and the suite.
    const at = {
      created: 13,
      ttl: 17,
      region: 19,
      root: 25,
      publicKey: 57,
      signature: headBytes - 1,
    }

    for (const [what, where] of Object.entries(at)) {
      const altered = patched(bytes, where, Uint8Array.of((bytes[where] ?? 0) ^ 1))
      expect([what, await verdictFor(altered)]).toEqual([what, 'wrong-signature'])
    }

    expect(await verdictFor(flipped(bytes, 8 * bytes.length - 1))).toBe('wrong-key')
    expect(await verdictFor(bytes.subarray(0, -1))).toBe('malformed')
    expect(await verdictFor(Uint8Array.from([...bytes, 0]))).toBe('malformed')
    expect(await verdictFor(new Uint8Array(40_000))).toBe('too-large')
    expect(await verdictFor(new Uint8Array())).toBe('malformed')
  })

  it('is refused if its root or its count does not match its keys', async () => {
    const two = keys.slice(0, 2)
    expect(await verdictFor(await forged({}))).toBe('provided')
    expect(await verdictFor(await forged({ root: buildMerkleTree(keys.slice(0, 3)).root }))).toBe(
      'wrong-key',
    )
    expect(await verdictFor(await forged({ count: 3 }))).toBe('malformed')
    const unsorted = two.toSorted(compareBytes).toReversed()
    expect(await verdictFor(encodeProviderList((await forged({})).slice(0, -64), unsorted))).toBe(
      'malformed',
    )
  })

  it('is refused if it was signed with another signature context, and is attributed to the peer that signed it', async () => {
    for (const [what, context] of Object.entries({ ...CONTEXTS, SIGN_LIST, SIGN_RECORD })) {
      const reason = await verdictFor(await forged({}, keys.slice(0, 2), ann, context))
      expect([what, reason]).toEqual([what, what === 'SIGN_LIST' ? 'provided' : 'wrong-signature'])
    }

    const { head } = await verified(await forged({}, keys.slice(0, 2), bob))
    expect(hex(head.peer)).toBe(hex(bob.id))
  })

  it('cannot be used to verify a key from another list', async () => {
    const [mine, other] = [await verified(await signed(8)), await verified(await signed(9))]
    for (const one of mine.keys) {
      expect(isProvided(other.head, one)).toBe(false)
    }

    expect(
      isProvided(mine.head, mine.keys[0] ?? { key: mine.head.id, index: 0, path: mine.head.id }),
    ).toBe(true)
  })

  it('has a head that readers validate by the same rules as the edge', async () => {
    const { head } = await verified(await signed(2))
    const of = (bytes: Uint8Array, nowMs = NOW) => verifyProviderListHead(suite, bytes, nowMs)
    expect(await of(head.bytes)).toEqual(head)
    expect(await of(head.bytes, NOW + 86_400_000)).toBe('expired')
    expect(await of(flipped(head.bytes, 8 * 25))).toBe('wrong-signature')
    expect(await of(Uint8Array.from([...head.bytes, 0]))).toBe('malformed')
    expect(await of(new Uint8Array(6_000))).toBe('too-large')
    const [one] = (await verified(await signed(2))).keys
    if (one === undefined) {
      throw new Error('the verified list has no keys')
    }

    expect(await verifyProvidedKey(suite, flipped(head.bytes, 8 * 25), one, NOW)).toBe(
      'wrong-signature',
    )
  })

  it('gives each key its own buffer, so that retaining a key does not retain the list', async () => {
    const { head, keys: provided } = await verified(await signed(1_024))
    expect(head.bytes.buffer.byteLength).toBe(head.bytes.length)

    for (const { key, path } of provided) {
      expect([key.buffer.byteLength, path.buffer.byteLength]).toEqual([32, path.length])
    }
  })

  it('can be verified by every crypto implementation, whichever implementation signed it', async () => {
    for (const one of BACKENDS) {
      const signing = await suiteOf(one)
      const bytes = await signProviderList(await identityNo(signing, 1), keys.slice(0, 3), HOW)

      for (const other of BACKENDS) {
        const checking = await suiteOf(other)
        expect(typeof (await verifyProviderList(checking, bytes, NOW))).toBe('object')
        expect(await verifyProviderList(checking, flipped(bytes, 8 * 25), NOW)).toBe(
          'wrong-signature',
        )
      }
    }
  })
})
