// The records of a document's ACL (acl.ts): its slots and epochs, and the changes to them.

import { SECOND_MS } from '../../core/base/units.ts'
import type { DocumentRole, MemberRecord } from './entry.ts'
import { INVITATION_LIFETIME_MS } from './limits.ts'

interface Invitation {
  /** The slot number of the admin who made it. */
  readonly by: number
  /** When it was made, by that admin's clock. */
  readonly atSeconds: number
}

export interface AclSlot extends MemberRecord {
  /** Entries identify their signer by this number, which is never reused. */
  readonly number: number
  readonly role: DocumentRole
  /** The first ACL version that includes this slot. */
  readonly since: number
  /** The first ACL version that no longer includes this slot. Infinity while it is active. */
  until: number
  /** Set if the slot is an invitation, and not a member. */
  readonly invitation?: Invitation
  /** True for a slot that all users with this role in a room share, in that room's document. */
  readonly isGroup?: boolean
  /**
   * True if an admin added this member directly, without an invitation. The admin cannot know the
   * keys that the member derives for this document. Envelopes are therefore encrypted to the public
   * key that the member's identity has published, and the edge admits the member by its peer id.
   */
  readonly isAddedByAdmin?: boolean
  /** True if an admin added this slot in place of the member's old one, which had a higher role. */
  readonly isDemoted?: boolean
  /**
   * Set if a member moved here from another slot by replacing its key. `count` says how many times
   * the member has done that.
   */
  readonly replaces?: { readonly slot: number; readonly count: number }
  /**
   * Where to find the latest keys encrypted for this slot. The creator has none at first, because
   * it derives the initial keys.
   */
  envelope?: EnvelopeLocation
}

export interface EnvelopeLocation {
  readonly epoch: number
  /** The index of the ACL entry that carries the envelope. */
  readonly entryIndex: number
  /** The position among that entry's envelopes. */
  readonly index: number
  /** The signed hash of all of that entry's envelopes. */
  readonly hash: Uint8Array
}

/** The effect of a valid ACL entry. */
export interface AclChange {
  /** The slot that the entry adds. */
  readonly added?: Omit<AclSlot, 'number' | 'since' | 'until'>
  /** The slots that the entry ends. */
  readonly ended?: readonly AclSlot[]
  /** In a document's first entry, the salt from which the document's id is derived. */
  readonly salt?: Uint8Array
  /** The new member's own signature, which crypto/signatures.ts checks. */
  readonly proof?: Uint8Array
  /** Set if the entry starts a new epoch. */
  readonly rotation?: KeyRotation
}

export interface KeyRotation {
  /** The previous epoch's read key, encrypted with the new one. */
  readonly previousKey: Uint8Array
  /** One for each slot that stays. */
  readonly envelopes: ReadonlyMap<AclSlot, EnvelopeLocation>
  /** The hashes of the removed members' edits that stay valid. */
  readonly retained: readonly Uint8Array[]
}

/** Returns who holds the slot's keys. Only those of a `member` belong to one identity. */
export function slotKind(slot: AclSlot): 'member' | 'invitation' | 'group' | 'password' {
  if (slot.invitation !== undefined) {
    return 'invitation'
  }

  if (slot.isGroup) {
    return 'group'
  }

  return isPasswordSlot(slot) ? 'password' : 'member'
}

/**
 * True for the only slot of a password-protected document, which all of its users share. Slot 0 is
 * the creator's, and in any other document the creator is an admin.
 */
export function isPasswordSlot({ number, role }: AclSlot): boolean {
  return number === 0 && role !== 'admin'
}

export function invitationExpiresAtMs({ atSeconds }: Invitation): number {
  return atSeconds * SECOND_MS + INVITATION_LIFETIME_MS
}
