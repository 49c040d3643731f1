// The storage behind log-server.ts for one document: its latest snapshot (the *checkpoint*), the
// entries after that, its backups, and its roster of members. An append writes one row.
//
// A *backup* lets an admin recover from a writer's bad checkpoint. It is an earlier checkpoint with
// the entries after it, whose rows we have not deleted, so keeping one copies nothing and cannot
// fail.
//
// Entries are numbered by `seq`. Content that is too large for an entry is stored as a *blob*,
// with one row for each of its *parts*.

import { firstIndex } from '../../protocol/core/base/binary-search.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  afterAdminVisit,
  afterCheckpoint,
  type Backups,
  type LogSize,
} from '../../protocol/documents/compaction.ts'
import { encodeLogEntry, type LogEntry } from '../../protocol/documents/entry.ts'
import {
  LOG_START,
  type LogPosition,
  readBlobName,
  readLogPosition,
} from '../../protocol/documents/entry-bodies.ts'
import type { VersionPage } from '../../protocol/documents/frames.ts'
import type { DocumentRoster } from '../../protocol/documents/roster.ts'
import { type EntryRow, fromRow, type Rows, storedBytes, toRow } from './entry-rows.ts'
import { packLogPage } from './page-packing.ts'
import { RosterStore } from './roster-store.ts'

interface CountedPosition extends LogPosition {
  /**
   * The total bytes of all log entries up to this position, including those that a checkpoint has
   * replaced. The size of a range of entries is thus the difference of two totals.
   */
  readonly total: number
}

interface Checkpoint extends CountedPosition {
  /** The encoded entry. It is empty until the log is first compacted. */
  readonly entry: Uint8Array
  /** The size of the blob, in bytes. */
  readonly length: number
  readonly atMs: number
}

/** A checkpoint, and the entries after it up to `lastSeq`. */
interface LogSpan {
  readonly checkpoint: Checkpoint
  readonly lastSeq: number
}

/** Blobs are identified by the kind and the seq of their entry. */
export type BlobKind = 'largeEdit' | 'checkpoint'

const NO_CHECKPOINT: Checkpoint = { ...LOG_START, total: 0, entry: NO_BYTES, length: 0, atMs: 0 }

const entryKey = (seq: number) => `entry/${String(seq).padStart(10, '0')}`
const partKey = (kind: BlobKind, seq: number, index: number) => `${kind}/${seq}/${index}`

export class LogStore {
  readonly rosterStore: RosterStore
  readonly #rows: Rows
  #head: CountedPosition
  #checkpoint: Checkpoint
  #backups: Backups<LogSpan>

  constructor(rows: Rows) {
    this.#rows = rows
    this.rosterStore = new RosterStore(rows)
    this.#checkpoint = rows.get('checkpoint') ?? NO_CHECKPOINT
    this.#backups = rows.get('backups') ?? { logs: [] }

    // If no entry follows the checkpoint, the newest row may be an older one that a backup needs.
    const [newest] = [...rows.list<CountedPosition>({ prefix: 'entry/', reverse: true, limit: 1 })]
    const lastEntry = newest?.[1]
    this.#head = lastEntry && lastEntry.seq > this.#checkpoint.seq ? lastEntry : this.#checkpoint
  }

  get roster(): DocumentRoster {
    return this.rosterStore.roster
  }

  /** The position of the last entry, or that of the checkpoint if none follows it. */
  get head(): CountedPosition {
    return this.#head
  }

  get checkpoint(): Checkpoint {
    return this.#checkpoint
  }

  /** The tail is the entries after the checkpoint. */
  get size(): LogSize {
    const { head, checkpoint } = this
    return {
      checkpointBytes: checkpoint.length,
      tailBytes: head.total - checkpoint.total,
      tailEntries: head.seq - checkpoint.seq,
    }
  }

  /** The size that DOCUMENT_BYTES_MAX limits. Backups do not count, since nobody can free them. */
  get bytes(): number {
    const { checkpointBytes, tailBytes } = this.size
    return this.rosterStore.bytes + checkpointBytes + tailBytes
  }

  // ---- the log ----------------------------------------------------------------------------------

  append(
    entry: LogEntry,
    position: LogPosition,
    parts: readonly Uint8Array[],
    nowMs: number,
  ): void {
    const total = this.#head.total + storedBytes([entry])
    const row = { ...position, total, ...toRow(entry, nowMs) }
    this.#putBlob('largeEdit', position.seq, parts)
    this.#rows.put(entryKey(position.seq), row)
    this.#head = row
  }

  /**
   * Returns true if the current log passes through this position, so that a client can continue
   * there.
   */
  has({ seq, digest }: LogPosition): boolean {
    if (seq < this.#checkpoint.seq || seq > this.#head.seq) {
      return false
    }

    const found = seq === this.#checkpoint.seq ? this.#checkpoint : this.#entryRow(seq)
    return equalBytes(found.digest, digest)
  }

  /** Returns one page of encoded entries. */
  entriesAfter(seq: number, lastSeq = this.#head.seq): Uint8Array[] {
    return packLogPage(lastSeq - seq, (index) => fromRow(this.#entryRow(seq + index + 1)))
  }

  /**
   * Returns a page of the document as it was at `dateMs`, from the current log or from a backup.
   * `afterSeq` is the last entry that the caller got from earlier pages. Returns undefined if we
   * have nothing that old.
   */
  pageAsOf(dateMs: number, afterSeq: number): VersionPage | undefined {
    const span = this.#spans.findLast(({ checkpoint }) => checkpoint.atMs <= dateMs)
    if (span === undefined) {
      return undefined
    }

    const lastSeqThen = this.#findLastSeqAsOf(span, dateMs)
    const wasEmpty = lastSeqThen === 0
    if (wasEmpty) {
      return undefined
    }

    // The page starts where the caller left off, but within the entries that existed then.
    const { checkpoint } = span
    const after = Math.min(Math.max(afterSeq, checkpoint.seq), lastSeqThen)
    const { atMs } = after === checkpoint.seq ? checkpoint : this.#entryRow(after)
    const entries = this.entriesAfter(after, lastSeqThen)

    return { checkpoint: checkpoint.entry, after, savedAtMs: Math.floor(atMs), entries }
  }

  /** Finds the span's last entry that had been stored by `dateMs`, with a binary search. */
  #findLastSeqAsOf({ checkpoint, lastSeq }: LogSpan, dateMs: number): number {
    const entryCount = lastSeq - checkpoint.seq
    const isTooNew = (index: number) => this.#entryRow(checkpoint.seq + index + 1).atMs > dateMs

    return checkpoint.seq + firstIndex(entryCount, isTooNew)
  }

  blobPart(kind: BlobKind, seq: number, index: number): Uint8Array | undefined {
    return this.#rows.get(partKey(kind, seq, index))
  }

  // ---- checkpoints and backups ------------------------------------------------------------------

  /**
   * The oldest backup is kept until an admin has had time to notice any damage. That time starts
   * when an admin reads the document.
   */
  startBackupRetention(nowMs: number): void {
    this.#saveBackups(afterAdminVisit(this.#backups, nowMs))
  }

  /**
   * Replaces the start of the log with a checkpoint, and returns the number of bytes freed.
   * Cloudflare commits all writes of one event atomically.
   */
  compact(checkpointEntry: LogEntry, parts: readonly Uint8Array[], nowMs: number): number {
    const spansBefore = this.#spans

    // Backups protect an admin from other members. They are needless if all users share one place
    // in the roster, as in a private or password-protected document.
    if (this.roster.slots.length > 1) {
      this.#saveBackups(afterCheckpoint(this.#backups, this.#currentSpan, nowMs))
    }

    const lastReplaced = readLogPosition(checkpointEntry)
    const { seq, digest, total } = this.#entryRow(lastReplaced.seq)
    const { length } = readBlobName(checkpointEntry)
    this.#checkpoint = {
      seq,
      digest,
      total,
      length,
      entry: encodeLogEntry(checkpointEntry).slice(),
      atMs: nowMs,
    }

    this.#rows.put('checkpoint', this.#checkpoint)
    this.#putBlob('checkpoint', seq, parts)

    return this.#deleteUnusedRows(spansBefore)
  }

  /** Deletes everything but the roster, and returns the number of bytes freed. */
  deleteContent(): number {
    const spansBefore = this.#spans

    this.#head = NO_CHECKPOINT
    this.#checkpoint = NO_CHECKPOINT
    this.#backups = { logs: [] }
    this.#rows.delete('checkpoint')
    this.#rows.delete('backups')

    return this.#deleteUnusedRows(spansBefore)
  }

  get #currentSpan(): LogSpan {
    return { checkpoint: this.#checkpoint, lastSeq: this.#head.seq }
  }

  /** The backups and the current log, oldest first. An entry can belong to several of them. */
  get #spans(): LogSpan[] {
    return [...this.#backups.logs, this.#currentSpan]
  }

  /** Deletes the rows of these spans that no remaining span needs, and returns their size. */
  #deleteUnusedRows(spansBefore: readonly LogSpan[]): number {
    return this.#deleteUnusedCheckpoints(spansBefore) + this.#deleteUnusedEntries(spansBefore)
  }

  #deleteUnusedCheckpoints(spansBefore: readonly LogSpan[]): number {
    const needed = new Set(this.#spans.map(({ checkpoint }) => checkpoint.seq))
    let freedBytes = 0

    for (const { checkpoint } of spansBefore) {
      if (!needed.has(checkpoint.seq)) {
        const { entry: encodedEntry, length: blobBytes } = checkpoint
        freedBytes += encodedEntry.length + blobBytes
        this.#deleteBlob('checkpoint', checkpoint.seq)
      }
    }

    return freedBytes
  }

  #deleteUnusedEntries(spansBefore: readonly LogSpan[]): number {
    const needed = new Set(this.#spans.flatMap(entrySeqs))
    let freedBytes = 0

    for (const seq of new Set(spansBefore.flatMap(entrySeqs))) {
      if (!needed.has(seq)) {
        freedBytes += storedBytes([fromRow(this.#entryRow(seq))])
        this.#rows.delete(entryKey(seq))
        this.#deleteBlob('largeEdit', seq)
      }
    }

    return freedBytes
  }

  // ---- rows -------------------------------------------------------------------------------------

  #entryRow(seq: number): EntryRow & CountedPosition {
    return this.#rows.get(entryKey(seq)) as EntryRow & CountedPosition
  }

  #saveBackups(backups: Backups<LogSpan>): void {
    if (backups !== this.#backups) {
      this.#backups = backups
      this.#rows.put('backups', backups)
    }
  }

  #putBlob(kind: BlobKind, seq: number, parts: readonly Uint8Array[]): void {
    for (const [index, part] of parts.entries()) {
      this.#rows.put(partKey(kind, seq, index), part)
    }
  }

  #deleteBlob(kind: BlobKind, seq: number): void {
    let index = 0
    while (this.#rows.delete(partKey(kind, seq, index))) {
      index++
    }
  }
}

function entrySeqs({ checkpoint, lastSeq }: LogSpan): number[] {
  return Array.from({ length: lastSeq - checkpoint.seq }, (_, index) => checkpoint.seq + index + 1)
}
