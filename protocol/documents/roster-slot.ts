// The records of a document's signed roster of members (roster.ts), whose `version` is its number
// of entries.
//
// A *slot* holds the public keys and the role of one member or invitation. The document's keys
// change with each epoch, and are encrypted for each slot in an *envelope*.

import { SECOND_MS } from '../core/base/units.ts'
import type { DocumentRole, MemberRecord } from './entry.ts'
import { INVITATION_LIFETIME_MS } from './limits.ts'

interface Invitation {
  /** The slot number of the admin who made it. */
  readonly by: number
  /** When it was made, by that admin's clock. */
  readonly atSeconds: number
}

export interface RosterSlot extends MemberRecord {
  /** Entries identify their signer by this number, which is never reused. */
  readonly number: number
  readonly role: DocumentRole
  /** The first roster version that includes this slot. */
  readonly since: number
  /** The first roster version that no longer includes this slot. Infinity while it is active. */
  until: number
  /** Set if the slot is an invitation, and not a member. */
  readonly invitation?: Invitation
  /**
   * True if an admin added this member directly, without an invitation. The admin cannot know the
   * keys that the member derives for this document. Envelopes are therefore encrypted to the public
   * key that the member's identity has published, and the edge admits the member by its peer id.
   */
  readonly isAdded?: boolean
  /** True if everyone who has this role in a room's document shares the slot. */
  readonly isGroup?: boolean
  /** True if this slot replaced one with a higher role. */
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
  /** The version of the entry that carries the envelope. */
  readonly version: number
  /** The position among that entry's envelopes. */
  readonly index: number
  /** The signed hash of all of that entry's envelopes. */
  readonly hash: Uint8Array
}

/** The effect of a valid roster entry. */
export interface RosterChange {
  /** The slot that the entry adds. */
  readonly added?: Omit<RosterSlot, 'number' | 'since' | 'until'>
  /** The slots that the entry ends. */
  readonly ended?: readonly RosterSlot[]
  /** For `create`, the salt from which the document's id is derived. */
  readonly salt?: Uint8Array
  /** For `add`, `join` and `replace`, the new member's signature, which `add` may omit. */
  readonly proof?: Uint8Array
  /** Set if the entry starts a new epoch. */
  readonly rotation?: {
    readonly previousKey: Uint8Array
    readonly envelopes: ReadonlyMap<RosterSlot, EnvelopeLocation>
    /** The hashes of the removed members' edits that stay valid. */
    readonly retained: readonly Uint8Array[]
  }
}

/**
 * True for the only slot of a password-protected document, which all of its users share. Slot 0 is
 * the creator's, and in any other document the creator is an admin.
 */
export function isPasswordSlot({ number, role }: RosterSlot): boolean {
  return number === 0 && role !== 'admin'
}

export function invitationExpiresAtMs({ atSeconds }: Invitation): number {
  return atSeconds * SECOND_MS + INVITATION_LIFETIME_MS
}
