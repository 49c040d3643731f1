// The types that describe how a client gets into a document.

import type { MemberKeys } from '../../protocol/documents/crypto/keys.ts'
import type { DocumentRole, GroupRole } from '../../protocol/documents/entry.ts'

/** The id of a document, and the keys that open it. */
export interface DocumentAccess {
  readonly id: Uint8Array
  readonly self: MemberKeys
  /**
   * Set if this client may create the document. All users of a password share one slot, which has
   * no admin rights.
   */
  readonly creation?: { readonly salt: Uint8Array; readonly role: DocumentRole }
  readonly invitation?: MemberKeys
  /**
   * The keys of identities that this one has replaced. If one of them is still a member, this
   * client takes its place.
   */
  readonly former?: readonly MemberKeys[]
  /** Set for a room's document. */
  readonly room?: { readonly name: string; readonly password?: string | undefined }
  /** Set if `self` is the key of a group, which the application's server has supplied. */
  readonly group?: GroupAccess
  /** True for the application's server, which is the only admin of a room's document. */
  readonly isServer?: boolean
  /** True if this client undoes the document's deletion, instead of erasing its copy. */
  readonly wantsUndelete?: boolean
}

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
