// Tests which keys a member of a document can derive: from a password, from its envelope, and from
// the epochs before it joined.

import { expect, it } from 'vitest'
import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { DocumentAcl } from '../../../../protocol/features/documents/acl.ts'
import type { AclSlot } from '../../../../protocol/features/documents/acl-slot.ts'
import {
  EpochKeys,
  openEpochs,
  presenceUse,
} from '../../../../protocol/features/documents/crypto/keys.ts'
import {
  memberKeys,
  memberRecord,
} from '../../../../protocol/features/documents/crypto/member-keys.ts'
import { passwordSeed } from '../../../../protocol/features/documents/crypto/password.ts'
import { ZERO_HASH } from '../../../../protocol/features/documents/entry.ts'
import { oneRoundKey, oneRoundPlatform } from '../../../core/crypto/one-round.ts'
import { suiteOf } from '../../../core/crypto/suites.ts'

const suite = await suiteOf('native')
const newKeys = (isWriter = true) => EpochKeys.from(suite, suite.random(64), { isWriter })
const update = utf8('an update')

async function writerWith(keys: EpochKeys, epoch: number, sealingKey?: Uint8Array) {
  const member = await memberKeys(suite, suite.random(32))
  const own = await memberRecord(suite, member)
  const record = { ...own, sealingKey: sealingKey ?? own.sealingKey, role: 'write' as const }
  const acl = new DocumentAcl()
  acl.setEnvelopes(0, [await keys.envelopeFor(record, ZERO_HASH)])

  const envelope = { epoch, entryIndex: 0, index: 0, hash: ZERO_HASH }
  const slot: AclSlot = { ...record, number: 1, since: 1, until: Infinity, envelope }
  return { member, slot, acl }
}

it("salts a document's password with the network and the room", async () => {
  const seed = await passwordSeed(oneRoundPlatform, 'demo', 'notes', 'secret')
  expect(seed).toEqual(
    oneRoundKey('secret', 'waypost/1 document password["demo",{"room":"notes"}]'),
  )
})

it('a new writer can read earlier epochs, but accepts no live edits in them', async () => {
  const [old, current] = [await newKeys(), await newKeys()]
  const { member, slot, acl } = await writerWith(current, 1)
  acl.epochs.push({ since: 1, previousKey: await current.seal('previous key', old.readKey) })
  const epochs = await openEpochs(suite, acl, slot, member)
  expect(epochs.map(({ readKey }) => readKey)).toEqual([old.readKey, current.readKey])

  // Anyone who has the old read key can make this frame, because its write key is empty.
  const forged = await (await EpochKeys.from(suite, old.readKey, { isWriter: true })).sealLive(
    update,
    true,
  )
  expect(await epochs[0]?.openLive(forged)).toBeUndefined()
})

it("a member who was added directly needs its identity's published key", async () => {
  const [keys, published] = [await newKeys(), await suite.kem.keyPair(suite.random(32))]
  const { member, slot, acl } = await writerWith(keys, 0, published.publicKey)
  expect(await openEpochs(suite, acl, slot, member)).toEqual([])
  expect(
    await openEpochs(suite, acl, slot, {
      ...member,
      loadPublishedKeyPair: async () => published,
    }),
  ).toHaveLength(1)
})

it('a member has no keys while its envelope is missing', async () => {
  const { member, slot, acl } = await writerWith(await newKeys(), 0)
  acl.setEnvelopes(0, [])
  expect(await openEpochs(suite, acl, slot, member)).toEqual([])
})

it("a member that has an identity signs with the identity's key", async () => {
  const { id, key } = await memberKeys(suite, suite.random(32))
  const member = await memberKeys(suite, suite.random(32), { id, key })
  expect(member.key).toBe(key)
})

it("a presence cannot be passed off as another peer's", async () => {
  const keys = await newKeys()
  const sealed = await keys.seal(presenceUse('ada'), update)

  expect(await keys.open(presenceUse('ada'), sealed)).toEqual(update)
  expect(await keys.open(presenceUse('eve'), sealed)).toBeUndefined()
})

it('a reader refuses a live edit if the platform cannot verify its signature', async () => {
  const failing = { ...suite.ed25519, verify: () => Promise.reject(new Error('invalid key')) }
  const secret = suite.random(64)
  const reader = await EpochKeys.from({ ...suite, ed25519: failing }, secret, { isWriter: false })
  const frame = await (await EpochKeys.from(suite, secret, { isWriter: true })).sealLive(
    update,
    true,
  )
  expect(await reader.openLive(frame)).toBeUndefined()
})

it('opens an empty plaintext, and refuses a live edit that was encrypted with other keys', async () => {
  const keys = await newKeys()
  expect(await keys.open('edit', await keys.seal('edit', NO_BYTES))).toEqual(NO_BYTES)
  expect(await keys.open('edit', new Uint8Array(5))).toBeUndefined()
  expect(await keys.openLive(await (await newKeys()).sealLive(update, false))).toBeUndefined()
})
