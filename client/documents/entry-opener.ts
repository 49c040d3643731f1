// Verifies and decrypts the entries of a document's log. An entry is an edit, or a *checkpoint* (a
// snapshot that replaces the log's beginning). A large one only names a *blob* with its content,
// which we download.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import { isEdit, type LogEntry } from '../../protocol/documents/entry.ts'
import { readBlobName } from '../../protocol/documents/entry-bodies.ts'
import type { LogConnection } from './log-connection.ts'
import type { Membership } from './membership.ts'
import { SyncFailure } from './sync-failure.ts'
import { decodeUpdate, withoutHarmful } from './updates.ts'

/**
 * The application's server decrypts content, but never lets Yjs parse it (`isServerCopy`). If it
 * only changes the list of members, it does not even decrypt (`isRosterOnly`).
 */
interface CopyKind {
  readonly isServerCopy: boolean
  readonly isRosterOnly: boolean
}

export class EntryOpener {
  readonly #hash: Hash
  readonly #membership: Membership
  readonly #copyKind: CopyKind
  #lastUpload: { readonly entryHash: Uint8Array; readonly update: Uint8Array } | undefined

  constructor(hash: Hash, membership: Membership, copyKind: CopyKind) {
    this.#hash = hash
    this.#membership = membership
    this.#copyKind = copyKind
  }

  async verifyCheckpoint(bytes: Uint8Array): Promise<LogEntry> {
    const { signatures } = this.#membership
    const entry = await signatures.parse(bytes)
    if (entry.kind !== 'checkpoint' || !(await signatures.verifyLogEntries([entry]))) {
      throw new SyncFailure('unverified')
    }

    return entry
  }

  async verifyEdits(encoded: readonly Uint8Array[]): Promise<LogEntry[]> {
    const { signatures } = this.#membership
    const entries = await Promise.all(encoded.map((bytes) => signatures.parse(bytes)))
    if (!entries.every(isEdit) || !(await signatures.verifyLogEntries(entries))) {
      throw new SyncFailure('unverified')
    }

    return entries
  }

  /** Keeps the content of our own blob until its entry comes back, which saves a download. */
  rememberUpload(entry: LogEntry, update: Uint8Array): void {
    this.#lastUpload = { entryHash: entry.hash, update }
  }

  /** Returns the content if the entry is our last upload, and then forgets it. */
  takeOwnUpload(entry: LogEntry): Uint8Array | undefined {
    const upload = this.#lastUpload
    if (upload === undefined || !equalBytes(upload.entryHash, entry.hash)) {
      return undefined
    }

    this.#lastUpload = undefined
    return upload.update
  }

  /**
   * Resolves to the Yjs update in a verified entry, and downloads its blob if it has one. Every
   * member treats content that cannot be decrypted or decoded as empty, so that such content cannot
   * block the log.
   */
  async decrypt(connection: LogConnection, seq: number, entry: LogEntry): Promise<Uint8Array> {
    if (this.#copyKind.isRosterOnly) {
      return NO_BYTES
    }

    const ownUpdate = this.takeOwnUpload(entry)
    if (ownUpdate !== undefined) {
      return ownUpdate
    }

    // An entry names the version of the list of members at which it was made, and so its keys.
    const { epochs, roster } = this.#membership
    const keys = epochs[roster.epochAt(entry.version)]
    if (keys === undefined) {
      throw new SyncFailure('unverified')
    }

    const sealed = entry.kind === 'edit' ? entry.body : await this.#download(connection, seq, entry)
    const update = await keys.open(isEdit(entry) ? 'edit' : 'checkpoint', sealed)
    if (update === undefined) {
      return NO_BYTES
    }

    const isUsable = this.#copyKind.isServerCopy || decodeUpdate(update) !== undefined
    return isUsable ? update : NO_BYTES
  }

  /** Leaves out the updates that would damage a Y.Doc. The server leaves that to its caller. */
  withoutHarmful(updates: Uint8Array[]): Uint8Array[] {
    return this.#copyKind.isServerCopy ? updates : withoutHarmful(updates)
  }

  async #download(connection: LogConnection, seq: number, entry: LogEntry): Promise<Uint8Array> {
    const blob = await connection.download(seq, entry)
    if (!equalBytes(await this.#hash.sha256(blob), readBlobName(entry).hash)) {
      throw SyncFailure.reconnect('the blob has the wrong hash')
    }

    return blob
  }
}
