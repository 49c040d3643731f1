// How a document's signed entries are kept in its Durable Object's key-value storage.

import {
  encodedSize,
  encodeLogEntry,
  type LogEntry,
  parseLogEntry,
} from '../../protocol/documents/entry.ts'
import { readBlobName } from '../../protocol/documents/entry-bodies.ts'

/** A Durable Object's synchronous key-value storage, or the simulator's equivalent. */
export interface Rows {
  get<T>(key: string): T | undefined
  put<T>(key: string, value: T): void
  /** Returns true if the row existed. */
  delete(key: string): boolean
  list<T>(options: { prefix: string; reverse: true; limit: 1 }): Iterable<[string, T]>
}

export interface EntryRow {
  /** When the edge stored the entry. */
  readonly atMs: number
  readonly bytes: Uint8Array
  readonly hash: Uint8Array
}

export function toRow(entry: LogEntry, atMs: number): EntryRow {
  return { bytes: encodeLogEntry(entry).slice(), hash: entry.hash, atMs }
}

export function fromRow({ bytes, hash }: EntryRow): LogEntry {
  return { ...parseLogEntry(bytes), hash }
}

/**
 * Returns how many bytes the entries count towards the quota. That includes their *blobs*, which
 * hold content that is too large for an entry.
 */
export function storedBytes(entries: readonly LogEntry[]): number {
  return entries.reduce((sum, entry) => {
    const hasBlob = entry.kind === 'largeEdit' || entry.kind === 'checkpoint'
    const blobBytes = hasBlob ? readBlobName(entry).length : 0
    return sum + encodedSize(entry) + blobBytes
  }, 0)
}
