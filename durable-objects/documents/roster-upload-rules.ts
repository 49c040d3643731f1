// The *roster* is a document's signed list of members. These are the rules for changing it that
// only the edge can check, because they depend on the socket, the time or the size of the log.
// roster-appender.ts applies them to each *run*, which is a group of entries with one signature.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/document-id.ts'
import { type EntryKind, type LogEntry, needsSendRight } from '../../protocol/documents/entry.ts'
import { storedBytes } from './entry-rows.ts'
import type { LogAccess } from './log-access.ts'
import { hasRight, type LogClient } from './log-client.ts'
import type { LogStore } from './log-store.ts'

export interface RosterUploadOptions {
  readonly log: LogStore
  readonly access: LogAccess
  readonly suite: PlatformSuite
  readonly bytesMax: number
  isDeletionFinal(): boolean
}

export class RosterUploadRules {
  readonly #options: RosterUploadOptions
  readonly #log: LogStore
  readonly #access: LogAccess

  constructor(options: RosterUploadOptions) {
    this.#options = options
    this.#log = options.log
    this.#access = options.access
  }

  /** Returns true if this socket may upload the entry at this time. */
  async mayUploadEntry(client: LogClient, entry: LogEntry): Promise<boolean> {
    const { roster } = this.#log
    const signer = roster.signerOf(entry)

    if (needsSendRight(entry) && !hasRight(client, 'send')) {
      return false
    }

    // Admins are exempt from the expiry check, because after a restore from backup they may have to
    // upload a join whose invitation has since expired.
    if (entry.kind === 'join' && !this.#access.isAdmin(client) && this.#access.hasExpired(signer)) {
      return false
    }

    if (entry.kind === 'undelete' && this.#options.isDeletionFinal()) {
      return false
    }

    if (entry.kind === 'delete' && (await this.#isCatalogue(client))) {
      return false
    }

    // A socket that has uploaded the first entry may be restoring a document that the edge has
    // lost. Its old entries must be accepted, whoever signed them.
    if (signer === undefined || client.record.hasUploadedFirstEntry) {
      return true
    }

    // A key is *exposed* if a thief may have it. We check the signer and not the uploader, because
    // honest members upload each other's entries, and would upload a thief's too.
    const status = await this.#access.checkKeyStatus(signer, client)
    return status !== 'exposed'
  }

  /**
   * The catalogue is the document that lists a user's other documents. The user finds deleted ones
   * there, so it must not be deleted itself.
   */
  async #isCatalogue({ record }: LogClient): Promise<boolean> {
    const creator = this.#log.roster.slots[0]?.id ?? NO_BYTES
    const id = await documentId(this.#options.suite.hash, creator, CATALOGUE_SALT)
    return equalBytes(id, record.id)
  }

  /**
   * A removal lists which of the removed member's edits stay valid. So a new one is outdated unless
   * its author has read the whole log. `firstUnreadSeq` says how far the author had read, and is
   * undefined if the client merely passes on an existing entry.
   */
  isOutdatedRemoval(
    { record }: LogClient,
    entry: LogEntry,
    firstUnreadSeq: number | undefined,
  ): boolean {
    const isNewRemoval = entry.kind === 'remove' && firstUnreadSeq !== undefined
    if (!isNewRemoval) {
      return false
    }

    // A socket gets new entries only while it has caught up with the log.
    const hasReadWholeLog = record.getsNewEntries === true && firstUnreadSeq > this.#log.head.seq
    return !hasReadWholeLog
  }

  /**
   * A writer must not be able to block its own removal by filling the log with edits. So the whole
   * log counts against the limit only for entries that admit somebody. For the others, only the
   * roster counts, and only by half, so that it may grow to about twice the limit.
   */
  exceedsSizeLimit(kind: EntryKind, run: readonly LogEntry[]): boolean {
    if (kind === 'undelete') {
      return false
    }

    const { bytesMax } = this.#options
    const runBytes = storedBytes(run)

    const admitsSomebody = kind === 'create' || kind === 'invite' || kind === 'add'
    if (admitsSomebody) {
      return this.#log.bytes + runBytes > bytesMax
    }

    const halfOfRosterBytes = this.#log.rosterStore.bytes / 2
    return halfOfRosterBytes + runBytes > bytesMax
  }
}
