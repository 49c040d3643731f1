// The layout of the *catalogue*, the private document that lists all of the user's other documents.
// It has an *item* for each of them, by document id. The fields are stored under these names.

import type * as Y from 'yjs'

/** How the user has found a document. */
export interface DocumentOrigin {
  /** The name by which the user opens it. */
  readonly name?: string
  /** The name in the invite URL that led to it. This is only for display. */
  readonly invitedTo?: string
  /** For a room with a password, the secret that was derived from it. */
  readonly seed?: Uint8Array
  /** For a room's document, the name of the room. */
  readonly room?: string
}

/** What the user's devices have learned about a document's fate. */
interface DocumentFate {
  /** True once the user is no longer a member. */
  readonly isRemoved?: boolean
  /** True once a device has reported that an admin deleted the document. That is no proof. */
  readonly isDeleted?: boolean
  /** When that was first reported. */
  readonly deletedAtMs?: number
}

export interface CatalogueItem extends DocumentOrigin, DocumentFate {
  /** The version of the application's data model with which the document was last opened. */
  readonly schema: number
  /** The document's size when it was last opened or closed. */
  readonly bytes: number
  readonly openedAtMs: number
  /** The days on which the document was opened, as days since 1970 in ascending order. */
  readonly days: readonly number[]
  /** The id of the user who made our user a member. */
  readonly sharedBy?: string
  /**
   * True if the document was shared with an earlier identity of the user, who has never opened it.
   * `openedAtMs` is then the time of sharing.
   */
  readonly isUnopened?: boolean
  /** True if the application has passed `listed: false`. The document is synced like any other. */
  readonly isUnlisted?: boolean
}

/** Who has shared a document with the user, and under which name. */
export type ShareDetails = Pick<CatalogueItem, 'name' | 'sharedBy'>

export function getItems(catalogue: Y.Doc): Y.Map<CatalogueItem> {
  return catalogue.getMap('documents')
}

/**
 * These details fill in what an item lacks. They have a map of their own, so that another device's
 * concurrent change to the item cannot overwrite them.
 */
export function getShareDetails(catalogue: Y.Doc): Y.Map<ShareDetails> {
  return catalogue.getMap('origins')
}

/**
 * A user who replaces their identity gets a new catalogue. Returns true once a device has copied
 * the old one into it.
 */
export function isInherited(catalogue: Y.Doc): boolean {
  return catalogue.getMap('flags').has('isInherited')
}

export function markInherited(catalogue: Y.Doc): void {
  catalogue.getMap('flags').set('isInherited', true)
}

export function displayName({ name, invitedTo }: DocumentOrigin): string | undefined {
  return name ?? invitedTo
}

/** True for a document that the user opens by its name alone. */
export function isOpenedByName({ name, sharedBy, isRemoved }: CatalogueItem): boolean {
  return name !== undefined && sharedBy === undefined && !isRemoved
}
