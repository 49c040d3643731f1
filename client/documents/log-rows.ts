// The edge stores a document as a log of encrypted entries. A device keeps a *row* with the
// decrypted content of each. A *checkpoint* is a snapshot that replaces the beginning of the log.
//
// The rows form a hash chain: `seq` numbers them, and `digest` is the hash of the log up to there.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { LogEntry } from '../../protocol/documents/entry.ts'
import { LOG_START, type LogPosition } from '../../protocol/documents/entry-bodies.ts'

export interface LogRow extends LogPosition {
  /** The log's digest before this entry. A checkpoint has none, because it begins the chain. */
  readonly previous: Uint8Array | undefined
  /** The entry that this row came from. */
  readonly source: Pick<LogEntry, 'hash' | 'signer' | 'schema'>
  /** The Yjs update. Empty if we ignore the entry, for example because it would damage a Y.Doc. */
  readonly update: Uint8Array
}

export function isCheckpoint(row: LogRow): boolean {
  return !row.previous
}

/** Returns the end of a row's storage key, which is unique within its document. */
export function rowName(row: LogRow): string {
  return `${row.seq}/${isCheckpoint(row) ? 'checkpoint ' : ''}${toBase64url(row.digest)}`
}

/** Returns the rows that follow each other from the last checkpoint, or from the log's start. */
export function followChain(rows: readonly LogRow[]): LogRow[] {
  const byPrevious = new Map(rows.map((row) => [String(row.previous), row]))
  const chain: LogRow[] = []

  let row = rows.findLast(isCheckpoint) ?? byPrevious.get(String(LOG_START.digest))
  while (row !== undefined) {
    chain.push(row)
    row = byPrevious.get(String(row.digest))
  }

  return chain
}
