// Reads a document's log of encrypted edits, which the edge sends in pages. log-sync.ts passes each
// page here from its queue, one at a time.
//
// A page is read in three steps: the signed roster of members, then our keys, which an *envelope*
// in the roster holds, and then the edits. A roster's *version* is its number of entries. An entry
// can travel without its envelopes, so `completeVersion` says up to which version a copy has all
// envelopes of the current keys.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import type { LogPage } from '../../protocol/documents/frames.ts'
import type { Interruption, SyncState } from '../../protocol/documents/sync-state.ts'
import { isInNextEntry } from '../../protocol/documents/waiting-edit.ts'
import type { LogAdmission } from './log-admission.ts'
import { type LogConnection, SyncFailure } from './log-connection.ts'
import type { LogContent } from './log-content.ts'
import type { RosterWriter } from './roster-writer.ts'
import type { SchemaGuard } from './schema-guard.ts'
import type { SyncCalls } from './sync-calls.ts'
import { missingKeysRefusal } from './sync-errors.ts'
import type { LogSyncOptions } from './sync-types.ts'

interface Options
  extends Pick<LogSyncOptions, 'membership' | 'device' | 'appends' | 'time' | 'apply'> {
  readonly state: SyncState
  readonly content: LogContent
  readonly admission: LogAdmission
  readonly rosterWriter: RosterWriter
  readonly schemaGuard: SchemaGuard
  readonly syncCalls: SyncCalls
  /** Ends the connection. */
  interrupt(interruption: Interruption): void
  /** Called whenever the log has been read to its end, so that the client can write. */
  onCaughtUp(connection: LogConnection): Promise<void>
}

export class LogReader {
  readonly #options: Options

  constructor(options: Options) {
    this.#options = options
  }

  async read(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership, appends, state, admission, rosterWriter } = this.#options
    const { roster } = membership
    connection.countReadPage()

    if (!page.isLast) {
      state.markBehind()
    }

    // First catch up with the edge's roster, asking for more pages if necessary. Then check that
    // both have the same hash at that version, which proves that they have the same entries.
    if (!(await membership.add(page.roster))) {
      throw rosterWriter.resolveConflict('unverified')
    }

    if (page.version > roster.version) {
      return connection.requestPage(admission.buildReadFrame())
    }

    if (!equalBytes(roster.hashAt(page.version), page.rosterHash)) {
      throw rosterWriter.resolveConflict('unverified')
    }

    membership.storedRoster.confirm(page.version)
    appends.setEpoch(roster.epoch)

    if (roster.isDeleted) {
      state.recordDeletion({ isFinal: page.isFinal === true })
      return admission.handleDeletion(connection, page.version)
    }

    await this.#readWithKeys(connection, page)
  }

  /** Goes on to the edits if we have the current keys, and otherwise tries to get them. */
  async #readWithKeys(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership, admission, interrupt } = this.#options
    const { roster } = membership

    // If the edge has envelopes that we lack, we read their entries again.
    const hasEdgeMoreEnvelopes =
      page.version === roster.version && page.completeVersion > roster.completeVersion
    if (hasEdgeMoreEnvelopes) {
      return connection.send(admission.buildReadFrame(roster.completeVersion))
    }

    if (membership.lacksEnvelope) {
      return interrupt({ problem: 'refused', refusal: missingKeysRefusal() })
    }

    if (admission.usesInvitation) {
      return admission.join(connection, page.version)
    }

    // If a former identity of this user is still a member, we take its place first.
    const takeOverEntry = await membership.changes.takeOver()
    if (takeOverEntry !== undefined) {
      return admission.takeOver(connection, page.version, takeOverEntry)
    }

    // In a room's document, our key is that of a `group`, and the application's server can supply
    // the current one. Anybody else who lacks the current keys has been removed.
    if (membership.keys === undefined && membership.group !== undefined) {
      return admission.renewGroup(connection, membership.group, { edgeVersion: page.version })
    }

    if (membership.keys === undefined) {
      throw new SyncFailure('removed')
    }

    admission.recordAdmission()
    await this.#readEdits(connection, page)
  }

  /** Applies a page's edits. After the last page, the client is synced and starts to write. */
  async #readEdits(connection: LogConnection, page: LogPage): Promise<void> {
    const { membership, device, state, content, admission, rosterWriter } = this.#options
    const { roster } = membership

    // The removal of a member has invalidated edits that we had accepted. We reconnect, and read
    // the log from its beginning.
    if (content.hasVoidRows) {
      device.dropHarmful()
      device.restart()
      this.#options.syncCalls.includePendingEdits()
      throw new SyncFailure()
    }

    const { updates, omittedBytes } = await content.read(connection, page)
    state.clearReadProblem()
    this.#reviewPendingEdits(page, omittedBytes)
    this.#options.apply(updates)

    if (!page.isLast) {
      return connection.requestPage(admission.buildReadFrame())
    }

    if (membership.group !== undefined) {
      this.#options.schemaGuard.checkRoomLog()
    }

    // The edge may lack roster entries or envelopes that we have.
    if (page.version < roster.version) {
      return rosterWriter.upload(connection, page.version)
    }

    if (page.completeVersion < roster.completeVersion) {
      await connection.append(roster.entries[page.completeVersion] as LogEntry)
    }

    connection.throwIfClosed()
    state.markCaughtUp()
    rosterWriter.endConflict()
    await this.#options.onCaughtUp(connection)
  }

  /** An edit is *pending* until we see it in the log, so each page can change which ones are. */
  #reviewPendingEdits(page: LogPage, omittedBytes: number): void {
    const { device, appends, time, state, syncCalls } = this.#options

    // A checkpoint is a snapshot that replaces the beginning of the log. It may have freed the
    // space for an entry that the edge had refused.
    const hasCheckpoint = page.checkpoint.length > 0
    if (hasCheckpoint) {
      appends.endPause()
    }

    if (omittedBytes > 0) {
      appends.recordOmission(omittedBytes, time.nowMs())
    }

    // The log has been replaced, and whatever the new one lacks has become pending again.
    if (page.isRestart || hasCheckpoint) {
      syncCalls.includePendingEdits()
    }

    // A failure to write no longer matters once we have nothing left to write.
    const hasEditsToAppend = [...device.pending.values()].some(isInNextEntry)
    if (!hasEditsToAppend) {
      state.clearWriteProblem()
    }
  }
}
