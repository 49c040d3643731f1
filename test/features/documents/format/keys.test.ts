// Tests key envelopes, live edits and checkpoints with the real algorithms.

import { expect, it } from 'vitest'
import { concat, utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import type { AclSlot } from '../../../../protocol/features/documents/acl-slot.ts'
import { EpochKeys, openEpochs } from '../../../../protocol/features/documents/crypto/keys.ts'
import { memberRecord } from '../../../../protocol/features/documents/crypto/member-keys.ts'
import { Members } from '../members.ts'

const members = new Members('document keys')
const { suite } = members
const ada = await members.create()
const bob = await members.admit(ada, 'read')
const [adasKeys, bobsKeys] = [ada.keys, bob.keys]
const update = utf8('a keystroke')

it('opens an envelope only for the member, the role and the place in the ACL that it was made for', async () => {
  const slot = bob.slot as Required<AclSlot>
  const opens = async (changes: Partial<AclSlot>) =>
    (await openEpochs(suite, bob.acl, { ...slot, ...changes }, bob.self)).length > 0
  const elsewhere = { ...slot.envelope, entryIndex: 1 }
  bob.acl.setEnvelopes(1, [bob.acl.envelopeAt(slot.envelope) as Uint8Array])
  const results = [
    {},
    { role: 'write' as const },
    { id: ada.self.id },
    { envelope: elsewhere },
  ].map(opens)

  expect(await Promise.all(results)).toEqual([true, false, false, false])
})

it('refuses a replacement in which another member has exchanged the envelope, or has put it in place of its own slot', async () => {
  const eve = await members.admit(ada, 'read')
  const next = await members.open()
  const entry = await next.takePlace('replace', bob.self)
  const falseKeys = await EpochKeys.from(suite, suite.random(64), { isWriter: false })
  const envelope = await falseKeys.envelopeFor(
    { ...(await memberRecord(suite, next.self)), role: 'read' },
    entry.previous,
  )
  const proof = entry.body.subarray(-SIZES.signature)
  const exchanged = concat([
    entry.body.subarray(0, -SIZES.hash - proof.length),
    await suite.hash.sha256(envelope),
    proof,
  ])

  const entries = [
    entry,
    await bob.sign('replace', exchanged),
    await eve.sign('replace', entry.body),
    { ...entry, envelopes: [envelope] },
  ]

  const changes = await Promise.all(entries.map((each) => ada.signatures.verifyChange(each)))
  expect(changes.map(Boolean)).toEqual([true, false, false, false])
})

it("a reader opens a writer's signed live edit, and nobody opens one from a reader", async () => {
  const results: unknown[] = []
  for (const sender of [adasKeys, bobsKeys]) {
    for (const isSigned of [true, false]) {
      const frame = await sender.sealLive(update, isSigned)
      results.push([await adasKeys.openLive(frame), await bobsKeys.openLive(frame)])
    }
  }

  const nothing = [undefined, undefined]
  expect(results).toEqual([[update, update], [update, undefined], nothing, nothing])
})

it("a reader cannot reuse a writer's signature and MAC for other text", async () => {
  const frame = await adasKeys.sealLive(update, true)
  const [signature, nonce] = [frame.subarray(0, 65), frame.slice(65, 65 + SIZES.nonce)]
  const reuse = async (text: Uint8Array) => {
    const forged = concat([
      signature,
      await bobsKeys.seal('live', text, nonce),
      frame.subarray(-SIZES.tag),
    ])

    return [await adasKeys.openLive(forged), await bobsKeys.openLive(forged)]
  }

  expect(await reuse(update)).toEqual([update, update])
  expect(await reuse(utf8('forged text'))).toEqual([undefined, undefined])
})

it('refuses truncated live edits without throwing', async () => {
  const frame = await adasKeys.sealLive(update, true)
  for (const length of [0, 1, 64, 65, 81, frame.length - 1]) {
    for (const keys of [adasKeys, bobsKeys]) {
      expect(await keys.openLive(frame.subarray(0, length))).toBeUndefined()
    }
  }
})

it('seals a checkpoint alike for all members, with a MAC of the content as its nonce', async () => {
  const blob = await adasKeys.sealCheckpoint(update)
  expect(await bobsKeys.sealCheckpoint(update)).toEqual(blob)
  expect(await bobsKeys.open('checkpoint', blob)).toEqual(update)

  const label = utf8('waypost/1 document checkpoint nonce')
  const mac = await suite.hash.hmac(await suite.hash.hmac(adasKeys.readKey, label), update)
  expect(blob.slice(0, SIZES.nonce)).toEqual(mac.slice(0, SIZES.nonce))
})
