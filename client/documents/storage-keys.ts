// The keys under which a device stores its documents.
//
// The *roster* is the document's signed list of members and invitations.
// The *catalogue* is the private document that lists all of the user's other documents.

/** Key prefixes. Unless noted otherwise, each is followed by the document's id. */
export const FOLDERS = {
  roster: 'roster/',
  /** The hash of the newest roster entry that the edge has confirmed. */
  confirmed: 'confirmed/',
  /**
   * This client's last known role. A page reads it to show the document before it has loaded the
   * cryptography that it needs to find its role in the roster.
   */
  role: 'role/',
  /** The id of a document. This prefix is followed by a hash of how it was opened. */
  shortcut: 'shortcut/',
  /** The edits and snapshots that the edge has stored. */
  log: 'log/',
  /** The edits that the edge has not stored yet. */
  pending: 'pending/',
  /**
   * The seed of a password-protected document, so that its URL alone can open it on this device.
   */
  seed: 'seed/',
  /** The same seed, after a hash of its password, if nobody could guess that password. */
  password: 'passwords/',
  /** The id and the key of a room's document. This prefix is followed by the room's name. */
  roomKey: 'roomKey/',
  /**
   * How many of a room's documents have been deleted for good. Only the application's server stores
   * this. The prefix is followed by the room's name.
   */
  successor: 'roomSuccessor/',
  /**
   * Notes waiting to be merged into the catalogue, one for each day on which the document was
   * opened.
   */
  opened: 'opened/',
  /** The date on which the edge last answered this device about the document. */
  checked: 'checked/',
  /** Marks a deleted document, so that opening its name does not create it again. */
  deleted: 'deleted/',
  /**
   * Marks a document that holds the history of the user's messages, so that `signOut()` does not
   * describe it as a document that the user has edited.
   */
  history: 'history/',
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

/** The value of a key that matters only because it exists. */
export const MARK = Uint8Array.of(1)

/** Returns the id of the document that a key in one of the `FOLDERS` belongs to. */
export function documentIdOf(key: string): string {
  const [_folder, id = ''] = key.split('/')
  return id
}
