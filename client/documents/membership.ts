// This client's membership in a document: the verified roster of members, its role there, and the
// keys that it can decrypt. This class does no networking. log-reader.ts feeds it the entries that
// arrive.
//
// Only the edge decides the order of roster entries. A member could sign two entries for the same
// version and give one of them to a peer, so an entry from a peer is provisional until the edge
// confirms it. A removal is final immediately, because only an admin can sign one.
//
// Each member or invitation has a *slot* in the roster. In a room's document, all users with the
// same role share one, called a *group*. Each removal starts a new epoch, whose keys are encrypted
// for each slot in an *envelope*. A user who has replaced their identity may still have a slot
// under the former one.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import {
  type EpochKeys,
  type MemberKeys,
  memberRecord,
  openEpochs,
} from '../../protocol/documents/crypto/keys.ts'
import { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import {
  type DocumentRole,
  type EntryKind,
  encodeLogEntry,
  type LogEntry,
  splitIntoRuns,
  ZERO_HASH,
} from '../../protocol/documents/entry.ts'
import { DocumentRoster } from '../../protocol/documents/roster.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import type { DocumentAccess, GroupAccess } from './access-types.ts'
import { beginBody, RosterChanges, type SignOptions } from './roster-changes.ts'
import type { StoredCopy } from './stored-copy.ts'

export class Membership {
  readonly roster = new DocumentRoster()
  readonly signatures: EntrySignatures
  /** Builds the entries that change the roster. */
  readonly changes: RosterChanges
  readonly room: DocumentAccess['room']
  /** True if this client runs in the application's server. */
  readonly isServer: boolean
  /** True if this client undoes a deletion, instead of erasing its copy. */
  readonly wantsUndelete: boolean
  readonly former: readonly MemberKeys[]
  readonly #suite: Suite
  readonly #storedCopy: StoredCopy
  #self: MemberKeys
  #group: GroupAccess | undefined
  #invitation: MemberKeys | undefined
  #epochs: EpochKeys[] = []
  #onRosterChange: (() => void) | undefined
  /** The slot and epoch for which `epochs` was last decrypted. */
  #decryptedFor: string | undefined
  /** The newest version that the edge has confirmed to this device. */
  #confirmedVersion = 0
  /** The hash of the last edit that this tab signed. */
  #lastEditHash = ZERO_HASH

  constructor(suite: Suite, access: DocumentAccess, storedCopy: StoredCopy) {
    const { id, self, invitation, former = [], room, group } = access
    this.signatures = new EntrySignatures(suite, id, this.roster)
    this.changes = new RosterChanges(suite, this, storedCopy)
    this.#self = self
    this.#group = group
    this.room = room
    this.isServer = access.isServer ?? false
    this.wantsUndelete = access.wantsUndelete ?? false
    this.former = former
    this.#invitation = invitation
    this.#suite = suite
    this.#storedCopy = storedCopy
  }

  // ---- this client's role and keys --------------------------------------------------------------

  /** In a room's document, these are the keys of our `group`, and change with each rotation. */
  get self(): MemberKeys {
    return this.#self
  }

  get group(): GroupAccess | undefined {
    return this.#group
  }

  /** The keys of each epoch, indexed by epoch number. */
  get epochs(): readonly EpochKeys[] {
    return this.#epochs
  }

  get slot(): RosterSlot | undefined {
    return this.roster.find(this.self.id)
  }

  /**
   * A rotation ends a group's slot. Its users keep the group's role while they fetch the next key.
   */
  get role(): DocumentRole | undefined {
    return this.group?.role ?? this.slot?.role
  }

  get isWriter(): boolean {
    return this.role !== undefined && !this.isReader
  }

  get isReader(): boolean {
    return this.role === 'read'
  }

  /** True for a password-protected document, whose users share the creator's slot. */
  get hasPassword(): boolean {
    return this.roster.slots[0]?.role === 'write'
  }

  /** False while the roster has entries that the edge has not confirmed, and may still refuse. */
  get isConfirmed(): boolean {
    return this.#confirmedVersion >= this.roster.version
  }

  /** The keys of the current epoch. */
  get keys(): EpochKeys | undefined {
    return this.epochs[this.roster.epoch]
  }

  /**
   * True if anyone has the role `read`. Edits that are sent straight to other clients then need a
   * signature, because readers lack the key of the MAC that writers otherwise use. Unused
   * invitations count, so that edits are already signed when the guest joins.
   */
  get hasReaders(): boolean {
    return this.roster.active.some(({ role }) => role === 'read')
  }

  /**
   * True if this is an admin whose former identity, which may have been stolen, still knows the
   * current keys. This client must send no edits until it has rotated them. Otherwise an edge that
   * helps the thief could refuse the rotation, and let the thief go on reading.
   */
  get mustRotate(): boolean {
    const { roster, slot, former } = this
    if (slot?.role !== 'admin') {
      return false
    }

    const isFormer = ({ number, id }: RosterSlot) =>
      number === slot.replaces?.slot || former.some((keys) => equalBytes(keys.id, id))
    return roster.slots.some((other) => !roster.isRotatedOut(other.number) && isFormer(other))
  }

  /** True if an entry has arrived without the envelope that this client needs. */
  get lacksEnvelope(): boolean {
    const { roster, self, invitation, former } = this
    const candidates = [self, invitation, ...former].filter((keys) => keys !== undefined)
    const slot = candidates.map(({ id }) => roster.find(id)).find((found) => found !== undefined)

    return slot?.envelope !== undefined && roster.envelopeAt(slot.envelope) === undefined
  }

  // ---- the invitation ---------------------------------------------------------------------------

  /** The invitation with which this client can join, or get a higher role. */
  get invitation(): MemberKeys | undefined {
    return this.#invitation
  }

  acceptInvitation(invitation: MemberKeys): void {
    this.#invitation = invitation
  }

  /** Call this once the edge has refused the invitation. */
  discardInvitation(): void {
    this.#invitation = undefined
  }

  // ---- following the roster ---------------------------------------------------------------------

  /** Sets the one listener that is called when the roster has new entries. */
  setRosterListener(listener: () => void): void {
    this.#onRosterChange = listener
  }

  /**
   * Loads the stored roster entries, which were verified when they arrived. Creates the document if
   * there are no entries and `creation` is set. `confirmedHash` is that of the newest entry that
   * the edge has confirmed.
   */
  async load(
    stored: readonly Uint8Array[],
    creation: DocumentAccess['creation'],
    confirmedHash: Uint8Array = ZERO_HASH,
  ): Promise<void> {
    const entries = await Promise.all(stored.map((bytes) => this.signatures.parse(bytes)))
    for (const entry of entries) {
      const change = this.roster.check(entry)
      if (change !== undefined) {
        this.roster.apply(entry, change)
      }
    }

    const confirmed = this.roster.entries.findIndex(({ hash }) => equalBytes(hash, confirmedHash))
    this.#confirmedVersion = confirmed === -1 ? 0 : confirmed + 1

    if (this.roster.version > 0 || creation === undefined) {
      return
    }

    // The entry's content is deterministic, so every device creates the same one.
    const record = await memberRecord(this.#suite, this.self)
    const body = beginBody(creation.role, record).bytes(creation.salt).done()
    const entry = await this.sign('create', body)
    await this.add([encodeLogEntry(entry)])
  }

  /**
   * Verifies and applies roster entries. Resolves to false if an entry is forged, is not allowed,
   * or conflicts with one that this client already has.
   */
  async add(
    entries: readonly Uint8Array[],
    isAllowed?: (entry: LogEntry) => boolean,
  ): Promise<boolean> {
    const { roster, signatures } = this
    const versionBefore = roster.version

    try {
      const parsed = await Promise.all(entries.map((bytes) => signatures.parse(bytes)))

      // An entry states the version that it builds on, and so creates the next one.
      const isKnown = ({ hash, version }: LogEntry) => equalBytes(hash, roster.hashAt(version + 1))

      // An entry that we have may now come with envelopes that we lack.
      for (const entry of parsed.filter(isKnown)) {
        if (await signatures.bringsEnvelopes(entry)) {
          this.#save([roster.setEnvelopes(entry.version, entry.envelopes)])
        }
      }

      // A run is a series of entries that are all proven by the signature on the last one.
      const newEntries = parsed.filter((entry) => !isKnown(entry))
      for (const run of splitIntoRuns(newEntries)) {
        for (const entry of run) {
          const change = await signatures.verifyChange(entry, run)
          if (change === undefined || isAllowed?.(entry) === false) {
            return false
          }

          this.#save(roster.apply(entry, change))
        }
      }

      return true
    } finally {
      await this.openKeys()
      if (roster.version > versionBefore) {
        this.#onRosterChange?.()
      }
    }
  }

  #save(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      this.#storedCopy.saveRosterEntry(entry.version, encodeLogEntry(entry).slice())
    }
  }

  /** Records that the edge's roster matches this client's roster up to the given version. */
  confirm(version: number): void {
    if (version <= this.#confirmedVersion) {
      return
    }

    this.#confirmedVersion = version
    this.#storedCopy.saveConfirmedHash(this.roster.hashAt(version))
  }

  /**
   * Discards the roster entries that the edge has not confirmed, and returns true if there were
   * any. Their stored copies are overwritten when the edge's entries arrive.
   */
  dropProvisional(): boolean {
    return this.roster.rewind(this.#confirmedVersion)
  }

  /** Decrypts this client's keys, unless the roster has no newer ones than before. */
  async openKeys(): Promise<void> {
    const slot = this.roster.slots.findLast(({ id }) => equalBytes(id, this.self.id))
    const slotAndEpoch = `${slot?.number} ${slot?.envelope?.epoch}`
    if (slot === undefined || slotAndEpoch === this.#decryptedFor || this.lacksEnvelope) {
      return
    }

    this.#epochs = await openEpochs(this.#suite, this.roster, slot, this.self)
    this.#decryptedFor = slotAndEpoch
  }

  /**
   * Replaces the key of this client's group. The old keys are forgotten first, because a user whose
   * access has ended may know them.
   */
  async renewGroup(group: GroupAccess): Promise<void> {
    this.#epochs = []
    const next = await group.renew()

    this.#self = next.self
    this.#group = next.group
    this.#decryptedFor = undefined
  }

  // ---- signing ----------------------------------------------------------------------------------

  /**
   * Signs an entry. A tab's edits form a hash chain, so its latest signature covers all of them.
   */
  async sign(
    kind: EntryKind,
    body: Uint8Array,
    { schema = 0, signer = this.self, envelopes = [] }: SignOptions = {},
  ): Promise<LogEntry> {
    const { roster } = this
    const isEdit = kind === 'edit' || kind === 'largeEdit'
    const fields = {
      kind,
      schema,
      version: roster.version,
      signer: roster.find(signer.id)?.number ?? 0,
      previous: isEdit ? this.#lastEditHash : roster.hashAt(roster.version),
      body,
    }

    const entry = await this.signatures.sign(signer.key, fields, envelopes)
    if (isEdit) {
      this.#lastEditHash = entry.hash
    }

    return entry
  }
}
