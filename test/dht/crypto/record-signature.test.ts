// Tests signing and verifying records with every crypto implementation. Each rejection test forges
// a record that would be accepted if the check under test were missing.

import { beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { CONTEXTS } from '../../../protocol/core/crypto/contexts.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { SIGN_LIST, SIGN_RECORD } from '../../../protocol/dht/crypto/labels.ts'
import {
  ipnsKey,
  makeValue,
  type NewRecord,
  nameKey,
  signRecord,
  verifyRecord,
} from '../../../protocol/dht/crypto/record-signature.ts'
import { DHT_CLOCK_SKEW_MS } from '../../../protocol/dht/limits.ts'
import { encodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { PUBLIC_KEY_BYTES, SIGNATURE_BYTES } from '../../../protocol/dht/records/layout.ts'
import { encodeIpns, encodeValue, RECORD_BYTES_MAX } from '../../../protocol/dht/records/record.ts'
import {
  encodeSignedRecord,
  recordBytesToSign,
  type SignedFields,
} from '../../../protocol/dht/records/signed-record.ts'
import { BLAKE3, SHA2_256, type SignedRecord } from '../../../protocol/dht/types.ts'
import { digest, fixedSuite, hex } from '../../core/crypto/golden.ts'
import { BACKENDS, suiteOf } from '../../core/crypto/suites.ts'
import { flipped, patched } from '../../support/tampering.ts'
import { identityNo } from './identities.ts'

const NOW = 1_800_000_000_000
const SALT = utf8('news')
const NAME: NewRecord = {
  kind: 'name',
  salt: SALT,
  sequence: 7n,
  createdMs: NOW,
  ttlSeconds: 3_600,
  value: utf8('points somewhere'),
}
const HERE = encodeAnnouncement({
  addresses: ['wss://edge.example'],
  capabilities: ['relay'],
  rooms: [],
  mailbox: true,
  region: 'weur',
})
const MEMBER_METADATA: NewRecord = {
  kind: 'announcement',
  sequence: 1n,
  createdMs: NOW,
  ttlSeconds: 7_200,
  value: HERE,
}

let suite: Suite
let ann: Signer
let bob: Signer
let name: SignedRecord
let presence: SignedRecord
beforeAll(async () => {
  suite = await suiteOf('native')
  ann = await identityNo(suite, 1)
  bob = await identityNo(suite, 2)
  name = await signRecord(suite, ann, NAME)
  presence = await signRecord(suite, ann, MEMBER_METADATA)
})

const verdictFor = async (bytes: Uint8Array, key: Uint8Array, nowMs = NOW) => {
  const verdict = await verifyRecord(suite, bytes, key, nowMs)
  return typeof verdict === 'string' ? verdict : verdict.kind
}

/** Returns a record with a valid signature, even if its fields are invalid. */
async function forged(
  terms: Partial<SignedFields>,
  context = SIGN_RECORD,
  by = ann,
): Promise<Uint8Array> {
  const covered = recordBytesToSign({ ...NAME, salt: SALT, ...terms }, by.key.publicKey)
  return encodeSignedRecord(covered, await by.key.sign(context, covered))
}

describe('signed record', () => {
  it('passes verification, which returns the fields that were signed', async () => {
    expect(await verifyRecord(suite, name.bytes, name.key, NOW)).toEqual(name)
    expect(await verifyRecord(suite, presence.bytes, presence.key, NOW)).toEqual(presence)
    expect(name).toMatchObject({
      kind: 'name',
      peer: ann.id,
      sequence: 7n,
      createdMs: NOW,
      ttlSeconds: 3_600,
    })

    expect(hex(name.key)).toBe(hex(await suite.hash.sha256(utf8('waypost mutable'), ann.id, SALT)))
    expect(hex(name.digest)).toBe(hex(await suite.hash.sha256(name.bytes)))
    expect(hex(presence.key)).toBe(hex(ann.id))
  })

  it('encodes to the golden bytes', async () => {
    const fixed = fixedSuite('dht records')
    const record = await signRecord(fixed, await identityNo(fixed, 1), NAME)
    expect(hex(record.key)).toMatchInlineSnapshot(
      `"d2e56d9c610d0045563d0a462a5762e645f1df5b99e8a7138a7dad58d6369632"`,
    )
    expect(digest(record.bytes)).toMatchInlineSnapshot(
      `"5345 477155638374743a7fca93dbb63c9fe5360896adb52f6081f98bd4d98a9523fe 0257504d310100010000000000000007..00000a0e161e232a"`,
    )
  })

  it('is valid from ten minutes before its creation until it expires', async () => {
    const end = NOW + 3_600_000
    expect(await verdictFor(name.bytes, name.key, NOW - DHT_CLOCK_SKEW_MS)).toBe('name')
    expect(await verdictFor(name.bytes, name.key, NOW - DHT_CLOCK_SKEW_MS - 1)).toBe('expired')
    expect(await verdictFor(name.bytes, name.key, end - 1)).toBe('name')
    expect(await verdictFor(name.bytes, name.key, end)).toBe('expired')
  })

  it.each<readonly ['name' | 'announcement', number]>([
    ['name', 48 * 3_600],
    ['announcement', 2 * 3_600],
  ])('of the kind %s must have a TTL of 60 to %i s', async (kind, most) => {
    const of = (ttlSeconds: number) =>
      forged(
        kind === 'name'
          ? { ttlSeconds }
          : { ttlSeconds, kind, salt: new Uint8Array(), value: HERE },
      )

    const key = kind === 'name' ? name.key : ann.id
    expect(await verdictFor(await of(60), key)).toBe(kind)
    expect(await verdictFor(await of(59), key)).toBe('expired')
    expect(await verdictFor(await of(most), key)).toBe(kind)
    expect(await verdictFor(await of(most + 1), key)).toBe('expired')
  })

  it('is valid only under the DHT key that is derived from it', async () => {
    expect(await verdictFor(name.bytes, flipped(name.key, 3))).toBe('wrong-key')
    expect(await verdictFor(name.bytes, ann.id)).toBe('wrong-key')
    expect(await verdictFor(presence.bytes, name.key)).toBe('wrong-key')
    expect(await verdictFor(name.bytes, await nameKey(suite.hash, bob.id, SALT))).toBe('wrong-key')
    expect(await verdictFor(name.bytes, await nameKey(suite.hash, ann.id, utf8('old')))).toBe(
      'wrong-key',
    )
    expect(await verdictFor(name.bytes, name.key.subarray(1))).toBe('malformed')
  })

  it('is refused if a field was altered', async () => {
    const at = { kind: 5, flags: 6, sequence: 15, created: 23, ttl: 27, salt: 29, value: 40 }
    const reasons: Record<string, string> = {}

    for (const [what, where] of Object.entries(at)) {
      reasons[what] = await verdictFor(
        patched(name.bytes, where, Uint8Array.of((name.bytes[where] ?? 0) ^ 1)),
        name.key,
      )
    }

    expect(reasons).toEqual({
      kind: 'malformed',
      flags: 'malformed',
      sequence: 'wrong-signature',
      created: 'wrong-signature',
      ttl: 'wrong-signature',
      salt: 'wrong-key',
      value: 'wrong-signature',
    })

    const key = flipped(name.bytes, 8 * (name.bytes.length - SIGNATURE_BYTES - PUBLIC_KEY_BYTES))
    expect(await verdictFor(key, name.key)).toBe('wrong-key')
    expect(await verdictFor(flipped(name.bytes, 8 * name.bytes.length - 1), name.key)).toBe(
      'wrong-signature',
    )
    expect(await verdictFor(name.bytes.subarray(0, -1), name.key)).toBe('malformed')
  })

  it('is refused if it was signed with another signature context', async () => {
    expect(await verdictFor(await forged({}), name.key)).toBe('name')
    for (const [what, context] of Object.entries({ ...CONTEXTS, SIGN_LIST, SIGN_RECORD })) {
      const reason = await verdictFor(await forged({}, context), name.key)
      expect([what, reason]).toEqual([what, what === 'SIGN_RECORD' ? 'name' : 'wrong-signature'])
    }
  })

  it("is refused if another peer signed it, even if it contains the owner's public key", async () => {
    const covered = recordBytesToSign({ ...NAME, salt: SALT }, ann.key.publicKey)
    const bytes = encodeSignedRecord(covered, await bob.key.sign(SIGN_RECORD, covered))
    expect(await verdictFor(bytes, name.key)).toBe('wrong-signature')
    expect(await verdictFor(await forged({}, SIGN_RECORD, bob), name.key)).toBe('wrong-key')
  })

  it('has a signature that is not valid for another kind, salt or sequence number', async () => {
    const signature = name.bytes.subarray(-SIGNATURE_BYTES)
    const moved = (terms: Partial<SignedFields>) =>
      encodeSignedRecord(
        recordBytesToSign({ ...NAME, salt: SALT, ...terms }, ann.key.publicKey),
        signature,
      )

    const salted = await nameKey(suite.hash, ann.id, utf8('olds'))
    expect(await verdictFor(moved({}), name.key)).toBe('name')
    expect(await verdictFor(moved({ sequence: 8n }), name.key)).toBe('wrong-signature')
    expect(await verdictFor(moved({ salt: utf8('olds') }), salted)).toBe('wrong-signature')
    const asPresence = moved({ kind: 'announcement', salt: new Uint8Array(), value: HERE })
    expect(await verdictFor(asPresence, ann.id)).toBe('wrong-signature')
  })

  it('is refused if its announcement cannot be decoded', async () => {
    const other = await forged({ kind: 'announcement', salt: new Uint8Array(), value: utf8('{}') })
    expect(await verdictFor(other, ann.id)).toBe('malformed')
    await expect(signRecord(suite, ann, { ...MEMBER_METADATA, value: utf8('{}') })).rejects.toThrow(
      RangeError,
    )
  })

  it('cannot be created with an invalid TTL', async () => {
    for (const ttlSeconds of [59, 48 * 3_600 + 1, Number.NaN]) {
      await expect(signRecord(suite, ann, { ...NAME, ttlSeconds })).rejects.toThrow(RangeError)
    }

    await expect(signRecord(suite, ann, { ...MEMBER_METADATA, salt: SALT })).rejects.toThrow(
      RangeError,
    )
  })

  it('is checked in the documented order, starting with the cheapest check', async () => {
    const wrong = await forged({ createdMs: NOW + DHT_CLOCK_SKEW_MS + 1 }, SIGN_LIST, bob)
    expect(await verdictFor(wrong, name.key)).toBe('expired')
    expect(await verdictFor(wrong, name.key, NOW + 1)).toBe('wrong-key')
    expect(await verdictFor(wrong, await nameKey(suite.hash, bob.id, SALT), NOW + 1)).toBe(
      'wrong-signature',
    )
    expect(await verdictFor(Uint8Array.from([...wrong, ...new Uint8Array(5_000)]), name.key)).toBe(
      'too-large',
    )
    expect(await verdictFor(Uint8Array.from([...wrong, 0]), name.key)).toBe('malformed')
  })

  it('has its signature verified only after all other checks', async () => {
    let looked = 0
    const signatures = {
      ...suite.signatures,
      verify: async () => {
        looked++
        return true
      },
    }

    const check = (bytes: Uint8Array, key: Uint8Array, nowMs = NOW) =>
      verifyRecord({ hash: suite.hash, signatures }, bytes, key, nowMs)
    await check(name.bytes, ann.id)
    await check(name.bytes, name.key, NOW + 3_600_000)
    await check(name.bytes.subarray(1), name.key)
    expect(looked).toBe(0)
    await check(name.bytes, name.key)
    expect(looked).toBe(1)
  })
})

describe.each([
  ['SHA-256', SHA2_256],
  ['BLAKE3', BLAKE3],
] as const)('value record with %s', (_, code) => {
  it('is keyed by the hash of its value', async () => {
    const value = await makeValue(suite.hash, { value: utf8('waypost'), ttlSeconds: 60, code })
    expect(await verifyRecord(suite, value.bytes, value.key, NOW)).toEqual(value)
    expect(await verdictFor(flipped(value.bytes, 8 * 6), value.key)).toBe('wrong-key')
    expect(await verdictFor(value.bytes, flipped(value.key, 0))).toBe('wrong-key')
    expect(await verdictFor(value.bytes, new Uint8Array())).toBe('malformed')
    const other = encodeValue({
      code: code === BLAKE3 ? SHA2_256 : BLAKE3,
      ttlSeconds: 60,
      value: utf8('waypost'),
    })

    expect(await verdictFor(other, value.key)).toBe('wrong-key')
  })

  it('can be empty, and has a size limit', async () => {
    for (const length of [0, 65_024]) {
      const value = await makeValue(suite.hash, {
        value: new Uint8Array(length),
        ttlSeconds: 60,
        code,
      })

      expect(await verdictFor(value.bytes, value.key)).toBe('value')
    }

    const over = new Uint8Array(RECORD_BYTES_MAX + 1).fill(1, 0, 1).fill(code, 1, 2)
    expect(await verdictFor(over, name.key)).toBe('too-large')
  })

  it('must have a TTL between a minute and a week', async () => {
    const lasting = async (ttlSeconds: number) => {
      const value = await makeValue(suite.hash, { value: utf8('a'), ttlSeconds, code })
      return verdictFor(value.bytes, value.key)
    }
    expect(await lasting(60)).toBe('value')
    expect(await lasting(604_800)).toBe('value')
    expect(await lasting(59)).toBe('expired')
    expect(await lasting(604_801)).toBe('expired')
  })
})

describe('record verification', () => {
  it("derives an IPNS record's key from its name, but cannot verify its signature", async () => {
    const ipns = { name: Uint8Array.of(0, 2, 8, 1), record: utf8('signed elsewhere') }
    const key = await ipnsKey(suite.hash, ipns.name)
    expect(hex(key)).toBe(hex(await suite.hash.sha256(utf8('waypost ipns'), ipns.name)))
    expect(await verdictFor(encodeIpns(ipns), key)).toBe('wrong-signature')
    expect(await verdictFor(encodeIpns(ipns), name.key)).toBe('wrong-key')
  })

  it('rejects an empty record and a record of zeros as malformed', async () => {
    expect(await verdictFor(new Uint8Array(), name.key)).toBe('malformed')
    expect(await verdictFor(new Uint8Array(100_000), name.key)).toBe('malformed')
  })
})

describe('crypto implementations', () => {
  it("verify each other's record signatures", async () => {
    for (const one of BACKENDS) {
      for (const other of BACKENDS) {
        const [signing, checking] = [await suiteOf(one), await suiteOf(other)]
        const record = await signRecord(signing, await identityNo(signing, 1), NAME)
        expect(hex(record.key)).toBe(hex(name.key))
        expect(await verifyRecord(checking, record.bytes, record.key, NOW)).toEqual(record)
        const altered = flipped(record.bytes, 8 * 40)
        expect(await verifyRecord(checking, altered, record.key, NOW)).toBe('wrong-signature')
      }
    }
  })
})
