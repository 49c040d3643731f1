// Adds the content of a page of the edge's log to this device's copy, as one *row* for each entry.
// A page has edits, and may begin with a *checkpoint*: a snapshot that replaces the log so far.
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
import { mergeLog } from './updates.ts'

export interface PageContent {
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

  /**
   * Deletes all rows, so that the log is read again. Their edits are kept on this device as
   * pending until they are found in the log. Updates that would damage a Y.Doc are dropped.
   */
  deleteRows(): void {
    this.#storedCopy.dropHarmful()
    this.#storedCopy.reset()
  }

  /**
   * Verifies and decrypts a page, and adds it to the stored copy. There are two kinds of pages:
   *
   * - A normal page continues after our last row. Its checkpoint, if any, replaces only the rows
   *   that it covers.
   * - The edge sets `isRestart` if our rows are not a prefix of its log. Such a page replaces all
   *   our rows. Its edits follow its checkpoint, or the start of the log if it has none.
   */
  async addPage(connection: LogConnection, page: LogPage): Promise<PageContent> {
    const checkpoint =
      page.checkpoint.length > 0 ? await this.#readCheckpoint(connection, page) : undefined

    const start = page.isRestart ? (checkpoint ?? LOG_START) : this.#storedCopy.position
    const rows = await this.#readEdits(connection, page, start)
    connection.throwIfClosed()

    const omittedBytes = this.#replaceOldRows(page, checkpoint)
    this.#storedCopy.addRows(rows)

    const addedRows = checkpoint ? [checkpoint, ...rows] : rows
    return { updates: addedRows.map(({ update }) => update), omittedBytes }
  }

  /** Returns how many bytes of the old rows the checkpoint lacks, or 0 if there is none. */
  #replaceOldRows({ isRestart }: LogPage, checkpoint: LogRow | undefined): number {
    const storedCopy = this.#storedCopy
    if (checkpoint !== undefined) {
      return isRestart ? storedCopy.reset(checkpoint) : storedCopy.compact(checkpoint)
    }

    if (isRestart) {
      storedCopy.reset()
    }

    return 0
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

  /** Unless the page replaces all our rows, its checkpoint must end at an entry that we have. */
  async #readCheckpoint(connection: LogConnection, page: LogPage): Promise<LogRow> {
    const { rows } = this.#storedCopy
    const entry = await this.#opener.verifyCheckpoint(page.checkpoint)
    const { seq, digest } = readLogPosition(entry)

    const endsInOurRows = rows.some((row) => row.seq === seq && equalBytes(row.digest, digest))
    if (!page.isRestart && !endsInOurRows) {
      throw new SyncFailure('unverified')
    }

    const update = this.#membership.roster.isVoid(entry)
      ? NO_BYTES
      : await this.#decryptCheckpoint(connection, seq, entry)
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

    // Accepting a checkpoint deletes the updates that it contains, so finding the damage only
    // afterwards would lose them. We therefore try it on a scratch Y.Doc first. The application's
    // server skips that, because it never lets Yjs parse content.
    const { rows, pending, isServerCopy } = this.#storedCopy
    const hasContentToLose = rows.length + pending.size > 0
    const isHarmful = hasContentToLose && !isServerCopy && mergeLog([update]) === undefined

    return isHarmful ? NO_BYTES : update
  }
}
