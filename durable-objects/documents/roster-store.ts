// Stores a document's *roster*, its signed list of members, with one row for each entry. An entry
// may carry *envelopes*, which hold the document's keys encrypted for one member.
//
// The roster's `version` is its number of entries. An entry's `version` is the one that it builds
// on, and so the index of its row.

import type { LogEntry } from '../../protocol/documents/entry.ts'
import { UNDELETE_PERIOD_MS } from '../../protocol/documents/limits.ts'
import { DocumentRoster } from '../../protocol/documents/roster.ts'
import type { RosterChange, RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { type EntryRow, fromRow, type Rows, storedBytes, toRow } from './entry-rows.ts'
import { packRosterPage } from './page-packing.ts'

const NO_CHANGE: RosterChange = {}

export class RosterStore {
  readonly roster = new DocumentRoster()
  readonly #rows: Rows
  #bytes: number

  constructor(rows: Rows) {
    this.#rows = rows

    for (let index = 0; ; index++) {
      const row = this.#row(index)
      if (!row) {
        break
      }

      // The entry was verified when it was stored. If the rules refuse it now, it still takes its
      // place in the list, but changes no member.
      const entry = fromRow(row)
      const change = this.roster.planChange(entry) ?? NO_CHANGE
      this.roster.apply(entry, change)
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
  addedAtMs(slot: RosterSlot): number {
    // `since` is the roster's version just after that entry, which was then its last row.
    return this.#storedAtMs(slot.since - 1)
  }

  /**
   * Applies and stores an entry. If it replaces the document's key, earlier entries lose their
   * obsolete envelopes, and are stored again. Returns how many bytes that has freed.
   */
  append(entry: LogEntry, change: RosterChange, nowMs: number): number {
    const bytesIfNothingFreed = this.#bytes + storedBytes([entry])
    const changedEntries = this.roster.apply(entry, change)
    this.#save(changedEntries, nowMs)

    return bytesIfNothingFreed - this.#bytes
  }

  /** Adds the envelopes to an entry that was stored without them. */
  addEnvelopes({ version, envelopes }: LogEntry, nowMs: number): void {
    this.#save([this.roster.setEnvelopes(version, envelopes)], nowMs)
  }

  /** Returns one page of encoded entries, for a client that has this version. */
  entriesAfter(version: number): Uint8Array[] {
    return packRosterPage(this.roster.entries.slice(version))
  }

  #row(index: number): EntryRow | undefined {
    return this.#rows.get(`roster/${index}`)
  }

  #storedAtMs(index: number): number {
    return this.#row(index)?.atMs ?? 0
  }

  /** Writes the rows, and recounts `#bytes`. A row that is written again keeps its date. */
  #save(entries: readonly LogEntry[], nowMs: number): void {
    for (const entry of entries) {
      const atMs = this.#row(entry.version)?.atMs ?? nowMs
      this.#rows.put(`roster/${entry.version}`, toRow(entry, atMs))
    }

    this.#bytes = storedBytes(this.roster.entries)
  }
}
