// This client's membership in a document: the verified roster, the keys it can decrypt, and the
// roster entries it signs. This class does no networking. log-sync.ts feeds it the entries that
// arrive, and uploads the ones that it builds.
//
// Only the edge decides the order of roster entries. A member could sign two entries for the same
// version and give one of them to a peer, so an entry from a peer is provisional until the edge
// confirms it. A removal is final immediately, because only an admin can sign one.
//
// The *roster* is the document's signed list of members and invitations, with a *slot* for each.
// Its *version* is its number of entries. Each removal *rotates* the keys, which starts a new
// *epoch*, and an *envelope* holds an epoch's keys, encrypted for one slot. A *former* identity is
// one that this user has replaced. In a room's document, all users with the same role share one
// slot, called a *group*.

import { concat, equalBytes, Writer } from '../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { NO_BYTES, SECOND_MS } from '../../protocol/core/base/units.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import {
  EpochKeys,
  type MemberKeys,
  memberRecord,
  openEpochs,
} from '../../protocol/documents/crypto/keys.ts'
import { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import {
  type DocumentRole,
  type EntryKind,
  encodeLogEntry,
  encodeMemberRecord,
  type GroupRole,
  isLowerRole,
  type LogEntry,
  type MemberRecord,
  ROLES,
  splitIntoRuns,
  ZERO_HASH,
} from '../../protocol/documents/entry.ts'
import { DOCUMENT_MEMBERS_MAX, INVITATION_LIFETIME_MS } from '../../protocol/documents/limits.ts'
import { DocumentRoster, type RosterSlot } from '../../protocol/documents/roster.ts'
import type { DocumentAccess, GroupAccess } from './access-types.ts'
import type { DeviceLog } from './device-log.ts'

/**
 * When members are removed, at most this number of their log entries stay valid. The other entries
 * become void, and the remaining writers append their content again.
 */
const RETAINED_ENTRIES_MAX = 8_192

/**
 * `signature` is the identity's signature over its sealing key. Keys that come from the roster need
 * none.
 */
export type PublishedIdentity = Omit<MemberRecord, 'accessHash'> & {
  readonly signature?: Uint8Array
}

interface SignOptions {
  readonly schema?: number
  /** Default: this client's own keys. */
  readonly signer?: MemberKeys
  readonly envelopes?: readonly Uint8Array[]
}

export class Membership {
  readonly roster = new DocumentRoster()
  readonly signatures: EntrySignatures
  /** In a room's document, this and `group` change with each rotation. */
  self: MemberKeys
  group: GroupAccess | undefined
  readonly room: DocumentAccess['room']
  readonly isServer: boolean
  readonly former: readonly MemberKeys[]
  /** The invitation that this client can join with. Cleared once the edge has refused it. */
  invitation: MemberKeys | undefined
  /** True if this client undoes a deletion, instead of erasing its copy. */
  wantsUndelete = false
  /** The keys of each epoch, indexed by epoch number. */
  epochs: EpochKeys[] = []
  onChange = () => {}
  readonly #suite: Suite
  readonly #device: DeviceLog
  /** The slot and epoch for which `epochs` was last decrypted. */
  #decryptedFor: string | undefined
  /** The newest version that the edge has confirmed to this device. */
  #confirmedVersion = 0
  /** The hash of the last edit that this tab signed. */
  #lastEditHash = ZERO_HASH

  constructor(
    suite: Suite,
    { id, self, invitation, former = [], room, group, isServer = false }: DocumentAccess,
    device: DeviceLog,
  ) {
    this.signatures = new EntrySignatures(suite, id, this.roster)
    this.self = self
    this.group = group
    this.room = room
    this.isServer = isServer
    this.former = former
    this.invitation = invitation
    this.#suite = suite
    this.#device = device
  }

  // ---- this client's role and keys --------------------------------------------------------------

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
    return (this.role ?? 'read') !== 'read'
  }

  get isReader(): boolean {
    return this.role === 'read'
  }

  /**
   * True for a password-protected document, whose users share the creator's slot. In all other
   * documents, the creator is an admin.
   */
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
   * True if anyone has the role `read`. Live edits then need a signature, because readers cannot
   * check the MAC. Unused invitations count, so that edits are already signed when the guest joins.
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
    const hasCurrentKeys = ({ until }: RosterSlot) => until > roster.epochSince

    return roster.slots.some((other) => hasCurrentKeys(other) && isFormer(other))
  }

  /** True if an entry has arrived without the envelope that this client needs. */
  get lacksEnvelope(): boolean {
    const { roster, self, invitation, former } = this
    const candidates = [self, invitation, ...former].filter((keys) => keys !== undefined)
    const slot = candidates.map(({ id }) => roster.find(id)).find((found) => found !== undefined)

    return slot?.envelope !== undefined && roster.envelopeAt(slot.envelope) === undefined
  }

  get #lastHash(): Uint8Array {
    return this.roster.hashAt(this.roster.version)
  }

  // ---- following the roster ---------------------------------------------------------------------

  /**
   * Loads the stored roster entries, which were verified when they arrived. Creates the document if
   * there are no entries and `creation` is set. `confirmed` is the hash of the newest entry that
   * the edge has confirmed.
   */
  async load(
    stored: readonly Uint8Array[],
    creation: DocumentAccess['creation'],
    confirmed: Uint8Array = ZERO_HASH,
  ): Promise<void> {
    const entries = await Promise.all(stored.map((bytes) => this.signatures.parse(bytes)))
    for (const entry of entries) {
      const change = this.roster.check(entry)
      if (change !== undefined) {
        this.roster.apply(entry, change)
      }
    }

    this.#confirmedVersion =
      this.roster.entries.findIndex(({ hash }) => equalBytes(hash, confirmed)) + 1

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
      const isKnown = ({ hash, version }: LogEntry) => equalBytes(hash, roster.hashAt(version + 1))

      // An entry that we have may now come with envelopes that we lack.
      for (const entry of parsed.filter(isKnown)) {
        if (await signatures.bringsEnvelopes(entry)) {
          this.#save([roster.setEnvelopes(entry.version, entry.envelopes)])
        }
      }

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
        this.onChange()
      }
    }
  }

  #save(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      this.#device.saveRosterEntry(entry.version, encodeLogEntry(entry).slice())
    }
  }

  /** Records that the edge's roster matches this client's roster up to the given version. */
  confirm(version: number): void {
    if (version <= this.#confirmedVersion) {
      return
    }

    this.#confirmedVersion = version
    this.#device.saveConfirmedHash(this.roster.hashAt(version))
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

    this.epochs = await openEpochs(this.#suite, this.roster, slot, this.self)
    this.#decryptedFor = slotAndEpoch
  }

  /**
   * Replaces the key of this client's group. The old keys are forgotten first, because a user whose
   * access has ended may know them.
   */
  async renewGroup(group: GroupAccess): Promise<void> {
    this.epochs = []
    const next = await group.renew()

    this.self = next.self
    this.group = next.group
    this.#decryptedFor = undefined
  }

  // ---- making entries ---------------------------------------------------------------------------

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
      previous: isEdit ? this.#lastEditHash : this.#lastHash,
      body,
    }

    const entry = await this.signatures.sign(signer.key, fields, envelopes)
    if (isEdit) {
      this.#lastEditHash = entry.hash
    }

    return entry
  }

  // Each method below resolves to the entry that makes its change, or to undefined if there is
  // nothing to change.

  async invite(
    guest: MemberKeys,
    role: DocumentRole,
    nowMs: number,
  ): Promise<LogEntry | undefined> {
    if (this.roster.slots.some(({ id }) => equalBytes(id, guest.id))) {
      return undefined
    }

    const keys = this.#requireAdminKeys()
    this.#checkCapacity()

    const record = await memberRecord(this.#suite, guest)
    const envelope = await keys.envelopeFor({ ...record, role }, this.#lastHash)
    const envelopeHash = await this.#suite.hash.sha256(envelope)

    const atSeconds = Math.floor(nowMs / SECOND_MS)
    const body = beginBody(role, record).u32(atSeconds).bytes(envelopeHash).done()
    return this.sign('invite', body, { envelopes: [envelope] })
  }

  /**
   * Adds an identity by its published keys. If it is already a member, possibly under a newer key,
   * this changes its role instead. `previousIds` are the user's earlier identities. A thief may
   * hold those, so their slots can be demoted but are never promoted.
   *
   * An entry changes one slot, so the caller repeats the call until it resolves to undefined.
   */
  async addMember(
    identity: PublishedIdentity,
    role: DocumentRole,
    nowMs: number,
    previousIds: readonly Uint8Array[] = [],
  ): Promise<LogEntry | undefined> {
    const keys = this.#requireAdminKeys()
    const own = this.roster.follow(identity.id)
    const previous = previousIds.flatMap((id) => this.roster.follow(id))
    const slotToChange =
      own.find((slot) => slot.role !== role) ??
      previous.find((slot) => isLowerRole(role, slot.role))

    // The member already has this role. But a demotion is complete only after a rotation, because
    // until then the member still has the write key.
    if (slotToChange === undefined && own.length > 0) {
      const wasDemoted = [...own, ...previous].some(({ isDemoted }) => isDemoted)
      return wasDemoted ? this.remove(undefined, nowMs) : undefined
    }

    if (slotToChange === this.slot) {
      throw new WaypostError('not-allowed', 'an admin cannot change their own role')
    }

    if (slotToChange === undefined) {
      this.#checkCapacity()
    }

    // A member's record has the hash of the *access key* with which it opens the socket. We do not
    // know a new member's, so the edge admits it by its peer id. We fill the field with random
    // bytes, because the roster refuses a hash that another member already has.
    const record = slotToChange ?? { ...identity, accessHash: this.#suite.random(SIZES.hash) }
    const envelope = await keys.envelopeFor({ ...record, role }, this.#lastHash)
    const envelopeHash = await this.#suite.hash.sha256(envelope)
    const proof = slotToChange ? NO_BYTES : (identity.signature ?? NO_BYTES)

    const body = beginBody(role, record).bytes(envelopeHash).bytes(proof).done()
    return this.sign('add', body, { envelopes: [envelope] })
  }

  async addGroup(keys: MemberKeys, role: GroupRole): Promise<LogEntry | undefined> {
    if (this.roster.find(keys.id) !== undefined) {
      return undefined
    }

    const record = await memberRecord(this.#suite, keys)
    const envelope = await this.#requireAdminKeys().envelopeFor({ ...record, role }, this.#lastHash)
    const envelopeHash = await this.#suite.hash.sha256(envelope)

    const body = beginBody(role, record).bytes(envelopeHash).done()
    return this.sign('group', body, { envelopes: [envelope] })
  }

  async removeGroups(nowMs: number): Promise<LogEntry | undefined> {
    const groups = this.roster.active.filter(({ isGroup }) => isGroup)
    return groups.length > 0 ? this.#rotate(groups, nowMs) : undefined
  }

  /** Uses this client's invitation, if it has one that is still in the roster. */
  async join(): Promise<LogEntry | undefined> {
    const { invitation, roster, slot } = this
    const offered = invitation && roster.find(invitation.id)
    if (invitation === undefined || offered === undefined) {
      return undefined
    }

    // A member uses an invitation only to get a higher role.
    if (slot !== undefined && !isLowerRole(slot.role, offered.role)) {
      return undefined
    }

    return this.#takePlace('join', offered, invitation)
  }

  /**
   * Moves the membership of a former identity to this one. If both are members, the one with the
   * lower role leaves first.
   */
  async takeOver(): Promise<LogEntry | undefined> {
    const { roster, slot, self } = this
    const signer = this.former.find(({ id }) => roster.find(id))
    const old = signer && roster.find(signer.id)
    if (signer === undefined || old === undefined) {
      return undefined
    }

    if (slot !== undefined) {
      const leaver = isLowerRole(slot.role, old.role) ? self : signer
      return this.sign('leave', NO_BYTES, { signer: leaver })
    }

    return this.#takePlace('replace', old, signer)
  }

  /**
   * Builds the entry that replaces an invitation or a former identity with this client, which
   * inherits its role and keys.
   */
  async #takePlace(kind: 'join' | 'replace', slot: RosterSlot, signer: MemberKeys) {
    const { roster, self, signatures } = this
    const epochs = await openEpochs(this.#suite, roster, slot, signer)
    const keys = epochs[roster.epoch]
    if (keys === undefined) {
      return undefined
    }

    const record = await memberRecord(this.#suite, self)
    const envelope = await keys.envelopeFor({ ...record, role: slot.role }, this.#lastHash)
    const body = await signatures.joinBody(self.key, kind, slot.number, record, envelope)

    return this.sign(kind, body, { signer, envelopes: [envelope] })
  }

  async leave(): Promise<LogEntry | undefined> {
    const { slot, roster } = this
    if (slot === undefined) {
      return undefined
    }

    const hasOtherAdmin = roster.members.some((other) => other !== slot && other.role === 'admin')
    if (!hasOtherAdmin) {
      throw new WaypostError('not-allowed', 'the last admin cannot leave', {
        hint: 'Invite another admin first, or delete the document with `delete()`.',
      })
    }

    return this.sign('leave', NO_BYTES)
  }

  async delete(): Promise<LogEntry> {
    this.#requireAdminKeys('delete the document')
    return this.sign('delete', NO_BYTES)
  }

  async undelete(): Promise<LogEntry | undefined> {
    const isDue = this.wantsUndelete && this.slot?.role === 'admin'
    return isDue ? this.sign('undelete', NO_BYTES) : undefined
  }

  /**
   * Removes a member or an invitation and rotates the keys. Without an id, it removes no member,
   * and rotates the keys only if a member has left, been demoted or replaced its key, and this
   * client is an admin.
   */
  async remove(id: Uint8Array | undefined, nowMs: number): Promise<LogEntry | undefined> {
    const { roster } = this
    if (id === undefined) {
      const isDue = roster.needsNewKeys && this.slot?.role === 'admin'
      return isDue ? this.#rotate([], nowMs) : undefined
    }

    const [target] = roster.follow(id)
    return target === undefined ? undefined : this.#rotate([target], nowMs)
  }

  /**
   * Builds the `remove` entry that ends these slots, and gives new keys to all that stay. Expired
   * invitations end with them.
   */
  async #rotate(removed: readonly RosterSlot[], nowMs: number): Promise<LogEntry> {
    const oldKeys = this.#requireAdminKeys()
    const { active, members } = this.roster
    const remaining = members.filter((slot) => !removed.includes(slot)).map(({ number }) => number)

    // An admin knows the keys of the invitations that it created, so removing the admin also
    // cancels those invitations.
    const isValid = ({ invitation }: RosterSlot) => {
      if (invitation === undefined) {
        return true
      }

      const expiresAtMs = invitation.atSeconds * SECOND_MS + INVITATION_LIFETIME_MS
      return remaining.includes(invitation.by) && nowMs < expiresAtMs
    }
    const staying = active.filter((slot) => !removed.includes(slot) && isValid(slot))
    const ended = active.filter((slot) => !staying.includes(slot))
    const retained = this.#findRetainedHashes(remaining)

    const keys = await EpochKeys.from(this.#suite, this.#suite.random(2 * SIZES.aeadKey), true)
    const previousKey = await keys.seal('previous key', oldKeys.readKey)
    const envelopes = await Promise.all(
      staying.map((slot) => keys.envelopeFor(slot, this.#lastHash)),
    )
    const envelopesHash = await this.#suite.hash.sha256(concat(envelopes))

    const body = new Writer().u16(ended.length)
    for (const { number } of ended) {
      body.u16(number)
    }

    body.u16(retained.length).bytes(concat(retained))
    body.bytes(previousKey).bytes(envelopesHash)

    return this.sign('remove', body.done(), { envelopes })
  }

  /**
   * A removal invalidates all log entries of the departing members, except those whose hashes it
   * lists. This returns that list. Entries that would damage a Y.Doc are left out, so that devices
   * that join later ignore them too. A roster-only log has no content to test, so it lists all
   * entries, and each device has to detect the harmful ones itself.
   */
  #findRetainedHashes(remainingSlots: readonly number[]): Uint8Array[] {
    const device = this.#device
    device.dropHarmful()

    const isDeparting = (signer: number) =>
      !remainingSlots.includes(signer) && !this.roster.isRotatedOut(signer)

    return device.rows
      .filter(({ update }) => update.length > 0 || device.isRosterOnly)
      .filter(({ source }) => isDeparting(source.signer))
      .slice(0, RETAINED_ENTRIES_MAX)
      .map(({ source }) => source.hash)
  }

  #checkCapacity(): void {
    if (this.roster.active.length < DOCUMENT_MEMBERS_MAX) {
      return
    }

    const problem = `a document can have at most ${DOCUMENT_MEMBERS_MAX} members and open invitations`
    throw new WaypostError('too-large', problem, {
      hint: 'Remove a member or cancel an invitation first.',
    })
  }

  #requireAdminKeys(action = 'change the members'): EpochKeys {
    if (this.slot?.role === 'admin' && this.keys !== undefined) {
      return this.keys
    }

    throw new WaypostError('not-allowed', `only an admin can ${action}`, {
      hint: 'Ask an admin to make this change.',
    })
  }
}

/** The body of an entry that grants a role begins with that role and the member's public keys. */
function beginBody(role: DocumentRole, record: MemberRecord): Writer {
  return new Writer().u8(ROLES.indexOf(role)).bytes(encodeMemberRecord(record))
}
