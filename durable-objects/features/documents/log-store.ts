// The rows of one document: its ACL, its checkpoint, the log after that, and its backups. An
// append writes one row, and a blob takes one more for each part.
//
// A backup is an earlier checkpoint with the entries after it, whose rows we have not deleted, so
// keeping one copies nothing and cannot fail.

import { firstIndex } from '../../../protocol/core/base/containers/collections.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Cost } from '../../../protocol/core/edge/allowance/account.ts'
import { DocumentAcl } from '../../../protocol/features/documents/acl.ts'
import type { AclChange, AclSlot } from '../../../protocol/features/documents/acl-slot.ts'
import {
  afterAdminVisit,
  afterCheckpoint,
  type Backups,
  type LogSize,
} from '../../../protocol/features/documents/compaction.ts'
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
} from '../../../protocol/features/documents/entry.ts'
import type { VersionPage } from '../../../protocol/features/documents/frames.ts'
import { CHUNK_BYTES, UNDELETE_PERIOD_MS } from '../../../protocol/features/documents/limits.ts'

/** The part of a Durable Object's synchronous key-value storage that the log uses. */
export interface Rows {
  get<T>(key: string): T | undefined
  put<T>(key: string, value: T): void
  /** Returns true if the row existed. */
  delete(key: string): boolean
  list<T>(options: { prefix: string; reverse: true; limit: 1 }): Iterable<[string, T]>
}

interface EntryRow {
  /** When the edge stored the entry. */
  readonly atMs: number
  readonly bytes: Uint8Array
  readonly hash: Uint8Array
}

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
type BlobKind = 'largeEdit' | 'checkpoint'

const NO_CHECKPOINT: Checkpoint = { ...LOG_START, total: 0, entry: NO_BYTES, length: 0, atMs: 0 }

/**
 * The allowance counts writes of rows: one to insert a row, and one to delete or shrink it later.
 */
export const WRITES_PER_ROW = 2

/** An ACL entry's `version` is the one that it builds on, and so the index of its row. */
const aclKey = (version: number) => `roster/${version}`
const entryKey = (seq: number) => `entry/${String(seq).padStart(10, '0')}`
const partKey = (kind: BlobKind, seq: number, index: number) => `${kind}/${seq}/${index}`

export class LogStore {
  readonly acl = new DocumentAcl()
  readonly #rows: Rows
  #aclBytes: number
  #head: CountedPosition
  #checkpoint: Checkpoint
  #backups: Backups<LogSpan>

  constructor(rows: Rows) {
    this.#rows = rows
    this.#checkpoint = rows.get('checkpoint') ?? NO_CHECKPOINT
    this.#backups = rows.get('backups') ?? { logs: [] }

    // If no entry follows the checkpoint, the newest row may be an older one that a backup needs.
    const [newest] = [...rows.list<CountedPosition>({ prefix: 'entry/', reverse: true, limit: 1 })]
    const lastEntry = newest?.[1]
    this.#head = lastEntry && lastEntry.seq > this.#checkpoint.seq ? lastEntry : this.#checkpoint

    for (let row = this.#aclRow(0); row; row = this.#aclRow(this.acl.version)) {
      // The entry was verified when it was stored. If the rules refuse it now, it still takes its
      // place in the list, but changes no member.
      const entry = fromRow(row)
      this.acl.apply(entry, this.acl.planChange(entry) ?? {})
    }

    this.#aclBytes = storedBytes(this.acl.entries)
  }

  /** The position of the last entry, or that of the checkpoint if none follows it. */
  get head(): CountedPosition {
    return this.#head
  }

  get checkpoint(): Checkpoint {
    return this.#checkpoint
  }

  get size(): LogSize {
    const { head, checkpoint } = this
    return {
      checkpointBytes: checkpoint.length,
      tailBytes: head.total - checkpoint.total,
      tailEntries: head.seq - checkpoint.seq,
    }
  }

  get aclBytes(): number {
    return this.#aclBytes
  }

  /** The size that DOCUMENT_BYTES_MAX limits. Backups do not count, since nobody can free them. */
  get bytes(): number {
    const { checkpointBytes, tailBytes } = this.size
    return this.#aclBytes + checkpointBytes + tailBytes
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
   * Encodes as many entries as fit into a page, and loads only those. A signature takes 3.3 kB, so
   * we leave out each one that a later signature on the page makes unnecessary.
   */
  entriesAfter(seq: number, lastSeq = this.#head.seq): Uint8Array[] {
    const page: LogEntry[] = []
    let pageBytes = 0

    // A map compares byte arrays by identity, so its keys are text.
    const indexBySignerAndHash = new Map<string, number>()

    while (seq + page.length < lastSeq && pageBytes < CHUNK_BYTES) {
      const entry = fromRow(this.#entryRow(seq + page.length + 1))
      pageBytes += entry.content.length + entry.signature.length

      // If the signer's previous entry is on this page too, the new signature proves it as well.
      const previousIndex = indexBySignerAndHash.get(`${entry.signer} ${entry.previous}`)
      if (previousIndex !== undefined) {
        const previous = page[previousIndex] as LogEntry
        page[previousIndex] = withoutSignature(previous)
        pageBytes -= previous.signature.length
      }

      indexBySignerAndHash.set(`${entry.signer} ${entry.hash}`, page.length)
      page.push(entry)
    }

    return page.map(encodeLogEntry)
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

  // ---- the ACL ----------------------------------------------------------------------------------

  /**
   * Applies and stores an ACL entry. If it replaces the document's keys, earlier entries lose
   * their obsolete envelopes, and are stored again.
   */
  appendToAcl(entry: LogEntry, change: AclChange, nowMs: number): void {
    const changedEntries = this.acl.apply(entry, change)
    this.#saveAclEntries(changedEntries, nowMs)
  }

  /** Adds the envelopes to an entry that was stored without them. */
  addEnvelopes({ version, envelopes }: LogEntry, nowMs: number): void {
    this.#saveAclEntries([this.acl.setEnvelopes(version, envelopes)], nowMs)
  }

  /**
   * Encodes as many ACL entries as fit into a page, for a client that has this version. Only the
   * last entry of a run is signed, so a page never ends within one.
   */
  aclEntriesAfter(version: number): Uint8Array[] {
    const page: LogEntry[] = []
    for (const run of splitIntoRuns(this.acl.entries.slice(version))) {
      if (storedBytes(page) >= CHUNK_BYTES) {
        break
      }

      page.push(...run)
    }

    // An entry loses its signature if the next one proves it too. The exception is when that next
    // entry carries envelopes.
    return page.map((entry, index) => {
      const next = page[index + 1]
      const isSignedByNext = next?.envelopes.length === 0 && isCoveredBy(entry, next)
      return encodeLogEntry(isSignedByNext ? withoutSignature(entry) : entry)
    })
  }

  /** A deleted document can be restored for a while. This is when it is erased for good. */
  get erasesAtMs(): number | undefined {
    const { deletion } = this.acl
    return deletion && (this.#aclRow(deletion.version)?.atMs ?? 0) + UNDELETE_PERIOD_MS
  }

  /** Returns when the edge stored the entry that added this member or invitation. */
  addedAtMs(slot: AclSlot): number {
    // `since` is the ACL's version just after that entry, which was then its last row.
    return this.#aclRow(slot.since - 1)?.atMs ?? 0
  }

  // ---- checkpoints and backups ------------------------------------------------------------------

  /**
   * The oldest backup is kept until an admin has had time to notice any damage. That time starts
   * when an admin reads the document.
   */
  startBackupRetention(nowMs: number): void {
    this.#saveBackups(afterAdminVisit(this.#backups, nowMs))
  }

  /** Replaces the start of the log with a checkpoint. Call this in a transaction. */
  compact(checkpointEntry: LogEntry, parts: readonly Uint8Array[], nowMs: number): void {
    const spansBefore = this.#spans

    // Backups protect an admin from other members. They are needless if all users share one place
    // in the ACL, as in a private or password-protected document.
    if (this.acl.slots.length > 1) {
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

    this.#deleteUnusedRows(spansBefore)
  }

  /** Deletes everything but the ACL. */
  deleteContent(): void {
    const spansBefore = this.#spans

    this.#head = NO_CHECKPOINT
    this.#checkpoint = NO_CHECKPOINT
    this.#backups = { logs: [] }
    this.#rows.delete('checkpoint')
    this.#rows.delete('backups')

    this.#deleteUnusedRows(spansBefore)
  }

  get #currentSpan(): LogSpan {
    return { checkpoint: this.#checkpoint, lastSeq: this.#head.seq }
  }

  /** The backups and the current log, oldest first. An entry can belong to several of them. */
  get #spans(): LogSpan[] {
    return [...this.#backups.logs, this.#currentSpan]
  }

  /** Deletes the rows of these spans that no remaining span needs. */
  #deleteUnusedRows(spansBefore: readonly LogSpan[]): void {
    const neededCheckpoints = new Set(this.#spans.map(({ checkpoint }) => checkpoint.seq))
    const neededEntries = new Set(this.#spans.flatMap(entrySeqs))

    for (const { checkpoint } of spansBefore) {
      if (!neededCheckpoints.has(checkpoint.seq)) {
        this.#deleteBlob('checkpoint', checkpoint.seq)
      }
    }

    for (const seq of new Set(spansBefore.flatMap(entrySeqs))) {
      if (!neededEntries.has(seq)) {
        this.#rows.delete(entryKey(seq))
        this.#deleteBlob('largeEdit', seq)
      }
    }
  }

  // ---- rows -------------------------------------------------------------------------------------

  #entryRow(seq: number): EntryRow & CountedPosition {
    return this.#rows.get(entryKey(seq)) as EntryRow & CountedPosition
  }

  #aclRow(version: number): EntryRow | undefined {
    return this.#rows.get(aclKey(version))
  }

  /** A row that is written again keeps its date. */
  #saveAclEntries(entries: readonly LogEntry[], nowMs: number): void {
    for (const entry of entries) {
      const atMs = this.#aclRow(entry.version)?.atMs ?? nowMs
      this.#rows.put(aclKey(entry.version), toRow(entry, atMs))
    }

    this.#aclBytes = storedBytes(this.acl.entries)
  }

  #saveBackups(backups: Backups<LogSpan>): void {
    if (backups !== this.#backups) {
      this.#rows.put('backups', backups)
      this.#backups = backups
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

function toRow(entry: LogEntry, atMs: number): EntryRow {
  return { bytes: encodeLogEntry(entry).slice(), hash: entry.hash, atMs }
}

function fromRow({ bytes, hash }: EntryRow): LogEntry {
  return { ...parseLogEntry(bytes), hash }
}

function withoutSignature(entry: LogEntry): LogEntry {
  return { ...entry, signature: NO_BYTES }
}

/** Returns how many bytes the entries and their blobs count towards the quota. */
export function storedBytes(entries: readonly LogEntry[]): number {
  return entries.reduce((sum, entry) => {
    const hasBlob = entry.kind === 'largeEdit' || entry.kind === 'checkpoint'
    const blobBytes = hasBlob ? readBlobName(entry).length : 0
    return sum + encodedSize(entry) + blobBytes
  }, 0)
}

/** Returns what a writer's allowance is charged for these entries and the parts of their blobs. */
export function storageCost(entries: readonly LogEntry[], partCount = 0): Cost {
  return { rows: WRITES_PER_ROW * (entries.length + partCount), bytes: storedBytes(entries) }
}
