// The keys under which a device stores its documents.
//
// The *roster* is the document's signed list of members and invitations.
// The *catalogue* is the private document that lists all of the user's other documents.
// A *seed* is the secret that a password yields, and from which a document's keys are derived.

import { MAIL_HISTORIES_FOLDER, QUEUED_FILES_FOLDER, UNSENT_EDITS_FOLDER } from '../core/index.ts'

/** Key prefixes that are followed by a document's id. */
const BY_DOCUMENT_ID = {
  roster: 'roster/',
  /** The hash of the newest roster entry that the edge has confirmed. */
  confirmed: 'confirmed/',
  /**
   * This client's last known role. A page reads it to show the document before it has loaded the
   * cryptography that it needs to find its role in the roster.
   */
  role: 'role/',
  /** The edits and snapshots that the edge has stored. */
  log: 'log/',
  /** The edits that the edge has not stored yet. */
  pending: UNSENT_EDITS_FOLDER,
  /** Notes that wait to be merged into the catalogue, such as that the document was opened. */
  opened: 'opened/',
  /** The date on which the edge last answered this device about the document. */
  checked: 'checked/',
  /** Marks a copy that has caught up with the edge at least once. */
  synced: 'synced/',
  /** Marks a deleted document, so that opening its name does not create it again. */
  deleted: 'deleted/',
  /**
   * Marks a document that holds the history of the user's messages, so that `signOut()` does not
   * describe it as a document that the user has edited.
   */
  history: MAIL_HISTORIES_FOLDER,
} as const

/** All key prefixes of documents. */
export const FOLDERS = {
  ...BY_DOCUMENT_ID,
  /**
   * Followed by a hash of the arguments of `openDocument()`. It holds the id of the document that
   * they have led to, so that a page can find its copy before it has loaded any cryptography.
   */
  shortcut: 'shortcut/',
  /**
   * Followed by a hash of a password. It holds that password's seed, which is slow to derive. Weak
   * passwords are not stored here, because the hash would make them quick to guess.
   */
  password: 'passwords/',
  /** Followed by a room's name. It holds the id and the key of that room's document. */
  roomKey: 'roomKey/',
  /**
   * Followed by a room's name. It holds how many of that room's documents have been deleted for
   * good. Only the application's server stores this.
   */
  deletedRoomDocumentCount: 'roomSuccessor/',
} as const

/** Key prefixes for an identity that has replaced another. Each is followed by its peer id. */
export const SUCCESSOR_MARKS = {
  /** The identity's catalogue shows that it has replaced another. */
  isSuccessor: 'successor/',
  /** This device has copied its version of the old catalogue into the new one. */
  hasInherited: 'inherited/',
  /** This device has received the names of the inherited documents from the edge. */
  hasSyncedNames: 'names/',
} as const

/** The notices of documents that others have shared with the user, who has not opened them yet. */
export const SHARES_KEY = 'shares'

/** The queue of a document's files that wait for their upload, in the storage of `attachments`. */
export const queueFolder = (documentId: string) => `${QUEUED_FILES_FOLDER}${documentId}/`

/** The value of a key that matters only because it exists. */
export const MARK = Uint8Array.of(1)
