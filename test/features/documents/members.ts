// Members of a document that are built from protocol/features/documents alone. Unlike the client,
// they sign whatever a test asks for, and leave it to the receiver to refuse it.

import { concat, equalBytes, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES, SECOND_MS } from '../../../protocol/core/base/units.ts'
import { SIZES, type Suite } from '../../../protocol/core/crypto/suite.ts'
import { DocumentAcl } from '../../../protocol/features/documents/acl.ts'
import type { AclSlot } from '../../../protocol/features/documents/acl-slot.ts'
import { documentId } from '../../../protocol/features/documents/crypto/document-id.ts'
import { EpochKeys, openEpochs } from '../../../protocol/features/documents/crypto/keys.ts'
import {
  type MemberKeys,
  memberKeys,
  memberRecord,
} from '../../../protocol/features/documents/crypto/member-keys.ts'
import { EntrySignatures } from '../../../protocol/features/documents/crypto/signatures.ts'
import {
  type DocumentRole,
  type EntryKind,
  encodeMemberRecord,
  type LogEntry,
  type MemberRecord,
  ROLES,
  ZERO_HASH,
} from '../../../protocol/features/documents/entry.ts'
import { fixedSuite } from '../../core/crypto/golden.ts'

interface SignOptions {
  readonly schema?: number
  readonly signer?: MemberKeys
  readonly envelopes?: readonly Uint8Array[]
}

const beginBody = (role: DocumentRole, record: MemberRecord) =>
  new Writer().u8(ROLES.indexOf(role)).bytes(encodeMemberRecord(record))

/** The methods that are named after a change only build its entry. */
export class Member {
  readonly suite: Suite
  readonly documentId: Uint8Array
  readonly self: MemberKeys
  acl = new DocumentAcl()
  /** The keys that this member can decrypt, by epoch. */
  epochs: EpochKeys[] = []

  constructor(suite: Suite, id: Uint8Array, self: MemberKeys) {
    this.suite = suite
    this.documentId = id
    this.self = self
  }

  get signatures(): EntrySignatures {
    return new EntrySignatures(this.suite, this.documentId, this.acl)
  }

  /** The member's latest slot, even if it has ended. */
  get slot(): AclSlot {
    return this.slotOf(this.self)
  }

  /** The newest keys that the member knows. */
  get keys(): EpochKeys {
    const keys = this.epochs.at(-1)
    if (keys === undefined) {
      throw new Error('this member has no keys')
    }

    return keys
  }

  slotOf({ id }: { readonly id: Uint8Array }): AclSlot {
    const slot = this.acl.slots.findLast((each) => equalBytes(each.id, id))
    if (slot === undefined) {
      throw new Error('this key has never been in the ACL')
    }

    return slot
  }

  /** Adopts an ACL. A member that it does not give any keys keeps its earlier ones. */
  async follow(acl: DocumentAcl): Promise<void> {
    this.acl = acl
    if (acl.find(this.self.id) !== undefined) {
      this.epochs = await openEpochs(this.suite, acl, this.slot, this.self)
    }
  }

  async newKeys(): Promise<MemberKeys> {
    return memberKeys(this.suite, this.suite.random(32))
  }

  sign(kind: EntryKind, body: Uint8Array = NO_BYTES, options: SignOptions = {}): Promise<LogEntry> {
    const { schema = 0, signer = this.self, envelopes } = options
    const fields = {
      kind,
      schema,
      version: this.acl.version,
      signer: kind === 'create' ? 0 : this.slotOf(signer).number,
      previous: kind === 'edit' ? ZERO_HASH : this.#lastHash,
      body,
    }

    return this.signatures.sign(signer.key, fields, envelopes)
  }

  async edit(update: Uint8Array): Promise<LogEntry> {
    return this.sign('edit', await this.keys.seal('edit', update))
  }

  async create(salt: Uint8Array, role: DocumentRole = 'admin'): Promise<LogEntry> {
    const record = await memberRecord(this.suite, this.self)
    return this.sign('create', beginBody(role, record).bytes(salt).done())
  }

  async invite(guest: MemberKeys, role: DocumentRole, nowMs = 0): Promise<LogEntry> {
    const record = await memberRecord(this.suite, guest)
    const { envelopes, hash } = await this.#sealKeysFor(record, role)
    const atSeconds = Math.floor(nowMs / SECOND_MS)
    const body = beginBody(role, record).u32(atSeconds).bytes(hash).done()

    return this.sign('invite', body, { envelopes })
  }

  /** Adds a member or a group, or changes a member's role. */
  async add(
    record: MemberRecord,
    role: DocumentRole,
    { kind = 'add', proof = NO_BYTES }: { kind?: 'add' | 'group'; proof?: Uint8Array } = {},
  ): Promise<LogEntry> {
    const { envelopes, hash } = await this.#sealKeysFor(record, role)
    return this.sign(kind, beginBody(role, record).bytes(hash).bytes(proof).done(), { envelopes })
  }

  /** Moves the slot of `signer`, an invitation or a former key, to `heir`. */
  async takePlace(
    kind: 'join' | 'replace',
    signer: MemberKeys,
    heir = this.self,
  ): Promise<LogEntry> {
    const slot = this.slotOf(signer)
    const epochs = await openEpochs(this.suite, this.acl, slot, signer)
    const record = await memberRecord(this.suite, heir)
    const { envelopes } = await this.#sealKeysFor(record, slot.role, epochs.at(-1))
    const body = await this.signatures.joinBody(heir.key, kind, slot.number, record, envelopes[0])

    return this.sign(kind, body, { signer, envelopes })
  }

  /** Ends these slots, and rotates the keys. The edits with the `retained` hashes stay valid. */
  async remove(ending: AclSlot[], retained: Uint8Array[] = []): Promise<LogEntry> {
    const numbers = ending.map(({ number }) => number)
    const staying = this.acl.active.filter(({ number }) => !numbers.includes(number))

    const secret = this.suite.random(2 * SIZES.aeadKey)
    const newKeys = await EpochKeys.from(this.suite, secret, { isWriter: true })
    const previousKey = await newKeys.seal('previous key', this.keys.readKey)
    const envelopes = await Promise.all(
      staying.map((slot) => newKeys.envelopeFor(slot, this.#lastHash)),
    )

    const body = new Writer().u16(numbers.length)
    for (const number of numbers) {
      body.u16(number)
    }

    body.u16(retained.length).bytes(concat(retained)).bytes(previousKey)
    body.bytes(await this.suite.hash.sha256(concat(envelopes)))

    return this.sign('remove', body.done(), { envelopes })
  }

  get #lastHash(): Uint8Array {
    return this.acl.hashAt(this.acl.version)
  }

  async #sealKeysFor(record: MemberRecord, role: DocumentRole, keys = this.keys) {
    const envelope = await keys.envelopeFor({ ...record, role }, this.#lastHash)
    return { envelopes: [envelope] as const, hash: await this.suite.hash.sha256(envelope) }
  }
}

/** The members of one document, with the real algorithms, fixed randomness and no edge. */
export class Members {
  readonly suite: Suite
  readonly #acl = new DocumentAcl()
  readonly #all: Member[] = []
  #id: Uint8Array = NO_BYTES

  constructor(seed: string) {
    this.suite = fixedSuite(seed)
  }

  async create(): Promise<Member> {
    const [self, salt] = [await this.#newKeys(), this.suite.random(32)]
    this.#id = await documentId(this.suite.hash, self.id, salt)

    const creator = await this.open(self)
    await this.publish(await creator.create(salt))

    return creator
  }

  /** Opens the document, by default as a new identity. */
  async open(self?: MemberKeys): Promise<Member> {
    const member = new Member(this.suite, this.#id, self ?? (await this.#newKeys()))
    await member.follow(this.#acl)
    this.#all.push(member)

    return member
  }

  async admit(admin: Member, role: DocumentRole): Promise<Member> {
    const invitation = await this.#newKeys()
    await this.publish(await admin.invite(invitation, role))

    const guest = await this.open()
    await this.publish(await guest.takePlace('join', invitation))

    return guest
  }

  async publish(entry: LogEntry): Promise<void> {
    const change = await new EntrySignatures(this.suite, this.#id, this.#acl).verifyChange(entry)
    if (change === undefined) {
      throw new Error('the entry was refused')
    }

    this.#acl.apply(entry, change)

    for (const member of this.#all) {
      await member.follow(this.#acl)
    }
  }

  #newKeys() {
    return memberKeys(this.suite, this.suite.random(32))
  }
}
