// Tests the rules of a document's ACL one by one, without cryptography. Each member's id and
// keys are filled with its number.

import { describe, expect, it } from 'vitest'
import { concat, WireError, Writer } from '../../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import { DocumentAcl } from '../../../../protocol/features/documents/acl.ts'
import { REPLACEMENTS_MAX } from '../../../../protocol/features/documents/acl-rules.ts'
import {
  type AclSlot,
  invitationExpiresAtMs,
  slotKind,
} from '../../../../protocol/features/documents/acl-slot.ts'
import {
  type DocumentRole,
  type EntryKind,
  encodeMemberRecord,
  type LogEntry,
  ROLES,
  ZERO_HASH,
} from '../../../../protocol/features/documents/entry.ts'
import {
  DOCUMENT_MEMBERS_MAX,
  INVITATION_LIFETIME_MS,
} from '../../../../protocol/features/documents/limits.ts'

const idOf = (member: number) => new Writer().u16(member).bytes(new Uint8Array(30)).done()
const [signingKey, sealingKey] = [
  new Uint8Array(SIZES.signaturePublicKey),
  new Uint8Array(SIZES.kemPublicKey),
]
const record = (member: number, access = member) =>
  encodeMemberRecord({ id: idOf(member), signingKey, sealingKey, accessHash: idOf(access) })
const roleByte = (role: DocumentRole) => Uint8Array.of(ROLES.indexOf(role))
const ENVELOPES_HASH = new Uint8Array(SIZES.hash)
const PROOF = new Uint8Array(SIZES.signature)
const PREVIOUS_KEY = new Uint8Array(SIZES.nonce + SIZES.aeadKey + SIZES.tag)

type Draft = readonly [kind: EntryKind, ...body: Uint8Array[]]

const create = (role: DocumentRole): Draft => ['create', roleByte(role), record(0), ZERO_HASH]
const add = (member: number, role: DocumentRole): Draft => [
  'add',
  roleByte(role),
  record(member),
  ENVELOPES_HASH,
]
const invite = (member: number, role: DocumentRole): Draft => [
  'invite',
  roleByte(role),
  record(member),
  Uint8Array.of(0, 0, 0, 9),
  ENVELOPES_HASH,
]
const join = (member: number): Draft => ['join', record(member), ENVELOPES_HASH, PROOF]
const replace = (member: number): Draft => ['replace', record(member), ENVELOPES_HASH, PROOF]
const group = (member: number, role: DocumentRole): Draft => [
  'group',
  roleByte(role),
  record(member),
  ENVELOPES_HASH,
]
const LEAVE: Draft = ['leave']
const DELETE: Draft = ['delete']
const UNDELETE: Draft = ['undelete']

class Acl extends DocumentAcl {
  entry(signer: number, [kind, ...body]: Draft, version = this.version): LogEntry {
    const fields = {
      kind,
      schema: 0,
      version,
      signer,
      previous: this.hashAt(version),
      body: concat(body),
    }

    return {
      ...fields,
      content: NO_BYTES,
      signature: PROOF,
      envelopes: [],
      hash: idOf(1_000 + version),
    }
  }

  accepts(signer: number, draft: Draft): boolean {
    return this.planChange(this.entry(signer, draft)) !== undefined
  }

  append(signer: number, draft: Draft): this {
    const entry = this.entry(signer, draft)
    const change = this.planChange(entry)
    if (change === undefined) {
      throw new Error(`the ACL refused this ${entry.kind} entry`)
    }

    this.apply(entry, change)
    return this
  }

  removal(slots: readonly number[], retained: readonly Uint8Array[] = []): Draft {
    const writer = new Writer().u16(slots.length)
    for (const slot of slots) {
      writer.u16(slot)
    }

    return ['remove', writer.u16(retained.length).done(), ...retained, PREVIOUS_KEY, ENVELOPES_HASH]
  }

  rotate(...removed: number[]): this {
    return this.append(0, this.removal(removed))
  }
}

const [ADMIN, WRITER, READER, INVITATION] = [0, 1, 2, 3]
/** Returns an ACL at version 4, whose members have the same numbers as their slots. */
const team = () =>
  new Acl()
    .append(ADMIN, create('admin'))
    .append(ADMIN, add(WRITER, 'write'))
    .append(ADMIN, add(READER, 'read'))
    .append(ADMIN, invite(INVITATION, 'write'))
/** Returns the ACL of a room's document, in which slot 1 is the group of all writers. */
const room = () => new Acl().append(ADMIN, create('admin')).append(ADMIN, group(WRITER, 'write'))
const numbers = (slots: readonly AclSlot[]) => slots.map(({ number }) => number)

describe('who may change the ACL', () => {
  const drafts = (acl: Acl): Draft[] => [
    create('admin'),
    invite(9, 'read'),
    add(9, 'read'),
    acl.removal([INVITATION]),
    join(9),
    replace(9),
    LEAVE,
    group(9, 'read'),
    DELETE,
    UNDELETE,
    ['edit'],
    ['checkpoint'],
  ]

  const allowed = (acl: Acl, signer: number) =>
    drafts(acl).flatMap((draft) => (acl.accepts(signer, draft) ? [draft[0]] : []))

  it.each([
    ['the only admin', ADMIN, ['invite', 'add', 'remove', 'replace', 'delete']],
    ['a writer', WRITER, ['replace', 'leave']],
    ['a reader', READER, ['replace', 'leave']],
    ['an invitation', INVITATION, ['join']],
    ['a stranger', 4, []],
  ])('%s', (_, signer, kinds) => {
    expect(allowed(team(), signer)).toEqual(kinds)
  })

  it('an empty ACL can only be created, and that of a password-protected document never changes', () => {
    expect(allowed(new Acl(), 0)).toEqual(['create'])
    expect(allowed(new Acl().append(0, create('write')), 0)).toEqual([])
  })

  it('a deleted document only lets members leave or replace their key, and an admin undelete it', () => {
    const acl = team().append(ADMIN, invite(4, 'admin')).append(ADMIN, DELETE)

    expect([ADMIN, WRITER, INVITATION, 4].map((signer) => allowed(acl, signer))).toEqual([
      ['replace', 'undelete'],
      ['replace', 'leave'],
      [],
      [],
    ])
  })

  it("a room's document gets no individual members, and its groups change nothing", () => {
    expect(allowed(room(), ADMIN)).toEqual(['replace', 'group', 'delete'])
    expect(allowed(room(), WRITER)).toEqual([])
  })

  it('an entry must follow the last one, and have no trailing bytes', () => {
    const acl = team()
    const entry = acl.entry(WRITER, LEAVE)
    expect(acl.planChange({ ...entry, version: 3 })).toBeUndefined()
    expect(acl.planChange({ ...entry, previous: acl.hashAt(3) })).toBeUndefined()
    expect(() => acl.planChange({ ...entry, body: ZERO_HASH })).toThrow(WireError)
    expect([0, 1, 4].map((version) => acl.hashAt(version))).toEqual([
      ZERO_HASH,
      idOf(1_000),
      idOf(1_003),
    ])
  })

  it("a new member cannot copy another member's access hash", () => {
    expect(team().accepts(INVITATION, ['join', record(9, READER), ENVELOPES_HASH, PROOF])).toBe(
      false,
    )
  })
})

describe('invitations and additions', () => {
  it("a join uses up the invitation and takes the invitation's role", () => {
    const acl = team()
    expect(acl.slots[INVITATION]?.invitation).toEqual({ by: ADMIN, atSeconds: 9 })
    expect(numbers(acl.members)).toEqual([0, 1, 2])
    acl.append(INVITATION, join(9))
    expect(numbers(acl.active)).toEqual([0, 1, 2, 4])
    const envelope = { epoch: 0, entryIndex: 4, index: 0, hash: ENVELOPES_HASH }
    expect(acl.find(idOf(9))).toMatchObject({ role: 'write', since: 5, envelope })
    expect(acl.accepts(INVITATION, join(10))).toBe(false)
  })

  it('a member can join again only for a higher role', () => {
    expect([ADMIN, WRITER].map((member) => team().accepts(INVITATION, join(member)))).toEqual([
      false,
      false,
    ])
    expect(numbers(team().append(INVITATION, join(READER)).active)).toEqual([0, 1, 4])
  })

  it('an admin cannot invite a member, change its own role, or add an invitation as a member', () => {
    for (const draft of [invite(READER, 'write'), add(ADMIN, 'read'), add(INVITATION, 'read')]) {
      expect(team().accepts(ADMIN, draft)).toBe(false)
    }
  })

  it.each(ROLES)(
    'giving a writer the role %s ends its slot, and needs new keys only if it is a demotion',
    (role) => {
      const acl = team().append(ADMIN, add(WRITER, role))
      expect(numbers(acl.members)).toEqual([0, 2, 4])
      expect(acl.slots[4]).toMatchObject({ role, isAddedByAdmin: true })
      expect(acl.needsNewKeys).toBe(role === 'read')
    },
  )

  /** Appends slots directly, because thousands of entries would take too long. */
  const padded = (length: number, until: number) => {
    const acl = team()
    const filler = {
      ...(acl.slots[READER] as AclSlot),
      id: idOf(99),
      accessHash: idOf(99),
      until,
    }

    while (acl.slots.length < length) {
      acl.slots.push(filler)
    }

    const drafts = [invite(9, 'read'), add(9, 'read'), add(WRITER, 'read'), replace(9)]
    return drafts.map((draft) => acl.accepts(ADMIN, draft))
  }

  it('a full document takes no new members, but its members can still change', () => {
    expect(padded(DOCUMENT_MEMBERS_MAX - 1, Infinity)).toEqual([true, true, true, true])
    expect(padded(DOCUMENT_MEMBERS_MAX, Infinity)).toEqual([false, false, true, true])
  })

  it('an ACL has at most 20,000 slots over its lifetime', () => {
    expect(padded(19_999, 0)).toEqual([true, true, true, true])
    expect(padded(20_000, 0)).toEqual([false, false, false, false])
  })
})

describe('a slot', () => {
  it('belongs to a member, an invitation, a group or a password', () => {
    const acls = [team(), room(), new Acl().append(0, create('write'))]

    expect(acls.map(({ slots }) => slots.map(slotKind))).toEqual([
      ['member', 'member', 'member', 'invitation'],
      ['member', 'group'],
      ['password'],
    ])
  })

  it('is active until an entry ends it', () => {
    const acl = team().append(WRITER, LEAVE)
    const endings = acl.slots.map((slot) => acl.endingEntryOf(slot)?.kind)

    expect([ADMIN, WRITER, 99].map((slot) => acl.isActive(slot))).toEqual([true, false, false])
    expect(endings).toEqual([undefined, 'leave', undefined, undefined])
  })

  it("of an invitation expires by its admin's clock", () => {
    expect(invitationExpiresAtMs({ by: ADMIN, atSeconds: 9 })).toBe(9_000 + INVITATION_LIFETIME_MS)
  })
})

describe('a group', () => {
  it('needs a role and an id of its own, and a document without individual members', () => {
    const drafts = [group(9, 'read'), group(9, 'write'), group(WRITER, 'read')]
    const individuals = new Acl().append(ADMIN, create('admin')).append(ADMIN, add(WRITER, 'write'))

    expect(drafts.map((draft) => room().accepts(ADMIN, draft))).toEqual([true, false, false])
    expect(individuals.accepts(ADMIN, group(9, 'read'))).toBe(false)
  })

  it.each([19_999, 20_000])('counts against the limit of slots, after %i of them', (length) => {
    const acl = room()
    const ended = { ...(acl.slots[WRITER] as AclSlot), until: 0 }
    acl.slots.push(...Array(length - acl.slots.length).fill(ended))

    expect(acl.accepts(ADMIN, group(9, 'read'))).toBe(length < 20_000)
  })
})

describe('a deletion', () => {
  it('lasts until it is undone, even if members leave or replace their key', () => {
    const acl = team().append(ADMIN, DELETE).append(READER, LEAVE).append(WRITER, replace(9))
    expect(acl.deletion).toBe(acl.entries[4])
    expect([acl.append(ADMIN, UNDELETE).isDeleted, new Acl().isDeleted]).toEqual([false, false])
  })

  it('can be made 100 times', () => {
    const acl = team()
    for (let count = 0; count < 100; count++) {
      acl.append(ADMIN, DELETE).append(ADMIN, UNDELETE)
    }

    expect(acl.accepts(ADMIN, DELETE)).toBe(false)
  })
})

describe('key envelopes', () => {
  const envelope = Uint8Array.of(1)
  const missing = (acl: Acl) => acl.missingEnvelopes.map(({ entryIndex }) => entryIndex)

  it('are missing until their entry gets them, or a rotation makes them obsolete', () => {
    const acl = team()
    acl.setEnvelopes(1, [envelope])
    expect([missing(acl), acl.envelopesCompleteUpTo]).toEqual([[2, 3], 2])

    acl.rotate(WRITER).setEnvelopes(4, [envelope, envelope, envelope])
    expect([missing(acl), acl.envelopesCompleteUpTo]).toEqual([[], 5])
    expect(acl.envelopeAt({ epoch: 1, entryIndex: 5, index: 0, hash: ZERO_HASH })).toBeUndefined()
  })

  it('are dropped by a rotation, so that their entries must be stored again', () => {
    const acl = team()
    function toStore(draft: Draft) {
      const entry = { ...acl.entry(ADMIN, draft), envelopes: [envelope] }
      const changed = acl.apply(entry, acl.planChange(entry)!)
      return changed.map(({ version, envelopes }) => [version, envelopes.length])
    }

    expect(toStore(add(9, 'read'))).toEqual([[4, 1]])
    expect(toStore(acl.removal([WRITER]))).toEqual([
      [4, 0],
      [5, 1],
    ])
  })
})

describe('replacing a key', () => {
  it("moves the member's role to a key that is not in use", () => {
    const acl = team().append(WRITER, replace(9))
    expect(acl.successorOf(acl.slots[WRITER])).toMatchObject({
      number: 4,
      role: 'write',
      id: idOf(9),
    })

    expect([acl.slots[READER], undefined].map((slot) => acl.successorOf(slot))).toEqual([
      undefined,
      undefined,
    ])
    expect(numbers(acl.members)).toEqual([0, 2, 4])
    expect(acl.accepts(READER, replace(9))).toBe(false)
  })

  it.each([ADMIN, WRITER])('is limited for everyone but admins (slot %i)', (first) => {
    const acl = team().append(first, replace(4))
    for (let slot = 4; slot < 3 + REPLACEMENTS_MAX; slot++) {
      acl.append(slot, replace(slot + 1))
    }

    expect(acl.accepts(3 + REPLACEMENTS_MAX, replace(99))).toBe(first === ADMIN)
  })

  it('does not hide a member from an admin who knows only its first key', () => {
    const acl = team().append(WRITER, replace(4)).append(4, replace(5)).append(READER, replace(6))
    acl.append(ADMIN, add(WRITER, 'read'))
    const followed = [ADMIN, WRITER, READER, 99].map((member) =>
      numbers(acl.findWithSuccessors(idOf(member))),
    )
    expect(followed).toEqual([[0], [5, 7], [6], []])
  })
})

describe('removals', () => {
  it('start an epoch, with an envelope for everyone who stays', () => {
    const acl = team().rotate(WRITER)
    expect(acl.epochs).toEqual([{ since: 0 }, { since: 5, previousKey: PREVIOUS_KEY }])
    expect([acl.epoch, ...[0, 4, 5, 6].map((version) => acl.epochAt(version))]).toEqual([
      1, 0, 0, 1, 1,
    ])
    expect(acl.slots.map(({ envelope }) => envelope?.epoch)).toEqual([1, 0, 1, 1])
    expect(acl.slots[READER]?.envelope).toMatchObject({ entryIndex: 4, index: 1 })
    expect(numbers(acl.active)).toEqual([0, 2, 3])
  })

  it('cannot remove their signer, or nobody without a reason', () => {
    const acl = team()
    for (const slots of [[ADMIN], []]) {
      expect(acl.accepts(ADMIN, acl.removal(slots))).toBe(false)
    }
  })

  it.each([
    ['leave', LEAVE],
    ['replace', replace(9)],
  ])('must rotate the keys once after a %s entry', (_, draft) => {
    const acl = team().rotate(READER).rotate(INVITATION).append(WRITER, draft)
    expect(acl.needsNewKeys).toBe(true)
    expect(acl.rotate().needsNewKeys).toBe(false)
  })

  it("make a member's entries void, unless the admin retains them", () => {
    const acl = team().rotate(INVITATION).append(READER, LEAVE)
    const isVoid = (signer: number, hash = ZERO_HASH) => acl.isVoid({ signer, hash })
    expect(isVoid(READER)).toBe(false)
    acl.append(ADMIN, acl.removal([WRITER], [idOf(7)]))
    expect([ADMIN, WRITER, READER, 99].map((signer) => isVoid(signer))).toEqual([
      false,
      true,
      true,
      false,
    ])

    expect(isVoid(WRITER, idOf(7))).toBe(false)
  })
})

describe('edits and checkpoints', () => {
  it('only writers and admins may sign them', () => {
    const acl = team()
    const signers = (kind: EntryKind) =>
      [0, 1, 2, 3, 4].filter((slot) => acl.isContentByWriter(acl.entry(slot, [kind])))
    const kinds = ['edit', 'largeEdit', 'checkpoint', 'leave'] as const
    expect(kinds.map(signers)).toEqual([[0, 1], [0, 1], [0, 1], []])
  })

  it('an entry counts only at a version that exists and includes its signer', () => {
    const acl = team().rotate(WRITER)
    const versions = (slot: number) =>
      [0, 1, 2, 3, 4, 5, 6].filter((at) => acl.isContentByWriter(acl.entry(slot, ['edit'], at)))
    expect(versions(WRITER)).toEqual([2, 3, 4])
    expect(versions(ADMIN)).toEqual([1, 2, 3, 4, 5])
  })
})

describe('rewinding', () => {
  it('undoes the later entries, and no others', () => {
    const earlier = () => team().append(READER, LEAVE).append(ADMIN, add(WRITER, 'admin'))
    const acl = earlier().append(INVITATION, join(9))
    expect([acl.rewind(6), acl.rewind(6), acl.rewind(99)]).toEqual([true, false, false])
    expect(acl).toEqual(earlier())
  })

  it('keeps the entry whose signature covers the last removal', () => {
    const acl = team().rotate(READER).append(ADMIN, add(9, 'read')).append(WRITER, LEAVE)
    Object.assign(acl.entries[4] as LogEntry, { signature: NO_BYTES })

    acl.rewind(0)
    expect(acl.version).toBe(6)
  })

  it('stops at the creation or at the last removal', () => {
    const acls = [team(), team().rotate(READER).rotate(WRITER).append(INVITATION, join(9))]
    for (const acl of acls) {
      acl.rewind(0)
    }

    expect(acls.map(({ version }) => version)).toEqual([1, 6])
  })
})
