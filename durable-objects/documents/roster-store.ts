// Stores a document's *roster*, its signed list of members, with one row for each entry. An entry
// may carry *envelopes*, which hold the document's keys encrypted for one member.
//
// The roster's `version` is its number of entries. An entry's `version` is the one that it builds
// on, and so the index of its row.

import type { LogEntry } from '../../protocol/documents/entry.ts'
import { UNDELETE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import { DocumentRoster } from '../../protocol/documents/roster.ts'
import type { RosterChange, RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { fromRow, type Rows, type StoredEntry, storedBytes, toRow } from './entry-rows.ts'
import { packRosterPage } from './page-packing.ts'

export class RosterStore {
  readonly roster = new DocumentRoster()
  readonly #rows: Rows
  #bytes: number

  constructor(rows: Rows) {
    this.#rows = rows

    // The entries were verified when they were stored. Should the rules refuse one now, it still
    // takes its place in the chain, but changes no member.
    for (let row = this.#row(0); row; row = this.#row(this.roster.version)) {
      const entry = fromRow(row)
      this.roster.apply(entry, this.roster.planChange(entry) ?? {})
    }

    this.#bytes = storedBytes(this.roster.entries)
  }

  get bytes(): number {
    return this.#bytes
  }

  /** A deleted document can be restored for a while. This is when it is erased for good. */
  get erasesAtMs(): number | undefined {
    const { deletion } = this.roster
    return deletion && this.#storedAtMs(deletion.version) + UNDELETE_PERIOD_MS
  }

  /** Returns when the edge stored the entry that added this member or invitation. */
  addedAtMs({ since: firstVersion }: RosterSlot): number {
    return this.#storedAtMs(firstVersion - 1)
  }

  /** Applies and stores an entry. Returns the bytes of the envelopes that it makes obsolete. */
  append(entry: LogEntry, change: RosterChange, nowMs: number): number {
    const bytesWithEntry = this.#bytes + storedBytes([entry])
    const changedEntries = this.roster.apply(entry, change)
    this.#save(changedEntries, nowMs)

    return bytesWithEntry - this.#bytes
  }

  /** Adds the envelopes to an entry that was stored without them. */
  addEnvelopes({ version, envelopes }: LogEntry, nowMs: number): void {
    this.#save([this.roster.setEnvelopes(version, envelopes)], nowMs)
  }

  /** Returns one page of encoded entries, for a client that has this version. */
  entriesAfter(version: number): Uint8Array[] {
    return packRosterPage(this.roster.entries.slice(version))
  }

  #row(index: number): StoredEntry | undefined {
    return this.#rows.get(`roster/${index}`)
  }

  #storedAtMs(index: number): number {
    return this.#row(index)?.atMs ?? 0
  }

  /** A row that is written again keeps its date. */
  #save(entries: readonly LogEntry[], nowMs: number): void {
    for (const entry of entries) {
      const atMs = this.#row(entry.version)?.atMs ?? nowMs
      this.#rows.put(`roster/${entry.version}`, toRow(entry, atMs))
    }

    this.#bytes = storedBytes(this.roster.entries)
  }
}
