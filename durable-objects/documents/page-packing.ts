// Packs a document's entries into the pages that the edge sends to its readers. A signature takes
// 3.3 kB, so we leave out those that a reader does not need: if an entry contains the hash of an
// earlier one by the same signer, its signature proves both.

import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  encodeLogEntry,
  isCoveredBy,
  type LogEntry,
  splitIntoRuns,
} from '../../protocol/documents/entry.ts'
import { CHUNK_BYTES } from '../../protocol/documents/limits.ts'
import { storedBytes } from './entry-rows.ts'

const withoutSignature = (entry: LogEntry): LogEntry => ({ ...entry, signature: NO_BYTES })

/** Encodes as many of the next `count` edits as fit into a page. It loads only those. */
export function packLogPage(count: number, loadEntry: (index: number) => LogEntry): Uint8Array[] {
  const page: LogEntry[] = []
  /** The index of each entry in `page`, by its signer and its hash. */
  const indexes = new Map<string, number>()
  let pageBytes = 0

  while (page.length < count && pageBytes < CHUNK_BYTES) {
    const entry = loadEntry(page.length)
    pageBytes += entry.content.length + entry.signature.length

    const coveredIndex = indexes.get(`${entry.signer} ${entry.previous}`)
    if (coveredIndex !== undefined) {
      const covered = page[coveredIndex] as LogEntry
      page[coveredIndex] = withoutSignature(covered)
      pageBytes -= covered.signature.length
    }

    indexes.set(`${entry.signer} ${entry.hash}`, page.length)
    page.push(entry)
  }

  return page.map(encodeLogEntry)
}

/**
 * Encodes as many of these entries of the list of members as fit into a page. A *run* is a series
 * of entries of which only the last is signed, so a page never ends within one.
 */
export function packRosterPage(entries: readonly LogEntry[]): Uint8Array[] {
  const page: LogEntry[] = []
  for (const run of splitIntoRuns(entries)) {
    if (storedBytes(page) >= CHUNK_BYTES) {
      break
    }

    page.push(...run)
  }

  // We merge runs only where the next entry carries no encrypted keys (`envelopes`).
  return page.map((entry, index) => {
    const next = page[index + 1]
    const isSignedByNext = next?.envelopes.length === 0 && isCoveredBy(entry, next)
    return encodeLogEntry(isSignedByNext ? withoutSignature(entry) : entry)
  })
}
