// Builds and signs the entries that change a document's ACL. Each method resolves to the next
// entry of its change, or to undefined once nothing is left to change. A change can take several
// entries, so the caller appends each one at the edge, reads it back, and calls the method again.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { concat, equalBytes, Writer } from '../../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES, SECOND_MS } from '../../../../protocol/core/base/units.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import type { DocumentAcl } from '../../../../protocol/features/documents/acl.ts'
import {
  type AclSlot,
  invitationExpiresAtMs,
} from '../../../../protocol/features/documents/acl-slot.ts'
import { EpochKeys, openEpochs } from '../../../../protocol/features/documents/crypto/keys.ts'
import {
  type MemberKeys,
  memberRecord,
} from '../../../../protocol/features/documents/crypto/member-keys.ts'
import {
  type DocumentRole,
  type GroupRole,
  isLowerRole,
  type LogEntry,
  type MemberRecord,
} from '../../../../protocol/features/documents/entry.ts'
import { DOCUMENT_MEMBERS_MAX } from '../../../../protocol/features/documents/limits.ts'
import type { LogRow } from '../../../../protocol/features/documents/sync-types.ts'
import { wallClockMs } from '../../../host/index.ts'
import { beginBody, type Membership } from './membership.ts'

/**
 * When members are removed, at most this number of their log entries stay valid. The other entries
 * become void, and the remaining writers append their content again.
 */
const RETAINED_ENTRIES_MAX = 8_192

/** The public keys of an identity that an admin adds. */
export type PublishedIdentity = Omit<MemberRecord, 'accessHash'> & {
  /** The identity's signature over its encryption key. Keys from the ACL need none. */
  readonly signature?: Uint8Array
}

export class AclChanges {
  readonly #me: Membership
  readonly #acl: DocumentAcl
  readonly #listRetainableRows: () => readonly LogRow[]

  /** `listRetainableRows` returns the entries of the log that may stay valid after a removal. */
  constructor(me: Membership, listRetainableRows: () => readonly LogRow[]) {
    this.#me = me
    this.#acl = me.acl
    this.#listRetainableRows = listRetainableRows
  }

  // ---- granting access --------------------------------------------------------------------------

  async invite(guest: MemberKeys, role: DocumentRole): Promise<LogEntry | undefined> {
    if (this.#acl.slots.some(({ id }) => equalBytes(id, guest.id))) {
      return undefined
    }

    const epochKeys = this.#requireAdminKeys()
    this.#checkCapacity()

    const record = await memberRecord(this.#me.suite, guest)
    const { envelope, envelopeHash } = await this.#encryptKeysFor(record, role, epochKeys)

    const atSeconds = Math.floor(wallClockMs() / SECOND_MS)
    const body = beginBody(role, record).u32(atSeconds).bytes(envelopeHash).done()
    return this.#me.sign('invite', body, { envelopes: [envelope] })
  }

  /**
   * Adds an identity by its published keys. If it is already a member, possibly under a newer key,
   * this changes its role instead. `previousIds` are the user's earlier identities. Their keys
   * may have been stolen, so their slots can be demoted but are never promoted.
   */
  async addMember(
    identity: PublishedIdentity,
    role: DocumentRole,
    previousIds: readonly Uint8Array[] = [],
  ): Promise<LogEntry | undefined> {
    const epochKeys = this.#requireAdminKeys()

    // An id's *successors* are the keys that have replaced it.
    const currentSlots = this.#acl.findWithSuccessors(identity.id)
    const previousSlots = previousIds.flatMap((id) => this.#acl.findWithSuccessors(id))

    const slotToCorrect = currentSlots.find((slot) => slot.role !== role)
    const slotToDemote = previousSlots.find((slot) => isLowerRole(role, slot.role))

    const slotWithWrongRole = slotToCorrect ?? slotToDemote
    if (slotWithWrongRole !== undefined) {
      return this.#changeRole(slotWithWrongRole, role, epochKeys)
    }

    if (currentSlots.length === 0) {
      return this.#addNewMember(identity, role, epochKeys)
    }

    // The member has this role now. But a demotion is complete only after a rotation, because until
    // then the member still has the key for writing.
    const wasDemoted = [...currentSlots, ...previousSlots].some(({ isDemoted }) => isDemoted)
    return wasDemoted ? this.rotateIfDue() : undefined
  }

  async #addNewMember(identity: PublishedIdentity, role: DocumentRole, epochKeys: EpochKeys) {
    this.#checkCapacity()

    // A member's record has the hash of the secret with which it opens the socket. We do not know a
    // new member's, so the edge admits it by its peer id. We fill the field with random bytes,
    // because the ACL refuses a hash that another member already has.
    const record = { ...identity, accessHash: this.#me.suite.random(SIZES.hash) }
    const { envelope, envelopeHash } = await this.#encryptKeysFor(record, role, epochKeys)

    const proof = identity.signature ?? NO_BYTES
    const body = beginBody(role, record).bytes(envelopeHash).bytes(proof).done()
    return this.#me.sign('add', body, { envelopes: [envelope] })
  }

  /** To change a role, we add the member again with the public keys from its slot. */
  async #changeRole(slot: AclSlot, role: DocumentRole, epochKeys: EpochKeys) {
    if (slot === this.#me.slot) {
      throw new WaypostError('not-allowed', 'an admin cannot change their own role', {
        hint: 'Ask another admin to make this change.',
      })
    }

    const { envelope, envelopeHash } = await this.#encryptKeysFor(slot, role, epochKeys)
    const body = beginBody(role, slot).bytes(envelopeHash).done()
    return this.#me.sign('add', body, { envelopes: [envelope] })
  }

  /** In a room's document, all users with the same role share one slot, called a group. */
  async addGroup(groupKeys: MemberKeys, role: GroupRole): Promise<LogEntry | undefined> {
    if (this.#acl.find(groupKeys.id) !== undefined) {
      return undefined
    }

    const record = await memberRecord(this.#me.suite, groupKeys)
    const epochKeys = this.#requireAdminKeys()
    const { envelope, envelopeHash } = await this.#encryptKeysFor(record, role, epochKeys)

    const body = beginBody(role, record).bytes(envelopeHash).done()
    return this.#me.sign('group', body, { envelopes: [envelope] })
  }

  // ---- joining and leaving ----------------------------------------------------------------------

  /** Uses this client's invitation, if it has one that is still in the ACL. */
  async join(): Promise<LogEntry | undefined> {
    const { invitation, acl, slot } = this.#me
    const offered = invitation && acl.find(invitation.id)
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
    const { acl, slot, self, former } = this.#me
    const formerKeys = former.find(({ id }) => acl.find(id) !== undefined)
    const formerSlot = formerKeys && acl.find(formerKeys.id)
    if (formerKeys === undefined || formerSlot === undefined) {
      return undefined
    }

    if (slot !== undefined) {
      const leaver = isLowerRole(slot.role, formerSlot.role) ? self : formerKeys
      return this.#me.sign('leave', NO_BYTES, { signer: leaver })
    }

    return this.#takePlace('replace', formerSlot, formerKeys)
  }

  /**
   * Builds the entry that replaces an invitation or a former identity with this client, which
   * inherits its role and keys.
   */
  async #takePlace(kind: 'join' | 'replace', slot: AclSlot, signer: MemberKeys) {
    const { acl, self, signatures } = this.#me
    const epochs = await openEpochs(this.#me.suite, acl, slot, signer)
    const epochKeys = epochs[acl.epoch]

    // The slot's keys have not arrived, or do not decrypt. We cannot take its place without them.
    if (epochKeys === undefined) {
      return undefined
    }

    const record = await memberRecord(this.#me.suite, self)
    const envelope = await epochKeys.envelopeFor({ ...record, role: slot.role }, this.#lastHash)
    const body = await signatures.joinBody(self.key, kind, slot.number, record, envelope)

    return this.#me.sign(kind, body, { signer, envelopes: [envelope] })
  }

  async leave(): Promise<LogEntry | undefined> {
    const { slot, acl } = this.#me
    if (slot === undefined) {
      return undefined
    }

    const hasOtherAdmin = acl.members.some((other) => other !== slot && other.role === 'admin')
    if (!hasOtherAdmin) {
      throw new WaypostError('not-allowed', 'the last admin cannot leave', {
        hint: 'Invite another admin first, or delete the document with `delete()`.',
      })
    }

    return this.#me.sign('leave', NO_BYTES)
  }

  // ---- deleting, removing and rotating ----------------------------------------------------------

  async delete(): Promise<LogEntry> {
    this.#requireAdminKeys('delete the document')
    return this.#me.sign('delete', NO_BYTES)
  }

  undelete(): Promise<LogEntry> {
    return this.#me.sign('undelete', NO_BYTES)
  }

  /** An admin rotates the keys once a member has left, been demoted or replaced its key. */
  async rotateIfDue(): Promise<LogEntry | undefined> {
    const isDue = this.#acl.needsNewKeys && this.#me.slot?.role === 'admin'
    return isDue ? this.#rotate([]) : undefined
  }

  /** Removes a member or an invitation, one slot at a time, and rotates the keys. */
  async remove(id: Uint8Array): Promise<LogEntry | undefined> {
    const [nextSlot] = this.#acl.findWithSuccessors(id)
    return nextSlot === undefined ? undefined : this.#rotate([nextSlot])
  }

  async removeGroups(): Promise<LogEntry | undefined> {
    const groups = this.#acl.active.filter(({ isGroup }) => isGroup)
    return groups.length > 0 ? this.#rotate(groups) : undefined
  }

  /** Every rotation is an entry of the kind `remove`, even if it removes nobody. */
  async #rotate(slotsToRemove: readonly AclSlot[]): Promise<LogEntry> {
    const { suite, acl } = this.#me
    const oldKeys = this.#requireAdminKeys()
    const stayingSlots = this.#findStayingSlots(slotsToRemove)
    const endingSlots = acl.active.filter((slot) => !stayingSlots.includes(slot))

    // A removal voids all entries of the departing members, except those whose hashes it lists. An
    // earlier rotation has already listed the entries of those who had left by then.
    const isDeparting = (signer: number) =>
      !stayingSlots.some(({ number }) => number === signer) && !acl.isRotatedOut(signer)
    const retainedHashes = this.#listRetainableRows()
      .filter(({ source }) => isDeparting(source.signer))
      .slice(0, RETAINED_ENTRIES_MAX)
      .map(({ source }) => source.hash)

    // Whoever has the new keys can decrypt the old read key, and so read the earlier edits.
    const readAndWriteKeys = suite.random(2 * SIZES.aeadKey)
    const newKeys = await EpochKeys.from(suite, readAndWriteKeys, { isWriter: true })
    const previousKey = await newKeys.seal('previous key', oldKeys.readKey)
    const envelopes = await Promise.all(
      stayingSlots.map((slot) => newKeys.envelopeFor(slot, this.#lastHash)),
    )

    // The body has two lists, each preceded by its length, and then two values of a fixed size.
    const body = new Writer().u16(endingSlots.length)
    for (const { number } of endingSlots) {
      body.u16(number)
    }
    body.u16(retainedHashes.length).bytes(concat(retainedHashes))
    body.bytes(previousKey).bytes(await suite.hash.sha256(concat(envelopes)))

    return this.#me.sign('remove', body.done(), { envelopes })
  }

  /**
   * Returns the slots that get the new keys. An invitation stays only if it has not expired and the
   * admin who created it stays too, because that admin knows the invitation's keys.
   */
  #findStayingSlots(slotsToRemove: readonly AclSlot[]): AclSlot[] {
    const others = this.#acl.active.filter((slot) => !slotsToRemove.includes(slot))
    const isStayingMember = (slotNumber: number) =>
      others.some(({ number, invitation }) => number === slotNumber && invitation === undefined)

    return others.filter(
      ({ invitation }) =>
        invitation === undefined ||
        (isStayingMember(invitation.by) && wallClockMs() < invitationExpiresAtMs(invitation)),
    )
  }

  // ---- helpers ----------------------------------------------------------------------------------

  /**
   * Encrypts the epoch's keys for one member, in an envelope. That travels beside the entry,
   * whose signed body has only its hash.
   */
  async #encryptKeysFor(record: MemberRecord, role: DocumentRole, epochKeys: EpochKeys) {
    const envelope = await epochKeys.envelopeFor({ ...record, role }, this.#lastHash)
    return { envelope, envelopeHash: await this.#me.suite.hash.sha256(envelope) }
  }

  get #lastHash(): Uint8Array {
    return this.#acl.hashAt(this.#acl.version)
  }

  #checkCapacity(): void {
    if (this.#acl.active.length < DOCUMENT_MEMBERS_MAX) {
      return
    }

    const problem = `a document can have at most ${DOCUMENT_MEMBERS_MAX} members and open invitations`
    throw new WaypostError('too-large', problem, {
      hint: 'Remove a member or cancel an invitation first.',
    })
  }

  /** Throws unless we are an admin. Returns the current epoch's keys, which admins hand out. */
  #requireAdminKeys(action = 'change the members'): EpochKeys {
    if (this.#me.slot?.role === 'admin' && this.#me.keys !== undefined) {
      return this.#me.keys
    }

    throw new WaypostError('not-allowed', `only an admin can ${action}`, {
      hint: 'Ask an admin to make this change.',
    })
  }
}
