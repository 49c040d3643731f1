// Reads the pages in which the edge sends a document's log, one at a time. Each page is read in
// three steps: the *roster* (the signed list of members), then our keys, and then the edits. If a
// step needs more from the edge, it sends a request and returns, and the next page starts over.
//
// A roster's *version* is its number of entries. An edit is *pending* until we see it in the log. A
// *checkpoint* is a snapshot that a member has written to replace the log's earlier edits.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { LogPage } from '../../protocol/documents/frames.ts'
import type { SyncState } from '../../protocol/documents/sync-state.ts'
import type { EditWriter } from './edit-writer.ts'
import type { LogAdmission } from './log-admission.ts'
import type { LogConnection } from './log-connection.ts'
import type { LogContent } from './log-content.ts'
import type { RosterWriter } from './roster-writer.ts'
import type { SchemaGuard } from './schema-guard.ts'
import type { SyncCalls } from './sync-calls.ts'
import { SyncFailure } from './sync-failure.ts'
import type { LogSyncOptions } from './sync-types.ts'

interface Options extends Pick<LogSyncOptions, 'membership' | 'appendSchedule' | 'time' | 'apply'> {
  /** Tracks whether we have read everything, and what keeps us from doing so. */
  readonly state: SyncState
  /** Gets us the document's keys, and builds the request for the next page. */
  readonly admission: LogAdmission
  /** Decrypts a page's edits, and adds them to this device's copy. */
  readonly content: LogContent
  /** Settles the differences between our roster and the edge's. */
  readonly rosterWriter: RosterWriter
  readonly editWriter: Pick<EditWriter, 'clearObsoleteProblem'>
  /** Notices if others write with a newer version of the application's schema than ours. */
  readonly schemaGuard: Pick<SchemaGuard, 'noteSchemasInRoomLog'>
  /** The application's calls of `sync()` that are waiting. */
  readonly syncCalls: Pick<SyncCalls, 'alsoWaitForPendingEdits'>
  /** Called whenever the log has been read to its end, so that the client can write. */
  onCaughtUp(connection: LogConnection): Promise<void>
}

export class LogReader {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  /** Throws a `SyncFailure` if the connection has to end. */
  async read(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership, state, admission } = this.#options
    connection.pages.countRead()

    if (!page.isLast) {
      state.markBehind()
    }

    if ((await this.#readRoster(page)) === 'incomplete') {
      return connection.requestPage(admission.buildReadFrame())
    }

    if (membership.roster.isDeleted) {
      state.recordDeletion({ isFinal: page.isFinal === true })
      return admission.handleDeletion(connection, page.version)
    }

    if ((await admission.ensureKeys(connection, page)) === 'requested') {
      return
    }

    await this.#readEdits(connection, page)

    if (page.isLast) {
      await this.#finishReading(connection, page)
    } else {
      connection.requestPage(admission.buildReadFrame())
    }
  }

  /** Catches up with the edge's roster. Throws if ours conflicts with it. */
  async #readRoster(page: LogPage): Promise<'complete' | 'incomplete'> {
    const { membership, rosterWriter, appendSchedule } = this.#options
    const { roster } = membership

    const areEntriesValid = await membership.add(page.roster)
    if (!areEntriesValid) {
      throw rosterWriter.resolveConflict('unverified')
    }

    if (page.version > roster.version) {
      return 'incomplete'
    }

    // The same hash at the edge's version proves that both rosters have the same entries.
    if (!equalBytes(roster.hashAt(page.version), page.rosterHash)) {
      throw rosterWriter.resolveConflict('unverified')
    }

    membership.storedRoster.confirm(page.version)

    // The epoch increases when a member is shut out, which resets our daily limit on repairs.
    appendSchedule.setEpoch(roster.epoch)
    return 'complete'
  }

  async #readEdits(connection: LogConnection, page: LogPage): Promise<void> {
    const { state, content, syncCalls, appendSchedule, editWriter, time } = this.#options

    // The removal of a member has invalidated edits that we had accepted. We delete our stored
    // copy of the log, and read it again from the start.
    if (content.hasVoidedContent) {
      content.deleteRows()
      syncCalls.alsoWaitForPendingEdits()
      throw SyncFailure.reconnect('the log must be read again')
    }

    const { updates, omittedBytes } = await content.addPage(connection, page)
    state.clearReadProblem()

    // A checkpoint may have freed the space for an entry that the edge had refused.
    const hasCheckpoint = page.checkpoint.length > 0
    if (hasCheckpoint) {
      appendSchedule.endPause()
    }

    // The checkpoint lacks content that the log had before. We will repair that by appending the
    // content again, and count it here against a daily limit.
    if (omittedBytes > 0) {
      appendSchedule.recordOmission(omittedBytes, time.nowMs())
    }

    // A restart replaces our copy of the log with the edge's, and a checkpoint replaces its start.
    // Edits that were lost in this way are pending again, so `sync()` must wait for them too.
    if (page.isRestart || hasCheckpoint) {
      syncCalls.alsoWaitForPendingEdits()
    }

    // Another writer may have stored the edits that the edge had refused from us.
    editWriter.clearObsoleteProblem()
    this.#options.apply(updates)
  }

  /** Gives the edge what it lacks of our roster. After that, the client may write. */
  async #finishReading(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership, state, rosterWriter, schemaGuard } = this.#options
    const { roster } = membership

    const isRoomDocument = membership.group !== undefined
    if (isRoomDocument) {
      schemaGuard.noteSchemasInRoomLog()
    }

    // The edge answers new entries with another page, which brings us back here.
    if (page.version < roster.version) {
      return rosterWriter.upload(connection, page.version)
    }

    // A roster entry is *complete* if it has every member's encrypted keys, and `completeVersion`
    // is the index of the first entry that is not. If ours is complete there, we send it.
    const firstIncompleteAtEdge = page.completeVersion
    const ourEntry = roster.entries[firstIncompleteAtEdge]
    const isOursComplete = firstIncompleteAtEdge < roster.completeVersion
    if (ourEntry !== undefined && isOursComplete) {
      await connection.append(ourEntry)
    }

    connection.throwIfClosed()
    state.markCaughtUp()
    rosterWriter.endConflict()
    await this.#options.onCaughtUp(connection)
  }
}
