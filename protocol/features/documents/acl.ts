// A document's ACL. The edge and the client both use this class, so they reach the same
// decisions.
//
// A version is always a number of entries. An entry names the version that it builds on, which is
// thus its index in `entries`, and creates the next one. `planChange` returns the change that it
// would make (acl-rules.ts), and `apply` makes it once the caller has verified the signatures.
// A slot is active from the version `since`, and ends at `until`, which is infinite until then.

import { equalBytes, Reader } from '../../core/base/formats/bytes.ts'
import { toBase64url } from '../../core/base/formats/encoding.ts'
import { copiesAccessHash, decideChange, isAllowedWhileDeleted } from './acl-rules.ts'
import type { AclChange, AclSlot, EnvelopeLocation, KeyRotation } from './acl-slot.ts'
import { type EntryFields, isEdit, type LogEntry, ZERO_HASH } from './entry.ts'

interface Epoch {
  /** The first ACL version of this epoch. */
  readonly since: number
  /** The previous epoch's read key, encrypted with this epoch's key. */
  readonly previousKey?: Uint8Array
}

export class DocumentAcl {
  readonly entries: LogEntry[] = []
  readonly slots: AclSlot[] = []
  readonly epochs: Epoch[] = [{ since: 0 }]
  /** The hashes of removed members' entries that an admin has declared still valid. */
  readonly #retainedHashes = new Set<string>()

  // ---- the current state ------------------------------------------------------------------------

  get version(): number {
    return this.entries.length
  }

  get epoch(): number {
    return this.epochs.length - 1
  }

  /** The first version of the current epoch. */
  get epochSince(): number {
    return this.epochs.at(-1)?.since ?? 0
  }

  /**
   * True while the document is deleted. The slots stay active, so that their holders can still read
   * the entry that proves it, and are members again after an `undelete`.
   */
  get isDeleted(): boolean {
    return this.deletion !== undefined
  }

  /** The entry that has deleted the document, or undefined if it is not deleted. */
  get deletion(): LogEntry | undefined {
    // Members can still replace their key or leave after a deletion, so we look past such entries.
    const last = this.entries.findLast(({ kind }) => !isAllowedWhileDeleted(kind))
    return last?.kind === 'delete' ? last : undefined
  }

  get deletionCount(): number {
    return this.entries.filter(({ kind }) => kind === 'delete').length
  }

  /**
   * True for a room's document. Its creator stays the only admin, and adds only groups: slots
   * that are shared by everyone with the same role. The first group follows the creation entry.
   */
  get hasGroups(): boolean {
    return this.entries[1]?.kind === 'group'
  }

  /** The slots of the current members and of the unused invitations. */
  get active(): AclSlot[] {
    return this.slots.filter(({ until }) => until > this.version)
  }

  isActive(slotNumber: number): boolean {
    const slot = this.slots[slotNumber]
    return slot !== undefined && slot.until > this.version
  }

  get members(): AclSlot[] {
    return this.active.filter(({ invitation }) => invitation === undefined)
  }

  /**
   * True if a member has left, been demoted or replaced its key since the keys were last rotated,
   * and so knows keys that it must no longer have.
   */
  get needsNewKeys(): boolean {
    // A demotion or a new key gives the member a new slot.
    const lastRotation = this.epochSince
    const newSlots = this.slots.filter(({ since }) => since > lastRotation)
    const newEntries = this.entries.slice(lastRotation)

    return (
      newSlots.some(({ isDemoted, replaces }) => isDemoted || replaces !== undefined) ||
      newEntries.some(({ kind }) => kind === 'leave')
    )
  }

  // ---- key envelopes ----------------------------------------------------------------------------

  /**
   * The version up to which we have every key envelope of the current epoch. An entry is valid
   * without its envelopes, so whoever passes it on can leave them out. Devices and the edge compare
   * this number to fill their gaps.
   */
  get envelopesCompleteUpTo(): number {
    // An entry's index is the last version that does not include it.
    const versionsBeforeGaps = this.missingEnvelopes.map(({ entryIndex }) => entryIndex)
    return Math.min(this.version, ...versionsBeforeGaps)
  }

  get missingEnvelopes(): EnvelopeLocation[] {
    return this.slots
      .flatMap(({ envelope }) => (envelope?.epoch === this.epoch ? [envelope] : []))
      .filter((location) => this.envelopeAt(location) === undefined)
  }

  envelopeAt({ entryIndex, index }: EnvelopeLocation): Uint8Array | undefined {
    return this.entries[entryIndex]?.envelopes[index]
  }

  /** Replaces the envelopes of an entry in the ACL, and returns the entry to store. */
  setEnvelopes(entryIndex: number, envelopes: readonly Uint8Array[]): LogEntry {
    const entry = { ...(this.entries[entryIndex] as LogEntry), envelopes }
    this.entries[entryIndex] = entry
    return entry
  }

  // ---- looking up versions and slots ------------------------------------------------------------

  /** Returns the hash of the entry that created this version. */
  hashAt(version: number): Uint8Array {
    return this.#entryThatCreated(version)?.hash ?? ZERO_HASH
  }

  #entryThatCreated(version: number): LogEntry | undefined {
    return this.entries[version - 1]
  }

  epochAt(version: number): number {
    return this.epochs.findLastIndex(({ since }) => since <= version)
  }

  /** Returns the active member or unused invitation with this id. */
  find(id: Uint8Array): AclSlot | undefined {
    return this.active.find((slot) => equalBytes(slot.id, id))
  }

  /** Returns the entry that has ended a slot, or undefined while it is active. */
  endingEntryOf({ until }: AclSlot): LogEntry | undefined {
    return this.#entryThatCreated(until)
  }

  /** Returns the slot to which a member has moved from this one by replacing its key. */
  successorOf(slot: AclSlot | undefined): AclSlot | undefined {
    return slot && this.slots.find(({ replaces }) => replaces?.slot === slot.number)
  }

  /**
   * Returns the active slots of this id and of every key that has replaced it, directly or through
   * other keys. There can be several, because an id may be added again after it has moved. Removals
   * and demotions use this, so that a member cannot evade them by replacing its key.
   */
  findWithSuccessors(id: Uint8Array): AclSlot[] {
    const ids = new Set([toBase64url(id)])
    const isFollowed = (slot?: AclSlot) => slot !== undefined && ids.has(toBase64url(slot.id))

    for (const slot of this.slots) {
      const predecessor = slot.replaces && this.slots[slot.replaces.slot]
      if (isFollowed(predecessor)) {
        ids.add(toBase64url(slot.id))
      }
    }

    return this.active.filter(isFollowed)
  }

  /** Returns the signer's slot, or undefined if the slot was not active at the entry's version. */
  signerOf({ signer, version }: EntryFields): AclSlot | undefined {
    const slot = this.slots[signer]
    if (slot === undefined || version > this.version) {
      return undefined
    }

    const wasActive = slot.since <= version && version < slot.until
    return wasActive ? slot : undefined
  }

  // ---- judging edits and checkpoints ------------------------------------------------------------

  /** Returns true if this is an edit or a checkpoint, and its signer is a writer or an admin. */
  isContentByWriter(entry: EntryFields): boolean {
    const slot = this.signerOf(entry)
    if (slot === undefined || slot.invitation !== undefined) {
      return false
    }

    return (isEdit(entry) || entry.kind === 'checkpoint') && slot.role !== 'read'
  }

  /**
   * Returns true if the signer has been removed, and the removal did not list this entry as still
   * valid. This check stops a removed member from backdating entries, even with help from the edge.
   */
  isVoid({ signer, hash }: Pick<LogEntry, 'signer' | 'hash'>): boolean {
    return this.isRotatedOut(signer) && !this.#retainedHashes.has(toBase64url(hash))
  }

  /**
   * True if the slot had ended by the last key rotation. That rotation's entry has then listed
   * which of the slot's edits stay valid.
   */
  isRotatedOut(slotNumber: number): boolean {
    const until = this.slots[slotNumber]?.until ?? Number.POSITIVE_INFINITY
    return until <= this.epochSince
  }

  // ---- changing the ACL -------------------------------------------------------------------------

  /**
   * Returns the change that the entry would make, or undefined if the entry cannot validly be
   * appended to the ACL. Throws a WireError if the entry is malformed.
   */
  planChange(entry: EntryFields): AclChange | undefined {
    const isNext =
      entry.version === this.version && equalBytes(entry.previous, this.hashAt(this.version))
    if (!isNext) {
      return undefined
    }

    const body = new Reader(entry.body)
    const change = decideChange(this, entry, body)
    if (change === undefined) {
      return undefined
    }

    body.end()

    // The edge recognizes a member by its access hash, so a new slot must not copy another's.
    return copiesAccessHash(this, change) ? undefined : change
  }

  /**
   * Appends an entry, and returns the entries to store. After a removal, they include the earlier
   * entries whose envelopes it has made obsolete.
   */
  apply(entry: LogEntry, { added, ended = [], rotation }: AclChange): LogEntry[] {
    this.entries.push(entry)
    const since = this.version

    for (const slot of ended) {
      slot.until = since
    }

    if (added) {
      this.slots.push({
        ...added,
        number: this.slots.length,
        since,
        until: Number.POSITIVE_INFINITY,
      })
    }

    if (rotation === undefined) {
      return [entry]
    }

    this.#startEpoch(rotation)
    const strippedEntries = this.#dropEnvelopesExceptOf(entry)
    return [...strippedEntries, entry]
  }

  #startEpoch({ previousKey, envelopes, retained }: KeyRotation): void {
    this.epochs.push({ since: this.version, previousKey })

    for (const [slot, location] of envelopes) {
      slot.envelope = location
    }

    for (const hash of retained) {
      this.#retainedHashes.add(toBase64url(hash))
    }
  }

  /** Returns the entries that have lost their envelopes. */
  #dropEnvelopesExceptOf(newest: LogEntry): LogEntry[] {
    const obsolete = this.entries.filter((entry) => entry !== newest && entry.envelopes.length > 0)
    return obsolete.map(({ version: entryIndex }) => this.setEnvelopes(entryIndex, []))
  }

  /** True if there are only the entries that opening a new document writes, which can be redone. */
  get isInitial(): boolean {
    return this.entries.every(({ kind }) => kind === 'create' || kind === 'group')
  }

  /**
   * A client may learn entries from a peer that the edge then turns out not to have. This discards
   * the entries after a version, but never the first entry or a rotation of the keys. Returns true
   * if any were discarded.
   */
  rewind(version: number): boolean {
    let length = Math.max(version, 1, this.epochSince)

    // An admin may add several entries at once, and sign only the last. We never cut such a run,
    // because the rest of it would be left without a signature.
    while (this.#entryThatCreated(length)?.signature.length === 0) {
      length++
    }

    if (length >= this.version) {
      return false
    }

    this.entries.length = length

    // Drop the slots that the discarded entries added, and reopen those that they ended.
    const lastKeptSlot = this.slots.findLastIndex(({ since }) => since <= length)
    this.slots.length = lastKeptSlot + 1

    for (const slot of this.slots) {
      if (slot.until > length) {
        slot.until = Number.POSITIVE_INFINITY
      }
    }

    return true
  }
}
