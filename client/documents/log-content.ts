// Adds a page of the edge's log to this device's copy, for log-reader.ts. An *entry* is what the
// edge stores, an *update* is its decrypted content, and a *row* is what we store of both. A page
// has edits, and may begin with a *checkpoint*: a snapshot that replaces the log so far.
//
// An entry is *void* if its author has been removed, and the removal did not list it as still
// valid. Its row then has no content.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import {
  LOG_START,
  type LogPosition,
  readLogPosition,
} from '../../protocol/documents/entry-bodies.ts'
import type { LogPage } from '../../protocol/documents/frames.ts'
import type { EntryOpener } from './entry-opener.ts'
import type { LogConnection } from './log-connection.ts'
import type { LogRow } from './log-rows.ts'
import type { Membership } from './membership.ts'
import type { StoredCopy } from './stored-copy.ts'
import { SyncFailure } from './sync-failure.ts'
import { wouldDamageDoc } from './updates.ts'

export interface AddedPage {
  readonly updates: Uint8Array[]
  /** How much content the page's checkpoint lacks, compared with the rows that it replaces. */
  readonly omittedBytes: number
}

const toSource = ({ hash, signer, schema }: LogEntry) => ({ hash, signer, schema })

export class LogContent {
  readonly #membership: Membership
  readonly #storedCopy: StoredCopy
  readonly #opener: EntryOpener

  constructor(membership: Membership, storedCopy: StoredCopy, opener: EntryOpener) {
    this.#membership = membership
    this.#storedCopy = storedCopy
    this.#opener = opener
  }

  /** True if removing a member has voided entries whose content this device had accepted. */
  get hasVoidedContent(): boolean {
    const { roster } = this.#membership
    return this.#storedCopy.rows.some(
      ({ update, source }) => update.length > 0 && roster.isVoid(source),
    )
  }

  /** Empties our copy of the log, so that it is read again. No harmless edit is lost. */
  moveRowsToPending(): void {
    // This order keeps the updates that would damage a Y.Doc from becoming pending.
    this.#storedCopy.dropHarmful()
    this.#storedCopy.reset()
  }

  /**
   * Verifies and decrypts a page, and adds it to the stored copy. The edge sets `isRestart` if our
   * rows are not a prefix of its log.
   */
  addPage(connection: LogConnection, page: LogPage): Promise<AddedPage> {
    return page.isRestart
      ? this.#restartFromPage(connection, page)
      : this.#appendPage(connection, page)
  }

  /** Continues after our last row. A checkpoint replaces only the rows that it covers. */
  async #appendPage(connection: LogConnection, page: LogPage): Promise<AddedPage> {
    let checkpoint: LogRow | undefined
    if (page.checkpoint.length > 0) {
      const entry = await this.#opener.verifyCheckpoint(page.checkpoint)
      if (!this.#hasRowAt(readLogPosition(entry))) {
        throw new SyncFailure('unverified')
      }

      checkpoint = await this.#readCheckpoint(connection, entry)
    }

    const edits = await this.#readEdits(connection, page, this.#storedCopy.position)
    connection.throwIfClosed()

    const omittedBytes = checkpoint ? this.#storedCopy.compact(checkpoint) : 0
    this.#storedCopy.addRows(edits)

    return { updates: listUpdates(checkpoint, edits), omittedBytes }
  }

  /** Replaces all our rows. The page's edits follow its checkpoint, or else the log's start. */
  async #restartFromPage(connection: LogConnection, page: LogPage): Promise<AddedPage> {
    let checkpoint: LogRow | undefined
    if (page.checkpoint.length > 0) {
      const entry = await this.#opener.verifyCheckpoint(page.checkpoint)
      checkpoint = await this.#readCheckpoint(connection, entry)
    }

    const start: LogPosition = checkpoint ?? LOG_START
    const edits = await this.#readEdits(connection, page, start)
    connection.throwIfClosed()

    const newlyPendingBytes = this.#storedCopy.reset(checkpoint)
    this.#storedCopy.addRows(edits)

    const omittedBytes = checkpoint ? newlyPendingBytes : 0
    return { updates: listUpdates(checkpoint, edits), omittedBytes }
  }

  #hasRowAt({ seq, digest }: LogPosition): boolean {
    return this.#storedCopy.rows.some((row) => row.seq === seq && equalBytes(row.digest, digest))
  }

  async #readEdits(
    connection: LogConnection,
    page: LogPage,
    start: LogPosition,
  ): Promise<LogRow[]> {
    const { signatures, roster } = this.#membership
    if (page.after !== start.seq) {
      throw SyncFailure.reconnect('the page does not follow our rows')
    }

    const rows: LogRow[] = []
    let position = start

    for (const entry of await this.#opener.verifyEdits(page.entries)) {
      const previous = position.digest
      position = await signatures.positionAfter(position, entry)

      const update = roster.isVoid(entry)
        ? NO_BYTES
        : await this.#opener.decrypt(connection, position.seq, entry)
      rows.push({ ...position, previous, source: toSource(entry), update })
    }

    return rows
  }

  async #readCheckpoint(connection: LogConnection, entry: LogEntry): Promise<LogRow> {
    const { seq, digest } = readLogPosition(entry)
    const update = this.#membership.roster.isVoid(entry)
      ? NO_BYTES
      : await this.#decryptCheckpoint(connection, seq, entry)

    // `digest` is a view of the entry's bytes. Copying it keeps the row from holding on to them.
    return { seq, digest: digest.slice(), previous: undefined, source: toSource(entry), update }
  }

  /** A checkpoint that would damage a Y.Doc counts as empty. */
  async #decryptCheckpoint(connection: LogConnection, seq: number, entry: LogEntry) {
    // If we have just uploaded this checkpoint ourselves, we still have its content.
    const ownUpdate = this.#opener.takeOwnUpload(entry)
    if (ownUpdate !== undefined) {
      return ownUpdate
    }

    const update = await this.#opener.decrypt(connection, seq, entry)
    return this.#isUnsafeToAccept(update) ? NO_BYTES : update
  }

  /**
   * Accepting a checkpoint deletes the updates that it contains, so finding out only afterwards
   * that it damages a Y.Doc would lose them. We therefore try it on a scratch Y.Doc first.
   */
  #isUnsafeToAccept(checkpointUpdate: Uint8Array): boolean {
    const { rows, pending, isServerCopy } = this.#storedCopy
    const hasContentToLose = rows.length + pending.size > 0

    // The application's server never lets Yjs parse content.
    return hasContentToLose && !isServerCopy && wouldDamageDoc([checkpointUpdate])
  }
}

function listUpdates(checkpoint: LogRow | undefined, edits: readonly LogRow[]): Uint8Array[] {
  const rows = checkpoint ? [checkpoint, ...edits] : edits
  return rows.map(({ update }) => update)
}
