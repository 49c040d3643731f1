// The storage behind log-server.ts for one document: its signed roster of members, its latest
// snapshot (the *checkpoint*), the entries after that, and its backups. An append writes one row.
//
// A *backup* lets an admin recover from a writer's bad checkpoint. It is an earlier checkpoint with
// the entries after it, whose rows we have not deleted, so keeping one copies nothing and cannot
// fail.
//
// Entries are numbered by `seq`. Content that is too large for an entry is stored as a blob.

import { firstIndex } from '../../protocol/core/base/binary-search.ts'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  afterAdminVisit,
  afterCheckpoint,
  type Backups,
  type LogSize,
} from '../../protocol/documents/compaction.ts'
import {
  encodedSize,
  encodeLogEntry,
  isCoveredBy,
  LOG_START,
  type LogEntry,
  type LogPosition,
  parseLogEntry,
  readBlobName,
  readLogPosition,
  splitIntoRuns,
} from '../../protocol/documents/entry.ts'
import type { VersionPage } from '../../protocol/documents/frames.ts'
import { CHUNK_BYTES, UNDELETE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import { DocumentRoster } from '../../protocol/documents/roster.ts'
import type { RosterChange } from '../../protocol/documents/roster-slot.ts'

/** A Durable Object's synchronous key-value storage, or the simulator's equivalent. */
export interface Rows {
  get<T>(key: string): T | undefined
  put<T>(key: string, value: T): void
  delete(key: string): unknown
  list<T>(options: { prefix: string; reverse: true; limit: 1 }): Iterable<[string, T]>
}

interface StoredEntry {
  /** When the edge stored the entry. */
  readonly atMs: number
  readonly bytes: Uint8Array
  readonly hash: Uint8Array
}

interface CountedPosition extends LogPosition {
  /**
   * The total size of all log entries up to this position, including those that a checkpoint has
   * replaced. The size of a range of entries is thus the difference of two totals.
   */
  readonly total: number
}

interface Checkpoint extends CountedPosition {
  /** The signed entry. It is empty until the log is first compacted. */
  readonly entry: Uint8Array
  /** The size of the blob. */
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

function toRow(entry: LogEntry, atMs: number): StoredEntry {
  return { bytes: encodeLogEntry(entry).slice(), hash: entry.hash, atMs }
}

function fromRow({ bytes, hash }: StoredEntry): LogEntry {
  return { ...parseLogEntry(bytes), hash }
}

const entryKey = (seq: number) => `entry/${String(seq).padStart(10, '0')}`
const partKey = (kind: BlobKind, seq: number, index: number) => `${kind}/${seq}/${index}`

/** Returns how many bytes the entries and their blobs count towards the quota. */
export function storedBytes(entries: readonly LogEntry[]): number {
  return entries.reduce((sum, entry) => {
    const hasBlob = entry.kind === 'largeEdit' || entry.kind === 'checkpoint'
    return sum + encodedSize(entry) + (hasBlob ? readBlobName(entry).length : 0)
  }, 0)
}

export class LogStore {
  readonly roster = new DocumentRoster()
  readonly #rows: Rows
  #head: CountedPosition
  #checkpoint: Checkpoint
  #backups: Backups<LogSpan>
  #rosterBytes: number

  constructor(rows: Rows) {
    this.#rows = rows
    this.#checkpoint = rows.get('checkpoint') ?? NO_CHECKPOINT
    this.#backups = rows.get('backups') ?? { logs: [] }

    // If no entry follows the checkpoint, the newest row may be an older one that a backup needs.
    const [newest] = [...rows.list<CountedPosition>({ prefix: 'entry/', reverse: true, limit: 1 })]
    const lastEntry = newest?.[1]
    this.#head = lastEntry && lastEntry.seq > this.#checkpoint.seq ? lastEntry : this.#checkpoint

    // Replay the roster. Its version is its number of entries, and so the index of the next row.
    // The signatures were verified when the entries were stored.
    for (let row = this.#rosterRow(0); row; row = this.#rosterRow(this.roster.version)) {
      const entry = fromRow(row)
      this.roster.apply(entry, this.roster.check(entry) ?? {})
    }

    this.#rosterBytes = storedBytes(this.roster.entries)
  }

  /** The position of the last entry, or that of the checkpoint if none follows it. */
  get head(): CountedPosition {
    return this.#head
  }

  get checkpoint(): Checkpoint {
    return this.#checkpoint
  }

  get rosterBytes(): number {
    return this.#rosterBytes
  }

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
    return this.#rosterBytes + checkpointBytes + tailBytes
  }

  // ---- the roster -------------------------------------------------------------------------------

  /** A deleted document can be restored for a while. This is when it is erased for good. */
  get erasesAtMs(): number | undefined {
    const { deletion } = this.roster
    return deletion && this.storedAtMs(deletion.version + 1) + UNDELETE_PERIOD_MS
  }

  /** Returns when the edge stored the entry that created this version of the roster. */
  storedAtMs(version: number): number {
    return this.#rosterRow(version - 1)?.atMs ?? 0
  }

  /**
   * Applies and stores a roster entry. The entry may make earlier *envelopes* obsolete, which hold
   * the document's keys encrypted for one member. Returns the bytes freed by dropping those.
   */
  changeRoster(entry: LogEntry, change: RosterChange, nowMs: number): number {
    const bytesWithEntry = this.#rosterBytes + storedBytes([entry])
    this.#saveRoster(this.roster.apply(entry, change), nowMs)
    return bytesWithEntry - this.#rosterBytes
  }

  addEnvelopes({ version, envelopes }: LogEntry, nowMs: number): void {
    this.#saveRoster([this.roster.setEnvelopes(version, envelopes)], nowMs)
  }

  /**
   * Returns one page of the roster.
   *
   * Each entry contains the hash of the one before, so an admin's signature on the last of its
   * consecutive entries proves that whole *run*. A page therefore never ends within a run. To save
   * space, we omit a signature if the next entry proves it and has no envelopes.
   */
  rosterAfter(version: number): Uint8Array[] {
    const entries: LogEntry[] = []
    for (const run of splitIntoRuns(this.roster.entries.slice(version))) {
      if (storedBytes(entries) >= CHUNK_BYTES) {
        break
      }

      entries.push(...run)
    }

    return entries.map((entry, index) => {
      const next = entries[index + 1]
      const isSignedByNext = next?.envelopes.length === 0 && isCoveredBy(entry, next)
      return encodeLogEntry(isSignedByNext ? { ...entry, signature: NO_BYTES } : entry)
    })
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

  /**
   * Returns one page of entries. An entry's signature is omitted if the same signer's signature on
   * a later entry also covers it.
   */
  entriesAfter(seq: number, lastSeq = this.#head.seq): Uint8Array[] {
    const entries: LogEntry[] = []
    /** The index of each entry that still has its signature, keyed by its signer and its hash. */
    const signedIndexes = new Map<string, number>()
    let bytes = 0

    while (seq + entries.length < lastSeq && bytes < CHUNK_BYTES) {
      const entry = fromRow(this.#entryRow(seq + entries.length + 1))
      bytes += entry.content.length + entry.signature.length

      // This entry names the hash of its signer's previous one, so that one needs no signature.
      const previousIndex = signedIndexes.get(`${entry.signer} ${entry.previous}`)
      if (previousIndex !== undefined) {
        const previous = entries[previousIndex] as LogEntry
        entries[previousIndex] = { ...previous, signature: NO_BYTES }
        bytes -= previous.signature.length
      }

      signedIndexes.set(`${entry.signer} ${entry.hash}`, entries.length)
      entries.push(entry)
    }

    return entries.map(encodeLogEntry)
  }

  /**
   * Returns a page of the document as it was at `dateMs`, from the current log or from a backup.
   * Returns undefined if we no longer have a version that old.
   */
  versionPage(dateMs: number, afterSeq: number): VersionPage | undefined {
    const log = this.#logs.findLast(({ checkpoint }) => checkpoint.atMs <= dateMs)
    if (log === undefined) {
      return undefined
    }

    // Find the last entry that had been stored by then, with a binary search.
    const { checkpoint } = log
    const entryCount = log.lastSeq - checkpoint.seq
    const isTooNew = (index: number) => this.#entryRow(checkpoint.seq + index + 1).atMs > dateMs
    const lastSeq = checkpoint.seq + firstIndex(entryCount, isTooNew)

    const wasEmpty = lastSeq === 0
    if (wasEmpty) {
      return undefined
    }

    // The page continues after `afterSeq`, but stays within this version.
    const after = Math.min(Math.max(afterSeq, checkpoint.seq), lastSeq)
    const { atMs } = after === checkpoint.seq ? checkpoint : this.#entryRow(after)
    const entries = this.entriesAfter(after, lastSeq)

    return { checkpoint: checkpoint.entry, after, savedAtMs: Math.floor(atMs), entries }
  }

  blobPart(kind: BlobKind, seq: number, index: number): Uint8Array | undefined {
    return this.#rows.get(partKey(kind, seq, index))
  }

  // ---- checkpoints and backups ------------------------------------------------------------------

  /**
   * The oldest backup is kept until an admin has had time to notice any damage. That time starts
   * when an admin reads the document.
   */
  recordAdminVisit(nowMs: number): void {
    this.#saveBackups(afterAdminVisit(this.#backups, nowMs))
  }

  /**
   * Replaces the start of the log with a checkpoint, and returns the number of bytes freed.
   * Cloudflare commits all writes of one event atomically.
   */
  compact(entry: LogEntry, parts: readonly Uint8Array[], nowMs: number): number {
    const logsBefore = this.#logs

    // Backups protect an admin from other members. They are needless if all users share one place
    // in the roster, as in a private or password-protected document.
    if (this.roster.slots.length > 1) {
      this.#saveBackups(afterCheckpoint(this.#backups, this.#currentLog, nowMs))
    }

    const { seq, digest, total } = this.#entryRow(readLogPosition(entry).seq)
    const { length } = readBlobName(entry)
    this.#checkpoint = {
      seq,
      digest,
      total,
      length,
      entry: encodeLogEntry(entry).slice(),
      atMs: nowMs,
    }

    this.#rows.put('checkpoint', this.#checkpoint)
    this.#putBlob('checkpoint', seq, parts)

    return this.#deleteUnusedRows(logsBefore)
  }

  /** Deletes everything but the roster, and returns the number of bytes freed. */
  deleteContent(): number {
    const logsBefore = this.#logs

    this.#head = NO_CHECKPOINT
    this.#checkpoint = NO_CHECKPOINT
    this.#backups = { logs: [] }
    this.#rows.delete('checkpoint')
    this.#rows.delete('backups')

    return this.#deleteUnusedRows(logsBefore)
  }

  get #currentLog(): LogSpan {
    return { checkpoint: this.#checkpoint, lastSeq: this.#head.seq }
  }

  /**
   * The backups and the current log, oldest first. Two of them share entries if the later one's
   * checkpoint ends before the earlier one's last entry.
   */
  get #logs(): LogSpan[] {
    return [...this.#backups.logs, this.#currentLog]
  }

  /** Deletes the rows of these logs that no remaining log needs, and returns their size. */
  #deleteUnusedRows(logsBefore: readonly LogSpan[]): number {
    const remaining = this.#logs
    const dropped = logsBefore.filter((log) =>
      remaining.every(({ checkpoint }) => checkpoint.seq !== log.checkpoint.seq),
    )

    let freedBytes = 0
    for (const { checkpoint } of dropped) {
      freedBytes += checkpoint.entry.length + checkpoint.length
      this.#deleteBlob('checkpoint', checkpoint.seq)
    }

    const needed = new Set(remaining.flatMap(entrySeqs))
    for (const seq of new Set(logsBefore.flatMap(entrySeqs))) {
      if (!needed.has(seq)) {
        freedBytes += storedBytes([fromRow(this.#entryRow(seq))])
        this.#rows.delete(entryKey(seq))
        this.#deleteBlob('largeEdit', seq)
      }
    }

    return freedBytes
  }

  // ---- rows -------------------------------------------------------------------------------------

  #entryRow(seq: number): StoredEntry & CountedPosition {
    return this.#rows.get(entryKey(seq)) as StoredEntry & CountedPosition
  }

  #rosterRow(index: number): StoredEntry | undefined {
    return this.#rows.get(`roster/${index}`)
  }

  #saveRoster(entries: readonly LogEntry[], nowMs: number): void {
    for (const entry of entries) {
      const atMs = this.#rosterRow(entry.version)?.atMs ?? nowMs
      this.#rows.put(`roster/${entry.version}`, toRow(entry, atMs))
    }

    this.#rosterBytes = storedBytes(this.roster.entries)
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
