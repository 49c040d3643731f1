// This client's place in a document's ACL: its role, and the keys that it holds. This class
// verifies and stores the ACL's entries, and signs our own. It does no networking.
//
// Only the edge decides the order of entries. A member could sign two entries for the same version
// and give one of them to a peer, so an entry from a peer is provisional until the edge confirms
// it. A removal is final immediately, because only an admin can sign one.

import { DOCUMENT_SCOPE } from '../../../../protocol/core/access/access.ts'
import { equalBytes, Writer } from '../../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import type { Suite } from '../../../../protocol/core/crypto/suite.ts'
import { DocumentAcl } from '../../../../protocol/features/documents/acl.ts'
import type { AclSlot } from '../../../../protocol/features/documents/acl-slot.ts'
import { type EpochKeys, openEpochs } from '../../../../protocol/features/documents/crypto/keys.ts'
import {
  type MemberKeys,
  memberRecord,
} from '../../../../protocol/features/documents/crypto/member-keys.ts'
import { EntrySignatures } from '../../../../protocol/features/documents/crypto/signatures.ts'
import {
  type DocumentRole,
  type EntryKind,
  encodeLogEntry,
  encodeMemberRecord,
  type LogEntry,
  type MemberRecord,
  ROLES,
  splitIntoRuns,
  ZERO_HASH,
} from '../../../../protocol/features/documents/entry.ts'
import type { LogPage } from '../../../../protocol/features/documents/frames.ts'
import type { MembersView } from '../../../../protocol/features/documents/sync-types.ts'
import type { Storage } from '../../../host/index.ts'
import type { DocumentAccess, GroupAccess, OwningRoom } from './access.ts'
import { FOLDERS } from './storage-keys.ts'

/** Entries name their signer by its slot's number, and the creator's is the first. */
const CREATOR_NUMBER = 0

export interface SignOptions {
  readonly schema?: number

  /** Default: our own keys. */
  readonly signer?: MemberKeys

  readonly envelopes?: readonly Uint8Array[]
}

type Save = (key: string, value: Uint8Array) => void

export class Membership implements MembersView {
  /** The document's id as text. */
  readonly id: string

  readonly suite: Suite
  readonly acl = new DocumentAcl()
  readonly signatures: EntrySignatures
  readonly room: OwningRoom | undefined
  readonly former: readonly MemberKeys[]

  /** The room or document that the user's token must cover, if any. */
  readonly tokenScope: string | undefined

  /** The keys that identify us as a member. A group's are replaced in each epoch. */
  self: MemberKeys
  group: GroupAccess | undefined

  /** The invitation with which this client can join, or get a higher role. */
  invitation: MemberKeys | undefined

  /** The content keys, indexed by epoch. */
  epochs: readonly EpochKeys[] = []

  /** Called when the ACL has new entries. */
  onChange = (): void => {}

  readonly #save: Save

  /** The newest version that the edge has confirmed to this device. */
  #confirmedVersion = 0

  /** The slot and epoch for which `epochs` was last decrypted. */
  #decryptedFor: string | undefined

  #lastEditHash = ZERO_HASH

  constructor(suite: Suite, access: DocumentAccess, save: Save) {
    this.id = toBase64url(access.id)
    this.suite = suite
    this.signatures = new EntrySignatures(suite, access.id, this.acl)
    this.room = access.room
    this.former = access.former ?? []
    this.self = access.self
    this.group = access.group
    this.invitation = access.invitation
    this.#save = save

    // Every user may open their own catalogue.
    this.tokenScope =
      access.room?.name ?? (access.isCatalogue ? undefined : DOCUMENT_SCOPE + this.id)
  }

  // ---- our role and keys ------------------------------------------------------------------------

  /** Our slot, while we are a member. */
  get slot(): AclSlot | undefined {
    return this.acl.find(this.self.id)
  }

  /** A group has no slot between the start of an epoch and the arrival of its next key. */
  get role(): DocumentRole | undefined {
    return this.group?.role ?? this.slot?.role
  }

  /** True with a password or a group. The ACL then does not list the users. */
  get isShared(): boolean {
    // Only the creator of a password's document has the role `write`. Any other is an admin.
    return this.group !== undefined || this.acl.slots[CREATOR_NUMBER]?.role === 'write'
  }

  get keys(): EpochKeys | undefined {
    return this.epochs[this.acl.epoch]
  }

  /** Writers can check a live edit by its MAC, but readers need a signature. */
  get hasReaders(): boolean {
    return this.acl.active.some(({ role }) => role === 'read')
  }

  get mustRotate(): boolean {
    const { acl, slot, former } = this
    if (slot?.role !== 'admin') {
      return false
    }

    // A member that replaces its identity moves to a new slot, which names the one that it left.
    const isFormerSlot = ({ number, id }: AclSlot) =>
      number === slot.replaces?.slot || former.some((keys) => equalBytes(keys.id, id))

    return acl.slots.some((other) => isFormerSlot(other) && !acl.isRotatedOut(other.number))
  }

  get lacksEnvelope(): boolean {
    // Until we have a slot of our own, we read with that of our invitation or a former identity.
    const ownKeys = [this.self, this.invitation, ...this.former]
    const location = ownKeys.map((keys) => keys && this.acl.find(keys.id)).find(Boolean)?.envelope

    return location !== undefined && this.acl.envelopeAt(location) === undefined
  }

  /** Decrypts our content keys, unless the ACL has no newer ones than before. */
  async #openKeys(): Promise<void> {
    // Unlike `this.slot`, this finds our latest slot even if it has ended.
    const slot = this.acl.slots.findLast(({ id }) => equalBytes(id, this.self.id))
    const slotAndEpoch = `${slot?.number} ${slot?.envelope?.epoch}`

    if (slot !== undefined && slotAndEpoch !== this.#decryptedFor && !this.lacksEnvelope) {
      this.epochs = await openEpochs(this.suite, this.acl, slot, this.self)
      this.#decryptedFor = slotAndEpoch
    }
  }

  /**
   * Fetches our group's current key, and resolves to true if it is new. The content keys are
   * forgotten first, because a user whose access has ended may know them.
   */
  async renewGroupKey(): Promise<boolean> {
    const oldId = this.self.id
    this.epochs = []
    this.#decryptedFor = undefined

    Object.assign(this, await this.group?.renew())
    return !equalBytes(this.self.id, oldId)
  }

  /**
   * Each entry names the hash of an earlier one. For an edit, that is this tab's previous edit, so
   * that its latest signature covers all of them.
   */
  async sign(
    kind: EntryKind,
    body: Uint8Array,
    { schema = 0, signer = this.self, envelopes = [] }: SignOptions = {},
  ): Promise<LogEntry> {
    const { acl } = this
    const { version } = acl
    const isEdit = kind === 'edit' || kind === 'largeEdit'
    const previous = isEdit ? this.#lastEditHash : acl.hashAt(version)

    // The signer of `create` is not in the ACL yet. Any other entry by a non-member gets the
    // creator's number too, and everyone refuses it, because it lacks an active member's signature.
    const slotNumber = acl.find(signer.id)?.number ?? CREATOR_NUMBER

    const fields = { kind, schema, version, signer: slotNumber, previous, body }
    const entry = await this.signatures.sign(signer.key, fields, envelopes)
    if (isEdit) {
      this.#lastEditHash = entry.hash
    }

    return entry
  }

  // ---- following the ACL ------------------------------------------------------------------------

  /** Loads the stored ACL, or creates the document if there is none and `creation` is set. */
  async load(storage: Storage, creation: DocumentAccess['creation']): Promise<void> {
    const { acl } = this
    const stored = await storage.list(`${FOLDERS.acl}${this.id}/`)
    const confirmedHash = stored.find(([key]) => key === this.#confirmedKey)?.[1] ?? ZERO_HASH

    // Their signatures were verified when they arrived. An entry that `dropUnconfirmed` has left in
    // storage may no longer fit the chain, and is skipped.
    const encoded = stored.filter(([key]) => key !== this.#confirmedKey)
    for (const entry of await Promise.all(
      encoded.map(([, bytes]) => this.signatures.parse(bytes)),
    )) {
      const change = acl.planChange(entry)
      if (change !== undefined) {
        acl.apply(entry, change)
      }
    }

    this.#confirmedVersion =
      1 + acl.entries.findIndex(({ hash }) => equalBytes(hash, confirmedHash))

    if (acl.version > 0 || creation === undefined) {
      return this.#openKeys()
    }

    // The entry's content is deterministic, so every device creates the same one.
    const record = await memberRecord(this.suite, this.self)
    const body = beginBody(creation.role, record).bytes(creation.salt).done()
    await this.add([encodeLogEntry(await this.sign('create', body))])
  }

  /** Catches up with the ACL of a page from the edge. */
  async readPage(page: LogPage): Promise<'complete' | 'incomplete' | 'conflict'> {
    const { acl } = this
    if (!(await this.add(page.acl))) {
      return this.#reportConflict()
    }
    if (page.aclVersion > acl.version) {
      return 'incomplete'
    }

    // The same hash at the edge's version proves that both ACLs have the same entries.
    if (!equalBytes(acl.hashAt(page.aclVersion), page.aclHash)) {
      return this.#reportConflict()
    }

    if (page.aclVersion > this.#confirmedVersion) {
      this.#confirmedVersion = page.aclVersion
      this.#save(this.#confirmedKey, page.aclHash.slice())
    }

    return 'complete'
  }

  /**
   * The backend adds a room's first groups again on an edge that has lost them, and a restore then
   * brings back the original entries. Both grant the same keys, so ours may be dropped.
   */
  #reportConflict(): 'conflict' {
    if (this.acl.isInitial) {
      this.#confirmedVersion = Math.min(this.#confirmedVersion, 1)
    }

    return 'conflict'
  }

  /**
   * Verifies, applies and stores entries. Resolves to false at the first one that is forged, is not
   * allowed, or conflicts with one that we already have.
   */
  async add(encoded: readonly Uint8Array[], isAllowed?: (entry: LogEntry) => boolean) {
    const versionBefore = this.acl.version

    try {
      return await this.#addEntries(encoded, isAllowed)
    } finally {
      // Even after a failure, the entries before the bad one have been applied.
      await this.#openKeys()
      if (this.acl.version > versionBefore) {
        this.onChange()
      }
    }
  }

  async #addEntries(encoded: readonly Uint8Array[], isAllowed?: (entry: LogEntry) => boolean) {
    const { acl, signatures } = this
    const entries = await Promise.all(encoded.map((bytes) => signatures.parse(bytes)))

    // An entry states the version that it builds on, and so creates the next one.
    const isKnown = ({ hash, version }: LogEntry) => equalBytes(hash, acl.hashAt(version + 1))

    // An entry that we have may now come with envelopes that we lack.
    for (const entry of entries.filter(isKnown)) {
      if (await signatures.suppliesMissingEnvelopes(entry)) {
        this.#saveEntries([acl.setEnvelopes(entry.version, entry.envelopes)])
      }
    }

    for (const run of splitIntoRuns(entries.filter((entry) => !isKnown(entry)))) {
      for (const entry of run) {
        const change = await signatures.verifyChange(entry, run)
        if (change === undefined || isAllowed?.(entry) === false) {
          return false
        }

        this.#saveEntries(acl.apply(entry, change))
      }
    }

    return true
  }

  #saveEntries(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      this.#save(`${FOLDERS.acl}${this.id}/${entry.version}`, encodeLogEntry(entry).slice())
    }
  }

  get #confirmedKey(): string {
    return `${FOLDERS.acl}${this.id}/confirmed`
  }

  get isConfirmed(): boolean {
    return this.#confirmedVersion >= this.acl.version
  }

  /** Returns true if there were any. Their stored copies are overwritten by the edge's entries. */
  dropUnconfirmed(): boolean {
    return this.acl.rewind(this.#confirmedVersion)
  }
}

/** The body of an entry that grants a role begins with that role and the member's public keys. */
export function beginBody(role: DocumentRole, record: MemberRecord): Writer {
  return new Writer().u8(ROLES.indexOf(role)).bytes(encodeMemberRecord(record))
}
