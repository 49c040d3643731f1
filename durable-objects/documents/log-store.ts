// Storage for one document: its roster, its checkpoint, and the entries after the checkpoint.
// An append writes one row, and reading a document writes nothing.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  blobOf,
  encodeLogEntry,
  LOG_START,
  type LogEntry,
  type LogPosition,
  parseLogEntry,
} from '../../protocol/documents/entry.ts'
import { CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import { DocumentRoster, type RosterChange } from '../../protocol/documents/roster.ts'

/** A Durable Object's synchronous key-value storage, or the simulator's equivalent. */
export interface Rows {
  get<T>(key: string): T | undefined
  put<T>(key: string, value: T): void
  delete(key: string): unknown
  list<T>(options: { prefix: string; reverse: true; limit: 1 }): Iterable<[string, T]>
}

export interface StoredEntry {
  readonly bytes: Uint8Array
  readonly hash: Uint8Array
}

interface Head extends LogPosition {
  /**
   * The total size of all log entries up to this position, including those that a checkpoint has
   * replaced.
   */
  readonly total: number
}

interface Checkpoint extends Head {
  readonly votes: readonly Uint8Array[]
  readonly length: number
}

type RosterRow = StoredEntry & { readonly atMs: number }

export const storedForm = (entry: LogEntry): StoredEntry => ({
  bytes: encodeLogEntry(entry).slice(),
  hash: entry.hash,
})
export const entryFrom = ({ bytes, hash }: StoredEntry): LogEntry => ({
  ...parseLogEntry(bytes),
  hash,
})

const entryKey = (seq: number) => `entry/${String(seq).padStart(10, '0')}`

/** Returns how many bytes an entry counts towards the quota. */
export function sizeOfEntry(entry: LogEntry): number {
  return (
    entry.content.length +
    entry.signature.length +
    (entry.kind === 'largeEdit' ? blobOf(entry).length : 0)
  )
}

export class LogStore {
  readonly roster = new DocumentRoster()
  head: Head
  checkpoint: Checkpoint
  rosterBytes = 0
  readonly #rows: Rows

  constructor(rows: Rows) {
    this.#rows = rows
    this.checkpoint = rows.get('checkpoint') ?? { ...LOG_START, total: 0, votes: [], length: 0 }
    const [last] = rows.list<Head>({ prefix: 'entry/', reverse: true, limit: 1 })
    this.head = last?.[1] ?? this.checkpoint
    for (
      let row = this.#rosterRow(0);
      row !== undefined;
      row = this.#rosterRow(this.roster.version)
    ) {
      const entry = entryFrom(row)
      this.#apply(entry, this.roster.check(entry) ?? {})
    }
  }

  /** The bytes of the entries after the checkpoint. */
  get tailBytes(): number {
    return this.head.total - this.checkpoint.total
  }

  get bytes(): number {
    return this.rosterBytes + this.checkpoint.length + this.tailBytes
  }

  /** Returns when the edge stored the entry that created this version of the roster. */
  storedAtMs(version: number): number {
    return this.#rosterRow(version - 1)?.atMs ?? 0
  }

  changeRoster(entry: LogEntry, change: RosterChange, atMs: number): void {
    this.#rows.put<RosterRow>(`roster/${this.roster.version}`, { ...storedForm(entry), atMs })
    this.#apply(entry, change)
  }

  append(entry: LogEntry, position: LogPosition, parts: readonly Uint8Array[]): void {
    const row = { ...position, total: this.head.total + sizeOfEntry(entry), ...storedForm(entry) }
    this.#putBlob(position.seq, parts)
    this.#rows.put(entryKey(position.seq), row)
    this.head = row
  }

  has({ seq, digest }: LogPosition): boolean {
    const found = this.#headAt(seq)
    return found !== undefined && equalBytes(found.digest, digest)
  }

  /**
   * Returns one page of entries. An entry's signature is omitted if the same signer's signature on
   * a later entry also covers it.
   */
  entriesAfter(seq: number): Uint8Array[] {
    const entries: LogEntry[] = []
    const uncovered = new Map<string, number>()
    for (let bytes = 0; seq + entries.length < this.head.seq && bytes < CHUNK_BYTES; ) {
      const entry = entryFrom(this.#rows.get(entryKey(seq + entries.length + 1)) as StoredEntry)
      const index = uncovered.get(`${entry.signer} ${entry.previous}`)
      const covered = entries[index ?? -1]
      if (index !== undefined && covered !== undefined)
        entries[index] = { ...covered, signature: NO_BYTES }
      bytes += entry.content.length + entry.signature.length - (covered?.signature.length ?? 0)
      uncovered.set(`${entry.signer} ${entry.hash}`, entries.push(entry) - 1)
    }
    return entries.map(encodeLogEntry)
  }

  /** Returns part of a large edit's blob, or of the checkpoint if `seq` is 0. */
  blobPart(seq: number, index: number): Uint8Array | undefined {
    return this.#rows.get(`blob/${seq}/${index}`)
  }

  /**
   * Replaces the entries up to `seq` with a checkpoint. Cloudflare commits all writes of one event
   * atomically.
   */
  compact(seq: number, votes: readonly LogEntry[], parts: readonly Uint8Array[]): void {
    const { digest, total } = this.#headAt(seq) as Head
    for (let old = this.checkpoint.seq + 1; old <= seq; old++) {
      this.#rows.delete(entryKey(old))
      this.#deleteBlob(old)
    }
    this.#deleteBlob(0)
    this.#putBlob(0, parts)
    const length = parts.reduce((sum, part) => sum + part.length, 0)
    this.checkpoint = {
      seq,
      digest,
      total,
      length,
      votes: votes.map((vote) => storedForm(vote).bytes),
    }
    this.#rows.put('checkpoint', this.checkpoint)
  }

  #headAt(seq: number): Head | undefined {
    return seq === this.checkpoint.seq ? this.checkpoint : this.#rows.get(entryKey(seq))
  }

  #rosterRow(index: number): RosterRow | undefined {
    return this.#rows.get(`roster/${index}`)
  }

  #apply(entry: LogEntry, change: RosterChange): void {
    this.roster.apply(entry, change)
    this.rosterBytes += sizeOfEntry(entry)
  }

  #putBlob(seq: number, parts: readonly Uint8Array[]): void {
    for (const [index, part] of parts.entries()) this.#rows.put(`blob/${seq}/${index}`, part)
  }

  #deleteBlob(seq: number): void {
    for (let index = 0; this.#rows.delete(`blob/${seq}/${index}`); ) index++
  }
}
