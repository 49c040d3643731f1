// This device's copy of a document's *roster*, the signed chain of entries that says who its
// members are. This class verifies new entries, stores them, and tracks how many of them the edge
// has confirmed.
//
// The roster's *version* is its number of entries. An entry's `version` is the one that it builds
// on, so the first entry has version 0 and creates version 1.
//
// Only the edge decides the order of entries. A member could sign two entries for the same version
// and give one of them to a peer, so a peer's entry is provisional until the edge confirms it.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { EntrySignatures } from '../../protocol/documents/crypto/signatures.ts'
import { encodeLogEntry, type LogEntry, splitIntoRuns } from '../../protocol/documents/entry.ts'
import type { DocumentRoster } from '../../protocol/documents/roster.ts'
import type { StoredCopy } from './stored-copy.ts'

export class StoredRoster {
  readonly #roster: DocumentRoster
  readonly #signatures: EntrySignatures
  readonly #storedCopy: StoredCopy
  /** The newest version that the edge has confirmed to this device. */
  #confirmedVersion = 0

  constructor(roster: DocumentRoster, signatures: EntrySignatures, storedCopy: StoredCopy) {
    this.#roster = roster
    this.#signatures = signatures
    this.#storedCopy = storedCopy
  }

  /** False while the roster has entries that the edge has not confirmed, and may still refuse. */
  get isConfirmed(): boolean {
    return this.#confirmedVersion >= this.#roster.version
  }

  /**
   * Applies the stored entries, whose signatures were verified when they arrived. `confirmedHash`
   * is that of the newest entry that the edge has confirmed.
   */
  async load(stored: readonly Uint8Array[], confirmedHash: Uint8Array): Promise<void> {
    const roster = this.#roster
    const entries = await Promise.all(stored.map((bytes) => this.#signatures.parse(bytes)))

    // An entry that `dropProvisional` has left in storage may no longer fit the chain. We skip it.
    for (const entry of entries) {
      const change = roster.check(entry)
      if (change !== undefined) {
        roster.apply(entry, change)
      }
    }

    const confirmed = roster.entries.findIndex(({ hash }) => equalBytes(hash, confirmedHash))
    this.#confirmedVersion = confirmed === -1 ? 0 : confirmed + 1
  }

  /**
   * Verifies, applies and stores entries. Resolves to false at the first one that is forged, is not
   * allowed, or conflicts with one that we already have.
   */
  async add(
    entries: readonly Uint8Array[],
    isAllowed: (entry: LogEntry) => boolean = () => true,
  ): Promise<boolean> {
    const roster = this.#roster
    const signatures = this.#signatures
    const parsed = await Promise.all(entries.map((bytes) => signatures.parse(bytes)))

    // We may have received an entry without its envelopes (the members' encrypted keys). If it now
    // arrives again with them, we add them.
    const knownEntries = parsed.filter((entry) => this.#isKnown(entry))
    for (const entry of knownEntries) {
      if (await signatures.bringsEnvelopes(entry)) {
        this.#save([roster.setEnvelopes(entry.version, entry.envelopes)])
      }
    }

    // One signature can cover several consecutive entries, so we verify them in such runs.
    const newEntries = parsed.filter((entry) => !this.#isKnown(entry))
    for (const run of splitIntoRuns(newEntries)) {
      for (const entry of run) {
        const change = await signatures.verifyChange(entry, run)
        if (change === undefined || !isAllowed(entry)) {
          return false
        }

        this.#save(roster.apply(entry, change))
      }
    }

    return true
  }

  #isKnown({ hash, version }: LogEntry): boolean {
    const createdVersion = version + 1
    return equalBytes(hash, this.#roster.hashAt(createdVersion))
  }

  #save(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      this.#storedCopy.saveRosterEntry(entry.version, encodeLogEntry(entry).slice())
    }
  }

  /** Records that the edge's roster matches this client's roster up to the given version. */
  confirm(version: number): void {
    if (version <= this.#confirmedVersion) {
      return
    }

    this.#confirmedVersion = version
    this.#storedCopy.saveConfirmedHash(this.#roster.hashAt(version))
  }

  /**
   * Discards the entries that the edge has not confirmed, and returns true if it discarded any.
   * `rewind` never undoes a member's removal, which only an admin can sign. The discarded entries
   * stay in storage until the edge's entries overwrite them.
   */
  dropProvisional(): boolean {
    return this.#roster.rewind(this.#confirmedVersion)
  }
}
