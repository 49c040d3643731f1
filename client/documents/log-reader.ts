// Reads the pages in which the edge sends a document's log, one at a time. Each page is read in
// three steps: the *roster* (the signed list of members), then our keys, and then the edits. If a
// step needs more from the edge, it sends a request and returns, and the next page starts over.
//
// A roster's *version* is its number of entries. An edit is *pending* until we see it in the log.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { AppendSchedule } from '../../protocol/documents/append-schedule.ts'
import type { LogPage } from '../../protocol/documents/frames.ts'
import type { SyncState } from '../../protocol/documents/sync-state.ts'
import type { Time } from '../core/internals.ts'
import type { EditWriter } from './edit-writer.ts'
import type { LogAdmission } from './log-admission.ts'
import type { LogConnection } from './log-connection.ts'
import type { LogContent } from './log-content.ts'
import type { Membership } from './membership.ts'
import type { RosterWriter } from './roster-writer.ts'
import type { SchemaGuard } from './schema-guard.ts'
import type { SyncCalls } from './sync-calls.ts'
import { SyncFailure } from './sync-failure.ts'

interface Options {
  readonly time: Time
  /** Holds the roster and our keys. */
  readonly membership: Membership
  /** Decides when our edits are appended to the log. */
  readonly appendSchedule: AppendSchedule
  /** Tracks whether we have read everything, and what keeps us from doing so. */
  readonly state: SyncState
  /** Gets us the document's keys, and builds the request for the next page. */
  readonly admission: LogAdmission
  /** Decrypts a page's edits, and adds them to this device's copy. */
  readonly content: LogContent
  /** Settles the differences between our roster and the edge's. */
  readonly rosterWriter: RosterWriter
  readonly editWriter: Pick<EditWriter, 'clearObsoleteProblem'>
  readonly schemaGuard: Pick<SchemaGuard, 'noteSchemasInRoomLog'>
  /** The application's calls of `sync()` that are waiting. */
  readonly syncCalls: Pick<SyncCalls, 'alsoWaitForPendingEdits'>
  /** Applies updates from the log to the Y.Doc. */
  apply(updates: Uint8Array[]): void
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
      state.markCatchingUp()
    }

    if ((await this.#readRoster(page)) === 'incomplete') {
      return connection.requestPage(admission.buildReadFrame())
    }

    if (membership.roster.isDeleted) {
      state.recordDeletion({ isDeletionFinal: page.isDeletionFinal === true })
      return admission.handleDeletion(connection, page.rosterVersion)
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

  /**
   * Catches up with the edge's roster. If ours conflicts with it, `resolveConflict` drops our
   * unconfirmed entries, and returns the error with which we end the connection.
   */
  async #readRoster(page: LogPage): Promise<'complete' | 'incomplete'> {
    const { membership, rosterWriter, appendSchedule } = this.#options
    const { roster } = membership

    const areEntriesValid = await membership.add(page.roster)
    if (!areEntriesValid) {
      throw rosterWriter.resolveConflict('unverified')
    }

    if (page.rosterVersion > roster.version) {
      return 'incomplete'
    }

    // The same hash at the edge's version proves that both rosters have the same entries.
    if (!equalBytes(roster.hashAt(page.rosterVersion), page.rosterHash)) {
      throw rosterWriter.resolveConflict('unverified')
    }

    membership.storedRoster.confirm(page.rosterVersion)

    // We append again what a snapshot has left out, up to a daily allowance. A new *epoch* renews
    // the allowance, because it shuts out a member who may have written such snapshots.
    appendSchedule.allowances.setEpoch(roster.epoch)
    return 'complete'
  }

  async #readEdits(connection: LogConnection, page: LogPage): Promise<void> {
    const { state, content, syncCalls, appendSchedule, editWriter, time } = this.#options

    // The removal of a member has invalidated edits that we had accepted, so we start over.
    if (content.hasVoidedContent) {
      content.moveRowsToPending()
      syncCalls.alsoWaitForPendingEdits()
      throw SyncFailure.reconnect('the log must be read again')
    }

    const { updates, omittedBytes } = await content.addPage(connection, page)
    state.clearConnectionProblem()

    // A snapshot of the log may have freed the space for an entry that the edge had refused.
    const hasSnapshot = page.checkpoint.length > 0
    if (hasSnapshot) {
      appendSchedule.endPause()
    }

    // We append again whatever the snapshot has left out, but only so much per day.
    if (omittedBytes > 0) {
      appendSchedule.allowances.recordOmission(omittedBytes, time.nowMs())
    }

    // A snapshot replaces part of our copy of the log, and a restart replaces all of it. Those of
    // our edits that the replacement lacks are pending again.
    const hasReplacedLog = page.isRestart || hasSnapshot
    if (hasReplacedLog) {
      syncCalls.alsoWaitForPendingEdits()
    }

    editWriter.clearObsoleteProblem()
    this.#options.apply(updates)
  }

  /** Gives the edge what it lacks of our roster. After that, the client may write. */
  async #finishReading(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership, state, rosterWriter, schemaGuard } = this.#options
    const { roster } = membership

    // A room's document must remember whether a newer version of the application has written to it.
    const isRoomDocument = membership.group !== undefined
    if (isRoomDocument) {
      schemaGuard.noteSchemasInRoomLog()
    }

    // The edge answers new entries with another page, which brings us back here.
    if (page.rosterVersion < roster.version) {
      return rosterWriter.upload(connection, page.rosterVersion)
    }

    // A roster entry can travel without its *envelopes*, which hold the members' encrypted keys. If
    // the edge lacks envelopes that we have, we send it the first such entry again.
    const firstIncompleteIndex = page.envelopesCompleteUpTo
    const entryToResend = roster.entries[firstIncompleteIndex]
    if (entryToResend !== undefined && roster.envelopesCompleteUpTo > firstIncompleteIndex) {
      await connection.append(entryToResend)
    }

    connection.throwIfClosed()
    state.markCurrent()
    rosterWriter.endConflict()
    await this.#options.onCaughtUp(connection)
  }
}
