// Builds and signs the entries that change a document's roster, which has a *slot* for each member
// and invitation. Each method resolves to the entry that makes its change, or to undefined if there
// is nothing to change. The caller sends the entry to the edge.
//
// Each removal rotates the document's keys, and encrypts the new ones for each slot in an
// *envelope*. In a room's document, all users with the same role share one slot, called a *group*.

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
import type { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import {
  type DocumentRole,
  type EntryKind,
  encodeMemberRecord,
  type GroupRole,
  isLowerRole,
  type LogEntry,
  type MemberRecord,
  ROLES,
} from '../../protocol/documents/entry.ts'
import { DOCUMENT_MEMBERS_MAX } from '../../protocol/documents/limits.ts'
import type { DocumentRoster } from '../../protocol/documents/roster.ts'
import { invitationExpiresAtMs, type RosterSlot } from '../../protocol/documents/roster-slot.ts'
import type { StoredCopy } from './stored-copy.ts'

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

export interface SignOptions {
  readonly schema?: number
  /** Default: this client's own keys. */
  readonly signer?: MemberKeys
  readonly envelopes?: readonly Uint8Array[]
}

/** This client as a member of the document. membership.ts describes each part. */
export interface SigningMember {
  readonly roster: DocumentRoster
  readonly signatures: EntrySignatures
  readonly self: MemberKeys
  /** The identities that this user has replaced. */
  readonly former: readonly MemberKeys[]
  readonly invitation: MemberKeys | undefined
  readonly slot: RosterSlot | undefined
  readonly keys: EpochKeys | undefined
  readonly wantsUndelete: boolean
  sign(kind: EntryKind, body: Uint8Array, options?: SignOptions): Promise<LogEntry>
}

export class RosterChanges {
  readonly #suite: Suite
  readonly #member: SigningMember
  readonly #roster: DocumentRoster
  readonly #storedCopy: StoredCopy

  constructor(suite: Suite, member: SigningMember, storedCopy: StoredCopy) {
    this.#suite = suite
    this.#member = member
    this.#roster = member.roster
    this.#storedCopy = storedCopy
  }

  async invite(
    guest: MemberKeys,
    role: DocumentRole,
    nowMs: number,
  ): Promise<LogEntry | undefined> {
    if (this.#roster.slots.some(({ id }) => equalBytes(id, guest.id))) {
      return undefined
    }

    const keys = this.#requireAdminKeys()
    this.#checkCapacity()

    const record = await memberRecord(this.#suite, guest)
    const { envelope, envelopeHash } = await this.#encryptKeysFor(record, role, keys)

    const atSeconds = Math.floor(nowMs / SECOND_MS)
    const body = beginBody(role, record).u32(atSeconds).bytes(envelopeHash).done()
    return this.#member.sign('invite', body, { envelopes: [envelope] })
  }

  /**
   * Adds an identity by its published keys. If it is already a member, possibly under a newer key,
   * this changes its role instead. `previousIds` are the user's earlier identities. Their keys
   * may have been stolen, so their slots can be demoted but are never promoted.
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

    // `follow` returns the active slots of an id, and of every key that has replaced it.
    const currentSlots = this.#roster.follow(identity.id)
    const previousSlots = previousIds.flatMap((id) => this.#roster.follow(id))
    const slotToChange =
      currentSlots.find((slot) => slot.role !== role) ??
      previousSlots.find((slot) => isLowerRole(role, slot.role))

    // The member already has this role. But a demotion is complete only after a rotation, because
    // until then the member still has the write key.
    if (slotToChange === undefined && currentSlots.length > 0) {
      const wasDemoted = [...currentSlots, ...previousSlots].some(({ isDemoted }) => isDemoted)
      return wasDemoted ? this.rotateIfDue(nowMs) : undefined
    }

    if (slotToChange === this.#member.slot) {
      throw new WaypostError('not-allowed', 'an admin cannot change their own role')
    }

    if (slotToChange === undefined) {
      this.#checkCapacity()
    }

    // A member's record has the hash of the *access key* with which it opens the socket. We do not
    // know a new member's, so the edge admits it by its peer id. We fill the field with random
    // bytes, because the roster refuses a hash that another member already has.
    const record = slotToChange ?? { ...identity, accessHash: this.#suite.random(SIZES.hash) }
    const { envelope, envelopeHash } = await this.#encryptKeysFor(record, role, keys)
    const proof = slotToChange ? NO_BYTES : (identity.signature ?? NO_BYTES)

    const body = beginBody(role, record).bytes(envelopeHash).bytes(proof).done()
    return this.#member.sign('add', body, { envelopes: [envelope] })
  }

  async addGroup(keys: MemberKeys, role: GroupRole): Promise<LogEntry | undefined> {
    if (this.#roster.find(keys.id) !== undefined) {
      return undefined
    }

    const record = await memberRecord(this.#suite, keys)
    const adminKeys = this.#requireAdminKeys()
    const { envelope, envelopeHash } = await this.#encryptKeysFor(record, role, adminKeys)

    const body = beginBody(role, record).bytes(envelopeHash).done()
    return this.#member.sign('group', body, { envelopes: [envelope] })
  }

  async removeGroups(nowMs: number): Promise<LogEntry | undefined> {
    const groups = this.#roster.active.filter(({ isGroup }) => isGroup)
    return groups.length > 0 ? this.#rotate(groups, nowMs) : undefined
  }

  /** Uses this client's invitation, if it has one that is still in the roster. */
  async join(): Promise<LogEntry | undefined> {
    const { invitation, roster, slot } = this.#member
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
    const { roster, slot, self } = this.#member
    const former = this.#member.former.find(({ id }) => roster.find(id))
    const formerSlot = former && roster.find(former.id)
    if (former === undefined || formerSlot === undefined) {
      return undefined
    }

    if (slot !== undefined) {
      const leaver = isLowerRole(slot.role, formerSlot.role) ? self : former
      return this.#member.sign('leave', NO_BYTES, { signer: leaver })
    }

    return this.#takePlace('replace', formerSlot, former)
  }

  /**
   * Builds the entry that replaces an invitation or a former identity with this client, which
   * inherits its role and keys.
   */
  async #takePlace(kind: 'join' | 'replace', slot: RosterSlot, signer: MemberKeys) {
    const { roster, self, signatures } = this.#member
    const epochs = await openEpochs(this.#suite, roster, slot, signer)
    const keys = epochs[roster.epoch]
    if (keys === undefined) {
      return undefined
    }

    const record = await memberRecord(this.#suite, self)
    const envelope = await keys.envelopeFor({ ...record, role: slot.role }, this.#lastHash)
    const body = await signatures.joinBody(self.key, kind, slot.number, record, envelope)

    return this.#member.sign(kind, body, { signer, envelopes: [envelope] })
  }

  async leave(): Promise<LogEntry | undefined> {
    const { slot, roster } = this.#member
    if (slot === undefined) {
      return undefined
    }

    const hasOtherAdmin = roster.members.some((other) => other !== slot && other.role === 'admin')
    if (!hasOtherAdmin) {
      throw new WaypostError('not-allowed', 'the last admin cannot leave', {
        hint: 'Invite another admin first, or delete the document with `delete()`.',
      })
    }

    return this.#member.sign('leave', NO_BYTES)
  }

  async delete(): Promise<LogEntry> {
    this.#requireAdminKeys('delete the document')
    return this.#member.sign('delete', NO_BYTES)
  }

  async undelete(): Promise<LogEntry | undefined> {
    const isDue = this.#member.wantsUndelete && this.#member.slot?.role === 'admin'
    return isDue ? this.#member.sign('undelete', NO_BYTES) : undefined
  }

  /** An admin rotates the keys once a member has left, been demoted or replaced its key. */
  async rotateIfDue(nowMs: number): Promise<LogEntry | undefined> {
    const isDue = this.#roster.needsNewKeys && this.#member.slot?.role === 'admin'
    return isDue ? this.#rotate([], nowMs) : undefined
  }

  /** Removes a member or an invitation, and rotates the keys. */
  async remove(id: Uint8Array, nowMs: number): Promise<LogEntry | undefined> {
    const [target] = this.#roster.follow(id)
    return target === undefined ? undefined : this.#rotate([target], nowMs)
  }

  /**
   * Builds the `remove` entry that ends these slots, and gives new keys to all that stay. Expired
   * invitations end with them.
   */
  async #rotate(removed: readonly RosterSlot[], nowMs: number): Promise<LogEntry> {
    const oldKeys = this.#requireAdminKeys()
    const { active, members } = this.#roster
    const remainingNumbers = members
      .filter((slot) => !removed.includes(slot))
      .map(({ number }) => number)

    // An admin knows the keys of the invitations that it created, so removing the admin also
    // cancels those invitations.
    const isValid = ({ invitation }: RosterSlot) => {
      if (invitation === undefined) {
        return true
      }

      return remainingNumbers.includes(invitation.by) && nowMs < invitationExpiresAtMs(invitation)
    }
    const staying = active.filter((slot) => !removed.includes(slot) && isValid(slot))
    const ended = active.filter((slot) => !staying.includes(slot))
    const retained = this.#findRetainedHashes(remainingNumbers)

    const readAndWriteKeys = this.#suite.random(2 * SIZES.aeadKey)
    const keys = await EpochKeys.from(this.#suite, readAndWriteKeys, { isWriter: true })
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

    return this.#member.sign('remove', body.done(), { envelopes })
  }

  /**
   * A removal invalidates all log entries of the departing members, except those whose hashes it
   * lists. This returns that list. Entries that would damage a Y.Doc are left out, so that devices
   * that join later ignore them too. The application's server may have the entries without their
   * content (`isRosterOnly`). It then lists them all, and each device detects the harmful ones.
   */
  #findRetainedHashes(remainingNumbers: readonly number[]): Uint8Array[] {
    const storedCopy = this.#storedCopy
    storedCopy.dropHarmful()

    // An earlier rotation has already listed the entries of the members that had left by then.
    const isDeparting = (signer: number) =>
      !remainingNumbers.includes(signer) && !this.#roster.isRotatedOut(signer)

    return storedCopy.rows
      .filter(({ update }) => update.length > 0 || storedCopy.isRosterOnly)
      .filter(({ source }) => isDeparting(source.signer))
      .slice(0, RETAINED_ENTRIES_MAX)
      .map(({ source }) => source.hash)
  }

  /** An entry's signed body has only the hash of the envelope, which travels beside it. */
  async #encryptKeysFor(record: MemberRecord, role: DocumentRole, keys: EpochKeys) {
    const envelope = await keys.envelopeFor({ ...record, role }, this.#lastHash)
    return { envelope, envelopeHash: await this.#suite.hash.sha256(envelope) }
  }

  get #lastHash(): Uint8Array {
    return this.#roster.hashAt(this.#roster.version)
  }

  #checkCapacity(): void {
    if (this.#roster.active.length < DOCUMENT_MEMBERS_MAX) {
      return
    }

    const problem = `a document can have at most ${DOCUMENT_MEMBERS_MAX} members and open invitations`
    throw new WaypostError('too-large', problem, {
      hint: 'Remove a member or cancel an invitation first.',
    })
  }

  #requireAdminKeys(action = 'change the members'): EpochKeys {
    if (this.#member.slot?.role === 'admin' && this.#member.keys !== undefined) {
      return this.#member.keys
    }

    throw new WaypostError('not-allowed', `only an admin can ${action}`, {
      hint: 'Ask an admin to make this change.',
    })
  }
}

/** The body of an entry that grants a role begins with that role and the member's public keys. */
export function beginBody(role: DocumentRole, record: MemberRecord): Writer {
  return new Writer().u8(ROLES.indexOf(role)).bytes(encodeMemberRecord(record))
}
