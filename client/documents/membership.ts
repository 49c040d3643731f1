// This client's place among a document's members: its role, and the keys that it holds. This class
// does no networking. log-reader.ts feeds it the entries that arrive.
//
// The *roster* is the signed list of members and invitations, with a *slot* for each. There are two
// kinds of keys. *Member keys* identify the holder of a slot, and *content keys* encrypt the
// document. Each removal starts a new *epoch*, with new content keys for the remaining slots.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { type EpochKeys, openEpochs } from '../../protocol/documents/crypto/keys.ts'
import { type MemberKeys, memberRecord } from '../../protocol/documents/crypto/member-keys.ts'
import { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import {
  type DocumentRole,
  encodeLogEntry,
  type LogEntry,
  ZERO_HASH,
} from '../../protocol/documents/entry.ts'
import { DocumentRoster } from '../../protocol/documents/roster.ts'
import type { RosterSlot } from '../../protocol/documents/roster-slot.ts'
import type { DocumentAccess, GroupAccess } from './access-types.ts'
import { EntrySigner } from './entry-signer.ts'
import { beginBody, RosterChanges } from './roster-changes.ts'
import type { StoredCopy } from './stored-copy.ts'
import { StoredRoster } from './stored-roster.ts'

export class Membership {
  readonly roster = new DocumentRoster()
  readonly signatures: EntrySignatures
  /** Stores the roster, and knows how much of it the edge has confirmed. */
  readonly storedRoster: StoredRoster
  /** Builds the entries that change the roster. */
  readonly changes: RosterChanges
  /** Signs an entry, by default with our own keys. */
  readonly sign: EntrySigner['sign']
  /** Set for a room's document. */
  readonly room: DocumentAccess['room']
  /** True if this client runs in the application's server. */
  readonly isServer: boolean
  /** The member keys of the identities that the user has replaced, which may still have slots. */
  readonly former: readonly MemberKeys[]
  readonly #suite: Suite
  #memberKeys: MemberKeys
  #group: GroupAccess | undefined
  #invitation: MemberKeys | undefined
  #epochs: EpochKeys[] = []
  /** The slot and epoch for which `#epochs` was last decrypted. */
  #decryptedFor: string | undefined
  #onRosterChange: (() => void) | undefined

  constructor(suite: Suite, access: DocumentAccess, storedCopy: StoredCopy) {
    this.room = access.room
    this.isServer = access.isServer ?? false
    this.former = access.former ?? []
    this.#suite = suite
    this.#memberKeys = access.self
    this.#group = access.group
    this.#invitation = access.invitation

    this.signatures = new EntrySignatures(suite, access.id, this.roster)
    this.storedRoster = new StoredRoster(this.roster, this.signatures, storedCopy)
    this.changes = new RosterChanges(suite, this, storedCopy, access)

    const signer = new EntrySigner(this.roster, this.signatures, () => this.self)
    this.sign = (kind, body, options) => signer.sign(kind, body, options)
  }

  // ---- this client's role and keys --------------------------------------------------------------

  /** The keys that identify us as a member. */
  get self(): MemberKeys {
    return this.#memberKeys
  }

  /**
   * In a room's document, all users with the same role form a group. They share one slot and one
   * `self`, which the application's server replaces in each epoch.
   */
  get group(): GroupAccess | undefined {
    return this.#group
  }

  /** The content keys of each epoch, indexed by epoch number. */
  get epochs(): readonly EpochKeys[] {
    return this.#epochs
  }

  /** Our slot, while we are a member. */
  get slot(): RosterSlot | undefined {
    return this.roster.find(this.self.id)
  }

  /**
   * Our role, if we are a member. A group's role comes first, because the group has no slot between
   * the start of a new epoch and the arrival of its next key.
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

  /** True in a room with a password, whose users all share the creator's slot. */
  get hasPassword(): boolean {
    // Only such a document has a creator with the role `write`. Any other's creator is an admin.
    const [creatorSlot] = this.roster.slots
    return creatorSlot?.role === 'write'
  }

  /** The content keys of the current epoch. */
  get keys(): EpochKeys | undefined {
    return this.epochs[this.roster.epoch]
  }

  /** True if a member or an unused invitation has the role `read`. */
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

    // A member that replaces its identity moves to a new slot, which names the one that it left.
    const previousSlotNumber = slot.replaces?.slot
    const isFormerId = (id: Uint8Array) => former.some((keys) => equalBytes(keys.id, id))
    const formerSlots = roster.slots.filter(
      ({ number, id }) => number === previousSlotNumber || isFormerId(id),
    )

    return formerSlots.some(({ number }) => !roster.isRotatedOut(number))
  }

  /**
   * The content keys that are encrypted for a slot are its *envelope*, which can be missing from
   * an entry. This is true if the roster says where ours should be, but it has not arrived.
   */
  get lacksEnvelope(): boolean {
    const location = this.#findSlotOfAnyOwnKey()?.envelope
    return location !== undefined && this.roster.envelopeAt(location) === undefined
  }

  /** Until we have a slot of our own, we read with that of our invitation or a former identity. */
  #findSlotOfAnyOwnKey(): RosterSlot | undefined {
    const ownKeys = [this.self, this.invitation, ...this.former].filter(
      (keys) => keys !== undefined,
    )
    return ownKeys.map(({ id }) => this.roster.find(id)).find((slot) => slot !== undefined)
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

  /** Loads the stored roster, or creates the document if there is none and `creation` is set. */
  async load(
    stored: readonly Uint8Array[],
    creation: DocumentAccess['creation'],
    confirmedHash: Uint8Array = ZERO_HASH,
  ): Promise<void> {
    await this.storedRoster.load(stored, confirmedHash)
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
    const versionBefore = this.roster.version

    try {
      return await this.storedRoster.add(entries, isAllowed)
    } finally {
      // Even after a failure, the entries before the bad one have been applied.
      await this.openKeys()
      if (this.roster.version > versionBefore) {
        this.#onRosterChange?.()
      }
    }
  }

  /** Decrypts our content keys, unless the roster has no newer ones than before. */
  async openKeys(): Promise<void> {
    // Unlike `this.slot`, this finds our latest slot even if it has ended.
    const slot = this.roster.slots.findLast(({ id }) => equalBytes(id, this.self.id))
    if (slot === undefined) {
      return
    }

    const slotAndEpoch = `${slot.number} ${slot.envelope?.epoch}`
    const isAlreadyDecrypted = slotAndEpoch === this.#decryptedFor
    if (isAlreadyDecrypted || this.lacksEnvelope) {
      return
    }

    this.#epochs = await openEpochs(this.#suite, this.roster, slot, this.self)
    this.#decryptedFor = slotAndEpoch
  }

  /**
   * Replaces the member keys of this client's group. The content keys are forgotten first, because
   * a user whose access has ended may know them.
   */
  async renewGroup(group: GroupAccess): Promise<void> {
    this.#epochs = []
    const next = await group.renew()

    this.#memberKeys = next.self
    this.#group = next.group
    this.#decryptedFor = undefined
  }
}
