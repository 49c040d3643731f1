// Tests which entries of a document count as signed, with the real algorithms.

import { expect, it } from 'vitest'
import { concat } from '../../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import { DocumentAcl } from '../../../../protocol/features/documents/acl.ts'
import { documentId } from '../../../../protocol/features/documents/crypto/document-id.ts'
import {
  type MemberKeys,
  memberKeys,
  memberRecord,
} from '../../../../protocol/features/documents/crypto/member-keys.ts'
import { EntrySignatures } from '../../../../protocol/features/documents/crypto/signatures.ts'
import {
  type EntryKind,
  encodeLogEntry,
  encodeMemberRecord,
  KEY_ENVELOPE_BYTES,
  LOG_START,
  type LogEntry,
  type MemberRecord,
  ZERO_HASH,
} from '../../../../protocol/features/documents/entry.ts'
import { SEALING_KEY_CONTEXT } from '../../../../protocol/features/users/published-keys.ts'
import { suiteOf } from '../../../core/crypto/suites.ts'

const suite = await suiteOf('native')
const member = async () => {
  const keys = await memberKeys(suite, suite.random(32))
  const record = await memberRecord(suite, keys)
  return { ...keys, record, proof: await keys.key.sign(SEALING_KEY_CONTEXT, record.sealingKey) }
}
const [ada, bob, eve] = [await member(), await member(), await member()]
const SALT = suite.random(32)
const ENVELOPE = new Uint8Array(KEY_ENVELOPE_BYTES)
const ENVELOPE_HASH = await suite.hash.sha256(ENVELOPE)
const [READ, WRITE, ADMIN] = [Uint8Array.of(0), Uint8Array.of(1), Uint8Array.of(2)]
const id = await documentId(suite.hash, ada.id, SALT)

function document(documentId = id) {
  const acl = new DocumentAcl()
  const signatures = new EntrySignatures(suite, documentId, acl)
  const sign = (
    { key }: MemberKeys,
    signer: number,
    kind: EntryKind,
    body: Uint8Array[] = [],
    previous?: Uint8Array,
  ) => {
    const { version } = acl
    const fields = { kind, schema: 0, version, signer, body: concat(body) }
    return signatures.sign(key, { ...fields, previous: previous ?? acl.hashAt(version) })
  }

  const accepts = async (entry: LogEntry) => (await signatures.verifyChange(entry)) !== undefined
  const append = async (entry: LogEntry, run?: LogEntry[]) =>
    acl.apply(entry, (await signatures.verifyChange(entry, run))!)
  return { acl, signatures, sign, accepts, append }
}

const creation = (record: MemberRecord, salt = SALT) => [ADMIN, encodeMemberRecord(record), salt]
const addition = (role: Uint8Array, record: MemberRecord, proof: Uint8Array = NO_BYTES) => [
  role,
  encodeMemberRecord(record),
  ENVELOPE_HASH,
  proof,
]
const invitation = (record: MemberRecord) =>
  addition(READ, record).toSpliced(2, 0, new Uint8Array(4))

/** Ada is the admin in slot 0, Bob is a writer in slot 1, and Eve is a reader in slot 2. */
const team = document()
await team.append(await team.sign(ada, 0, 'create', creation(ada.record)))
await team.append(await team.sign(ada, 0, 'add', addition(WRITE, bob.record, bob.proof)))
await team.append(await team.sign(ada, 0, 'add', addition(READ, eve.record, eve.proof)))
const newcomer = await member()

it("accepts a creation only from the peer and with the salt that the document's id names", async () => {
  const { sign, accepts } = document()
  expect(await accepts(await sign(ada, 0, 'create', creation(ada.record)))).toBe(true)
  expect(await accepts(await sign(eve, 0, 'create', creation(ada.record)))).toBe(false)
  expect(await accepts(await sign(eve, 0, 'create', creation(eve.record)))).toBe(false)
  expect(await accepts(await sign(eve, 0, 'create', creation({ ...eve.record, id: ada.id })))).toBe(
    false,
  )
  expect(await accepts(await sign(ada, 0, 'create', creation(ada.record, ZERO_HASH)))).toBe(false)
  expect(await team.accepts(await team.sign(ada, 0, 'create', creation(ada.record)))).toBe(false)
})

it("accepts a change only if the ACL allows it and it has its signer's signature", async () => {
  const { sign, accepts } = team
  const added = addition(READ, newcomer.record, newcomer.proof)
  const invited = invitation(newcomer.record)
  expect(await accepts(await sign(bob, 1, 'leave'))).toBe(true)
  expect(await accepts(await sign(eve, 1, 'leave'))).toBe(false)
  expect(await accepts(await sign(ada, 0, 'add', added))).toBe(true)
  expect(await accepts(await sign(ada, 0, 'invite', invited))).toBe(true)
  expect(await accepts(await sign(bob, 1, 'add', added))).toBe(false)
})

it('adds an identity only with a sealing key that it has signed, or has had as a member', async () => {
  const adds = async (record: MemberRecord, proof?: Uint8Array) =>
    team.accepts(await team.sign(ada, 0, 'add', addition(READ, record, proof)))
  expect(await adds(bob.record)).toBe(true)
  expect(await adds(newcomer.record)).toBe(false)

  for (const victim of [bob, newcomer]) {
    for (const proof of [undefined, ada.proof, victim.proof]) {
      expect(await adds({ ...victim.record, sealingKey: ada.record.sealingKey }, proof)).toBe(false)
    }
  }
})

it("does not take a cancelled invitation as evidence of an identity's sealing key", async () => {
  const { sign, accepts, append } = document()
  const forged = { ...bob.record, sealingKey: ada.record.sealingKey }
  const previousKey = new Uint8Array(SIZES.nonce + SIZES.aeadKey + SIZES.tag)
  await append(await sign(ada, 0, 'create', creation(ada.record)))
  await append(await sign(ada, 0, 'invite', invitation(forged)))
  await append(
    await sign(ada, 0, 'remove', [Uint8Array.of(0, 1, 0, 1, 0, 0), previousKey, ENVELOPE_HASH]),
  )
  expect(await accepts(await sign(ada, 0, 'add', addition(READ, forged)))).toBe(false)
  expect(await accepts(await sign(ada, 0, 'add', addition(READ, bob.record, bob.proof)))).toBe(true)
})

it("needs a new key's own proof, made for this kind of entry", async () => {
  const { sign, accepts, signatures } = team
  const replaces = async ({ key }: MemberKeys, kind: 'join' | 'replace') =>
    accepts(
      await sign(bob, 1, 'replace', [
        await signatures.joinBody(key, kind, 1, newcomer.record, ENVELOPE),
      ]),
    )

  expect(await replaces(newcomer, 'replace')).toBe(true)
  expect(await replaces(newcomer, 'join')).toBe(false)
  expect(await replaces(bob, 'replace')).toBe(false)
})

it('refuses edits that are forged, come from a reader or a stranger, or belong to another document', async () => {
  const { sign, signatures } = team
  const edit = await sign(bob, 1, 'edit')
  const bytes = encodeLogEntry(edit)
  expect(await signatures.verifyLogEntries([await signatures.parse(bytes)])).toBe(true)
  const foreign = await document(ZERO_HASH).signatures.parse(bytes)
  for (const bad of [
    await sign(eve, 1, 'edit'),
    await sign(eve, 2, 'edit'),
    await sign(eve, 3, 'edit'),
    foreign,
  ]) {
    expect(await signatures.verifyLogEntries([edit, bad])).toBe(false)
  }
})

it('lets a signature cover only the earlier entries of the same signer', async () => {
  const { sign, signatures } = team
  const unsigned = { ...(await sign(bob, 1, 'edit')), signature: NO_BYTES }
  const next = await sign(bob, 1, 'edit', [], unsigned.hash)
  expect(await signatures.verifyLogEntries([unsigned, next])).toBe(true)
  expect(await signatures.verifyLogEntries([next, unsigned])).toBe(false)
  expect(
    await signatures.verifyLogEntries([unsigned, await sign(ada, 0, 'edit', [], unsigned.hash)]),
  ).toBe(false)
  expect(
    await signatures.verifyLogEntries([
      unsigned,
      { ...next, signature: new Uint8Array(SIZES.signature) },
    ]),
  ).toBe(false)
})

it("accepts an unsigned change only if the same admin's next change covers it", async () => {
  const { sign, signatures } = team
  const signed = await sign(ada, 0, 'invite', invitation(newcomer.record))
  const unsigned = { ...signed, signature: NO_BYTES }
  const acceptsWith = async (...rest: LogEntry[]) =>
    (await signatures.verifyChange(unsigned, [unsigned, ...rest])) !== undefined

  const next = await sign(ada, 0, 'remove', [], signed.hash)
  expect(await acceptsWith(next)).toBe(true)
  expect(await acceptsWith()).toBe(false)

  for (const other of [
    { ...next, signature: NO_BYTES },
    await sign(ada, 0, 'remove', [], ZERO_HASH),
    await sign(ada, 0, 'checkpoint', [], signed.hash),
    await sign(ada, 1, 'remove', [], signed.hash),
    await sign(bob, 0, 'remove', [], signed.hash),
    await sign(bob, 1, 'remove', [], signed.hash),
  ]) {
    expect(await acceptsWith(other)).toBe(false)
  }
})

it('accepts the later entries of a run only if they were verified with it', async () => {
  const { sign, append, signatures } = document()
  await append(await sign(ada, 0, 'create', creation(ada.record)))

  const signed = await sign(ada, 0, 'invite', invitation(bob.record))
  const first = { ...signed, signature: NO_BYTES }
  const second = await signatures.sign(ada.key, {
    ...signed,
    version: 2,
    previous: first.hash,
    body: concat(invitation(eve.record)),
  })
  const run = [first, second]

  // Only the last entry of a run has a signature.
  expect(await signatures.verifyChange(signed, [signed, second])).toBeUndefined()
  await append(first, run)

  const forged = await sign(eve, 0, 'invite', invitation(newcomer.record))
  expect(await signatures.verifyChange(forged, run)).toBeUndefined()
  expect(await signatures.verifyChange(second, run)).toBeDefined()
})

it("accepts a group on its admin's word", async () => {
  const { sign, accepts, append } = document()
  await append(await sign(ada, 0, 'create', creation(ada.record)))
  expect(await accepts(await sign(ada, 0, 'group', addition(READ, bob.record)))).toBe(true)
})

it('takes the envelopes that an entry lacks from a second copy, if they were signed', async () => {
  const { acl, sign, append, signatures } = document()
  await append(await sign(ada, 0, 'create', creation(ada.record)))
  await append(await sign(ada, 0, 'add', addition(WRITE, bob.record, bob.proof)))
  const supplies = (index: number, envelopes: Uint8Array[]) =>
    signatures.suppliesMissingEnvelopes({ ...acl.entries[index]!, envelopes })

  expect(await supplies(1, [ENVELOPE])).toBe(true)
  expect(await supplies(1, [ENVELOPE.with(0, 1)])).toBe(false)
  expect([await supplies(0, [ENVELOPE]), await supplies(0, [])]).toEqual([false, false])
})

it('accepts only the envelopes that were signed, and one for each recipient', async () => {
  const { sign, accepts, signatures } = team
  const body = invitation(newcomer.record)
  const entry = await sign(ada, 0, 'invite', body)
  expect(await accepts({ ...entry, envelopes: [ENVELOPE] })).toBe(true)
  expect(await accepts({ ...entry, envelopes: [ENVELOPE.with(0, 1)] })).toBe(false)

  const envelopes = [ENVELOPE, ENVELOPE]
  const padded = await sign(ada, 0, 'invite', body.with(3, await suite.hash.sha256(...envelopes)))
  expect(await accepts({ ...padded, envelopes })).toBe(false)
  expect(await accepts({ ...(await sign(bob, 1, 'leave')), envelopes })).toBe(false)
  expect(await accepts({ ...(await sign(bob, 1, 'leave')), envelopes: [ENVELOPE] })).toBe(false)
  expect(await signatures.verifyLogEntries([{ ...(await sign(bob, 1, 'edit')), envelopes }])).toBe(
    false,
  )
})

it("chains each entry's hash into the log's digest", async () => {
  const edit = await team.sign(bob, 1, 'edit')
  const digest = await suite.hash.sha256(LOG_START.digest, edit.hash)
  expect(await team.signatures.positionAfter(LOG_START, edit)).toEqual({ seq: 1, digest })
})
