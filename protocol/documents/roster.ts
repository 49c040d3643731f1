// The members of a document, and the rules for what each may sign.
//
// The roster is a hash chain of signed entries. Every creation, invitation, join and addition adds
// a *slot*, which holds one member's or invitation's public keys and role. Every removal starts a
// new *epoch* with new keys. The edge and the client both use this class, so they reach the same
// decisions.
//
// An entry is added in two steps: `check` returns the change that it would make, and `apply` makes
// that change. In between, crypto/signatures.ts verifies the signatures, which this class does not.
//
// The roster's *version* is its number of entries. An *envelope* holds an epoch's keys, encrypted
// for one slot. A *group* is a slot that all users with one role in a room share.

import { equalBytes, Reader } from '../core/base/bytes.ts'
import { toBase64url } from '../core/base/encoding.ts'
import { SIZES } from '../core/crypto/suite.ts'
import {
  type DocumentRole,
  type EntryFields,
  type EntryKind,
  isEdit,
  isLowerRole,
  type LogEntry,
  type MemberRecord,
  readMemberRecord,
  readRole,
  ZERO_HASH,
} from './entry.ts'
import { DOCUMENT_MEMBERS_MAX } from './limits.ts'

/**
 * Maximum number of invitations over a document's lifetime, so that roster versions fit in 16 bits.
 * `invite` rejects once the limit is reached.
 */
const INVITATIONS_MAX = 10_000
/** An invitation and the member who uses it take one slot each. */
const SLOTS_MAX = 2 * INVITATIONS_MAX

/**
 * How often a member who is not an admin may replace its key. Each replacement adds an entry and
 * causes a rotation, so without a limit a reader could fill the roster. Beyond it, the edge refuses
 * the entry, and an admin has to add the member's new identity.
 */
export const REPLACEMENTS_MAX = 8

/** How often a document can be deleted, so that its roster's versions keep fitting in 16 bits. */
const DELETIONS_MAX = 100

const PREVIOUS_KEY_BYTES = SIZES.nonce + SIZES.aeadKey + SIZES.tag

export interface RosterSlot extends MemberRecord {
  /** Entries identify their signer by this number, which is never reused. */
  readonly number: number
  readonly role: DocumentRole
  /** The first roster version that includes this slot. */
  readonly since: number
  /** The first roster version that no longer includes this slot. */
  until: number
  /** Set if the slot is an invitation. `atSeconds` comes from the inviting admin's clock. */
  readonly invitation?: { readonly by: number; readonly atSeconds: number }
  /**
   * True if an admin added this member directly. The admin cannot know the member's keys for this
   * document, so the slot has the identity's published sealing key, and the edge admits the member
   * by its pass instead of an access key.
   */
  readonly isAdded?: boolean
  /** True if everyone who has this role in a room's document shares the slot. */
  readonly isGroup?: boolean
  /** True if this slot replaced one with a higher role. */
  readonly isDemoted?: boolean
  /**
   * Set if a member moved here from another slot by replacing its key. `count` says how many times
   * the member has done that.
   */
  readonly replaces?: { readonly slot: number; readonly count: number }
  /**
   * Where to find the latest keys encrypted for this slot. The creator has none at first, because
   * it derives the initial keys.
   */
  envelope?: EnvelopeLocation
}

export interface EnvelopeLocation {
  readonly epoch: number
  /** The version of the entry that carries the envelope. */
  readonly version: number
  /** The position among that entry's envelopes. */
  readonly index: number
  /** The signed hash of all of that entry's envelopes. */
  readonly hash: Uint8Array
}

interface Epoch {
  readonly since: number
  /** The previous epoch's read key, encrypted with this epoch's key. */
  readonly previousKey?: Uint8Array
}

/** The effect of a valid roster entry. */
export interface RosterChange {
  /** The slot that the entry adds. */
  readonly added?: Omit<RosterSlot, 'number' | 'since' | 'until'>
  /** The slots that the entry ends. */
  readonly ended?: readonly RosterSlot[]
  /** For `create`, the salt from which the document's id is derived. */
  readonly salt?: Uint8Array
  /** For `add`, `join` and `replace`, the new member's signature, which `add` may omit. */
  readonly proof?: Uint8Array
  /** Set if the entry starts a new epoch. */
  readonly rotation?: {
    readonly previousKey: Uint8Array
    readonly envelopes: ReadonlyMap<RosterSlot, EnvelopeLocation>
    /** The hashes of the removed members' edits that stay valid. */
    readonly retained: readonly Uint8Array[]
  }
}

/**
 * True for the entries that even a deleted document accepts. A thief may have deleted the document
 * with a stolen identity, and its owner must be able to move to a new key and still undelete it.
 */
const isChangeOfKey = (kind: EntryKind) => kind === 'replace' || kind === 'leave'

export class DocumentRoster {
  readonly entries: LogEntry[] = []
  readonly slots: RosterSlot[] = []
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

  /** The entry that has deleted the document. Only a change of a member's key can follow it. */
  get deletion(): LogEntry | undefined {
    const last = this.entries.findLast(({ kind }) => !isChangeOfKey(kind))
    return last?.kind === 'delete' ? last : undefined
  }

  get deletions(): number {
    return this.entries.filter(({ kind }) => kind === 'delete').length
  }

  /** True for a room's document. Its creator stays the only admin, and adds only groups. */
  get hasGroups(): boolean {
    return this.entries[1]?.kind === 'group'
  }

  /** The slots of the current members and of the unused invitations. */
  get active(): RosterSlot[] {
    return this.slots.filter(({ until }) => until > this.version)
  }

  get members(): RosterSlot[] {
    return this.active.filter(({ invitation }) => invitation === undefined)
  }

  /**
   * True if a member has left, been demoted or replaced its key since the keys were last rotated,
   * and so knows keys that it must no longer have.
   */
  get needsNewKeys(): boolean {
    const since = this.epochSince
    const isExposed = this.slots.some(
      (slot) => (slot.isDemoted || slot.replaces) && slot.since > since,
    )

    return isExposed || this.entries.slice(since).some(({ kind }) => kind === 'leave')
  }

  // ---- envelopes --------------------------------------------------------------------------------

  /**
   * The version up to which no envelope of the current epoch is missing. An entry is valid without
   * its envelopes, so whoever passes it on can leave them out. Devices and the edge compare this
   * number to fill each other's gaps.
   */
  get completeVersion(): number {
    return Math.min(this.version, ...this.missingEnvelopes.map(({ version }) => version))
  }

  get missingEnvelopes(): EnvelopeLocation[] {
    return this.slots
      .flatMap(({ envelope }) => (envelope?.epoch === this.epoch ? [envelope] : []))
      .filter((location) => this.envelopeAt(location) === undefined)
  }

  envelopeAt({ version, index }: EnvelopeLocation): Uint8Array | undefined {
    return this.entries[version]?.envelopes[index]
  }

  /** Replaces the envelopes of an entry in the roster, and returns the entry to store. */
  setEnvelopes(version: number, envelopes: readonly Uint8Array[]): LogEntry {
    const entry = { ...(this.entries[version] as LogEntry), envelopes }
    this.entries[version] = entry
    return entry
  }

  // ---- looking up versions and slots ------------------------------------------------------------

  /** Returns the hash of the entry that created this version. */
  hashAt(version: number): Uint8Array {
    return this.entries[version - 1]?.hash ?? ZERO_HASH
  }

  epochAt(version: number): number {
    return this.epochs.findLastIndex(({ since }) => since <= version)
  }

  /** Returns the active member or unused invitation with this id. */
  find(id: Uint8Array): RosterSlot | undefined {
    return this.active.find((slot) => equalBytes(slot.id, id))
  }

  /** Returns the slot to which a member has moved from this one by replacing its key. */
  successorOf(slot: RosterSlot | undefined): RosterSlot | undefined {
    return slot && this.slots.find(({ replaces }) => replaces?.slot === slot.number)
  }

  /**
   * Returns the active slots of this id and of every key that has replaced it, directly or through
   * other keys. There can be several, because an id may be added again after it has moved. Removals
   * and demotions use this, so that a member cannot evade them by replacing its key.
   */
  follow(id: Uint8Array): RosterSlot[] {
    const ids = new Set([toBase64url(id)])
    const isFollowed = (slot?: RosterSlot) => slot !== undefined && ids.has(toBase64url(slot.id))

    for (const slot of this.slots) {
      const predecessor = slot.replaces && this.slots[slot.replaces.slot]
      if (isFollowed(predecessor)) {
        ids.add(toBase64url(slot.id))
      }
    }

    return this.active.filter(isFollowed)
  }

  /** Returns the signer's slot, or undefined if the slot was not active at the entry's version. */
  signerOf({ signer, version }: EntryFields): RosterSlot | undefined {
    const slot = this.slots[signer]
    if (slot === undefined || version > this.version) {
      return undefined
    }

    const wasActive = slot.since <= version && version < slot.until
    return wasActive ? slot : undefined
  }

  /** Returns true if this is an edit or a checkpoint, and its signer is a writer or an admin. */
  allows(entry: EntryFields): boolean {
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
  isRotatedOut(slot: number): boolean {
    const until = this.slots[slot]?.until ?? Number.POSITIVE_INFINITY
    return until <= this.epochSince
  }

  // ---- changing the roster ----------------------------------------------------------------------

  /**
   * Returns the change that the entry would make, or undefined if the entry cannot validly be
   * appended to the roster. Throws a WireError if the entry is malformed.
   */
  check(entry: EntryFields): RosterChange | undefined {
    const isNext =
      entry.version === this.version && equalBytes(entry.previous, this.hashAt(this.version))
    if (!isNext) {
      return undefined
    }

    const from = new Reader(entry.body)
    const change = this.#read(entry, from)
    if (change === undefined) {
      return undefined
    }

    from.end()

    const { added } = change
    if (added === undefined) {
      return change
    }

    // The edge identifies members by their access hash, so a member who copied another member's
    // hash could take over that member's sockets.
    const isCopy = ({ id, accessHash }: RosterSlot) =>
      equalBytes(accessHash, added.accessHash) && !equalBytes(id, added.id)
    return this.slots.some(isCopy) ? undefined : change
  }

  /**
   * Appends an entry, and returns the entries to store. After a removal, they include the earlier
   * entries whose envelopes it has made obsolete.
   */
  apply(entry: LogEntry, { added, ended = [], rotation }: RosterChange): LogEntry[] {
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

    this.epochs.push({ since, previousKey: rotation.previousKey })

    for (const [slot, location] of rotation.envelopes) {
      slot.envelope = location
    }

    for (const hash of rotation.retained) {
      this.#retainedHashes.add(toBase64url(hash))
    }

    const obsolete = this.entries.filter((other) => other !== entry && other.envelopes.length > 0)
    return [...obsolete.map(({ version }) => this.setEnvelopes(version, [])), entry]
  }

  /**
   * Discards the entries after this version, but never the creation entry, a removal, or an entry
   * whose signature covers one that stays. Returns true if any were discarded.
   */
  rewind(version: number): boolean {
    let length = Math.max(version, 1, this.epochSince)

    // An unsigned entry is proved by a later one, so we keep everything up to that signature.
    while (this.entries[length - 1]?.signature.length === 0) {
      length++
    }

    if (length >= this.version) {
      return false
    }

    // Drop the slots that the discarded entries added, and reopen those that they ended.
    this.entries.length = length
    this.slots.length = this.slots.findLastIndex(({ since }) => since <= length) + 1

    for (const slot of this.slots) {
      if (slot.until > length) {
        slot.until = Number.POSITIVE_INFINITY
      }
    }

    return true
  }

  // ---- the rules for each kind of entry ---------------------------------------------------------

  /**
   * Parses an entry's body. Like the methods below, it returns undefined if the signer may not make
   * this change.
   */
  #read(entry: EntryFields, from: Reader): RosterChange | undefined {
    const { kind } = entry
    if (this.version === 0) {
      return kind === 'create' ? this.#create(from) : undefined
    }

    const signer = this.signerOf(entry)
    if (signer === undefined) {
      return undefined
    }

    // Apart from changes of key, a deleted document accepts only an admin's `undelete`.
    if (this.isDeleted && !isChangeOfKey(kind)) {
      const isAdmin = signer.role === 'admin' && signer.invitation === undefined
      return kind === 'undelete' && isAdmin ? {} : undefined
    }

    // An invitation can do nothing but let its holder join.
    if (signer.invitation !== undefined) {
      return kind === 'join' ? this.#join(signer, from) : undefined
    }

    // The roster of a password-protected document never changes, because all its users share a
    // single slot.
    const isPasswordSlot = signer.number === 0 && signer.role !== 'admin'
    if (isPasswordSlot) {
      return undefined
    }

    // A group may not change the roster. All of its users share its key, so any one of them could
    // otherwise lock out the others.
    if (signer.isGroup) {
      return undefined
    }

    // A room's document has no individual members (see `#group`).
    if (this.hasGroups && (kind === 'invite' || kind === 'add')) {
      return undefined
    }

    if (kind === 'leave') {
      // Without an admin, nobody could rotate the keys or undo a deletion.
      const hasOtherAdmin = this.members.some((slot) => slot !== signer && slot.role === 'admin')
      return hasOtherAdmin ? { ended: [signer] } : undefined
    }

    if (kind === 'replace') {
      return this.#replace(signer, from)
    }

    return signer.role === 'admin' ? this.#checkAdminEntry(kind, signer, from) : undefined
  }

  #checkAdminEntry(kind: EntryKind, signer: RosterSlot, from: Reader): RosterChange | undefined {
    switch (kind) {
      case 'delete':
        return this.deletions < DELETIONS_MAX ? {} : undefined
      case 'invite':
        return this.#invite(signer, from)
      case 'add':
        return this.#add(signer, from)
      case 'group':
        return this.#group(from)
      case 'remove':
        return this.#remove(signer, from)
      default:
        return undefined
    }
  }

  #create(from: Reader): RosterChange {
    const added = { role: readRole(from), ...readMemberRecord(from) }
    return { added, salt: from.bytes(SIZES.hash) }
  }

  #invite(signer: RosterSlot, from: Reader): RosterChange | undefined {
    const added = {
      role: readRole(from),
      ...readMemberRecord(from),
      invitation: { by: signer.number, atSeconds: from.u32() },
      envelope: this.#readEnvelopeLocation(from),
    }

    const isFull = this.active.length >= DOCUMENT_MEMBERS_MAX || this.slots.length >= SLOTS_MAX
    return isFull || this.find(added.id) ? undefined : { added }
  }

  /** Adds a member, or changes the role of a member other than the signer. */
  #add(signer: RosterSlot, from: Reader): RosterChange | undefined {
    const added = {
      role: readRole(from),
      ...readMemberRecord(from),
      envelope: this.#readEnvelopeLocation(from),
    }

    const before = this.find(added.id)
    const changesOwnRole = before === signer
    const isInvitation = before?.invitation !== undefined
    if (changesOwnRole || isInvitation || this.slots.length >= SLOTS_MAX) {
      return undefined
    }

    if (before === undefined && this.active.length >= DOCUMENT_MEMBERS_MAX) {
      return undefined
    }

    const isDemoted = before !== undefined && isLowerRole(added.role, before.role)
    const proof = from.bytes(from.remaining > 0 ? SIZES.signature : 0)
    const ended = before ? [before] : []

    return { added: { ...added, isAdded: true, isDemoted }, ended, proof }
  }

  /**
   * Adds a group. Nobody but the admin vouches for a group's keys, so in a document with individual
   * members, an admin could use a group to pass off its own key as another member's. A document
   * therefore has either groups or individual members, never both.
   */
  #group(from: Reader): RosterChange | undefined {
    const added = {
      role: readRole(from),
      ...readMemberRecord(from),
      envelope: this.#readEnvelopeLocation(from),
      isGroup: true,
    }

    const hasMemberList = this.version > 1 && !this.hasGroups
    const isTaken = this.active.some(({ role }) => role === added.role)
    const isFull = this.slots.length >= SLOTS_MAX

    return hasMemberList || isTaken || isFull || this.find(added.id) ? undefined : { added }
  }

  /**
   * Turns an invitation into a member. Someone who is a member already may use an invitation only
   * to get a higher role, and their old slot then ends.
   */
  #join(invitation: RosterSlot, from: Reader): RosterChange | undefined {
    const { role } = invitation
    const added = { role, ...readMemberRecord(from), envelope: this.#readEnvelopeLocation(from) }
    const before = this.find(added.id)
    if (before && !isLowerRole(before.role, role)) {
      return undefined
    }

    return {
      added,
      ended: before ? [invitation, before] : [invitation],
      proof: from.bytes(SIZES.signature),
    }
  }

  /**
   * Moves the signer's membership to a new key. The entry does not rotate the keys, because whoever
   * does that learns the write key and could give the others useless envelopes. As after `leave`,
   * the rotation is left to an admin.
   */
  #replace(signer: RosterSlot, from: Reader): RosterChange | undefined {
    const { number, role, replaces } = signer
    const count = (replaces?.count ?? 0) + 1
    const added = {
      role,
      ...readMemberRecord(from),
      envelope: this.#readEnvelopeLocation(from),
      replaces: { slot: number, count },
    }

    const isTooOften = role !== 'admin' && count > REPLACEMENTS_MAX
    const isFull = this.slots.length >= SLOTS_MAX
    if (isTooOften || isFull || this.find(added.id)) {
      return undefined
    }

    return { added, ended: [signer], proof: from.bytes(SIZES.signature) }
  }

  /** Ends some slots and starts a new epoch. It may end none, if `needsNewKeys` is true. */
  #remove(signer: RosterSlot, from: Reader): RosterChange | undefined {
    const numbers = Array.from({ length: from.u16() }, () => from.u16())
    const ended = this.active.filter(({ number }) => numbers.includes(number))
    const isPointless = ended.length === 0 && !this.needsNewKeys
    if (ended.includes(signer) || isPointless) {
      return undefined
    }

    const retained = Array.from({ length: from.u16() }, () => from.bytes(SIZES.hash))
    const previousKey = from.bytes(PREVIOUS_KEY_BYTES)

    // The new epoch has one envelope for each slot that stays.
    const staying = this.active.filter((slot) => !ended.includes(slot))
    const location = { ...this.#readEnvelopeLocation(from), epoch: this.epoch + 1 }
    const envelopes = new Map(staying.map((slot, index) => [slot, { ...location, index }]))

    return { ended, rotation: { previousKey, envelopes, retained } }
  }

  #readEnvelopeLocation(from: Reader): EnvelopeLocation {
    return { epoch: this.epoch, version: this.version, index: 0, hash: from.bytes(SIZES.hash) }
  }
}
