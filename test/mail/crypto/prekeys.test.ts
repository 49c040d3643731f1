// Tests prekeys, which their owner publishes and which the edge and new senders verify. Each attack
// would succeed without the check under test.

import { readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import * as fc from 'fast-check'
import { beforeAll, describe, expect, it } from 'vitest'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import {
  buildTree,
  HEAD_BYTES,
  hashLeaf,
  ONE_TIME_BYTES,
  PUBLICATION_BYTES_MAX,
  readBundle,
  splitPublication,
  verifyPublication,
} from '../../../protocol/mail/crypto/prekey-publication.ts'
import {
  forgetOldPrekeys,
  NO_PREKEYS,
  replenish,
  rotatePrekeys,
} from '../../../protocol/mail/crypto/prekeys.ts'
import {
  MAIL_ONE_TIME_PREKEYS_RETAINED_MAX,
  MAIL_PREKEY_MS,
  MAIL_SIGNED_PREKEYS_RETAINED_MAX,
} from '../../../protocol/mail/limits.ts'
import { repositoryPath } from '../../../scripts/paths.ts'
import { suiteOf } from '../../core/crypto/suites.ts'
import { cases } from '../../support/cases.ts'
import { flipped, patched } from '../../support/tampering.ts'
import { Correspondent, DAY, HOUR, NOW } from './correspondents.ts'
import { packPrekeys, unpackPrekeys } from './stored-state.ts'

let suite: Suite
let bob: Correspondent
let mallory: Correspondent
beforeAll(async () => {
  suite = await suiteOf('native')
  bob = await Correspondent.no(suite, 2, 3)
  mallory = await Correspondent.no(suite, 3, 3)
})

/**
 * Verifies a publication twice and returns both results: as the edge does, and as a sender does
 * when it receives the first one-time prekey.
 */
async function judged(publication: Uint8Array, owner = bob.id, nowMs = NOW) {
  const atEdge = await verifyPublication(suite, publication, owner, nowMs)
  const bundle = await readBundle(
    suite,
    publication.slice(0, HEAD_BYTES + ONE_TIME_BYTES),
    owner,
    nowMs,
  )

  return [atEdge, bundle.kind === 'drop' ? bundle.reason : 'bundle']
}

/**
 * Byte offsets of the fields in a publication's head, and of the fields in its first one-time
 * prekey.
 */
const AT = { made: 5, end: 9, key: 13, root: 1_229, owner: 1_261, signature: 3_246 } as const
const ONE = {
  index: HEAD_BYTES,
  id: HEAD_BYTES + 1,
  key: HEAD_BYTES + 9,
  path: HEAD_BYTES + 1_225,
} as const

describe('a prekey publication', () => {
  it('has a length that depends on its number of prekeys, up to 97,243 bytes', async () => {
    expect(bob.publication.length).toBe(HEAD_BYTES + 3 * ONE_TIME_BYTES)
    expect(PUBLICATION_BYTES_MAX).toBe(97_243)
    const { publication } = await rotatePrekeys(suite, bob.identity, NOW)
    expect(publication.length).toBe(PUBLICATION_BYTES_MAX)
    expect(await judged(publication)).toEqual([undefined, 'bundle'])
  })

  it('does not need to contain one-time prekeys', async () => {
    const { publication } = await rotatePrekeys(suite, bob.identity, NOW, NO_PREKEYS, 0)
    expect(await verifyPublication(suite, publication, bob.id, NOW)).toBeUndefined()
    expect((await readBundle(suite, publication, bob.id, NOW)).kind).toBe('bundle')
  })

  it('yields a bundle when its head is combined with any of its one-time prekeys', async () => {
    const split = splitPublication(bob.publication)
    expect(split?.oneTime.length).toBe(3)

    for (const [index, bytes] of split!.oneTime.entries()) {
      const id = bob.prekeys.oneTime[index]?.id
      const bundle = await readBundle(
        suite,
        new Uint8Array([...split!.head, ...bytes]),
        bob.id,
        NOW,
      )

      expect(bundle).toMatchObject({ kind: 'bundle', owner: bob.id, oneTime: { id } })
    }
  })

  it.each([
    ['magic', 0, 'malformed', 'malformed'],
    ['count', 4, 'malformed', 'signature'],
    ['hour of making', AT.made + 3, 'signature', 'signature'],
    ['end', AT.end + 3, 'signature', 'signature'],
    ['signed prekey', AT.key, 'signature', 'signature'],
    ['root', AT.root, 'signature', 'signature'],
    ["owner's key", AT.owner, 'wrong-owner', 'wrong-owner'],
    ['signature', AT.signature, 'signature', 'signature'],
    ["one-time prekey's index", ONE.index, 'malformed', 'path'],
    ["one-time prekey's id", ONE.id, 'root', 'path'],
    ['one-time prekey', ONE.key, 'root', 'path'],
    ['path', ONE.path, 'path', 'path'],
    ["path's end", ONE.path + 191, 'path', 'path'],
  ])('is refused if a bit of its %s changed', async (_, at, atEdge, drawn) => {
    expect(await judged(flipped(bob.publication, 8 * at + 4))).toEqual([atEdge, drawn])
  })

  it('is refused if it is truncated or extended, or contains a one-time prekey twice', async () => {
    const { publication } = bob
    const twice = new Uint8Array([
      ...publication.slice(0, HEAD_BYTES + ONE_TIME_BYTES),
      ...publication.slice(HEAD_BYTES),
    ])
    const wrong = [
      publication.slice(0, -1),
      new Uint8Array([...publication, 0]),
      twice,
      publication.slice(0, HEAD_BYTES),
    ]

    for (const bytes of [...wrong, new Uint8Array()]) {
      expect(splitPublication(bytes)).toBeUndefined()
      expect(await verifyPublication(suite, bytes, bob.id, NOW)).toBe('malformed')
    }
  })

  it('is refused if two one-time prekeys have the same id', async () => {
    const drawn: Uint8Array[] = []
    const random = (length: number) => {
      const bytes = length === 8 ? new Uint8Array(8).fill(9) : suite.random(length)
      drawn.push(bytes)
      return bytes
    }

    const { publication } = await rotatePrekeys(
      { ...suite, random },
      bob.identity,
      NOW,
      NO_PREKEYS,
      2,
    )

    expect(drawn.length).toBeGreaterThan(4)
    expect(await verifyPublication(suite, publication, bob.id, NOW)).toBe('malformed')
  })

  it('is refused if another peer made or signed it', async () => {
    expect(await judged(mallory.publication)).toEqual(['wrong-owner', 'wrong-owner'])
    const named = patched(mallory.publication, AT.owner, bob.identity.key.publicKey)
    expect(await judged(named)).toEqual(['signature', 'signature'])
    const signing = {
      id: bob.id,
      key: { ...mallory.identity.key, publicKey: bob.identity.key.publicKey },
    }
    const { publication } = await rotatePrekeys(suite, signing, NOW, NO_PREKEYS, 1)
    expect(await judged(publication)).toEqual(['signature', 'signature'])
  })

  it('is rejected if it has expired, is dated in the future, or is valid for too long', async () => {
    const { publication } = bob
    const endMs = Math.floor(NOW / HOUR) * HOUR + MAIL_PREKEY_MS
    expect(await judged(publication, bob.id, endMs - 1)).toEqual([undefined, 'bundle'])
    expect(await judged(publication, bob.id, endMs)).toEqual(['expired', 'expired'])
    expect(await judged(publication, bob.id, NOW - DAY)).toEqual([undefined, 'bundle'])
    expect(await judged(publication, bob.id, NOW - DAY - HOUR)).toEqual(['too-early', 'too-early'])
    expect(await judged(await lasting(MAIL_PREKEY_MS + DAY))).toEqual(['expired', 'expired'])
    expect(await judged(await lasting(MAIL_PREKEY_MS))).toEqual([undefined, 'bundle'])
  })

  /** Returns a correctly signed publication that is valid for `forMs`. */
  async function lasting(forMs: number): Promise<Uint8Array> {
    const key = {
      ...bob.identity.key,
      sign: (context: Uint8Array, message: Uint8Array) =>
        bob.identity.key.sign(context, longer(message, 32)),
    }

    const longer = (bytes: Uint8Array, before: number) => {
      const copy = bytes.slice()
      const end = new DataView(copy.buffer).getUint32(before + AT.made) + forMs / HOUR
      new DataView(copy.buffer).setUint32(before + AT.end, end)

      return copy
    }

    const { publication } = await rotatePrekeys(suite, { id: bob.id, key }, NOW, NO_PREKEYS, 1)
    return longer(publication, 0)
  }

  it('is refused by senders if it contains an invalid key', async () => {
    const none = (publicKey: Uint8Array) => publicKey.slice().fill(0, 1_184)
    const kem = {
      ...suite.kem,
      keyPair: async (seed: Uint8Array) => {
        const pair = await suite.kem.keyPair(seed)
        return { ...pair, publicKey: none(pair.publicKey) }
      },
    }

    const { publication } = await rotatePrekeys({ ...suite, kem }, bob.identity, NOW, NO_PREKEYS, 1)
    expect(await judged(publication)).toEqual([undefined, 'not-a-key'])
  })
})

describe('a malicious edge', () => {
  it('cannot hand out a one-time prekey that it made itself or took from another publication', async () => {
    const ours = bob.publication.slice(0, HEAD_BYTES + ONE_TIME_BYTES)
    const others = mallory.publication.subarray(ONE.id, HEAD_BYTES + ONE_TIME_BYTES)
    expect(await readBundle(suite, patched(ours, ONE.id, others), bob.id, NOW)).toMatchObject({
      reason: 'path',
    })

    // The forged prekey has a valid Merkle path, but the path leads to the root of a tree that the
    // edge built.
    const key = mallory.publication.subarray(ONE.key, ONE.path)
    const tree = await buildTree(suite.hash, [await hashLeaf(suite.hash, new Uint8Array(8), key)])
    const forged = patched(
      patched(patched(ours, ONE.id, new Uint8Array(8)), ONE.key, key),
      ONE.path,
      tree.path(0),
    )

    expect(await readBundle(suite, forged, bob.id, NOW)).toMatchObject({ reason: 'path' })
  })

  it('cannot hand out a one-time prekey with the wrong index', async () => {
    const second = bob.publication.slice(
      HEAD_BYTES + ONE_TIME_BYTES,
      HEAD_BYTES + 2 * ONE_TIME_BYTES,
    )

    for (const index of [0, 2, 65, 129, 255]) {
      const bundle = new Uint8Array([...bob.head, index, ...second.subarray(1)])
      expect(await readBundle(suite, bundle, bob.id, NOW)).toMatchObject({
        kind: 'drop',
        reason: 'path',
      })
    }
  })

  it('prekey verification imports no cipher or key encapsulation code, because it also runs on the edge', () => {
    const seen = new Set<string>()
    const visit = (path: string) => {
      if (seen.has(path)) {
        return
      }

      seen.add(path)

      for (const [, from] of readFileSync(path, 'utf8').matchAll(
        /^(?:import|export) (?!type).*? from '(.+?)'/gms,
      )) {
        visit(join(dirname(path), from as string))
      }
    }

    visit(join(import.meta.dirname, '../../../protocol/mail/crypto/prekey-publication.ts'))
    const names = new Set([...seen].map(repositoryPath))
    expect(names).toEqual(
      new Set([
        'protocol/core/crypto/contexts.ts',
        'protocol/core/crypto/identity-keys.ts',
        'protocol/core/identity/keys.ts',
        'protocol/mail/crypto/layout.ts',
        'protocol/mail/crypto/labels.ts',
        'protocol/mail/crypto/prekey-publication.ts',
        'protocol/core/crypto/suite.ts',
        'protocol/mail/limits.ts',
        'protocol/core/base/units.ts',
        'protocol/core/base/formats/codec.ts',
        'protocol/core/base/formats/basic-codecs.ts',
        'protocol/core/base/formats/encoding.ts',
        'protocol/mail/crypto/drops.ts',
        'protocol/core/base/formats/bytes.ts',
        'protocol/core/wire/join-request.ts',
      ]),
    )
  })
})

describe('an owner of prekeys', () => {
  it('retains each prekey until no more messages encrypted to it can arrive', async () => {
    let prekeys = NO_PREKEYS
    for (let week = 0; week < 12; week++) {
      ;({ prekeys } = await rotatePrekeys(suite, bob.identity, NOW + week * 7 * DAY, prekeys, 1))
    }

    // A prekey is replaced after a week. Senders may use it for another week, and their messages
    // may be thirty days late.
    expect(prekeys.signed.length).toBe(7)
    expect(prekeys.oneTime.length).toBe(7)
    const last = NOW + 11 * 7 * DAY
    expect(forgetOldPrekeys(prekeys, last)).toBe(prekeys)
    expect(forgetOldPrekeys(prekeys, last + 37 * DAY).signed.length).toBe(1)
    expect(forgetOldPrekeys(prekeys, last + MAIL_PREKEY_MS + 37 * DAY)).toEqual(NO_PREKEYS)
  })

  it('retains all one-time prekeys that an edge may hand out during a long absence', async () => {
    const first = await rotatePrekeys(suite, bob.identity, NOW, NO_PREKEYS, 1)
    const { prekeys } = await replenish(suite, bob.identity, NOW + DAY, first.prekeys, 1)

    expect(forgetOldPrekeys(prekeys, NOW + 300 * DAY).oneTime).toHaveLength(2)
  })

  it('remembers a session for exactly as long as it retains the signed prekey', async () => {
    const eraseHour = bob.prekeys.signed[0]?.eraseHour ?? 0
    const before = {
      ...bob.prekeys,
      replayList: [
        { sessionPrefix: new Uint8Array(10), senderPrefix: new Uint8Array(6), eraseHour },
      ],
    }

    const { prekeys } = await rotatePrekeys(suite, bob.identity, NOW + 7 * DAY, before, 0)

    expect(prekeys.replayList[0]?.eraseHour).toBe(prekeys.signed[1]?.eraseHour)
  })

  it('retains only a limited number of prekeys if it publishes too often', async () => {
    let prekeys = NO_PREKEYS
    for (let time = 0; time < MAIL_SIGNED_PREKEYS_RETAINED_MAX + 2; time++) {
      ;({ prekeys } = await rotatePrekeys(suite, bob.identity, NOW + time * HOUR, prekeys))
    }

    expect([prekeys.signed.length, prekeys.oneTime.length]).toEqual([
      MAIL_SIGNED_PREKEYS_RETAINED_MAX,
      MAIL_ONE_TIME_PREKEYS_RETAINED_MAX,
    ])
  })

  it('can publish more one-time prekeys without replacing its signed prekey', async () => {
    const first = await rotatePrekeys(suite, bob.identity, NOW, NO_PREKEYS, 1)
    const more = await replenish(suite, bob.identity, NOW + DAY, first.prekeys, 2)
    expect(more.prekeys.signed).toEqual(first.prekeys.signed)
    expect(more.prekeys.oneTime.length).toBe(3)
    expect(more.publication.slice(AT.made, AT.root)).toEqual(
      first.publication.slice(AT.made, AT.root),
    )
    expect(await judged(more.publication)).toEqual([undefined, 'bundle'])
    await expect(replenish(suite, bob.identity, NOW, NO_PREKEYS)).rejects.toThrow(TypeError)
    await expect(
      replenish(suite, bob.identity, NOW + MAIL_PREKEY_MS, first.prekeys),
    ).rejects.toThrow(TypeError)
    await expect(rotatePrekeys(suite, bob.identity, NOW, NO_PREKEYS, 65)).rejects.toThrow(
      RangeError,
    )
  })

  it('restores stored prekeys, and refuses invalid ones', () => {
    const replayList = [
      {
        sessionPrefix: new Uint8Array(10).fill(7),
        senderPrefix: new Uint8Array(6).fill(7),
        eraseHour: 500_000,
      },
    ]
    const packed = packPrekeys({ ...bob.prekeys, replayList })
    expect(unpackPrekeys(packed)).toEqual({ ...bob.prekeys, replayList })
    expect(unpackPrekeys(packed.slice(1))).toBeUndefined()

    for (const bytes of [
      packed.slice(0, -1),
      new Uint8Array([...packed, 0]),
      patched(packed, 0, Uint8Array.of(2)),
    ]) {
      expect(unpackPrekeys(bytes)).toBeUndefined()
    }
  })
})

describe('prekey verification', () => {
  it('rejects arbitrary bytes with a reason, and never throws', async () => {
    const near = fc
      .tuple(fc.nat(bob.publication.length - 1), fc.uint8Array({ maxLength: 40 }))
      .map(([at, bytes]) =>
        patched(bob.publication, Math.min(at, bob.publication.length - bytes.length), bytes),
      )

    await fc.assert(
      fc.property(fc.oneof(fc.uint8Array({ maxLength: 8_000 }), near), async (bytes) => {
        const [atEdge, drawn] = await judged(bytes)
        const same = Buffer.compare(bytes, bob.publication) === 0
        if (!same) {
          expect([typeof atEdge, atEdge === undefined]).toEqual(['string', false])
        }

        expect(typeof drawn).toBe('string')
        expect(unpackPrekeys(bytes) === undefined).toBe(true)
      }),
      { numRuns: cases(200) },
    )
  })
})
