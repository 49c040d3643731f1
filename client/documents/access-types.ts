// The types that describe how a client gets into a document.

import type { MemberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import type { DocumentRole, GroupRole } from '../../protocol/documents/entry.ts'
import type { DocumentOrigin } from './catalogue-items.ts'

/** The id of a document, and the keys that open it. */
export interface DocumentAccess {
  readonly id: Uint8Array
  /** The keys with which this client acts as a member. */
  readonly self: MemberKeys
  /** Set if this client may create the document, in case it does not exist yet. */
  readonly creation?: {
    /** The document's id is derived from this salt and the creator's id. */
    readonly salt: Uint8Array
    /** The creator's role. Everyone who knows a password is the same member, and is no admin. */
    readonly role: DocumentRole
  }
  /** The keys of an invitation, with which this client can become a member. */
  readonly invitation?: MemberKeys
  /**
   * The keys of identities that this one has replaced. If one of them is still a member, this
   * client takes its place.
   */
  readonly former?: readonly MemberKeys[]
  /** Set for a room's document. */
  readonly room?: OwningRoom
  /** Set if this client shares `self` with the other users of its role. */
  readonly group?: GroupAccess
  /** True for the application's server, which is the only admin of a room's document. */
  readonly isServer?: boolean
  /** True if this client undoes the document's deletion, instead of erasing its copy. */
  readonly wantsUndelete?: boolean
}

/** The application's room to which a document belongs. */
export interface OwningRoom {
  readonly name: string
  readonly password?: string | undefined
}

/** The document to which the arguments of `openDocument()` have led. */
export interface FoundDocument {
  /** The document's id, and the keys that open it. */
  readonly access: DocumentAccess
  /** How the user has found the document, for the user's list of documents. */
  readonly origin: DocumentOrigin
  /** True if this device has erased the document, which therefore needs no initial content. */
  readonly wasDeleted?: boolean
}

/**
 * In a room's document, all users with the same role get the same keys from the application's
 * server. Together they are one member of the document, called a *group*.
 */
export interface GroupAccess {
  readonly role: GroupRole
  /** Asks the application's server for the current key, because the edge has denied this one. */
  renew(): Promise<GroupKeys>
}

/** The keys that a group shares, and the way to get the next ones. */
export interface GroupKeys {
  readonly self: MemberKeys
  readonly group: GroupAccess
}
