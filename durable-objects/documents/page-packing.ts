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

/** Identifies an entry in a map. A map compares byte arrays by identity, so the key is text. */
const entryKey = (signer: number, hash: Uint8Array) => `${signer} ${hash}`

/** Encodes as many of the log's next `count` entries as fit into a page. It loads only those. */
export function packLogPage(count: number, loadEntry: (index: number) => LogEntry): Uint8Array[] {
  const page: LogEntry[] = []
  const pageIndexByKey = new Map<string, number>()
  let pageBytes = 0

  while (page.length < count && pageBytes < CHUNK_BYTES) {
    const entry = loadEntry(page.length)
    pageBytes += entry.content.length + entry.signature.length

    // If the signer's previous entry is on this page too, the new signature proves it as well.
    const previousIndex = pageIndexByKey.get(entryKey(entry.signer, entry.previous))
    if (previousIndex !== undefined) {
      const previous = page[previousIndex] as LogEntry
      page[previousIndex] = withoutSignature(previous)
      pageBytes -= previous.signature.length
    }

    pageIndexByKey.set(entryKey(entry.signer, entry.hash), page.length)
    page.push(entry)
  }

  return page.map(encodeLogEntry)
}

/**
 * Encodes as many entries of the *roster*, the list of members, as fit into a page. A *run* is a
 * series of entries of which only the last is signed, so a page never ends within one.
 */
export function packRosterPage(entries: readonly LogEntry[]): Uint8Array[] {
  const page: LogEntry[] = []
  for (const run of splitIntoRuns(entries)) {
    if (storedBytes(page) >= CHUNK_BYTES) {
      break
    }

    page.push(...run)
  }

  // An entry loses its signature if the next one proves it too. The exception is when that next
  // entry carries encrypted keys (`envelopes`).
  return page.map((entry, index) => {
    const next = page[index + 1]
    const isSignedByNext = next?.envelopes.length === 0 && isCoveredBy(entry, next)
    return encodeLogEntry(isSignedByNext ? withoutSignature(entry) : entry)
  })
}
